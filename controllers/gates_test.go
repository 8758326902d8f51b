package controllers

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/execute"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// createGatedPod creates a pod of an ordinary service with Rollcall's readiness gate. The condition for the
// gate isn't set yet, so the pod isn't Ready.
func (env *testEnv) createGatedPod(name, node string, labels map[string]string) *fakeServer {
	env.t.Helper()
	pod := &corev1.Pod{
		Namespace: env.namespace, Name: name, Labels: labels,
		Spec: corev1.PodSpec{
			NodeName: node, ReadinessGates: []corev1.PodReadinessGate{{ConditionType: v1alpha1.AcceptingGate}},
			Containers: []corev1.Container{{Name: "web", Image: "none", Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: 8080}}}},
		},
	}
	env.create(pod)
	before := pod.DeepCopy()
	pod.Status.Phase = corev1.PodRunning
	if err := env.api.Status().Patch(env.t.Context(), pod, client.MergeFrom(before)); err != nil {
		env.t.Fatal(err)
	}
	return &fakeServer{env: env, pod: pod, record: record.Server{Address: name + ".example:8080"}}
}

// gateStatus returns the status of a pod's readiness gate.
func (env *testEnv) gateStatus(pod string) corev1.ConditionStatus {
	env.t.Helper()
	var p corev1.Pod
	if err := env.api.Get(env.t.Context(), client.ObjectKey{Namespace: env.namespace, Name: pod}, &p); err != nil {
		env.t.Fatal(err)
	}
	return v1alpha1.GateOf(&p)
}

// createServiceSelecting creates a Service that selects pods by the given labels.
func (env *testEnv) createServiceSelecting(name string, labels map[string]string) *corev1.Service {
	env.t.Helper()
	s := &corev1.Service{
		Namespace: env.namespace, Name: name,
		Spec: corev1.ServiceSpec{Selector: labels, Ports: []corev1.ServicePort{{Port: 80, TargetPort: namedPort("web")}}},
	}
	env.create(s)
	return s
}

// fakeKubelet replaces the kubelets of all nodes. A pod with the gate becomes Ready when the gate is true.
type fakeKubelet struct {
	mu         sync.Mutex
	readyByPod map[string]bool
	// watchedGroups are groups of pods. At least one pod of each group must be Ready at any moment.
	watchedGroups [][]string
	emptiedGroups []string // groups without a Ready pod, at some moment
}

func (env *testEnv) startFakeKubelet() *fakeKubelet {
	env.t.Helper()
	ctx := env.t.Context()
	k := &fakeKubelet{readyByPod: map[string]bool{}}
	events, err := env.api.Watch(ctx, &corev1.PodList{}, client.InNamespace(env.namespace))
	if err != nil {
		env.t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- k.syncReadyConditions(ctx, env.api, events) }()
	env.t.Cleanup(func() {
		events.Stop()
		if err := <-done; err != nil {
			env.t.Error(err)
		}
	})
	return k
}

func (k *fakeKubelet) syncReadyConditions(ctx context.Context, api client.Client, events watch.Interface) error {
	for e := range events.ResultChan() {
		pod, ok := e.Object.(*corev1.Pod)
		if !ok || e.Type == watch.Deleted || !v1alpha1.Gated(pod) {
			continue
		}
		want, current := v1alpha1.GateOf(pod), corev1.ConditionStatus("")
		for _, c := range pod.Status.Conditions {
			if c.Type == corev1.PodReady {
				current = c.Status
			}
		}
		if want == current {
			k.recordReadiness(pod.Name, current == corev1.ConditionTrue)
			continue
		}
		before := pod.DeepCopy()
		var others []corev1.PodCondition
		for _, c := range pod.Status.Conditions {
			if c.Type != corev1.PodReady {
				others = append(others, c)
			}
		}
		pod.Status.Conditions = append(others, corev1.PodCondition{Type: corev1.PodReady, Status: want})
		err := api.Status().Patch(ctx, pod, client.StrategicMergeFrom(before))
		if client.IgnoreNotFound(err) != nil && ctx.Err() == nil {
			return fmt.Errorf("writing the condition Ready of pod %s: %w", pod.Name, err)
		}
	}
	return nil
}

func (k *fakeKubelet) recordReadiness(pod string, ready bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.readyByPod[pod] = ready
	for _, group := range k.watchedGroups {
		anyReady := false
		for _, p := range group {
			anyReady = anyReady || k.readyByPod[p]
		}
		if !anyReady {
			k.emptiedGroups = append(k.emptiedGroups, fmt.Sprint(group))
		}
	}
}

