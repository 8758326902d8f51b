package main

import (
	"context"
	"os"
	"path/filepath"
	"testing"
)

// The chart sets no servers for the severer if agent.sever.askKernel is false.
func TestSevererWithoutKernelChecksNeedsNoServers(t *testing.T) {
	t.Setenv("GOMAXPROCS", "2") // so that the command doesn't change GOMAXPROCS for other tests
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	config := "{apiVersion: v1, kind: Config, clusters: [{name: c, cluster: {server: 'http://127.0.0.1:1'}}], contexts: [{name: c, context: {cluster: c}}], current-context: c}"
	if err := os.WriteFile(kubeconfig, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // the command only has to start and stop
	args := []string{"sever", "--node", "n", "--namespace", "rc", "--netns", t.TempDir(), "--kubeconfig", kubeconfig, "--log-level", "error"}
	if status := run(ctx, args, nil); status != 0 {
		t.Errorf("status %d", status)
	}
}
