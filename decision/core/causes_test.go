package core_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const postgresAddress = "10.96.0.9:5432"

var (
	hasNoPeers       = wire.HangFindings{HasLooked: true}
	usesPostgres     = wire.HangFindings{HasLooked: true, Peers: "10.96.0.8:6379 " + postgresAddress}
	mayWaitForPeer   = wire.HangFindings{HasLooked: true, AwaitedPeer: postgresAddress}
	waitsForPostgres = wire.HangFindings{HasLooked: true, AwaitedPeer: postgresAddress, Reason: "WaitsForPeer"}
	burnsCPU         = wire.HangFindings{HasLooked: true, Reason: "BurnsCPU", Message: "The pod burns CPU."}
)

// newExplainingCluster returns a cluster of three pods with severers that look for causes, and a Service postgres.
func newExplainingCluster(t *testing.T, mode v1alpha1.FailoverMode) *restartCluster {
	w := newSeveringCluster(t, 3, mode)
	w.apply(core.ObjectUpdate{Service: &corev1.Service{ObjectMeta: shopObject("postgres"), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.9"}}})
	w.reportFindings(wire.HangFindings{}, 0, 1, 2)
	w.runFor(time.Second)
	return w
}

func (w *restartCluster) reportFindings(f wire.HangFindings, pods ...int) {
	for _, i := range pods {
		w.reportKernel(w.running[i], wire.Observation{Hang: f})
	}
}

func (w *restartCluster) changePolicy(change func(*v1alpha1.FailoverPolicy)) {
	w.presence = w.presence.DeepCopy()
	w.presence.Generation++
	change(&w.presence.Spec.Servers.Failover)
	w.apply(core.ObjectUpdate{Presence: w.presence})
}

func (w *restartCluster) wantCause(reason v1alpha1.CauseReason, words string) {
	w.t.Helper()
	if c := w.failover.Status.Cause; c == nil || c.Reason != reason || !strings.Contains(c.Message, words) {
		w.t.Fatalf("the cause is %+v, want %s and %q", c, reason, words)
	}
}

func (w *restartCluster) wantSharedPeer() {
	w.t.Helper()
	c := meta.FindStatusCondition(w.presence.Status.Conditions, v1alpha1.ConditionFrozen)
	if c.Status != metav1.ConditionTrue || c.Reason != v1alpha1.ReasonSharedPeer || !strings.Contains(c.Message, "shop/app-0 waits for postgres.shop:5432") {
		w.t.Fatalf("the condition Frozen is %+v, want SharedPeer", c)
	}
}

func TestFailoverWaitsOnlyAsLongAsAPeerMayBeShared(t *testing.T) {
	for _, c := range []struct {
		name         string
		hung, others wire.HangFindings
		delay        time.Duration // rounded up to the cluster's steps of 250 ms
	}{
		{name: "the pod waits for no peer", hung: hasNoPeers},
		{name: "the pod burns CPU, and all pods use a database", hung: burnsCPU, others: usesPostgres},
		{name: "only this pod uses its peer", hung: waitsForPostgres, others: hasNoPeers},
		{name: "the severer doesn't answer", delay: 500 * time.Millisecond},
		{name: "the severer never confirms the peer", hung: mayWaitForPeer, others: usesPostgres, delay: 2 * time.Second},
		{name: "the other severers don't answer", hung: waitsForPostgres, delay: 2 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newExplainingCluster(t, v1alpha1.ModeAutomatic)
			w.reportFindings(c.hung, 0)
			w.reportFindings(c.others, 1, 2)
			w.report(w.running[0], wire.ProbeHung)
			w.runFor(c.delay)
			w.wantFailover("", "")
			if w.runFor(250 * time.Millisecond); w.failover == nil {
				t.Fatalf("there is no Failover after %v", c.delay)
			}
		})
	}
}

func TestNobodyMovesOrRestartsWhileThePeerIsShared(t *testing.T) {
	for name, hung := range map[string]int{"two pods hang": 2, "all pods hang": 3} {
		t.Run(name, func(t *testing.T) {
			w := newExplainingCluster(t, v1alpha1.ModeAutomatic)
			w.changePolicy(func(p *v1alpha1.FailoverPolicy) {
				p.Restart = &v1alpha1.RestartPolicy{After: metav1.Duration{Duration: 10 * time.Second}}
			})
			w.reportFindings(usesPostgres, 1, 2)
			for i := range hung {
				w.report(w.running[i], wire.ProbeHung)
				w.reportFindings(waitsForPostgres, i)
			}
			w.runFor(time.Minute)
			w.StartController()
			w.runFor(time.Minute)
			w.wantSharedPeer()
			if cause := w.core.Decide(w.now, 0).JudgeResult.HangCause("shop/app-0"); w.failover != nil || w.evictions > 0 || cause.Message != "The pod waits for postgres.shop:5432." {
				t.Errorf("got the Failover %v, %d evictions and the cause %v", w.failover, w.evictions, cause)
			}
		})
	}
}

func TestPodThatWaitsAloneForASharedPeerLosesItsClientsAfterAMinute(t *testing.T) {
	w := newExplainingCluster(t, v1alpha1.ModeAutomatic)
	w.reportFindings(usesPostgres, 1, 2)
	w.report(w.running[0], wire.ProbeHung)
	w.reportFindings(waitsForPostgres, 0)
	w.runFor(55 * time.Second)
	w.wantSharedPeer()
	w.wantFailover("", "")
	w.runFor(10 * time.Second)
	w.wantFailover(v1alpha1.ReasonMoving, "")
	w.wantCause(v1alpha1.CauseWaitsForPeer, "postgres.shop:5432")
}

func TestAnotherHungPodStillLosesItsClientsWhileThePeerIsShared(t *testing.T) {
	w := newSeveringCluster(t, 9, v1alpha1.ModeAutomatic)
	w.changePolicy(func(p *v1alpha1.FailoverPolicy) { p.MaxFailed, p.MaxServers = intstr.FromInt32(2), intstr.FromInt32(2) })
	w.reportFindings(usesPostgres, 2, 3)
	w.reportFindings(waitsForPostgres, 0)
	w.reportFindings(burnsCPU, 1)
	w.report(w.running[0], wire.ProbeHung)
	w.report(w.running[1], wire.ProbeHung)
	w.runFor(3 * time.Second)
	if w.wantFailover(v1alpha1.ReasonMoving, ""); w.failover.Spec.Server != "app-1" || len(w.API.Failovers) != 1 {
		t.Errorf("got %d Failovers, the last of %s, want one of app-1", len(w.API.Failovers), w.failover.Spec.Server)
	}
}

func TestDiversionEndsIfThePeerTurnsOutToBeShared(t *testing.T) {
	for name, after := range map[string]time.Duration{"the Failover runs": 2 * time.Second, "the Failover has ended": 2 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			w := newExplainingCluster(t, v1alpha1.ModeAutomatic)
			w.report(w.running[0], wire.ProbeHung)
			w.runFor(after)
			w.report(w.running[1], wire.ProbeHung)
			w.reportFindings(waitsForPostgres, 0)
			w.reportFindings(usesPostgres, 1, 2)
			effects := w.core.Decide(w.now, 0).EffectsToStart
			if !slices.ContainsFunc(effects, func(e effect.Effect) bool { _, ok := e.(effect.DeleteDirective); return ok }) {
				t.Fatalf("got %+v, want the directive to be deleted", effects)
			}
			w.Execute(effects...)
			w.apply(core.DirectiveUpdate{Deleted: []string{"shop/app-0"}})
			w.runFor(10 * time.Second)
			if w.wantSharedPeer(); w.failover.Status.CompletedAt == nil || w.failover.Status.Sever != nil || len(w.API.Failovers) != 1 {
				t.Errorf("got %d Failovers, the last with %+v, want one that has ended", len(w.API.Failovers), w.failover.Status)
			}
		})
	}
}

