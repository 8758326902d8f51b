package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"sync"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// side is a namespace with the programs of a group.
type side struct {
	namespace string
	// mounts has a directory of this machine for each one in the pods' root.
	mounts map[string]string
}

// pair has the same programs twice. Rollcall acts on one side, and ignores its twin.
type pair struct{ watched, twin side }

// createPair creates both namespaces. Their pods keep their data below dataDir.
func createPair(ctx context.Context, name, dataDir string) (pair, error) {
	watched, watchedErr := createSide(ctx, name, v1alpha1.ModeAutomatic, dataDir)
	twin, twinErr := createSide(ctx, name+"-twin", v1alpha1.ModeOff, dataDir)
	return pair{watched, twin}, errors.Join(watchedErr, twinErr)
}

func createSide(ctx context.Context, namespace string, mode v1alpha1.FailoverMode, dataDir string) (side, error) {
	dataDir = filepath.Join(dataDir, namespace)
	mounts, err := findMounts(dataDir)
	return side{namespace, mounts}, errors.Join(err, os.Mkdir(dataDir, 0o755), kubectl(ctx, "create namespace %s", namespace),
		kubectl(ctx, "label namespace %s %s=%s", namespace, v1alpha1.ModeLabel, mode))
}

func findMounts(dataDir string) (map[string]string, error) {
	programs, programsErr := filepath.Abs("bin/e2e-programs")
	etcd, etcdErr := exec.LookPath("etcd")
	node, nodeErr := exec.LookPath("node")
	if nodeErr == nil {
		node, nodeErr = filepath.EvalSymlinks(node)
	}
	return map[string]string{
		"usr": "/usr", "bin": "/bin", "lib": "/lib", "lib64": "/lib64", "etc": "/etc",
		"programs": programs, "lab": filepath.Dir(etcd), "node": filepath.Dir(node), "data": dataDir,
	}, errors.Join(programsErr, etcdErr, nodeErr)
}

// onBothSides runs a step on both sides at the same time, so that they share each disturbance of the machine.
func (p pair) onBothSides(step func(side) error) error {
	var twinErr error
	var twin sync.WaitGroup
	twin.Go(func() { twinErr = step(p.twin) })
	err := step(p.watched)
	twin.Wait()
	return errors.Join(err, twinErr)
}