// watchGroup adds a group of pods. One of them must be Ready now.
func (k *fakeKubelet) watchGroup(pods ...string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.watchedGroups = append(k.watchedGroups, pods)
}

func (k *fakeKubelet) areAllReady(pods ...string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range pods {
		if !k.readyByPod[p] {
			return false
		}
	}
	return true
}

func divertByReadinessGate(p *v1alpha1.FailoverPolicy) { p.Divert = v1alpha1.DivertReadinessGate }

func TestAReadinessGateTakesAHungPodOutOfService(t *testing.T) {
	env := newTestEnv(t, 0)
	k := env.startFakeKubelet()
	app := map[string]string{"app": "web"}
	var pods []*fakeServer
	for i := range 3 {
		pods = append(pods, env.createGatedPod(fmt.Sprintf("web-%d", i), fmt.Sprintf("far-%d", i), app))
		env.reportFromZones(pods[i], wire.ProbeOK, agentZones...)
		env.reportFromSeverer(fmt.Sprintf("far-%d", i), 1, pods[i], wire.ProbeOK, 100)
	}
	env.createServiceSelecting("web", app)
	env.createWebPresence(divertByReadinessGate)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("all pods are Ready, and the Presence can take pods out of service", func() bool {
		p := env.getPresence("web")
		return k.areAllReady("web-0", "web-1", "web-2") && areAllMembersAlive(p) &&
			hasCondition(p, v1alpha1.ConditionDiverted, "True", v1alpha1.ReasonDiverted)
	})
	k.watchGroup("web-0", "web-1", "web-2")

	env.reportFromSeverer("far-1", 2, pods[1], wire.ProbeInputUnread, 100)
	env.reportFromZones(pods[1], wire.ProbeHung, "a", "b")
	env.eventually("the hung pod isn't Ready any more", func() bool { return env.gateStatus("web-1") == corev1.ConditionFalse && !k.areAllReady("web-1") })
	env.eventually("the severer is asked to close its connections", func() bool {
		all := env.listFailovers()
		return len(all) == 1 && all[0].Status.Sever != nil && all[0].Status.Sever.Divert == v1alpha1.DivertReadinessGate
	})
	if label := env.acceptingLabel("web-1"); label != "" {
		t.Errorf("the pod has the label %q, want none", label)
	}
	env.reportFromSeverer("far-1", 3, pods[1], wire.ProbeOK, 0)
	env.reportFromZones(pods[1], wire.ProbeOK, "a", "b")
	env.eventually("the pod is back in service", func() bool { return env.gateStatus("web-1") == corev1.ConditionTrue && k.areAllReady("web-1") })

	env.reportFromZones(env.createGatedPod("web-3", "far-0", app), wire.ProbeOK, agentZones...)
	env.eventually("a new pod becomes Ready", func() bool { return k.areAllReady("web-3") })
	ungated := env.createServicePod("web-4", "far-0")
	env.eventually("the Presence says that a pod has no readiness gate", func() bool {
		return hasCondition(env.getPresence("web"), v1alpha1.ConditionDiverted, "False", v1alpha1.ReasonNotGated)
	})
	env.reportFromZones(ungated, wire.ProbeHung, agentZones...)
	env.eventually("the pod without a gate is watched, too", func() bool {
		return slices.ContainsFunc(env.getPresence("web").Status.NotAlive, func(m v1alpha1.MemberStatus) bool { return m.Name == "web-4" })
	})
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.emptiedGroups) > 0 {
		t.Errorf("at some moment, none of these pods was Ready: %v", k.emptiedGroups)
	}
}

