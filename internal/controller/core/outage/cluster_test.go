package outage_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/webhook"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/fake"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	systemNamespace = "rollcall-system"
	heartbeatServer = systemNamespace + "/server-0"
	// failingNode is the node that fails. The others are node-0 and node-1.
	failingNode  = "node-2"
	tickInterval = 50 * time.Millisecond
)

var nodeNames = []string{"node-0", "node-1", failingNode}

// testCluster is a controller's core with three nodes. It carries out effects at once, and fakes agents,
// severers, admission and Kubernetes' EndpointSlice controller. The lab tests the real ones.
type testCluster struct {
	t    *testing.T
	now  time.Time
	core *core.Core
	term int64
	api  *fake.APIServer
	etcd *fake.Etcd
	// inputs are all inputs that a new controller needs, except Failovers.
	inputs []core.Input
	// observeOnly applies from the next start of the controller. storeDownSince is zero while etcd answers.
	observeOnly    bool
	storeDownSince time.Time

	// observers are the nodes with an agent that reports.
	observers     []string
	nodesPresence *v1alpha1.Presence
	pods          map[string]*corev1.Pod
	services      map[string]*corev1.Service
	annotatedPods map[string][]types.UID // by Service
	slices        map[string]*discoveryv1.EndpointSlice
	statuses      map[string]v1alpha1.PresenceStatus
	// severerReports is what each severer reports after a sweep. sweepOrders are the orders that the
	// controller has given.
	severerReports map[string]wire.SweepReport
	sweepOrders    []v1alpha1.SweepOrder
	// kubeletRenews is true while the kubelet of failingNode renews its Lease.
	kubeletRenews  bool
	leaseRenewedAt time.Time
}

func newTestCluster(t *testing.T, mode v1alpha1.FailoverMode) *testCluster {
	w := &testCluster{
		t: t, now: time.Unix(1_700_000_000, 0), api: fake.NewAPIServer(), etcd: fake.NewEtcd(), kubeletRenews: true, observers: nodeNames,
		pods: map[string]*corev1.Pod{}, services: map[string]*corev1.Service{}, annotatedPods: map[string][]types.UID{},
		slices: map[string]*discoveryv1.EndpointSlice{}, statuses: map[string]v1alpha1.PresenceStatus{},
		severerReports: map[string]wire.SweepReport{"node-0": {ClosedConnections: 7, DeletedConntrackEntries: 2}, "node-1": {ClosedConnections: 3}},
	}
	w.inputs = []core.Input{
		core.ServerUpdate{Reset: true, Put: map[string]record.Server{heartbeatServer: {Incarnation: "1"}}},
		core.AgentSessionUpdate{Reset: true},
		core.ObservationUpdate{Reset: true},
		core.SuspicionUpdate{Reset: true},
		core.DirectiveUpdate{Reset: true},
		core.FailoverPauseUpdate{Reset: true},
		core.FallbackAssignmentUpdate{Reset: true},
		core.PendingFailbackUpdate{Reset: true},
		core.FlapPenaltyUpdate{Reset: true},
	}
	w.restartController()
	w.nodesPresence = &v1alpha1.Presence{ObjectMeta: objectMeta(systemNamespace, "nodes"), Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{
		OnDead: v1alpha1.OnDeadPolicy{Mode: v1alpha1.OnDeadAdvise}, Failover: v1alpha1.NodeFailoverPolicy{Mode: mode},
	}}}
	w.apply(core.ObjectUpdate{Presence: w.nodesPresence})
	for _, name := range nodeNames {
		w.apply(core.ObjectUpdate{Node: &corev1.Node{ObjectMeta: objectMeta("", name)}})
		w.createDaemon(pods.AgentComponent, name)
		w.setNodeState(name, true, wire.NodeAlive)
		w.reportNode(name, wire.KernelObserverName(name), wire.Suspicion{State: wire.NodeSweepReportOnly})
	}
	w.createPresence(systemNamespace, "server", v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}}, v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise})
	w.createPod(systemNamespace, "server", 0, "node-0")
	w.setProbeResults("node-0", wire.ProbeOK)
	return w
}

// createDaemon creates the pod of one of Rollcall's DaemonSets.
func (w *testCluster) createDaemon(component, node string) {
	p := &corev1.Pod{ObjectMeta: objectMeta(systemNamespace, component+"-"+node), Spec: corev1.PodSpec{NodeName: node}}
	p.Labels = map[string]string{pods.ComponentLabel: component}
	ownByDaemonSet(p)
	w.apply(core.ObjectUpdate{Pod: p})
}

