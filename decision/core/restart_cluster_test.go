package core_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// restartSetup describes a Presence in the mode Automatic that restarts pods after 10 s, and its pods.
type restartSetup struct {
	pods      int
	noService bool
	// ownService adds a Service that routes only to the first pod.
	ownService   bool
	ownerKind    string // empty: ReplicaSet; "none": no owner
	mayNotEvict  bool
	refusal      string // the API server's answer to evictions
	change       func(*v1alpha1.FailoverPolicy)
	changeSpec   func(*v1alpha1.ServersSpec)
	changeConfig func(*core.Config)
}

// restartCluster is a core with three nodes and one Presence. It carries out effects at once, and replaces
// evicted pods with healthy ones.
type restartCluster struct {
	*fake.Driver
	restartSetup
	t        *testing.T
	now      time.Time
	core     *core.Core
	presence *v1alpha1.Presence
	running  []*corev1.Pod
	created  int
	failover *v1alpha1.Failover // the one that was written last
	// losesAnswers makes a successful eviction end with an error.
	losesAnswers               bool
	evictions, dryRuns, events int
}

var restartNodes = []string{"node-0", "node-1", "node-2"}

func newRestartCluster(t *testing.T, setup restartSetup) *restartCluster {
	w := &restartCluster{restartSetup: setup, t: t, now: time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)}
	config := core.Config{Installation: v1alpha1.Installation{Namespace: "system"}, HasEndpointSliceAdmission: true}
	if w.changeConfig != nil {
		w.changeConfig(&config)
	}
	w.Driver = fake.NewDriver(fake.DriverConfig{
		Core: &w.core, Now: &w.now, Tick: 250 * time.Millisecond, Servers: map[string]record.Server{"system/server": {Incarnation: "1"}},
		Controller: config,
	})
	w.handleEffects()
	for _, node := range restartNodes {
		session := record.SessionKey{Namespace: "system", Presence: "nodes", Client: node + ":0"}
		w.apply(core.ObjectUpdate{Node: &corev1.Node{Name: node}},
			core.AgentSessionUpdate{Put: map[record.SessionKey]record.Session{session: {Server: "system/server", Incarnation: "1"}}})
	}
	policy := v1alpha1.FailoverPolicy{
		Mode: v1alpha1.ModeAutomatic, MinHealthy: intstr.FromString("50%"), Sever: v1alpha1.SeverPolicy{Mode: v1alpha1.SeverOff},
		Restart: &v1alpha1.RestartPolicy{After: metav1.Duration{Duration: 10 * time.Second}},
	}
	if w.change != nil {
		w.change(&policy)
	}
	w.presence = &v1alpha1.Presence{ObjectMeta: shopObject("app"), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "app"}}, Port: intstr.FromInt32(8080),
		Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, Overload: v1alpha1.OverloadSpec{Observers: 2}, Failover: policy,
	}}}
	if w.changeSpec != nil {
		w.changeSpec(w.presence.Spec.Servers)
	}
	w.apply(core.ObjectUpdate{Presence: w.presence})
	for range w.pods {
		w.running = append(w.running, w.createPod())
	}
	if !w.noService {
		w.createService("app", map[string]string{"app": "app"}, w.running)
	}
	if w.ownService {
		w.createService("first", map[string]string{appsv1.StatefulSetPodNameLabel: "app-0"}, w.running[:1])
	}
	w.runFor(20 * time.Second)
	return w
}

func shopObject(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name)}
}

func (w *restartCluster) apply(inputs ...core.Input) { w.Apply(inputs...) }

func (w *restartCluster) createPod() *corev1.Pod {
	p := w.createUnreportedPod()
	w.report(p, wire.ProbeOK)
	return p
}

func (w *restartCluster) createUnreportedPod() *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: shopObject(fmt.Sprint("app-", w.created)),
		Spec:       corev1.PodSpec{NodeName: restartNodes[w.created%len(restartNodes)]},
		Status:     corev1.PodStatus{Phase: corev1.PodRunning, PodIP: "10.0.0.1", Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}},
	}
	w.created++
	p.Labels = map[string]string{"app": "app", appsv1.StatefulSetPodNameLabel: p.Name}
	p.OwnerReferences = []metav1.OwnerReference{{Kind: "ReplicaSet", Name: "app", UID: "workload", Controller: new(w.ownerKind != "none")}}
	if w.ownerKind != "" {
		p.OwnerReferences[0].Kind = w.ownerKind
	}
	w.apply(core.ObjectUpdate{Pod: p})
	return p
}

