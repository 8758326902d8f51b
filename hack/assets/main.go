// Command assets provides etcd, kube-apiserver and kubectl for the demo and the tests, and prints
// their directory. It uses the first that is possible: the directory in KUBEBUILDER_ASSETS, the result
// of an earlier run in bin/k8s, a pinned archive, or a build from Go modules.
//
// With -older, it also provides kube-apiserver in each older version that the chart supports.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

func main() {
	withOlder := flag.Bool("older", false, "also install kube-apiserver in each older version that the chart supports")
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "assets: takes no arguments, got %q\n", flag.Arg(0))
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir, err := run(ctx, *withOlder)
	if err != nil {
		fmt.Fprintf(os.Stderr, "assets: %v\n", err)
		stop()
		os.Exit(1)
	}
	fmt.Println(dir)
}

func run(ctx context.Context, withOlder bool) (string, error) {
	root, err := assets.RepoRoot()
	if err != nil {
		return "", err
	}
	unlock, err := lockAssetsDir(root)
	if err != nil {
		return "", err
	}
	defer unlock()

	if withOlder {
		if err := installOlderAPIServers(ctx, root); err != nil {
			return "", err
		}
	}
	dir, err := assets.Find(root)
	switch {
	case err == nil && os.Getenv(assets.DirEnvVar) != "":
		logf("using %s, from %s", dir, assets.DirEnvVar)
		return dir, nil
	case err == nil:
		logf("using %s", dir)
		return dir, nil
	case !errors.Is(err, assets.ErrNotInstalled):
		return "", err
	}

	newest, err := findArchive("1", assets.Platform())
	if err == nil {
		dir = assets.Dir(root, newest.version)
		err = newest.install(ctx, dir)
	}
	if err == nil {
		logf("downloaded into %s", dir)
		return dir, nil
	}
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	logf("the download has failed: %v", err)
	logf("building Kubernetes %s instead. That takes several minutes, but only once", assets.KubeVersion)
	if err := checkDiskSpace(ctx); err != nil {
		return "", err
	}
	dir = assets.Dir(root, assets.KubeVersion)
	if err := buildAPIServerAndKubectl(ctx, root, dir); err != nil {
		return "", err
	}
	return dir, buildEtcd(ctx, root, dir)
}

// lockAssetsDir locks the assets directory, so that concurrent runs of this command wait for each other. The
// kernel releases the lock if the process dies.
func lockAssetsDir(root string) (unlock func(), err error) {
	dir := filepath.Join(root, "bin", "k8s")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("making the assets' directory: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(dir, ".lock"), os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, fmt.Errorf("opening the assets' lock: %w", err)
	}
	if syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		logf("waiting for another run to finish")
		if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
			f.Close()
			return nil, fmt.Errorf("taking the assets' lock: %w", err)
		}
	}
	return func() { f.Close() }, nil
}

func logf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "assets: "+format+"\n", args...)
}
