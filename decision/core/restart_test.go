package core_test

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestPodThatCannotLeaveServiceIsRestarted(t *testing.T) {
	for name, setup := range map[string]restartSetup{
		"the only pod":                   {pods: 1},
		"the only worker":                {pods: 1, noService: true},
		"one of three workers":           {pods: 3, noService: true},
		"a pod with divert None":         {pods: 3, change: func(p *v1alpha1.FailoverPolicy) { p.Divert = v1alpha1.DivertNone }},
		"the last endpoint of a Service": {pods: 3, ownService: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRestartCluster(t, setup)
			w.want(0, "", "Nothing stops a restart")
			w.report(w.running[0], wire.ProbeHung)
			w.runFor(9 * time.Second)
			w.want(0, v1alpha1.ReasonOverloaded, "Rollcall restarts shop/app-0 at 12:00:30 UTC")
			w.runFor(2 * time.Second)
			if got := w.presence.Status.Restarts; len(got) != 1 || got[0].Server != "app-0" {
				t.Errorf("got the restarts %v, want app-0", got)
			}
			w.runFor(time.Minute)
			w.want(1, "", "")
		})
	}
}

func TestPresenceSaysBeforehandThatItCannotHandleAHang(t *testing.T) {
	noRestart := func(p *v1alpha1.FailoverPolicy) { p.Restart = nil }
	for _, c := range []struct {
		name                         string
		setup                        restartSetup
		before, words, duringTheHang string
	}{
		{"the only pod has no restart", restartSetup{pods: 1, change: noRestart}, "", "set servers.failover.restart", v1alpha1.ReasonOverloaded},
		{"the mode Advise shows the same", restartSetup{pods: 1, change: func(p *v1alpha1.FailoverPolicy) { p.Mode, p.Restart = v1alpha1.ModeAdvise, nil }}, v1alpha1.ReasonModeAdvise, "no other pod", v1alpha1.ReasonOverloaded},
		{"the mode Advise restarts nothing", restartSetup{pods: 1, change: func(p *v1alpha1.FailoverPolicy) { p.Mode = v1alpha1.ModeAdvise }}, v1alpha1.ReasonModeAdvise, "Advise", v1alpha1.ReasonOverloaded},
		{"the mode Off needs nothing", restartSetup{pods: 1, change: func(p *v1alpha1.FailoverPolicy) { p.Mode, p.Restart = v1alpha1.ModeOff, nil }}, v1alpha1.ReasonModeOff, "Off", v1alpha1.ReasonOverloaded},
		{"a Service has only one of the pods", restartSetup{pods: 3, ownService: true, change: noRestart}, "", "shop/app-0", v1alpha1.ReasonOverloaded},
		{"workers have no restart", restartSetup{pods: 3, noService: true, change: noRestart}, v1alpha1.ReasonNoService, "set servers.failover.restart", v1alpha1.ReasonNoService},
		{"the controller may not evict workers", restartSetup{pods: 3, noService: true, mayNotEvict: true}, v1alpha1.ReasonMayNotEvict, "controller.evictServers", v1alpha1.ReasonMayNotEvict},
		{"the pod has no workload", restartSetup{pods: 1, ownerKind: "none"}, v1alpha1.ReasonNotRestartable, "no workload", v1alpha1.ReasonNotRestartable},
		{"the pod belongs to a Job", restartSetup{pods: 1, ownerKind: "Job"}, v1alpha1.ReasonNotRestartable, "its Job", v1alpha1.ReasonNotRestartable},
		{"the pod is static", restartSetup{pods: 1, ownerKind: "Node"}, v1alpha1.ReasonNotRestartable, "static pod", v1alpha1.ReasonNotRestartable},
		{"a disruption budget forbids the eviction", restartSetup{pods: 1, refusal: "budget app needs 1"}, v1alpha1.ReasonNotRestartable, "budget app needs 1", v1alpha1.ReasonNotRestartable},
		{"all pods must be healthy", restartSetup{pods: 2, change: func(p *v1alpha1.FailoverPolicy) { p.MinHealthy = intstr.FromString("100%") }}, v1alpha1.ReasonTooFewHealthy, "minHealthy", v1alpha1.ReasonOverloaded},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newRestartCluster(t, c.setup)
			w.want(0, c.before, c.words)
			w.report(w.running[0], wire.ProbeHung)
			w.runFor(30 * time.Second)
			w.want(0, c.duringTheHang, "")
		})
	}
}

