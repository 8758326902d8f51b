package main

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestNoCommandRunsWithoutTheLabsKubeconfig(t *testing.T) {
	c := &cluster{kubeconfig: filepath.Join(t.TempDir(), "kubeconfig")}
	if err := c.run(t.Context(), "true"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without the file, got the error %v", err)
	}
	if err := errors.Join(os.WriteFile(c.kubeconfig, nil, 0o600), c.run(t.Context(), "true")); err != nil {
		t.Error(err)
	}
}
