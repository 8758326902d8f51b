package main

import (
	"context"
	"fmt"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/test/installation"
)

const (
	// Timeouts for moving the clients, for the Failover to complete, and for the server to get its share of
	// the clients back.
	clientMoveTimeout       = 30 * time.Second
	failoverCompleteTimeout = 10 * time.Second
	failbackTimeout         = 90 * time.Second
	// watchTimeWithoutController is how long the demo watches a slow server if there is no controller.
	watchTimeWithoutController = 15 * time.Second
)

// runScenario runs the demo: the fault, the failover and the repair.
func runScenario(ctx context.Context, w *demoCluster, o options) error {
	w.printSetupStep("ready: %d clients on %d servers", w.clients.totalClients(), serverCount)
	if !o.exitWhenDone {
		page, err := w.StartUI(ctx, "")
		if err != nil {
			return err
		}
		w.printSetupStep("watch it in a browser: %s", page)
	}
	w.printKubectlTables(ctx, "Before", "presence")
	if o.withoutController {
		for i := range controllerCount {
			w.Kill(installation.ControllerName(i))
		}
		w.printSetupStep("both controllers are ended: nobody is left to judge")
	}
	watchCtx, stop := context.WithCancel(ctx)
	defer stop()
	watcher := w.startWatcher(watchCtx)

	if err := w.injectFault(ctx); err != nil {
		return err
	}
	if err := w.waitForClientsMoved(ctx); err != nil {
		return err
	}
	if o.expectsDeadNode() {
		if err := w.waitForDeadNode(ctx, watcher); err != nil {
			return err
		}
	}
	w.results.DetectionSeconds = w.secondsSinceFault(watcher.faultDetectionTime())
	w.printKubectlTables(ctx, "During", "presence", "failovers")

	repairedAt, err := w.repairFaultyServer(ctx, watcher)
	if err != nil {
		return err
	}
	if !o.withoutController {
		if err := w.waitForFailback(ctx, repairedAt); err != nil {
			return err
		}
	}
	if o.expectsDeadNode() {
		if err := w.waitForAllNodesAlive(ctx); err != nil {
			return err
		}
	}
	// By now, the repaired server would have written any stale session records.
	w.printKubectlTables(ctx, "After", "presence", "failovers")
	w.results.OfflineClients = watcher.countOfflineClients()
	w.results.StaleSessionWrites = watcher.countStaleWrites(w.clients)
	if n := w.results.StaleSessionWrites; n == 0 && o.fault != faultSlowAnswers {
		fmt.Printf("%s wrote nothing about the clients that it had lost.\n", faultyServer)
	}
	if o.recordingPath != "" {
		if err := w.saveRecording(ctx, o.recordingPath); err != nil {
			return err
		}
	}
	if o.exitWhenDone {
		return nil
	}
	printHeading("Look further (until Ctrl-C):")
	fmt.Printf("  export KUBECONFIG=%s\n  kubectl get presence,failovers -A\n  kubectl describe failovers -n %s\n  ETCDCTL_ENDPOINTS=%s etcdctl get --prefix /rollcall/v1/servers/\n  ls %s/*.log\n",
		w.ControlPlane.AdminKubeconfig(), namespace, w.Etcd.Endpoint(), w.Dir())
	fmt.Printf("(kubectl is %s, and you need your own etcdctl.)\n", w.ControlPlane.KubectlPath())
	<-ctx.Done()
	return ctx.Err()
}

// injectFault begins the fault that the flag --fault names.
func (w *demoCluster) injectFault(ctx context.Context) error {
	f := faultsByName[w.options.fault]
	printHeading("The fault: %s", f.target)
	at := time.Now()
	w.results.Fault, w.results.Clients = w.options.fault, w.options.clientCount
	w.results.FailbackSeconds = -1
	w.results.AffectedClients = w.clients.startMeasurement(namespace+"/"+faultyServer, at)
	w.timeline.resetOrigin(at)
	w.timeline.printEvent(at, "fault", "%s (%d clients): %s", faultyServer, w.results.AffectedClients, f.injectText)
	return f.inject(ctx, w)
}

