package core_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// derivedCluster has the derived Presence of a Service without the label. Its pods have a probe, and no preStop.
type derivedCluster struct {
	*restartCluster
	// lines are the values that status.protection has had, each as its hang, its rollout and its step.
	lines  [][3]string
	writes int
}

func newDerivedCluster(t *testing.T, pods int) *derivedCluster {
	w := &derivedCluster{restartCluster: newRestartCluster(t, restartSetup{pods: pods, changeConfig: func(c *core.Config) {
		c.DerivedSettings, c.PreStopDelay = `{"failover": {"handover": "HTTP"}, "followEndpoints": {}}`, 5*time.Second
	}})}
	for _, node := range restartNodes {
		session := record.SessionKey{Namespace: "system", Presence: "nodes", Client: wire.KernelObserverName(node) + ":0"}
		w.apply(core.AgentSessionUpdate{Put: map[record.SessionKey]record.Session{session: {Server: "system/server", Incarnation: "1"}}})
	}
	for i := range w.running {
		w.changePod(i, func(p *corev1.Pod) { p.Spec.Containers = []corev1.Container{{ReadinessProbe: &corev1.Probe{}}} })
		w.reportKernel(w.running[i], wire.Observation{})
	}
	w.apply(core.ObjectUpdate{Presence: w.presence, Deleted: true})
	w.presence = &v1alpha1.Presence{ObjectMeta: shopObject("app.derived"), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Service: "app", Overload: v1alpha1.OverloadSpec{Observers: 2, AnswerTime: metav1.Duration{Duration: time.Second}}, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise},
	}}}
	w.presence.Labels = map[string]string{v1alpha1.DerivedLabel: "true"}
	w.presence.Status.FromService = &v1alpha1.ServiceSettings{
		Service: "app", Selector: map[string]string{"app": "app"}, Port: intstr.FromInt32(8080), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, PreStop: v1alpha1.PreStopEligible,
	}
	fake.On(w.Driver, func(e effect.WritePresenceStatus, _ *effect.Result) {
		w.presence = w.presence.DeepCopy()
		e.Status.FromService = w.presence.Status.FromService
		w.presence.Status = e.Status
		w.apply(core.ObjectUpdate{Presence: w.presence})
		w.writes++
		if p := e.Status.Protection; p != nil {
			w.lines = slices.Compact(append(w.lines, [3]string{p.Hang, p.Rollout, p.NextStep}))
		}
	})
	w.apply(core.ObjectUpdate{Presence: w.presence})
	w.runFor(time.Minute)
	return w
}

func (w *derivedCluster) changePod(i int, change func(*corev1.Pod)) {
	w.running[i] = w.running[i].DeepCopy()
	change(w.running[i])
	w.apply(core.ObjectUpdate{Pod: w.running[i]})
}

func (w *derivedCluster) label() {
	w.editPresence(func(p *v1alpha1.Presence) {
		s := p.Spec.Servers
		s.Failover.Mode, s.Failover.Handover, s.FollowEndpoints = v1alpha1.ModeAutomatic, v1alpha1.HandoverHTTP, &v1alpha1.FollowEndpointsPolicy{}
	})
}

// rollOut replaces each pod by one with a hook, as a Deployment with minReadySeconds does.
func (w *derivedCluster) rollOut() {
	revision := fmt.Sprint(w.created)
	for range len(w.running) {
		w.startPod(revision)
		w.runFor(30 * time.Second)
		w.endOldestPod()
	}
	w.runFor(time.Minute)
}

// startPod adds a pod that needs three minutes to get ready.
func (w *derivedCluster) startPod(revision string) {
	w.running = append(w.running, w.createPod())
	newest := len(w.running) - 1
	w.changePod(newest, func(p *corev1.Pod) {
		p.Labels[appsv1.DefaultDeploymentUniqueLabelKey] = revision
		p.Spec.Containers = []corev1.Container{{ReadinessProbe: &corev1.Probe{}, Lifecycle: &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{}}}}
		p.Status.Conditions[0].Status = corev1.ConditionFalse
	})
	w.runFor(3 * time.Minute)
	w.changePod(newest, func(p *corev1.Pod) { p.Status.Conditions[0].Status = corev1.ConditionTrue })
	w.runFor(2 * time.Second)
	w.reportKernel(w.running[newest], wire.Observation{})
}

func (w *derivedCluster) endOldestPod() {
	w.changePod(0, func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: w.now} })
	w.runFor(30 * time.Second)
	w.apply(core.ObjectUpdate{Pod: w.running[0], Deleted: true})
	w.running = w.running[1:]
}