func TestNoServiceIsLeftWithoutAPodThatIsReady(t *testing.T) {
	env := newTestEnv(t, 0)
	k := env.startFakeKubelet()
	for i := range 3 {
		kind := "later"
		if i == 0 {
			kind = "first"
		}
		s := env.createGatedPod(fmt.Sprintf("web-%d", i), fmt.Sprintf("far-%d", i), map[string]string{"app": "web", "kind": kind})
		env.reportFromZones(s, wire.ProbeOK, agentZones...)
		env.reportFromSeverer(fmt.Sprintf("far-%d", i), 1, s, wire.ProbeOK, 10)
	}
	env.createServiceSelecting("web", map[string]string{"app": "web"})
	first := env.createServiceSelecting("first", map[string]string{"kind": "first"})
	env.createWebPresence(divertByReadinessGate)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("all pods are Ready and Alive", func() bool {
		return k.areAllReady("web-0", "web-1", "web-2") && areAllMembersAlive(env.getPresence("web"))
	})
	k.watchGroup("web-0", "web-1", "web-2")
	k.watchGroup("web-0")
	env.create(&v1alpha1.Failover{Namespace: env.namespace, Name: "by-hand", Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-0"}})
	env.waitForDirective("web-0")
	env.consistently("the pod stays in service, because it is the only one of a Service", time.Second, func() bool { return env.gateStatus("web-0") == corev1.ConditionTrue })
	k.mu.Lock()
	k.watchedGroups = k.watchedGroups[:1]
	if len(k.emptiedGroups) > 0 {
		t.Errorf("at some moment, none of these pods was Ready: %v", k.emptiedGroups)
	}
	k.mu.Unlock()
	if err := env.api.Delete(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	env.eventually("the pod is out of service after that Service is deleted", func() bool { return env.gateStatus("web-0") == corev1.ConditionFalse })
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.emptiedGroups) > 0 {
		t.Errorf("at some moment, none of these pods was Ready: %v", k.emptiedGroups)
	}
}

// If a pod needed a leader to become Ready, it could wait forever.
func TestNewPodsBecomeReadyWithoutALeader(t *testing.T) {
	env := newTestEnv(t, 0)
	env.blockElection()
	k := env.startFakeKubelet()
	env.createGatedPod("web-0", "far", map[string]string{"app": "web"})
	env.createWebPresence(divertByReadinessGate)
	c, _ := env.startController("one")
	env.eventually("a pod becomes Ready without a leader", func() bool { return k.areAllReady("web-0") })
	if c.Leading() {
		t.Error("the controller leads, but must not in this test")
	}
	env.etcd.Stop()
	env.createGatedPod("web-1", "far", map[string]string{"app": "web"})
	env.eventually("a pod becomes Ready while etcd is down", func() bool { return k.areAllReady("web-1") })
	env.etcd.Restart()
}

// Only Rollcall sets the readiness gate, so it must do this for every new pod: whatever the settings
// of the pod's Presence are, and even if no Presence selects the pod.
func TestEveryNewPodWithTheGateBecomesReady(t *testing.T) {
	env := newTestEnv(t, 0)
	if err := env.store.SetPause(t.Context(), record.FailoverPause{PausedBy: "ada", Reason: "a test", Since: time.Now()}); err != nil {
		t.Fatal(err)
	}
	watched := func(name string, change func(*v1alpha1.Presence)) {
		p := &v1alpha1.Presence{
			Namespace: env.namespace, Name: name,
			Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
				Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}, Port: namedPort("web"), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
			}},
		}
		if change != nil {
			change(p)
		}
		env.create(p)
	}
	policy := func(change func(*v1alpha1.FailoverPolicy)) func(*v1alpha1.Presence) {
		return func(p *v1alpha1.Presence) { change(&p.Spec.Servers.Failover) }
	}
	watched("advise", nil)
	watched("off", policy(func(f *v1alpha1.FailoverPolicy) { f.Mode = v1alpha1.ModeOff }))
	watched("automatic", policy(func(f *v1alpha1.FailoverPolicy) { f.Mode = v1alpha1.ModeAutomatic }))
	watched("label", policy(func(f *v1alpha1.FailoverPolicy) { f.Divert = v1alpha1.DivertLabel }))
	watched("none", policy(func(f *v1alpha1.FailoverPolicy) { f.Divert = v1alpha1.DivertNone }))
	watched("paused", func(p *v1alpha1.Presence) { p.Annotations = map[string]string{v1alpha1.PausedAnnotation: "a test"} })
	watched("theirs", func(p *v1alpha1.Presence) { p.Labels = map[string]string{v1alpha1.InstallationLabel: "elsewhere"} })
	watched("refused", func(p *v1alpha1.Presence) { p.Spec.Servers.Selector.MatchLabels = map[string]string{"app": "off"} })
	watched("invalid", func(p *v1alpha1.Presence) { p.Spec.Servers.Selector.MatchLabels["not a key"] = "x" })
	names := []string{"advise", "off", "automatic", "label", "none", "paused", "theirs", "refused", "invalid", "unwatched"}
	for _, name := range names {
		env.createGatedPod(name, "far", map[string]string{"app": name})
	}
	c, _ := env.startController("one")
	env.eventually("all pods accept clients", func() bool {
		return !slices.ContainsFunc(names, func(name string) bool { return env.gateStatus(name) != corev1.ConditionTrue })
	})

	// A pod is out of service, but etcd has lost the reason.
	env.waitUntilReady(c)
	var forgotten corev1.Pod
	if err := env.api.Get(t.Context(), client.ObjectKey{Namespace: env.namespace, Name: "unwatched"}, &forgotten); err != nil {
		t.Fatal(err)
	}
	forgotten.Status.Conditions = []corev1.PodCondition{{Type: v1alpha1.AcceptingGate, Status: corev1.ConditionFalse}}
	if err := env.api.Status().Update(t.Context(), &forgotten); err != nil {
		t.Fatal(err)
	}
	env.eventually("the pod is back in service", func() bool { return env.gateStatus("unwatched") == corev1.ConditionTrue })
}