// waitForClientsMoved waits until all clients have left the faulty server, and prints the progress.
func (w *demoCluster) waitForClientsMoved(ctx context.Context) error {
	limit := max(clientMoveTimeout, w.options.minStepTimeout)
	if w.options.withoutController && w.options.fault == faultSlowAnswers {
		limit = watchTimeWithoutController
	}
	deadline := time.NewTimer(limit)
	defer deadline.Stop()
	printedFirst, printedHalf := false, false
	for {
		p := w.clients.progress()
		moved := w.results.AffectedClients - p.remainingClients
		if moved > 0 && !printedFirst {
			printedFirst = true
			w.timeline.printEvent(p.firstMovedAt, "moved", "the first client is on another server")
		}
		if 2*moved >= w.results.AffectedClients && !printedHalf {
			printedHalf = true
			w.timeline.printEvent(p.lastMovedAt, "moved", "half of the clients are on other servers")
		}
		if p.remainingClients == 0 {
			w.timeline.printEvent(p.lastMovedAt, "moved", "all %d clients are on other servers", w.results.AffectedClients)
			w.results.AllMovedSeconds = w.secondsSinceFault(p.lastMovedAt)
			break
		}
		select {
		case <-w.clients.changed:
			continue
		case <-deadline.C:
			w.timeline.printEvent(time.Now(), "watched", "%d clients are still on %s", p.remainingClients, faultyServer)
			w.results.AllMovedSeconds = -1
		case <-ctx.Done():
			return ctx.Err()
		}
		break
	}
	w.results.FirstMovedSeconds = w.secondsSinceFault(w.clients.progress().firstMovedAt)
	w.results.PeakSurvivorLoadRatio = roundToThousandths(w.clients.peakSurvivorLoadRatio())
	if w.options.withoutController {
		return nil
	}
	// The Failover completes a moment after the last client has moved.
	var failover v1alpha1.Failover
	err := w.WaitFor(ctx, "the Failover to be complete", max(failoverCompleteTimeout, w.options.minStepTimeout), func() bool { return w.findFaultyServerFailover(ctx, &failover) && failover.Status.CompletedAt != nil })
	if err != nil && ctx.Err() == nil {
		w.timeline.printEvent(time.Now(), "watched", "the Failover is not complete: %v", err)
		err = nil
	}
	by := failover.Status.MovedBy
	w.results.MovesByCause = moveCountsByCause{RedirectedByController: int(by.Directive), ClientTimedOut: int(by.OwnTimeout), ConnectionSevered: int(by.Severed)}
	return err
}

// findFaultyServerFailover looks for the Failover that was created for the faulty server after the fault, and
// reports whether it exists.
func (w *demoCluster) findFaultyServerFailover(ctx context.Context, found *v1alpha1.Failover) bool {
	var list v1alpha1.FailoverList
	if w.API.List(ctx, &list, client.InNamespace(namespace)) != nil {
		return false
	}
	for _, f := range list.Items {
		if f.Spec.Server == faultyServer && !f.CreationTimestamp.Time.Before(w.clients.faultAt.Truncate(time.Second)) {
			*found = f
			return true
		}
	}
	return false
}

// repairFaultyServer undoes the injected fault, and returns the time of the repair.
func (w *demoCluster) repairFaultyServer(ctx context.Context, watcher *clusterWatcher) (time.Time, error) {
	f := faultsByName[w.options.fault]
	if err := timing.Sleep(ctx, f.minDuration-time.Since(w.clients.faultAt)); err != nil {
		return time.Time{}, err
	}
	printHeading("The repair: %s", f.target)
	at := time.Now()
	watcher.setRepairedAt(at)
	w.timeline.resetOrigin(at)
	w.timeline.printEvent(at, "repair", "%s", f.repairText)
	return at, f.repair(ctx, w)
}

// waitForFailback waits until the repaired server has its share of the clients again.
func (w *demoCluster) waitForFailback(ctx context.Context, repairedAt time.Time) error {
	name := namespace + "/" + faultyServer
	share := w.options.clientCount / serverCount
	err := w.WaitFor(ctx, faultyServer+" to get its share back", max(failbackTimeout, w.options.minStepTimeout), func() bool {
		return float64(w.clients.countOnServer(name)) >= 0.9*float64(share)
	})
	w.results.FailbackClients = w.clients.countOnServer(name)
	if err == nil {
		now := time.Now()
		w.results.FailbackSeconds = roundToThousandths(now.Sub(repairedAt).Seconds())
		w.timeline.printEvent(now, "back", "%s serves %d clients again", faultyServer, w.results.FailbackClients)
		err = w.WaitFor(ctx, "the last Failover to end", max(clientMoveTimeout, w.options.minStepTimeout), func() bool { return w.allFailoversCompleted(ctx) })
	}
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	w.timeline.printEvent(time.Now(), "watched", "%v; %s serves %d clients", err, faultyServer, w.clients.countOnServer(name))
	return nil
}

// allFailoversCompleted reports whether all Failovers have ended.
func (w *demoCluster) allFailoversCompleted(ctx context.Context) bool {
	var list v1alpha1.FailoverList
	if w.API.List(ctx, &list, client.InNamespace(namespace)) != nil {
		return false
	}
	for _, f := range list.Items {
		if f.Status.CompletedAt == nil {
			return false
		}
	}
	return true
}

// printKubectlTables prints the output of kubectl get.
func (w *demoCluster) printKubectlTables(ctx context.Context, when string, resources ...string) {
	for _, resource := range resources {
		table := w.Kubectl(ctx, "get", resource, "-A") // first, so that no event comes between heading and table
		printHeading("%s: kubectl get %s -A", when, resource)
		fmt.Print(table)
	}
}

// secondsSinceFault returns the time since the fault, or -1 if at is zero.
func (w *demoCluster) secondsSinceFault(at time.Time) float64 {
	if at.IsZero() {
		return -1
	}
	return roundToThousandths(at.Sub(w.clients.faultAt).Seconds())
}

func roundToThousandths(x float64) float64 { return float64(int64(x*1000+0.5)) / 1000 }