func (w *derivedCluster) wantLines(want ...[3]string) {
	w.t.Helper()
	if !slices.Equal(w.lines, want) {
		w.t.Fatalf("got the lines %q, want %q", w.lines, want)
	}
}

func (w *derivedCluster) wantNoWarning(reason string) {
	w.t.Helper()
	s := w.presence.Status
	if s.Reason != reason || len(s.Problems) > 0 || !meta.IsStatusConditionTrue(s.Conditions, v1alpha1.ConditionHealthy) || !meta.IsStatusConditionTrue(s.Conditions, v1alpha1.ConditionKernelAsked) {
		w.t.Fatalf("got %+v, want the reason %q and no problem", s, reason)
	}
}

func TestTheLabelGivesWhatTheStatusHasPromised(t *testing.T) {
	for pods, promised := range map[int][3]string{
		1: {"no other pod", "HTTP clients move", "add a pod"},
		2: {"reset at 30s", "HTTP clients move", "add a third pod"},
		3: {"HTTP requests move", "HTTP clients move", ""},
	} {
		w := newDerivedCluster(t, pods)
		w.wantLines(promised)
		w.wantNoWarning(v1alpha1.ReasonModeAdvise)
		if p := w.presence.Status.Protection; p.OnlyWith == "" {
			t.Errorf("%d pods: %+v doesn't say that it needs the label", pods, p)
		}

		w.label()
		withOldPods := [3]string{promised[0], "may fail once more", promised[2]}
		if pods == 3 {
			withOldPods[0], withOldPods[2] = "HTTP moves, if new", "roll out once"
		}
		w.wantLines(promised, withOldPods)
		w.wantNoWarning("")

		w.rollOut()
		w.wantLines(promised, withOldPods, promised)
		w.wantNoWarning("")

		w.rollOut()
		w.StartController()
		w.runFor(time.Minute)
		w.wantLines(promised, withOldPods, promised)
		before := w.writes
		if w.runFor(10 * time.Minute); w.writes != before {
			t.Errorf("%d pods: %d writes while nothing changed", pods, w.writes-before)
		}
	}
}

func TestASlowRolloutThatEndsPodsFirstDoesNotChangeTheProtection(t *testing.T) {
	w := newDerivedCluster(t, 2)
	before := slices.Clone(w.lines)
	for range 2 {
		w.endOldestPod()
		w.startPod("new")
	}
	w.runFor(time.Minute)
	w.wantLines(before...)
}

func TestAPodThatNeverGetsReadyShowsInTheProtection(t *testing.T) {
	w := newDerivedCluster(t, 2)
	w.changePod(0, func(p *corev1.Pod) { p.Status.Conditions[0].Status = corev1.ConditionFalse })
	w.runFor(11 * time.Minute)
	w.wantLines(w.lines[0], [3]string{"no other pod", "HTTP clients move", "add a pod"})
}

func TestAHangDoesNotChangeTheProtection(t *testing.T) {
	w := newDerivedCluster(t, 3)
	w.label()
	before := slices.Clone(w.lines)
	w.report(w.running[0], wire.ProbeHung)
	w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbeInputUnread, Connections: new(10)})
	w.runFor(5 * time.Minute)
	w.wantCondition(v1alpha1.ReasonOverloaded, v1alpha1.ConditionHealthy, "app-0")
	w.wantLines(before...)
}

func TestOnlyALastingChangeShowsInTheProtection(t *testing.T) {
	w := newDerivedCluster(t, 3)
	w.label()
	w.rollOut()
	settled := w.lines[len(w.lines)-1]
	w.lines = [][3]string{settled}
	old := wire.Observation{Result: wire.ProbeOK, Connections: new(10), UnmovableConnections: 10}
	for range 5 {
		w.reportKernel(w.running[0], old)
		w.runFor(5 * time.Second)
		w.reportKernel(w.running[0], wire.Observation{})
		w.runFor(5 * time.Second)
	}
	w.wantLines(settled)
	w.reportKernel(w.running[0], old)
	w.runFor(11 * time.Second)
	w.wantLines(settled, [3]string{"HTTP moves, if new", "clients stay (old)", "roll out once"})
}

func TestTheProtectionFollowsTheStrategyOfTheDeployment(t *testing.T) {
	w := newDerivedCluster(t, 3)
	w.presence = w.presence.DeepCopy()
	w.presence.Status.FromService.PreStop = v1alpha1.PreStopAllAtOnce
	w.apply(core.ObjectUpdate{Presence: w.presence})
	w.runFor(11 * time.Second)
	w.wantLines(w.lines[0], [3]string{"HTTP requests move", "outage (strategy)", "rolling update"})
}
