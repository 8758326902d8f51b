// Command assets provides etcd, kube-apiserver and kubectl for the demo and the tests, and prints
// their directory. It uses the first that is possible: the directory in KUBEBUILDER_ASSETS, the result
// of an earlier run in bin/k8s, a pinned archive, or a build from Go modules.
//
// With -conda-forge, it tries conda-forge before a build. That saves minutes, but conda-forge's Kubernetes is older.
// Without the flag, or with CI=true, it also ignores what an earlier run has taken from there.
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
	"strconv"
	"syscall"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

func main() {
	withOlder := flag.Bool("older", false, "also install kube-apiserver in each older version that the chart supports")
	allowsCondaForge := flag.Bool("conda-forge", false, "prefer conda-forge's older Kubernetes to a build, unless CI=true. Needs micromamba")
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "assets: takes no arguments, got %q\n", flag.Arg(0))
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	isCI, _ := strconv.ParseBool(os.Getenv("CI")) // any other value means no
	dir, err := run(ctx, *withOlder, *allowsCondaForge && !isCI)
	if err != nil {
		fmt.Fprintf(os.Stderr, "assets: %v\n", err)
		stop()
		os.Exit(1)
	}
	fmt.Println(dir)
}

func run(ctx context.Context, withOlder, allowsCondaForge bool) (string, error) {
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
	return provider{root: root, archives: pinnedArchives, allowsCondaForge: allowsCondaForge}.provide(ctx)
}

// A provider finds or installs the programs of one repository.
type provider struct {
	root             string
	archives         string // in the format of archives.txt
	allowsCondaForge bool
}

// provide returns the directory with the programs.
func (p provider) provide(ctx context.Context) (string, error) {
	dir, err := assets.Find(p.root)
	switch {
	case errors.Is(err, assets.ErrNotInstalled):
		return p.install(ctx)
	case err != nil:
		return "", err
	case os.Getenv(assets.DirEnvVar) != "":
		logf("using %s, from %s", dir, assets.DirEnvVar)
	case dir == assets.CondaForgeDir(p.root) && !p.allowsCondaForge:
		logf("this run needs a newer Kubernetes than the one from conda-forge")
		return p.install(ctx)
	default:
		logf("using %s", dir)
	}
	return dir, nil
}

func (p provider) install(ctx context.Context) (string, error) {
	newest, err := findArchive(p.archives, "1", assets.Platform())
	dir := assets.Dir(p.root, newest.version)
	if err == nil {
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

	if p.allowsCondaForge {
		err := installNewestOfCondaForge(ctx, p.root)
		if err == nil {
			logf("using conda-forge's Kubernetes, which may be too old for a few tests. `make assets-newest` gets a newer one")
			dir = assets.CondaForgeDir(p.root)
			return dir, buildEtcd(ctx, p.root, dir)
		}
		if ctx.Err() != nil {
			return "", ctx.Err()
		}
		logf("%v", err)
	}

	logf("building Kubernetes %s instead. That takes several minutes, but only once", assets.KubeVersion)
	if err := checkDiskSpace(ctx); err != nil {
		return "", err
	}
	dir = assets.Dir(p.root, assets.KubeVersion)
	if err := buildAPIServerAndKubectl(ctx, p.root, dir); err != nil {
		return "", err
	}
	return dir, buildEtcd(ctx, p.root, dir)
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