func ownByDaemonSet(p *corev1.Pod) {
	p.OwnerReferences = []metav1.OwnerReference{{Kind: "DaemonSet", Controller: new(true)}}
}

func objectMeta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(name)}
}

// restartController replaces the controller by a new one, which leads.
func (w *testCluster) restartController() {
	w.core = core.New(core.Config{Installation: v1alpha1.Installation{Namespace: systemNamespace}, HasEndpointSliceAdmission: true, ObserveOnly: w.observeOnly}, w.now)
	w.term++
	for _, in := range append(slices.Clone(w.inputs), core.LeadershipChange{Term: w.term}) {
		w.core.Apply(w.now, in)
	}
	for _, fo := range w.api.Failovers {
		w.core.Apply(w.now, core.ObjectUpdate{Failover: fo})
	}
}

func (w *testCluster) apply(inputs ...core.Input) {
	for _, in := range inputs {
		w.inputs = append(w.inputs, in)
		w.core.Apply(w.now, in)
	}
}

func (w *testCluster) reportNode(node, reporter string, s wire.Suspicion) {
	w.apply(core.SuspicionUpdate{
		Put: map[record.SuspicionKey]record.Suspicion{{Node: node, Reporter: reporter}: {Suspicion: s, ReporterBootTime: 1}},
	})
}

// setNodeState sets whether the agent and the severer of a node send heartbeats, and what the other agents
// report about the node.
func (w *testCluster) setNodeState(node string, online bool, state wire.NodeState) {
	w.setSession(node, online)
	w.setSession(wire.KernelObserverName(node), online)
	for _, other := range w.observers {
		if other != node {
			w.reportNode(node, other, wire.Suspicion{State: state})
		}
	}
}

func (w *testCluster) setSession(client string, online bool) {
	key := record.SessionKey{Namespace: systemNamespace, Presence: evidence.NodesPresenceName, Client: client + ":0"}
	w.apply(core.AgentSessionUpdate{
		Put: map[record.SessionKey]record.Session{key: {Server: heartbeatServer, Incarnation: "1", Offline: !online}},
	})
}

// setProbeResults sets what all agents see of the pods on a node.
func (w *testCluster) setProbeResults(node string, result wire.ProbeResult) {
	put := map[record.ObservationKey]record.Observation{}
	for _, p := range w.pods {
		for _, by := range w.observers {
			if p.Spec.NodeName == node {
				put[record.ObservationKey{Server: p.Namespace + "/" + p.Name, Observer: by}] = record.Observation{
					Observation: wire.Observation{Result: result, ServerHasAnswered: true, AnswerTimeMicros: 900}, Node: by, ObserverBootTime: 1,
				}
			}
		}
	}
	w.apply(core.ObservationUpdate{Put: put})
}

func (w *testCluster) failNode(state wire.NodeState, result wire.ProbeResult) {
	w.kubeletRenews = false
	w.setNodeState(failingNode, false, state)
	w.setProbeResults(failingNode, result)
}

func (w *testCluster) powerOff() { w.failNode(wire.NodeDead, wire.ProbeUnreachable) }

func (w *testCluster) powerOn() {
	w.kubeletRenews = true
	w.setNodeState(failingNode, true, wire.NodeAlive)
	w.setProbeResults(failingNode, wire.ProbeOK)
}

func (w *testCluster) createPresence(namespace, app string, probe v1alpha1.ProbeSpec, policy v1alpha1.FailoverPolicy) {
	policy.ClientsPerSecond, policy.MinHealthy, policy.MaxServers = 500, intstr.FromString("50%"), intstr.FromString("10%")
	w.apply(core.ObjectUpdate{Presence: &v1alpha1.Presence{ObjectMeta: objectMeta(namespace, app), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}, Port: intstr.FromInt32(8080), Probe: probe,
		Overload: v1alpha1.OverloadSpec{Observers: 2}, Failover: policy,
	}}}})
}

// createAppPresence creates a Presence for an app in namespace shop.
func (w *testCluster) createAppPresence(app string, policy v1alpha1.FailoverPolicy) {
	w.createPresence("shop", app, v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, policy)
}

// deriveWebPresence creates the derived Presence of the Service web, in mode Advise.
func (w *testCluster) deriveWebPresence() {
	p := &v1alpha1.Presence{ObjectMeta: objectMeta("shop", "web.derived"), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Service: "web", Overload: v1alpha1.OverloadSpec{Observers: 2}, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise},
	}}}
	p.Labels = map[string]string{v1alpha1.DerivedLabel: "true"}
	p.Status.FromService = &v1alpha1.ServiceSettings{
		Service: "web", Selector: map[string]string{"app": "web"}, Port: intstr.FromInt32(8080), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
	}
	w.apply(core.ObjectUpdate{Presence: p})
}