func TestPodIsNotRestartedIfThatCouldHarm(t *testing.T) {
	for _, c := range []struct {
		name   string
		setup  restartSetup
		result wire.ProbeResult // of all pods
		paused bool
		words  string
	}{
		{"the only pod answers late", restartSetup{pods: 1}, wire.ProbeSlow, false, "0 of 1 servers are healthy"},
		{"all workers hang", restartSetup{pods: 3, noService: true}, wire.ProbeHung, false, "3 of 3 servers have failed"},
		{"Rollcall is paused", restartSetup{pods: 1}, wire.ProbeHung, true, "paused"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newRestartCluster(t, c.setup)
			if c.paused {
				w.apply(core.FailoverPauseUpdate{Put: map[string]record.FailoverPause{"": {PausedBy: "ann"}}})
			}
			for _, p := range w.running {
				w.report(p, c.result)
			}
			w.runFor(time.Minute)
			w.want(0, v1alpha1.ReasonOverloaded, c.words)
		})
	}
}

func TestLimitOfRestartsOutlastsControllers(t *testing.T) {
	w := newRestartCluster(t, restartSetup{pods: 1})
	for i := range 3 {
		w.losesAnswers = i == 1
		w.report(w.running[0], wire.ProbeHung)
		w.runFor(time.Minute)
		w.StartController()
		w.runFor(20 * time.Second)
	}
	w.want(3, v1alpha1.ReasonRestartsUsedUp, "until 13:00:30 UTC")
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(55 * time.Minute)
	w.want(3, v1alpha1.ReasonRestartsUsedUp, "until 13:00:30 UTC")
	w.runFor(10 * time.Minute)
	w.want(4, "", "")
	if got := w.presence.Status.Restarts; len(got) != 1 || got[0].Server != "app-3" {
		t.Errorf("got the restarts %v, want only the last one", got)
	}
}

func TestRefusedEvictionIsShownAndNotCounted(t *testing.T) {
	w := newRestartCluster(t, restartSetup{pods: 1})
	w.report(w.running[0], wire.ProbeHung)
	w.refusal = "the pod isn't ready"
	w.runFor(12 * time.Second)
	w.want(0, v1alpha1.ReasonNotRestartable, w.refusal)
	w.refusal = ""
	w.runFor(time.Minute)
	w.want(1, "", "")
	if got := w.presence.Status.Restarts; len(got) != 1 {
		t.Errorf("got the restarts %v, want one", got)
	}
}

func TestDryRunsAreRare(t *testing.T) {
	for _, c := range []struct {
		name  string
		setup restartSetup
		want  int
	}{
		{"workers need one per minute", restartSetup{pods: 3, noService: true}, 10},
		{"pods that can leave their Service need none", restartSetup{pods: 3}, 0},
	} {
		w := newRestartCluster(t, c.setup)
		if w.runFor(9 * time.Minute); w.dryRuns != c.want {
			t.Errorf("%s: got %d dry runs, want %d", c.name, w.dryRuns, c.want)
		}
	}
}

func TestDatabaseThatRecoversIsNotRestarted(t *testing.T) {
	for answer, wantEvictions := range map[string]int{"LOADING": 0, "MASTERDOWN": 0, wire.RedisBusyError: 1} {
		w := newRestartCluster(t, restartSetup{pods: 3, changeSpec: probeRedis})
		w.reportWithDetail(w.running[0], wire.ProbeSlow, wire.ErrorAnswerPrefix+answer)
		w.runFor(time.Second)
		w.createService("app", map[string]string{"app": "app"}, w.running[1:]) // admission has taken the pod out
		if w.runFor(5 * time.Minute); w.evictions != wantEvictions {
			t.Errorf("a Redis that answers %s was evicted %d times, want %d", answer, w.evictions, wantEvictions)
		}
	}
}
