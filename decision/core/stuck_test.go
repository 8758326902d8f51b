package core_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

var hungWorker = wire.StuckConnections{Count: 4, CanClose: true, Process: `process 7 ("node") is stopped`}

// newSeveringCluster returns a cluster with severers, in which each pod has ten connections.
func newSeveringCluster(t *testing.T, pods int, mode v1alpha1.FailoverMode) *restartCluster {
	w := newRestartCluster(t, restartSetup{pods: pods, change: func(p *v1alpha1.FailoverPolicy) {
		p.Mode, p.Restart, p.Sever, p.ClientsPerSecond = mode, nil, v1alpha1.SeverPolicy{After: &metav1.Duration{Duration: 8 * time.Second}}, 500
	}})
	for _, p := range w.running {
		session := record.SessionKey{Namespace: "system", Presence: "nodes", Client: wire.KernelObserverName(p.Spec.NodeName) + ":0"}
		w.apply(core.AgentSessionUpdate{Put: map[record.SessionKey]record.Session{session: {Server: "system/server", Incarnation: "1"}}})
		w.reportKernel(p, wire.Observation{})
	}
	w.runFor(10 * time.Second)
	return w
}

// reportKernel sets what the severer sees of a pod. The default is a healthy pod with ten connections.
func (w *restartCluster) reportKernel(p *corev1.Pod, o wire.Observation) {
	if o.Incarnation = string(p.UID); o.Result == "" {
		o.Result, o.Connections = wire.ProbeOK, new(10)
	}
	severer := wire.KernelObserverName(p.Spec.NodeName)
	w.apply(core.ObservationUpdate{Put: map[record.ObservationKey]record.Observation{
		{Pod: "shop/" + p.Name, Observer: severer}: {Observation: o, Node: severer, ObserverBootTime: 1},
	}})
}

// reportSevered writes the severer's part of the last Failover's status.
func (w *restartCluster) reportSevered(closed, remaining int32) {
	fo := w.failover.DeepCopy()
	fo.Status.Severed = &v1alpha1.Severed{Port: 8080, Connections: closed, Remaining: remaining}
	w.failover = w.API.Update(fo)
	w.apply(core.ObjectUpdate{Failover: w.failover})
}

// wantFailover checks the state of the last Failover, and words of its message. An empty state means that there
// is none.
func (w *restartCluster) wantFailover(state, words string) {
	w.t.Helper()
	if w.failover == nil && state == "" {
		return
	}
	if w.failover == nil {
		w.t.Fatalf("there is no Failover, want %s", state)
	}
	if c := meta.FindStatusCondition(w.failover.Status.Conditions, v1alpha1.ConditionProcessing); c.Reason != state || !strings.Contains(c.Message, words) {
		w.t.Fatalf("the Failover is %s (%s), want %q and %q", c.Reason, c.Message, state, words)
	}
}

// wantCondition checks the reason of the Presence, and words of one condition.
func (w *restartCluster) wantCondition(reason, kind, words string) {
	w.t.Helper()
	if s := w.presence.Status; s.Reason != reason || !strings.Contains(meta.FindStatusCondition(s.Conditions, kind).Message, words) {
		w.t.Fatalf("got the reason %q and %+v, want %q and %q", s.Reason, meta.FindStatusCondition(s.Conditions, kind), reason, words)
	}
}

