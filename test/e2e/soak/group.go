package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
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
// namespaces for inspection.
func soakGroup(ctx context.Context, group []program, r *report) error {
	// Not in the directory for temporary files, which may be in memory.
	dataDir, err := os.MkdirTemp("/var/tmp", "rollcall-soak-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dataDir) }()
	sides, err := createPair(ctx, "soak-"+group[0].name, dataDir)
	if err != nil {
		return err
	}

	var background sync.WaitGroup
	backgroundCtx, stopBackground := context.WithCancel(ctx)
	background.Go(func() { observe(backgroundCtx, r) })
	background.Go(func() { restartRollcall(backgroundCtx, r) })
	programs, programsCtx := errgroup.WithContext(ctx)
	for _, p := range group {
		programs.Go(func() error { return p.soak(programsCtx, sides, r) })
	}
	err = programs.Wait()
	stopBackground()
	if background.Wait(); err != nil {
		return err
	}

	if err := errors.Join(kubectl(ctx, "delete namespaces %s %s", sides.watched.namespace, sides.twin.namespace), timing.Sleep(ctx, calm)); err != nil {
		return err
	}
	usages, err := measureUsages(ctx)
	r.usages = append(r.usages, usages)
	return err
}

// soak starts a program and its load. It repeats the operations and a rollout until the time is over.
func (p program) soak(ctx context.Context, sides pair, r *report) error {
	r.begin(p.name, "the start")
	if err := sides.onBothSides(func(s side) error { return p.start(ctx, s) }); err != nil {
		return err
	}
	var rollouts []period
	began := time.Now()
	for len(rollouts) == 0 || time.Since(began) < *length {
		if err := p.runOperations(ctx, sides, r); err != nil {
			return err
		}
		r.begin(p.name, "a rollout")
		from := time.Now()
		if err := sides.onBothSides(func(s side) error { return p.rollOut(ctx, s) }); err != nil {
			return err
		}
		rollouts = append(rollouts, period{from, time.Now()})
	}
	watchedLog, watchedErr := p.logOfLoad(ctx, sides.watched)
	twinLog, twinErr := p.logOfLoad(ctx, sides.twin)
	r.addProgram(programResult{
		program: p, length: time.Since(began), rounds: len(rollouts),
		watched: countLoads(watchedLog, rollouts), twin: countLoads(twinLog, rollouts),
	})
	return errors.Join(watchedErr, twinErr)
}

func (p program) start(ctx context.Context, s side) error {
	manifest, err := p.manifest(s)
	if err != nil {
		return err
	}
	if _, err := kubectlWithInput(ctx, manifest, "apply -f - -n "+s.namespace); err != nil {
		return err
	}
	return errors.Join(p.waitForRollout(ctx, s), kubectl(ctx, "scale -n %s deployment/%s-load --replicas 1", s.namespace, p.name))
}

func (p program) runOperations(ctx context.Context, sides pair, r *report) error {
	for _, o := range p.operations {
		if err := timing.Sleep(ctx, calm); err != nil {
			return err
		}
		r.begin(p.name, o.text)
		if err := sides.onBothSides(func(s side) error { return p.runOperation(ctx, s, o) }); err != nil {
			r.addProblem(err) // the soak fails, but its other findings still count
		}
	}
	// The load gets a whole run without a rollout, which breaks connections.
	return timing.Sleep(ctx, 3*calm)
}

// runOperation tries an operation several times, as its user would. A cluster may refuse it just after a rollout.
func (p program) runOperation(ctx context.Context, s side, o operation) error {
	for attempt := 1; ; attempt++ {
		err := kubectl(ctx, "exec -n %[1]s %[2]s-0 -- %[3]s %[2]s %[4]s", s.namespace, p.name, runScript, o.function)
		if err == nil || attempt == maxAttempts {
			return err
		}
		logf("%s: %v", p.name, err)
		if err := timing.Sleep(ctx, calm); err != nil {
			return err
		}
	}
}

func (p program) rollOut(ctx context.Context, s side) error {
	return errors.Join(kubectl(ctx, "rollout restart -n %s statefulset/%s", s.namespace, p.name), p.waitForRollout(ctx, s))
}

// waitForRollout prints the end of the pods' logs if the rollout fails, because the lab's end removes them.
func (p program) waitForRollout(ctx context.Context, s side) error {
	err := kubectl(ctx, "rollout status -n %s statefulset/%s --timeout 6m", s.namespace, p.name)
	if err == nil {
		return nil
	}
	logs, logsErr := kubectlWithInput(ctx, "", fmt.Sprintf("logs -n %s -l app=%s --prefix --tail 50 --ignore-errors", s.namespace, p.name))
	logf("%s: the rollout in %s has failed:\n%s", p.name, s.namespace, logs)
	return errors.Join(err, logsErr)
}

func (p program) logOfLoad(ctx context.Context, s side) (string, error) {
	return kubectlWithInput(ctx, "", fmt.Sprintf("logs -n %s deployment/%s-load", s.namespace, p.name))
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
