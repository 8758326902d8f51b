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
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/readiness"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// gated creates a pod of an ordinary service with Rollcall's readiness gate. The condition for the
// gate isn't set yet, so the pod isn't Ready.
func (w *world) gated(name, node string, labels map[string]string) *server {
	w.t.Helper()
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: name, Labels: labels},
		Spec: corev1.PodSpec{
			NodeName: node, ReadinessGates: []corev1.PodReadinessGate{{ConditionType: v1alpha1.AcceptingGate}},
			Containers: []corev1.Container{{Name: "web", Image: "none", Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: 8080}}}},
		},
	}
	w.create(pod)
	before := pod.DeepCopy()
	pod.Status.Phase = corev1.PodRunning
	if err := w.api.Status().Patch(w.t.Context(), pod, client.MergeFrom(before)); err != nil {
		w.t.Fatal(err)
	}
	return &server{w: w, pod: pod, record: record.Server{Address: name + ".example:8080"}}
}

// gate returns the status of a pod's readiness gate.
func (w *world) gate(pod string) corev1.ConditionStatus {
	w.t.Helper()
	var p corev1.Pod
	if err := w.api.Get(w.t.Context(), client.ObjectKey{Namespace: w.namespace, Name: pod}, &p); err != nil {
		w.t.Fatal(err)
	}
	return v1alpha1.GateOf(&p)
}

// leading creates a Service that selects pods by the given labels.
func (w *world) leading(name string, labels map[string]string) *corev1.Service {
	w.t.Helper()
	s := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: name},
		Spec:       corev1.ServiceSpec{Selector: labels, Ports: []corev1.ServicePort{{Port: 80, TargetPort: port("web")}}},
	}
	w.create(s)
	return s
}

// kubelet replaces the kubelets of all nodes. A pod with the gate becomes Ready when the gate is true.
type kubelet struct {
	mu    sync.Mutex
	ready map[string]bool
	// watched are groups of pods. At least one pod of each group must be Ready at any moment.
	watched [][]string
	emptied []string // groups without a Ready pod, at some moment
}

func (w *world) kubelet() *kubelet {
	w.t.Helper()
	ctx := w.t.Context()
	k := &kubelet{ready: map[string]bool{}}
	events, err := w.api.Watch(ctx, &corev1.PodList{}, client.InNamespace(w.namespace))
	if err != nil {
		w.t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- k.follow(ctx, w.api, events) }()
	w.t.Cleanup(func() {
		events.Stop()
		if err := <-done; err != nil {
			w.t.Error(err)
		}
	})
	return k
}