func TestNewPodsBecomeReadyBeforeTheStoreIsOpen(t *testing.T) {
	env := newTestEnv(t, 0)
	env.createGatedPod("web-0", "far", map[string]string{"app": "web"})
	ctx, opened := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- StartPods(ctx, 0, env.controlPlane.AdminConfig(), slog.New(slog.DiscardHandler)) }()
	env.eventually("the gate of the new pod is true", func() bool { return env.gateStatus("web-0") == corev1.ConditionTrue })
	opened()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// After Rollcall is uninstalled, no controller is left to set the readiness gates.
func TestReleasedPodsBecomeReady(t *testing.T) {
	env := newTestEnv(t, 0)
	for i := range 3 {
		env.createGatedPod(fmt.Sprintf("web-%d", i), "far", nil)
	}
	if err := execute.ReleasePods(t.Context(), env.api, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		if got := env.gateStatus(fmt.Sprintf("web-%d", i)); got != corev1.ConditionTrue {
			t.Errorf("the readiness gate of web-%d is %q, want True", i, got)
		}
	}
}

func TestMissingReadinessGatePermissionIsReported(t *testing.T) {
	env := newTestEnv(t, 0)
	app := map[string]string{"app": "web"}
	env.createGatedPod("web-0", "far", app)
	env.createServiceSelecting("web", app)
	env.createWebPresence(divertByReadinessGate)
	c, _ := env.startControllerAs("one", env.configWithRoles("rollcall-controller"))
	env.waitUntilReady(c)
	env.eventually("the Presence says that a permission is missing", func() bool {
		return hasCondition(env.getPresence("web"), v1alpha1.ConditionDiverted, "False", v1alpha1.ReasonMayNotSetGates)
	})
	if got := env.gateStatus("web-0"); got != "" {
		t.Errorf("the readiness gate is %s, although the controller has no permission to set it", got)
	}
}

func TestNoClientsAreMovedWithDivertNone(t *testing.T) {
	env := newTestEnv(t, 0)
	var pods []*fakeServer
	for i := range 3 {
		pods = append(pods, env.createServicePod(fmt.Sprintf("web-%d", i), fmt.Sprintf("far-%d", i)))
		env.reportFromZones(pods[i], wire.ProbeOK, agentZones...)
		env.reportFromSeverer(fmt.Sprintf("far-%d", i), 1, pods[i], wire.ProbeOK, 100)
	}
	env.createServiceWithAcceptingLabel()
	env.createWebPresence(func(p *v1alpha1.FailoverPolicy) { p.Divert = v1alpha1.DivertNone })
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("all pods are Alive, and Diverted is False", func() bool {
		p := env.getPresence("web")
		return areAllMembersAlive(p) && hasCondition(p, v1alpha1.ConditionDiverted, "False", v1alpha1.ReasonNotAsked)
	})
	env.reportFromZones(pods[1], wire.ProbeHung, "a", "b")
	env.eventually("the hung pod is Overloaded", func() bool { return *env.getPresence("web").Status.Counts.Overloaded == 1 })
	env.consistently("no clients are moved", time.Second, func() bool { return len(env.listFailovers()) == 0 && env.acceptingLabel("web-1") == "true" })
	env.create(&v1alpha1.Failover{Namespace: env.namespace, Name: "by-hand", Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-1"}})
	env.eventually("a Failover that a user creates is cancelled, too", func() bool {
		all := env.listFailovers()
		return len(all) == 1 && failover.ProcessingReason(&all[0]) == v1alpha1.ReasonCancelled
	})
}