func TestConnectionsOfAProcessThatWaitsForASharedPeerStayOpen(t *testing.T) {
	w := newExplainingCluster(t, v1alpha1.ModeAutomatic)
	w.reportKernel(w.running[0], wire.Observation{Stuck: hungWorker})
	w.runFor(time.Second)
	w.reportKernel(w.running[0], wire.Observation{Stuck: hungWorker, Hang: waitsForPostgres})
	w.reportFindings(usesPostgres, 1, 2)
	w.runFor(time.Minute)
	w.wantFailover(v1alpha1.ReasonCancelled, "other pods use too")
	w.wantCause(v1alpha1.CauseWaitsForPeer, "postgres.shop:5432")
	w.wantSharedPeer()
}

func TestLateCauseReachesTheFailoverAndStays(t *testing.T) {
	for _, mode := range []v1alpha1.FailoverMode{v1alpha1.ModeAutomatic, v1alpha1.ModeAdvise} {
		t.Run(string(mode), func(t *testing.T) {
			w := newExplainingCluster(t, mode)
			w.reportFindings(hasNoPeers, 0)
			w.report(w.running[0], wire.ProbeHung)
			w.runFor(7 * time.Second)
			w.wantCause(v1alpha1.CauseUnknown, "found none")
			w.StartController()
			w.reportFindings(burnsCPU, 0)
			w.runFor(5 * time.Second)
			w.wantCause(v1alpha1.CauseBurnsCPU, burnsCPU.Message)
			w.reportFindings(wire.HangFindings{HasLooked: true, Reason: "Idle"}, 0)
			w.runFor(2 * time.Second)
			w.report(w.running[0], wire.ProbeOK)
			w.StartController()
			w.runFor(time.Minute)
			w.wantCause(v1alpha1.CauseBurnsCPU, burnsCPU.Message)
		})
	}
}