// createPod creates the pod APP-N. Its address is 10.0.NODE.COUNT.
func (w *testCluster) createPod(namespace, app string, n int, node string, changes ...func(*corev1.Pod)) {
	ip := fmt.Sprintf("10.0.%s.%d", node[len(node)-1:], len(w.pods))
	p := &corev1.Pod{
		ObjectMeta: objectMeta(namespace, fmt.Sprintf("%s-%d", app, n)),
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{ContainerPort: 8080}}}}},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}},
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
		},
	}
	p.Labels = map[string]string{"app": app, "pod": p.Name}
	for _, change := range changes {
		change(p)
	}
	w.pods[p.Name] = p
	w.apply(core.ObjectUpdate{Pod: stripped(p)})
	w.syncSlices()
}

func stripped[T any](o *T) *T {
	result, _ := cluster.StripUnusedFields(o)
	return result.(*T)
}

func (w *testCluster) deletePod(name string) {
	w.apply(core.ObjectUpdate{Pod: w.pods[name], Deleted: true})
	delete(w.pods, name)
	w.syncSlices()
}

// deployApp creates an app in namespace shop, with a pod on each of the nodes and a Service.
func (w *testCluster) deployApp(app string, nodes ...string) {
	for i, node := range nodes {
		w.createPod("shop", app, i, node)
		w.setProbeResults(node, wire.ProbeOK)
	}
	w.createService(app, map[string]string{"app": app})
}

func (w *testCluster) createService(name string, selector map[string]string, changes ...func(*corev1.Service)) {
	ip := fmt.Sprint("10.96.0.", len(w.services)+1)
	s := &corev1.Service{
		ObjectMeta: objectMeta("shop", name),
		Spec:       corev1.ServiceSpec{ClusterIP: ip, ClusterIPs: []string{ip}, Selector: selector, Ports: []corev1.ServicePort{{Port: 8080}}},
	}
	for _, change := range changes {
		change(s)
	}
	w.services[name] = s
	w.apply(core.ObjectUpdate{Service: stripped(s)})
	w.syncSlices()
}

func (w *testCluster) syncSlices() {
	for name, s := range w.services {
		slice := &discoveryv1.EndpointSlice{ObjectMeta: objectMeta("shop", name)}
		slice.Labels = map[string]string{discoveryv1.LabelServiceName: name, discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"}
		var uids []string
		for _, uid := range w.annotatedPods[name] {
			uids = append(uids, string(uid))
		}
		if len(uids) > 0 {
			slice.Annotations = map[string]string{v1alpha1.OutOfServiceAnnotation(systemNamespace): strings.Join(uids, ",")}
		}
		for _, p := range w.pods {
			if s.Spec.Selector["app"] == p.Labels["app"] || s.Spec.Selector["pod"] == p.Name {
				slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{TargetRef: &corev1.ObjectReference{UID: p.UID}})
			}
		}
		w.slices[name] = webhook.MarkOutOfService(slice, systemNamespace)
		w.apply(core.EndpointSliceUpdate{Slice: w.slices[name]})
	}
}

