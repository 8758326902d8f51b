package main

import (
	"context"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/test/harness"
)

// The test checks the results but not the times, because the machine may be slow.
func TestDemoRunsAtSmallScale(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a real API server, two etcd and eleven processes")
	}
	if faults := checkPrerequisites(); len(faults) > 0 {
		t.Fatal(faults)
	}
	binary, crowd := harness.BuildLikeTest(t, "cmd/rollcall"), harness.BuildLikeTest(t, "test/crowd/cmd/crowd")
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	o := options{exitWhenDone: true, clientCount: 60, binaryPath: binary, crowdPath: crowd, minStepTimeout: 3 * time.Minute}
	w, err := startDemoCluster(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	for _, fault := range []string{faultSIGSTOP, faultSlowAnswers, faultDeadNode} {
		t.Run(fault, func(t *testing.T) {
			w.options.fault, w.results = fault, demoResults{}
			if err := runScenario(ctx, w, w.options); err != nil {
				t.Fatalf("%v\nLogs:\n%s", err, w.LogTails())
			}
			checkResults(t, w, w.options)
		})
	}
}

func checkResults(t *testing.T, w *demoCluster, o options) {
	t.Helper()
	f := w.results
	if f.DetectionSeconds < 0 {
		t.Error("the server was never reported as Overloaded or Dead")
	}
	if o.fault == faultDeadNode && (f.NodeDeadSeconds <= 0 || len(f.DeadNodeReporters) < minDeadNodeReporters) {
		t.Errorf("the node was Dead after %v s, and reported by %v; want reports of at least two agents", f.NodeDeadSeconds, f.DeadNodeReporters)
	}
	if f.AllMovedSeconds < 0 {
		t.Error("not every client was moved")
	}
	if f.AffectedClients == 0 {
		t.Error("the server had no clients when it failed, so the demo showed nothing")
	}
	if moved := f.MovesByCause.RedirectedByController + f.MovesByCause.ClientTimedOut + f.MovesByCause.ConnectionSevered; moved < f.AffectedClients {
		t.Errorf("the Failover counts %d clients moved, %d were", moved, f.AffectedClients)
	}
	if o.fault == faultSIGSTOP && f.MovesByCause.RedirectedByController > 0 {
		t.Errorf("a stopped server moved %d clients itself", f.MovesByCause.RedirectedByController)
	}
	if f.OfflineClients > 0 || f.StaleSessionWrites > 0 {
		t.Errorf("%d clients were marked as offline, and there were %d stale writes; want none", f.OfflineClients, f.StaleSessionWrites)
	}
	if f.FailbackSeconds < 0 {
		t.Errorf("the server got only %d clients back, want its share", f.FailbackClients)
	}
	if t.Failed() {
		t.Logf("Logs:\n%s", w.LogTails())
	}
}
