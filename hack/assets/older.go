package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// installOlderAPIServers installs the older versions of kube-apiserver that are missing. It only reports a
// version that it can't get: test/versions decides whether that is a failure.
func installOlderAPIServers(ctx context.Context, root string) error {
	versions, err := assets.OlderVersions(root)
	if err != nil {
		return err
	}
	for _, version := range versions {
		if _, err := os.Stat(assets.OlderAPIServerPath(root, version)); err == nil {
			continue
		}
		err := installOlderAPIServer(ctx, root, version)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			logf("CAN'T GET KUBERNETES %s: %v", version, err)
		}
	}
	return nil
}

// installOlderAPIServer takes kube-apiserver from conda-forge, or else from a pinned archive. It keeps none of the
// other programs.
func installOlderAPIServer(ctx context.Context, root, version string) error {
	path := assets.OlderAPIServerPath(root, version)
	workDir := path + ".new"
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	_ = os.RemoveAll(workDir) // of an interrupted run
	defer func() { _ = os.RemoveAll(workDir) }()

	dir := filepath.Join(workDir, "bin")
	if condaErr := installFromCondaForge(ctx, workDir, "kubernetes-server="+version); condaErr != nil {
		pinned, err := findArchive(pinnedArchives, version, assets.Platform())
		if err == nil {
			err = pinned.install(ctx, dir)
		}
		if err != nil {
			return errors.Join(condaErr, err)
		}
	}
	return os.Rename(filepath.Join(dir, "kube-apiserver"), path)
}