func (k *kubelet) follow(ctx context.Context, api client.Client, events watch.Interface) error {
	for e := range events.ResultChan() {
		pod, ok := e.Object.(*corev1.Pod)
		if !ok || e.Type == watch.Deleted || !v1alpha1.Gated(pod) {
			continue
		}
		want, is := v1alpha1.GateOf(pod), corev1.ConditionStatus("")
		for _, c := range pod.Status.Conditions {
			if c.Type == corev1.PodReady {
				is = c.Status
			}
		}
		if want == is {
			k.saw(pod.Name, is == corev1.ConditionTrue)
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

func (k *kubelet) saw(pod string, ready bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.ready[pod] = ready
	for _, group := range k.watched {
		some := false
		for _, p := range group {
			some = some || k.ready[p]
		}
		if !some {
			k.emptied = append(k.emptied, fmt.Sprint(group))
		}
	}
}

// watch adds a group of pods. One of them must be Ready now.
func (k *kubelet) watch(pods ...string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.watched = append(k.watched, pods)
}

func (k *kubelet) all(pods ...string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range pods {
		if !k.ready[p] {
			return false
		}
	}
	return true
}

func byGates(p *v1alpha1.FailoverPolicy) { p.Divert = v1alpha1.DivertReadinessGate }

func TestAReadinessGateTakesAHungPodOutOfService(t *testing.T) {
	w := newWorld(t, 0)
	k := w.kubelet()
	app := map[string]string{"app": "web"}
	var pods []*server
	for i := range 3 {
		pods = append(pods, w.gated(fmt.Sprintf("web-%d", i), fmt.Sprintf("far-%d", i), app))
		w.hear(pods[i], wire.ProbeOK, zones...)
		w.severer(fmt.Sprintf("far-%d", i), 1, pods[i], wire.ProbeOK, 100)
	}
	w.leading("web", app)
	w.watchWeb(byGates)
	c, _ := w.controller("one")
	w.ready(c)
	w.eventually("all pods are Ready, and the Presence can take pods out of service", func() bool {
		p := w.presence("web")
		return k.all("web-0", "web-1", "web-2") && says(p, v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive) &&
			says(p, v1alpha1.ConditionDiverted, "True", v1alpha1.ReasonDiverted)
	})
	k.watch("web-0", "web-1", "web-2")

	w.severer("far-1", 2, pods[1], wire.ProbeInputUnread, 100)
	w.hear(pods[1], wire.ProbeHung, "a", "b")
	w.eventually("the hung pod isn't Ready any more", func() bool { return w.gate("web-1") == corev1.ConditionFalse && !k.all("web-1") })
	w.eventually("the severer is asked to close its connections", func() bool {
		all := w.failovers()
		return len(all) == 1 && all[0].Status.Sever != nil && all[0].Status.Sever.Divert == v1alpha1.DivertReadinessGate
	})
	if label := w.accepting("web-1"); label != "" {
		t.Errorf("the pod has the label %q, want none", label)
	}
	w.severer("far-1", 3, pods[1], wire.ProbeOK, 0)
	w.hear(pods[1], wire.ProbeOK, "a", "b")
	w.eventually("the pod is back in service", func() bool { return w.gate("web-1") == corev1.ConditionTrue && k.all("web-1") })

	w.hear(w.gated("web-3", "far-0", app), wire.ProbeOK, zones...)
	w.eventually("a new pod becomes Ready", func() bool { return k.all("web-3") })
	ungated := w.service("web-4", "far-0")
	w.eventually("the Presence says that a pod has no readiness gate", func() bool {
		return says(w.presence("web"), v1alpha1.ConditionDiverted, "False", v1alpha1.ReasonNotGated)
	})
	w.hear(ungated, wire.ProbeHung, zones...)
	w.eventually("the pod without a gate is watched, too", func() bool {
		return slices.ContainsFunc(w.presence("web").Status.NotAlive, func(m v1alpha1.MemberStatus) bool { return m.Name == "web-4" })
	})
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.emptied) > 0 {
		t.Errorf("at some moment, none of these pods was Ready: %v", k.emptied)
	}
}

func TestNoServiceIsLeftWithoutAPodThatIsReady(t *testing.T) {
	w := newWorld(t, 0)
	k := w.kubelet()
	for i := range 3 {
		kind := "later"
		if i == 0 {
			kind = "first"
		}
		s := w.gated(fmt.Sprintf("web-%d", i), fmt.Sprintf("far-%d", i), map[string]string{"app": "web", "kind": kind})
		w.hear(s, wire.ProbeOK, zones...)
		w.severer(fmt.Sprintf("far-%d", i), 1, s, wire.ProbeOK, 10)
	}
	w.leading("web", map[string]string{"app": "web"})
	first := w.leading("first", map[string]string{"kind": "first"})
	w.watchWeb(byGates)
	c, _ := w.controller("one")
	w.ready(c)
	w.eventually("all pods are Ready and Alive", func() bool {
		return k.all("web-0", "web-1", "web-2") && says(w.presence("web"), v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive)
	})
	k.watch("web-0", "web-1", "web-2")
	k.watch("web-0")
	w.create(&v1alpha1.Failover{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "by-hand"}, Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-0"}})
	w.directed("web-0")
	w.always("the pod stays in service, because it is the only one of a Service", time.Second, func() bool { return w.gate("web-0") == corev1.ConditionTrue })
	k.mu.Lock()
	k.watched = k.watched[:1]
	if len(k.emptied) > 0 {
		t.Errorf("at some moment, none of these pods was Ready: %v", k.emptied)
	}
	k.mu.Unlock()
	if err := w.api.Delete(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	w.eventually("the pod is out of service after that Service is deleted", func() bool { return w.gate("web-0") == corev1.ConditionFalse })
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.emptied) > 0 {
		t.Errorf("at some moment, none of these pods was Ready: %v", k.emptied)
	}
}

// If a pod needed a leader to become Ready, it could wait forever.
func TestNewPodsBecomeReadyWithoutALeader(t *testing.T) {
	w := newWorld(t, 0)
	w.occupy()
	k := w.kubelet()
	w.gated("web-0", "far", map[string]string{"app": "web"})
	w.watchWeb(byGates)
	c, _ := w.controller("one")
	w.eventually("a pod becomes Ready without a leader", func() bool { return k.all("web-0") })
	if c.Leading() {
		t.Error("the controller leads, but must not in this test")
	}
	w.etcd.Stop()
	w.gated("web-1", "far", map[string]string{"app": "web"})
	w.eventually("a pod becomes Ready while etcd is down", func() bool { return k.all("web-1") })
	w.etcd.Restart()
}

// Only Rollcall sets the readiness gate, so it must do this for every new pod: whatever the settings
// of the pod's Presence are, and even if no Presence selects the pod.
func TestEveryNewPodWithTheGateBecomesReady(t *testing.T) {
	w := newWorld(t, 0)
	if err := w.store.SetPause(t.Context(), record.FailoverPause{PausedBy: "ada", Reason: "a test", Since: time.Now()}); err != nil {
		t.Fatal(err)
	}
	watched := func(name string, change func(*v1alpha1.Presence)) {
		p := &v1alpha1.Presence{
			ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: name},
			Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
				Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}, Port: port("web"), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
			}},
		}
		if change != nil {
			change(p)
		}
		w.create(p)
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
		w.gated(name, "far", map[string]string{"app": name})
	}
	c, _ := w.controller("one")
	w.eventually("all pods accept clients", func() bool {
		return !slices.ContainsFunc(names, func(name string) bool { return w.gate(name) != corev1.ConditionTrue })
	})

	// A pod is out of service, but etcd has lost the reason.
	w.ready(c)
	var forgotten corev1.Pod
	if err := w.api.Get(t.Context(), client.ObjectKey{Namespace: w.namespace, Name: "unwatched"}, &forgotten); err != nil {
		t.Fatal(err)
	}
	forgotten.Status.Conditions = []corev1.PodCondition{{Type: v1alpha1.AcceptingGate, Status: corev1.ConditionFalse}}
	if err := w.api.Status().Update(t.Context(), &forgotten); err != nil {
		t.Fatal(err)
	}
	w.eventually("the pod is back in service", func() bool { return w.gate("unwatched") == corev1.ConditionTrue })
}

