package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// installNewestOfCondaForge puts conda-forge's newest kube-apiserver and kubectl into assets.CondaForgeDir. It leaves
// out etcd, because conda-forge's is many years older than the one that the chart installs.
func installNewestOfCondaForge(ctx context.Context, root string) error {
	supported, err := assets.OlderVersions(root)
	if err != nil {
		return err
	}
	dir := assets.CondaForgeDir(root)
	workDir := dir + ".new"
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	_ = os.RemoveAll(workDir) // of an interrupted run
	defer func() { _ = os.RemoveAll(workDir) }()

	oldest := append(supported, assets.MinorVersion())[0]
	if err := installFromCondaForge(ctx, workDir, "kubernetes-server>="+oldest, "kubernetes-client>="+oldest); err != nil {
		return err
	}
	for _, name := range []string{"kube-apiserver", "kubectl"} {
		if err := os.Rename(filepath.Join(workDir, "bin", name), filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// installFromCondaForge installs the programs of some packages into prefix/bin.
func installFromCondaForge(ctx context.Context, prefix string, packages ...string) error {
	names := strings.Join(packages, " and ")
	logf("looking for %s in conda-forge", names)
	ctx, cancel := context.WithTimeout(ctx, downloadTimeout)
	defer cancel()
	// The programs of Kubernetes are linked statically, and need no other package.
	args := []string{"create", "--yes", "--quiet", "--no-deps", "--prefix", prefix, "--override-channels", "--channel", "conda-forge"}
	out, err := exec.CommandContext(ctx, "micromamba", append(args, packages...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("installing %s from conda-forge: %w", names, withOutput(err, out))
	}
	return nil
}

func withOutput(err error, out []byte) error {
	if out = bytes.TrimSpace(out); len(out) > 0 {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return err
}