// runFor lets time pass. The core is then replaced by a copy, as a recording would restore it.
func (w *testCluster) runFor(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(tickInterval) {
		if w.now.UnixNano()%int64(core.KubeletLeasePollInterval) == 0 {
			if w.kubeletRenews {
				w.leaseRenewedAt = w.now.Truncate(10 * time.Second)
			}
			w.core.Apply(w.now, core.LeaseUpdate{KubeletLease: evidence.KubeletLease{Node: failingNode, RenewTime: w.leaseRenewedAt, ReadStartedAt: w.now}})
		}
		if !w.core.NextDecisionAt().After(w.now) {
			for _, e := range w.core.Decide(w.now, w.now.Sub(cmp.Or(w.storeDownSince, w.now))).EffectsToStart {
				w.execute(e)
			}
		}
	}
	var recording bytes.Buffer
	var first struct{ Snapshot json.RawMessage }
	err := errors.Join(core.NewRecorder(&recording).WriteHeader(w.now, w.core.Snapshot()), json.Unmarshal(recording.Bytes(), &first))
	if err == nil {
		w.core, err = core.Restore(first.Snapshot)
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *testCluster) execute(e effect.Effect) {
	result := effect.Result{Request: effect.Envelope{Effect: e}, Confirmed: true}
	w.apply(w.etcd.Apply(w.now, e)...)
	switch e := e.(type) {
	case effect.Event, effect.StateChanged:
		return
	case effect.SetReadinessGate, effect.SetAcceptingLabel, effect.EvictPod, effect.UpdateTaint:
		w.t.Errorf("The controller changes a pod or a node: %+v", e)
	case effect.CreateFailover:
		result.Failover = w.api.Create(w.now, e.Failover)
	case effect.WriteFailoverStatus:
		result.Failover = w.api.UpdateAsController(e.Failover)
		w.simulateSweep(e.Failover)
	case effect.SetOutOfService:
		w.annotatedPods[e.Slice.Name] = e.Pods
		w.syncSlices()
	case effect.WritePresenceStatus:
		w.statuses[e.Presence.Name] = e.Status
	}
	w.core.Apply(w.now, core.EffectDone{Result: result})
	if result.Failover != nil {
		w.core.Apply(w.now, core.ObjectUpdate{Failover: result.Failover})
	}
}

func (w *testCluster) simulateSweep(fo *v1alpha1.Failover) {
	if fo.Status.Sever != nil {
		w.t.Errorf("Failover %s has an order for the severer of the failed node", fo.Name)
	}
	if fo.Status.Node == nil || fo.Status.Node.Sweep == nil {
		return
	}
	order := *fo.Status.Node.Sweep
	w.sweepOrders = append(w.sweepOrders, order)
	for node, done := range w.severerReports {
		done.FailoverUID, done.Round = string(fo.UID), order.Round
		w.reportNode(fo.Spec.Server, wire.KernelObserverName(node), wire.Suspicion{State: wire.NodeSweepReportOnly, Sweep: done})
	}
}

// failovers returns the Failovers of nodes or of pods, the oldest first.
func (w *testCluster) failovers(ofNodes bool) (all []*v1alpha1.Failover) {
	for _, fo := range w.api.Failovers {
		if fo.OfNode() == ofNodes {
			all = append(all, fo)
		}
	}
	slices.SortFunc(all, func(a, b *v1alpha1.Failover) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	return all
}

// wantStates checks the Failovers of nodes, and returns the last one. phrases are parts of its message.
func (w *testCluster) wantStates(states string, phrases ...string) *v1alpha1.Failover {
	w.t.Helper()
	var got []string
	var last *v1alpha1.Failover
	message := ""
	for _, last = range w.failovers(true) {
		c := meta.FindStatusCondition(last.Status.Conditions, v1alpha1.ConditionProcessing)
		got, message = append(got, c.Reason), c.Message
	}
	if strings.Join(got, " ") != states || slices.ContainsFunc(phrases, func(s string) bool { return !strings.Contains(message, s) }) {
		w.t.Fatalf("The Failovers of nodes are %q: %s\nwant %q with %q", got, message, states, phrases)
	}
	return last
}

// wantStatus checks the columns HEALTHY and REASON of a Presence. phrase is part of the message of Healthy.
func (w *testCluster) wantStatus(presence string, healthy metav1.ConditionStatus, reason, phrase string) {
	w.t.Helper()
	s := w.statuses[presence]
	if c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionHealthy); c.Status != healthy || s.Reason != reason || !strings.Contains(c.Message, phrase) {
		w.t.Fatalf("Presence %s has HEALTHY %s and REASON %q: %s\nwant %s and %q: %s", presence, c.Status, s.Reason, c.Message, healthy, reason, phrase)
	}
}

// wantOutOfService checks which endpoints are out of service, as "SERVICE/POD".
func (w *testCluster) wantOutOfService(want ...string) {
	w.t.Helper()
	var got []string
	for name, slice := range w.slices {
		for i := range slice.Endpoints {
			if e := &slice.Endpoints[i]; !cluster.IsEndpointReady(e) {
				got = append(got, name+"/"+string(e.TargetRef.UID))
			}
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		w.t.Fatalf("Out of service: %q, want %q", got, want)
	}
}

// wantSwept checks the pods of all orders since the last call.
func (w *testCluster) wantSwept(want ...string) {
	w.t.Helper()
	var got []string
	for _, order := range w.sweepOrders {
		for _, address := range order.Addresses {
			for name, p := range w.pods {
				if p.Status.PodIP == address {
					address = name
				}
			}
			got = append(got, address)
		}
	}
	w.sweepOrders = nil
	if slices.Sort(got); !slices.Equal(slices.Compact(got), want) {
		w.t.Fatalf("The severers were asked to close the connections to %q, want %q", slices.Compact(got), want)
	}
}