func TestNewPodsBecomeReadyBeforeTheStoreIsOpen(t *testing.T) {
	w := newWorld(t, 0)
	w.gated("web-0", "far", map[string]string{"app": "web"})
	ctx, opened := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- StartPods(ctx, 0, w.cp.AdminConfig(), slog.New(slog.DiscardHandler)) }()
	w.eventually("the gate of the new pod is true", func() bool { return w.gate("web-0") == corev1.ConditionTrue })
	opened()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// After Rollcall is uninstalled, no controller is left to set the readiness gates.
func TestReleasedPodsBecomeReady(t *testing.T) {
	w := newWorld(t, 0)
	for i := range 3 {
		w.gated(fmt.Sprintf("web-%d", i), "far", nil)
	}
	if err := readiness.Release(t.Context(), w.api, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		if is := w.gate(fmt.Sprintf("web-%d", i)); is != corev1.ConditionTrue {
			t.Errorf("the readiness gate of web-%d is %q, want True", i, is)
		}
	}
}

func TestMissingReadinessGatePermissionIsReported(t *testing.T) {
	w := newWorld(t, 0)
	app := map[string]string{"app": "web"}
	w.gated("web-0", "far", app)
	w.leading("web", app)
	w.watchWeb(byGates)
	user := "controller-of-" + w.namespace
	for _, o := range least(t, user) {
		w.create(o)
		t.Cleanup(func() { _ = w.api.Delete(context.Background(), o) })
	}
	config := rest.CopyConfig(w.cp.AdminConfig())
	config.Impersonate = rest.ImpersonationConfig{UserName: user, Groups: []string{"system:authenticated"}}
	c, _ := w.controllerAs("one", config)
	w.ready(c)
	w.eventually("the Presence says that a permission is missing", func() bool {
		return says(w.presence("web"), v1alpha1.ConditionDiverted, "False", v1alpha1.ReasonMayNotSetGates)
	})
	if is := w.gate("web-0"); is != "" {
		t.Errorf("the readiness gate is %s, although the controller has no permission to set it", is)
	}
}

func TestNoClientsAreMovedWithDivertNone(t *testing.T) {
	w := newWorld(t, 0)
	var pods []*server
	for i := range 3 {
		pods = append(pods, w.service(fmt.Sprintf("web-%d", i), fmt.Sprintf("far-%d", i)))
		w.hear(pods[i], wire.ProbeOK, zones...)
		w.severer(fmt.Sprintf("far-%d", i), 1, pods[i], wire.ProbeOK, 100)
	}
	w.following()
	w.watchWeb(func(p *v1alpha1.FailoverPolicy) { p.Divert = v1alpha1.DivertNone })
	c, _ := w.controller("one")
	w.ready(c)
	w.eventually("all pods are Alive, and Diverted is False", func() bool {
		p := w.presence("web")
		return says(p, v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive) && says(p, v1alpha1.ConditionDiverted, "False", v1alpha1.ReasonNotAsked)
	})
	w.hear(pods[1], wire.ProbeHung, "a", "b")
	w.eventually("the hung pod is Overloaded", func() bool { return *w.presence("web").Status.Counts.Overloaded == 1 })
	w.always("no clients are moved", time.Second, func() bool { return len(w.failovers()) == 0 && w.accepting("web-1") == "true" })
	w.create(&v1alpha1.Failover{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "by-hand"}, Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-1"}})
	w.eventually("a Failover that a user creates is cancelled, too", func() bool {
		all := w.failovers()
		return len(all) == 1 && failover.Outcome(&all[0]) == v1alpha1.ReasonCancelled
	})
}
