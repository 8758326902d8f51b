package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// calm is the time before each operation.
	calm = 40 * time.Second
	// maxAttempts is how often an operation is tried.
	maxAttempts = 3
	// restartInterval is the time between two restarts of Rollcall's pods.
	restartInterval = 100 * time.Second
	// steadyNode has the pods of Rollcall that never restart, so that their growth shows.
	steadyNode = "node1"
)

// soakGroup runs some programs at the same time, and adds its findings to a report. After an error, it leaves their
// namespace for inspection.
func soakGroup(ctx context.Context, group []program, r *report) error {
	namespace := "soak-" + group[0].name
	// Not in the directory for temporary files, which may be in memory.
	dataDir, err := os.MkdirTemp("/var/tmp", "rollcall-soak-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dataDir) }()
	mounts, err := findMounts(dataDir)
	if err := errors.Join(err, os.Chmod(dataDir, 0o755), kubectl(ctx, "create namespace %s", namespace),
		kubectl(ctx, "label namespace %s %s=%s", namespace, v1alpha1.ModeLabel, v1alpha1.ModeAutomatic)); err != nil {
		return err
	}

	var background sync.WaitGroup
	backgroundCtx, stopBackground := context.WithCancel(ctx)
	background.Go(func() { observe(backgroundCtx, r) })
	background.Go(func() { restartRollcall(backgroundCtx, r) })
	programs, programsCtx := errgroup.WithContext(ctx)
	for _, p := range group {
		programs.Go(func() error { return p.soak(programsCtx, namespace, mounts, r) })
	}
	err = programs.Wait()
	stopBackground()
	if background.Wait(); err != nil {
		return err
	}

	if err := errors.Join(kubectl(ctx, "delete namespace %s", namespace), timing.Sleep(ctx, calm)); err != nil {
		return err
	}
	usages, err := measureUsages(ctx)
	r.usages = append(r.usages, usages)
	return err
}

// findMounts returns the directories of this machine that the pods need, by their names in the pods.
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

// soak starts a program and its load. It repeats the operations until the time is over.
func (p program) soak(ctx context.Context, namespace string, mounts map[string]string, r *report) error {
	manifest, err := p.manifest(namespace, mounts)
	if err != nil {
		return err
	}
	r.begin(p.name, "the start")
	if _, err := kubectlWithInput(ctx, manifest, "apply -f - -n "+namespace); err != nil {
		return err
	}
	if err := errors.Join(p.waitForRollout(ctx, namespace), kubectl(ctx, "scale -n %s deployment/%s-load --replicas 1", namespace, p.name)); err != nil {
		return err
	}
	began, rounds := time.Now(), 0
	for ; time.Since(began) < *length; rounds++ {
		if err := p.runOperations(ctx, namespace, r); err != nil {
			return err
		}
	}
	log, err := kubectlWithInput(ctx, "", fmt.Sprintf("logs -n %s deployment/%s-load", namespace, p.name))
	r.addProgram(programResult{
		program: p, length: time.Since(began), rounds: rounds,
		passedLoads: strings.Count(log, "soak: round passed"), failedLoads: strings.Count(log, "soak: round failed"),
	})
	return err
}

func (p program) runOperations(ctx context.Context, namespace string, r *report) error {
	for _, o := range p.operations {
		if err := timing.Sleep(ctx, calm); err != nil {
			return err
		}
		r.begin(p.name, o.text)
		if err := p.runOperation(ctx, namespace, o); err != nil {
			r.addProblem(err) // the soak fails, but its other findings still count
		}
	}
	// The load gets a whole run without a rollout, which breaks connections.
	if err := timing.Sleep(ctx, 3*calm); err != nil {
		return err
	}
	r.begin(p.name, "a rollout")
	return errors.Join(kubectl(ctx, "rollout restart -n %s statefulset/%s", namespace, p.name), p.waitForRollout(ctx, namespace))
}

// runOperation tries an operation several times, as its user would. A cluster may refuse it just after a rollout.
func (p program) runOperation(ctx context.Context, namespace string, o operation) error {
	for attempt := 1; ; attempt++ {
		err := kubectl(ctx, "exec -n %[1]s %[2]s-0 -- %[3]s %[2]s %[4]s", namespace, p.name, runScript, o.function)
		if err == nil || attempt == maxAttempts {
			return err
		}
		logf("%s: %v", p.name, err)
		if err := timing.Sleep(ctx, calm); err != nil {
			return err
		}
	}
}

func (p program) waitForRollout(ctx context.Context, namespace string) error {
	return kubectl(ctx, "rollout status -n %s statefulset/%s --timeout 6m", namespace, p.name)
}

// restartRollcall deletes one of Rollcall's pods after the other, until ctx ends.
func restartRollcall(ctx context.Context, r *report) {
	for timing.Sleep(ctx, restartInterval) == nil {
		var list corev1.PodList
		err := get(ctx, &list, "pods -n %s --field-selector spec.nodeName!=%s,status.phase=Running", systemNamespace, steadyNode)
		if err == nil && len(list.Items) > 0 {
			oldest := slices.MinFunc(list.Items, func(a, b corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
			logf("Rollcall: %s restarts", oldest.Name)
			if err = kubectl(ctx, "delete pod -n %s %s", systemNamespace, oldest.Name); err == nil {
				r.addRestart()
			}
		}
		if err != nil && ctx.Err() == nil {
			logf("Rollcall: %v", err)
		}
	}
}

// observe notes all Failovers and Presences until ctx ends. Both outlast its interval.
func observe(ctx context.Context, r *report) {
	for timing.Sleep(ctx, 5*time.Second) == nil {
		var failovers v1alpha1.FailoverList
		var presences v1alpha1.PresenceList
		if err := errors.Join(get(ctx, &failovers, "failovers -A"), get(ctx, &presences, "presences -A")); err != nil && ctx.Err() == nil {
			r.addProblem(err)
		}
		r.note(failovers.Items, presences.Items)
	}
}