func TestConnectionsOfAHungProcessAreClosedAndThePodStaysInService(t *testing.T) {
	w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
	w.reportKernel(w.running[0], wire.Observation{Stuck: hungWorker})
	w.runFor(2 * time.Second)
	w.wantCondition(v1alpha1.ReasonStuckConnections, v1alpha1.ConditionHealthy, `In shop/app-0, process 7 ("node") is stopped. Connections that wait for it: 4.`)
	w.wantFailover(v1alpha1.ReasonMoving, "")
	first := w.failover.Name
	if o := w.failover.Status.Sever; !w.failover.ClosesStuckConnections() || failover.DrainsPod(w.failover) || o == nil || o.StuckAfter.Duration != 8*time.Second || !slices.Equal(o.OtherPorts, []int32{9090}) {
		t.Fatalf("got %+v with the order %+v", w.failover.Spec, o)
	}
	w.StartController()
	w.runFor(6 * time.Second)
	w.reportSevered(4, 0)
	w.reportKernel(w.running[0], wire.Observation{Stuck: wire.StuckConnections{Process: hungWorker.Process}})
	w.runFor(time.Minute)
	w.wantFailover(v1alpha1.ReasonMoved, "closed 4 connections")
	w.wantCondition(v1alpha1.ReasonStuckConnections, v1alpha1.ConditionHealthy, "restart the pod")
	w.reportKernel(w.running[0], wire.Observation{})
	w.runFor(time.Second)
	w.wantCondition("", v1alpha1.ConditionHealthy, "All servers are alive")
	hasDirective := slices.ContainsFunc(w.Inputs, func(in core.Input) bool { u, _ := in.(core.DirectiveUpdate); return len(u.Put) > 0 })
	if w.failover.Name != first || w.failover.Status.Moved != 4 || hasDirective {
		t.Errorf("got %s with %+v, want one Failover that has moved 4 clients without a directive", w.failover.Name, w.failover.Status)
	}
}

func TestStuckFailoverEndsAsMovedOnlyIfNoClientWaits(t *testing.T) {
	for _, c := range []struct {
		name, state, words string
		then               func(*restartCluster)
	}{
		{"the process stalled briefly", v1alpha1.ReasonRecovered, "closed none", func(w *restartCluster) { w.reportKernel(w.running[0], wire.Observation{}) }},
		{"a request stays in the process", v1alpha1.ReasonTimedOut, "Connections left: 1", func(w *restartCluster) {
			w.reportSevered(3, 1)
			w.reportKernel(w.running[0], wire.Observation{Stuck: wire.StuckConnections{Count: 1, Process: hungWorker.Process}})
		}},
		{"the severer loses sight of the pod", v1alpha1.ReasonNotCounted, "stopped reporting", func(w *restartCluster) {
			w.reportSevered(2, 0)
			w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbeSocketsUnreadable})
		}},
		{"the severer doesn't act", v1alpha1.ReasonNotCounted, "hasn't reported", func(*restartCluster) {}},
		{"processes hang in another pod, too", v1alpha1.ReasonPending, "common cause", func(w *restartCluster) { w.reportKernel(w.running[1], wire.Observation{Stuck: hungWorker}) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
			w.reportKernel(w.running[0], wire.Observation{Stuck: hungWorker})
			w.runFor(2 * time.Second)
			first := w.failover.Name
			c.then(w)
			w.runFor(5 * time.Minute)
			if w.wantFailover(c.state, c.words); w.failover.Name != first || w.failover.Status.Sever != nil {
				t.Errorf("got %s with the order %+v, want %s without one", w.failover.Name, w.failover.Status.Sever, first)
			}
		})
	}
}

func TestStuckFailoverDoesNotTimeOutWhileRequestsRun(t *testing.T) {
	for reason, state := range map[string]string{v1alpha1.ReasonRequestsRunning: v1alpha1.ReasonMoving, v1alpha1.ReasonWaiting: v1alpha1.ReasonTimedOut} {
		w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
		w.reportKernel(w.running[0], wire.Observation{Stuck: hungWorker})
		w.runFor(2 * time.Second)
		w.failover = w.failover.DeepCopy()
		meta.SetStatusCondition(&w.failover.Status.Conditions, metav1.Condition{Type: v1alpha1.ConditionSevering, Status: metav1.ConditionFalse, Reason: reason})
		w.reportSevered(0, 4)
		w.runFor(80 * time.Second)
		w.wantFailover(state, "")
	}
}