func TestFailoverDoesNotGetTheCauseOfALaterHang(t *testing.T) {
	w := newExplainingCluster(t, v1alpha1.ModeAdvise)
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(2 * time.Second)
	first := w.failover.UID
	w.report(w.running[0], wire.ProbeOK)
	w.runFor(10 * time.Second)
	w.reportFindings(burnsCPU, 0)
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(3 * time.Second)
	if c := w.API.Failovers[first].Status.Cause; c == nil || c.Reason != v1alpha1.CauseUnknown {
		t.Errorf("the first Failover has the cause %+v, want Unknown", c)
	}
}

func TestCauseIsUnknownAtOnceIfNoSevererLooks(t *testing.T) {
	w := newRestartCluster(t, restartSetup{pods: 3})
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(time.Second)
	w.wantCause(v1alpha1.CauseUnknown, "no severer reports")
}

func TestCauseKeepsToTheLimitOfTheAPI(t *testing.T) {
	w := newExplainingCluster(t, v1alpha1.ModeAdvise)
	w.reportFindings(wire.HangFindings{HasLooked: true, Reason: "Idle", Message: strings.Repeat("ä", 600), AwaitedPeer: "no address"}, 0)
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(time.Second)
	if got := w.failover.Status.Cause.Message; got != strings.Repeat("ä", v1alpha1.MaxCauseMessage) {
		t.Errorf("got a message of %d bytes", len(got))
	}
}

func TestEventNamesACauseThatIsKnownInTime(t *testing.T) {
	w := newExplainingCluster(t, v1alpha1.ModeAdvise)
	w.reportFindings(burnsCPU, 0)
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(250 * time.Millisecond)
	effects := w.core.Decide(w.now, 0).EffectsToStart
	if !slices.ContainsFunc(effects, func(e effect.Effect) bool {
		event, _ := e.(effect.Event)
		return event.Reason == "FailoverCreated" && strings.HasSuffix(event.Note, "of app-0. The pod burns CPU.")
	}) {
		t.Errorf("got %+v, want the Event FailoverCreated with the cause", effects)
	}
}
