//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// controllerProcess is the controller that is measured.
type controllerProcess struct {
	*serverProcess
	// profileDir is empty if no profiles are wanted. profilerAddress serves the routes of cmd/rollcall/profiler.go.
	profileDir, profilerAddress string
}

// startController starts the controller with the chart's arguments and service account. So the API server treats its
// requests as in a cluster: with RBAC, admission, and priority and fairness.
func (c scaleConfig) startController(ctx context.Context, chart renderedChart, plane *controlplane.ControlPlane, etcd *controlplane.Etcd) (*controllerProcess, error) {
	kubeconfig, err := plane.WriteKubeconfig("system:serviceaccount:"+rollcallNamespace+":"+chart.serviceAccount,
		"system:serviceaccounts", "system:serviceaccounts:"+rollcallNamespace)
	if err != nil {
		return nil, err
	}
	address, _, err := freeAddress()
	if err != nil {
		return nil, err
	}
	p := &controllerProcess{profileDir: c.profileDir}
	if p.profilerAddress, _, err = freeAddress(); err != nil {
		return nil, err
	}
	args := slices.DeleteFunc(slices.Clone(chart.args), func(arg string) bool { return strings.HasPrefix(arg, "--etcd") })
	command := exec.Command(c.rollcallBinary, append(args, "--id", "controller-0", "--namespace", rollcallNamespace,
		"--etcd", etcd.Endpoint(), "--kubeconfig", kubeconfig, "--http", address, "--log-level", "error")...)
	// The controller sets the same limit in its container.
	command.Env = append(os.Environ(), fmt.Sprint("GOMEMLIMIT=", chart.memoryLimit/100*90), "PROFILER_ADDRESS="+p.profilerAddress)
	p.serverProcess, err = startServerProcess(ctx, command, address, nil)
	return p, err
}

// buildWithProfiler builds a binary that can profile itself into dir, and returns its path.
func buildWithProfiler(ctx context.Context, dir string) (string, error) {
	root, err := assets.RepoRoot()
	if err != nil {
		return "", err
	}
	binary, err := filepath.Abs(filepath.Join(dir, "rollcall"))
	if err != nil {
		return "", err
	}
	build := exec.CommandContext(ctx, "go", "build", "-tags", "profiler", "-o", binary, "./cmd/rollcall")
	build.Dir, build.Stderr = root, os.Stderr
	if err := build.Run(); err != nil {
		return "", fmt.Errorf("building the controller with its profiler: %w", err)
	}
	return binary, nil
}

// saveProfiles saves the CPU profile since the last call and the heap profile, as NAME.cpu and NAME.heap.
func (p *controllerProcess) saveProfiles(ctx context.Context, name string) error {
	if p.profileDir == "" {
		return nil
	}
	for _, kind := range []string{"cpu", "heap"} {
		profile, err := httpGet(ctx, nil, "http://"+p.profilerAddress+"/"+kind)
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(p.profileDir, name+"."+kind), profile, 0o644); err != nil {
			return err
		}
	}
	return nil
}