func TestARequestThatStaysOpenDoesNotDelayTheNextStuckFailover(t *testing.T) {
	w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
	w.reportKernel(w.running[0], wire.Observation{Stuck: hungWorker})
	w.runFor(8 * time.Second)
	w.reportSevered(3, 1)
	w.reportKernel(w.running[0], wire.Observation{Stuck: wire.StuckConnections{Count: 1, Process: hungWorker.Process}})
	w.runFor(80 * time.Second)
	w.wantFailover(v1alpha1.ReasonTimedOut, "")
	w.reportKernel(w.running[0], wire.Observation{Stuck: hungWorker})
	w.runFor(time.Second)
	w.wantFailover(v1alpha1.ReasonMoving, "")
}

func TestStuckConnectionsAreOnlyReportedUnlessTheModeIsAutomatic(t *testing.T) {
	for mode, state := range map[v1alpha1.FailoverMode]string{v1alpha1.ModeAdvise: v1alpha1.ReasonAdvised, v1alpha1.ModeOff: ""} {
		w := newSeveringCluster(t, 3, mode)
		w.reportKernel(w.running[0], wire.Observation{Stuck: hungWorker})
		w.runFor(time.Minute)
		w.wantFailover(state, "")
		w.wantCondition(v1alpha1.ReasonStuckConnections, v1alpha1.ConditionHealthy, "set servers.failover.mode to Automatic")
	}
}

func TestConnectionsOfAllPortsAreCounted(t *testing.T) {
	w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
	w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbeOK, Connections: new(0), OtherPortConnections: 19})
	w.runFor(time.Minute)
	if s := w.presence.Status; *s.Counts.Connections != 39 || !slices.Equal(s.OtherPorts, []int32{9090}) {
		t.Errorf("got %d connections and the other ports %v, want 39 and 9090", *s.Counts.Connections, s.OtherPorts)
	}
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(30 * time.Second)
	if w.wantFailover(v1alpha1.ReasonMoving, ""); w.failover.Spec.Clients != 19 || w.failover.Status.Pending != 19 {
		t.Errorf("got %+v, want 19 clients that wait", w.failover)
	}
}

func TestAScraperDoesNotKeepADrainFromEnding(t *testing.T) {
	for others, state := range map[int]string{1: v1alpha1.ReasonMoved, 19: v1alpha1.ReasonTimedOut} {
		w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
		w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbeOK, Connections: new(0), OtherPortConnections: others})
		drain := &v1alpha1.Failover{ObjectMeta: shopObject("drain"), Spec: v1alpha1.FailoverSpec{Presence: "app", Server: "app-0", Reason: v1alpha1.FailoverDrain}}
		w.apply(core.ObjectUpdate{Failover: w.API.Create(w.now, drain)})
		w.runFor(2 * time.Minute)
		w.wantFailover(state, "")
	}
}

func TestHiddenSocketsAreReportedBeforeAHang(t *testing.T) {
	for _, c := range []struct {
		name, words string
		kernel      wire.Observation
	}{
		{"Kata leaves an empty network namespace", "sees no socket", wire.Observation{Result: wire.ProbePortClosed, Connections: new(0)}},
		{"the pod uses the node's network", "remove hostNetwork", wire.Observation{Result: wire.ProbeSocketsUnreadable, Detail: "remove hostNetwork"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
			w.reportKernel(w.running[0], c.kernel)
			w.runFor(10 * time.Second)
			w.wantCondition(v1alpha1.ReasonKernelBlind, v1alpha1.ConditionKernelAsked, c.words)
			w.report(w.running[0], wire.ProbeHung)
			w.runFor(2 * time.Second)
			w.createService("app", map[string]string{"app": "app"}, w.running[1:]) // admission has taken the pod out
			w.reportSevered(0, 0)
			w.runFor(2 * time.Minute)
			w.wantFailover(v1alpha1.ReasonNotCounted, c.words)
		})
	}
}

func TestSELinuxDenialIsReportedBeforeAHang(t *testing.T) {
	w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
	w.reportKernel(w.running[0], wire.Observation{CannotCloseConnections: true, CannotCloseDetail: "SELinux denies it"})
	w.runFor(time.Second)
	w.wantCondition(v1alpha1.ReasonCannotClose, v1alpha1.ConditionKernelAsked, "SELinux denies it")
}