func (w *restartCluster) createService(name string, selector map[string]string, pods []*corev1.Pod) {
	slice := &discoveryv1.EndpointSlice{ObjectMeta: shopObject(name)}
	slice.Labels = map[string]string{discoveryv1.LabelServiceName: name, discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"}
	for _, p := range pods {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{TargetRef: &corev1.ObjectReference{UID: p.UID}})
	}
	w.apply(core.EndpointSliceUpdate{Slice: slice}, core.ObjectUpdate{Service: &corev1.Service{
		ObjectMeta: shopObject(name), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.1", Selector: selector, Ports: []corev1.ServicePort{{Port: 8080}, {Port: 90, TargetPort: intstr.FromInt32(9090)}, {Port: 53, Protocol: corev1.ProtocolUDP}}},
	}})
}

// report sets what all agents see of a pod.
func (w *restartCluster) report(p *corev1.Pod, result wire.ProbeResult) {
	w.reportWithDetail(p, result, "")
}

func (w *restartCluster) reportWithDetail(p *corev1.Pod, result wire.ProbeResult, detail string) {
	w.reportFrom(p, wire.Observation{Result: result, Detail: detail, AnswerTimeMicros: 900}, restartNodes...)
}

// reportFrom sets what the agents on some nodes see of a pod.
func (w *restartCluster) reportFrom(p *corev1.Pod, o wire.Observation, nodes ...string) {
	o.PodHasAnswered = true
	put := map[record.ObservationKey]record.Observation{}
	for _, node := range nodes {
		put[record.ObservationKey{Pod: "shop/" + p.Name, Observer: node}] = record.Observation{Observation: o, Node: node, ObserverBootTime: 1}
	}
	w.apply(core.ObservationUpdate{Put: put})
}

func (w *restartCluster) runFor(d time.Duration) { w.RunFor(d) }

func (w *restartCluster) handleEffects() {
	// A directive stays until the test deletes it, and a new controller finds no checkpoints.
	fake.Hide[effect.DeleteDirective](w.Driver)
	fake.Hide[effect.PutCheckpoint](w.Driver)
	fake.On(w.Driver, w.evict)
	fake.On(w.Driver, func(e effect.Event, _ *effect.Result) {
		if e.Reason == "ServerEvicted" {
			w.events++
		}
	})
	fake.On(w.Driver, func(_ effect.CheckPermission, r *effect.Result) { r.Confirmed = !w.mayNotEvict })
	fake.On(w.Driver, func(_ effect.TestEviction, r *effect.Result) {
		w.dryRuns++
		r.Refusal = w.refusal
	})
	fake.On(w.Driver, func(_ effect.CreateFailover, r *effect.Result) { w.failover = r.Failover })
	fake.On(w.Driver, func(_ effect.WriteFailoverStatus, r *effect.Result) { w.failover = cmp.Or(r.Failover, w.failover) })
	fake.On(w.Driver, func(e effect.WritePresenceStatus, _ *effect.Result) {
		w.presence = w.presence.DeepCopy()
		e.Status.FromService = w.presence.Status.FromService // another field manager owns it
		w.presence.Status = e.Status
		w.apply(core.ObjectUpdate{Presence: w.presence})
	})
}

func (w *restartCluster) evict(e effect.EvictPod, r *effect.Result) {
	r.Confirmed, r.Refusal = false, w.refusal
	switch {
	case w.mayNotEvict:
		r.Error, r.IsForbiddenError = "forbidden", true
	case w.refusal == "":
		i := slices.IndexFunc(w.running, func(p *corev1.Pod) bool { return p.UID == e.UID })
		w.apply(core.ObjectUpdate{Pod: w.running[i], Deleted: true})
		w.running[i] = w.createPod()
		w.evictions++
		if r.Confirmed = !w.losesAnswers; w.losesAnswers {
			r.Error = "context canceled"
		}
	}
}

// want checks the number of evictions, the reason of the Presence, and words of the condition Frozen.
func (w *restartCluster) want(evictions int, reason, words string) {
	w.t.Helper()
	s := w.presence.Status
	message := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionFrozen).Message
	if w.evictions != evictions || w.events != evictions || s.Reason != reason || !strings.Contains(message, words) {
		w.t.Fatalf("got %d evictions, %d Events, the reason %q and %q\nwant %d, %q and %q", w.evictions, w.events, s.Reason, message, evictions, reason, words)
	}
}
