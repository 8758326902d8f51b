package nodes_test

import (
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
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/fake"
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
	*fake.Driver
	t    *testing.T
	now  time.Time
	core *core.Core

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
		t: t, now: time.Unix(1_700_000_000, 0), kubeletRenews: true, observers: nodeNames,
		pods: map[string]*corev1.Pod{}, services: map[string]*corev1.Service{}, annotatedPods: map[string][]types.UID{},
		slices: map[string]*discoveryv1.EndpointSlice{}, statuses: map[string]v1alpha1.PresenceStatus{},
		severerReports: map[string]wire.SweepReport{"node-0": {ClosedConnections: 7, DeletedConntrackEntries: 2}, "node-1": {ClosedConnections: 3}},
	}
	w.Driver = fake.NewDriver(fake.DriverConfig{
		Core: &w.core, Now: &w.now, Tick: tickInterval, BeforeTick: w.pollLease, Servers: map[string]record.Server{heartbeatServer: {Incarnation: "1"}},
		Controller: core.Config{Installation: v1alpha1.Installation{Namespace: systemNamespace}, HasEndpointSliceAdmission: true},
	})
	w.handleEffects()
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

func (w *testCluster) apply(inputs ...core.Input) { w.Apply(inputs...) }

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
				put[record.ObservationKey{Pod: p.Namespace + "/" + p.Name, Observer: by}] = record.Observation{
					Result: result, PodHasAnswered: true, AnswerTimeMicros: 900, Node: by, ObserverBootTime: 1,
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
	w.apply(core.ObjectUpdate{Presence: newPresence(namespace, app, probe, policy)})
}

func newPresence(namespace, app string, probe v1alpha1.ProbeSpec, policy v1alpha1.FailoverPolicy) *v1alpha1.Presence {
	policy.ClientsPerSecond, policy.MinHealthy, policy.MaxServers = 500, intstr.FromString("50%"), intstr.FromString("10%")
	return &v1alpha1.Presence{ObjectMeta: objectMeta(namespace, app), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}, Port: intstr.FromInt32(8080), Probe: probe,
		Overload: v1alpha1.OverloadSpec{Observers: 2}, Failover: policy,
	}}}
}

// createAppPresence creates a Presence for an app in namespace shop.
func (w *testCluster) createAppPresence(app string, policy v1alpha1.FailoverPolicy) {
	w.createPresence("shop", app, v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, policy)
}

// deriveWebPresence creates the derived Presence of the Service web, in mode Advise.
func (w *testCluster) deriveWebPresence(changes ...func(*v1alpha1.Presence)) {
	p := &v1alpha1.Presence{ObjectMeta: objectMeta("shop", "web.derived"), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Service: "web", Overload: v1alpha1.OverloadSpec{Observers: 2}, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise},
	}}}
	p.Labels = map[string]string{v1alpha1.DerivedLabel: "true"}
	p.Status.FromService = &v1alpha1.ServiceSettings{
		Service: "web", Selector: map[string]string{"app": "web"}, Port: intstr.FromInt32(8080), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
	}
	for _, change := range changes {
		change(p)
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

func (w *testCluster) runFor(d time.Duration) { w.RunFor(d) }

// pollLease reads the Lease of failingNode, if that is due.
func (w *testCluster) pollLease() {
	if w.now.UnixNano()%int64(core.KubeletLeasePollInterval) != 0 {
		return
	}
	if w.kubeletRenews {
		w.leaseRenewedAt = w.now.Truncate(10 * time.Second)
	}
	w.apply(core.LeaseUpdate{Node: failingNode, RenewTime: w.leaseRenewedAt, ReadStartedAt: w.now})
}

func (w *testCluster) handleEffects() {
	forbid[effect.SetReadinessGate](w)
	forbid[effect.SetAcceptingLabel](w)
	forbid[effect.EvictPod](w)
	forbid[effect.UpdateTaint](w)
	fake.On(w.Driver, func(e effect.WriteFailoverStatus, _ *effect.Result) { w.simulateSweep(e.Failover) })
	fake.On(w.Driver, func(e effect.WritePresenceStatus, _ *effect.Result) { w.statuses[e.Presence.Name] = e.Status })
	fake.On(w.Driver, func(e effect.SetOutOfService, _ *effect.Result) {
		w.annotatedPods[e.Slice.Name] = e.Pods
		w.syncSlices()
	})
}

func forbid[E effect.Effect](w *testCluster) {
	fake.On(w.Driver, func(e E, _ *effect.Result) { w.t.Errorf("The controller changes a pod or a node: %+v", e) })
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
	for _, fo := range w.API.Failovers {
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
