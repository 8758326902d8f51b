package core_test

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// fleetSize describes a fleet. Each entry of apps is the number of pods of one Presence.
type fleetSize struct {
	nodes, unwatchedPods int
	apps                 []int
	// isLabelled gives the Services the Presences that the label and the recommended values derive.
	isLabelled bool
}

// fleet is a cluster with agents, severers, two heartbeat servers and many Services, around a leading core. It
// carries out effects at once.
type fleet struct {
	*fake.Driver
	now  time.Time
	core *core.Core
	// onInput is called with each input, if it is set.
	onInput func(core.Input)
	version int

	nodes     map[string]*corev1.Node
	pool      *verdict.ObserverPool
	pods      map[string]*corev1.Pod // by name, which is unique in all namespaces
	presences map[string]*v1alpha1.Presence
	slices    map[string]*discoveryv1.EndpointSlice
	bootTimes map[string]int64 // by observer
}

const fleetNamespace = "system"

var fleetConfig = core.Config{Installation: v1alpha1.Installation{Namespace: fleetNamespace}, HasEndpointSliceAdmission: true}

func fleetNode(i int) string { return fmt.Sprint("node-", i) }
func fleetApp(i int) string  { return fmt.Sprint("app", i) }

func newFleet(size fleetSize, onInput func(core.Input)) *fleet {
	f := &fleet{
		now: fleetStart, onInput: onInput,
		nodes: map[string]*corev1.Node{}, pods: map[string]*corev1.Pod{}, presences: map[string]*v1alpha1.Presence{},
		slices: map[string]*discoveryv1.EndpointSlice{}, bootTimes: map[string]int64{},
	}
	f.Driver = fake.NewDriver(fake.DriverConfig{Core: &f.core, Now: &f.now, Controller: fleetConfig, ForgetsInputs: true, OnInput: func(in core.Input) {
		if f.onInput != nil {
			f.onInput(in)
		}
	}})
	f.handleEffects()
	for i := range size.nodes {
		f.putNode(fleetNode(i), fmt.Sprint("zone-", i%3))
	}
	for name := range size.nodes {
		f.reportNode(fleetNode(name), wire.NodeAlive)
	}
	f.putPresence(fleetNamespace, "nodes", v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{
		OnDead: v1alpha1.OnDeadPolicy{Mode: v1alpha1.OnDeadTaint, After: &metav1.Duration{Duration: 3 * time.Second}}, Failover: v1alpha1.NodeFailoverPolicy{Mode: v1alpha1.ModeAutomatic},
	}})
	servers := fleetSpec("server")
	servers.Servers.Probe = v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}}
	f.putPresence(fleetNamespace, "server", servers)
	for i := range 2 {
		f.registerServer(i)
		f.createPod(fleetNamespace, "server", i, fleetNode(i))
	}
	placed := 0
	for i, count := range size.apps {
		if size.isLabelled {
			f.putDerivedPresence(fleetApp(i))
		} else {
			f.putPresence("shop", fleetApp(i), fleetSpec(fleetApp(i)))
		}
		for n := range count {
			placed++
			f.createPod("shop", fleetApp(i), n, fleetNode(placed%size.nodes))
		}
		f.putService("shop", fleetApp(i), i%3 == 2 && !size.isLabelled)
	}
	for i := range size.unwatchedPods {
		f.createPod("shop", "other", i, fleetNode(i%size.nodes))
	}
	return f
}

var fleetStart = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func fleetSpec(app string) v1alpha1.PresenceSpec {
	return v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}, Port: intstr.FromInt32(8080), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
		Overload: v1alpha1.OverloadSpec{Observers: 3},
		Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, MinHealthy: intstr.FromString("50%"), MaxServers: intstr.FromString("50%")},
	}}
}

func (f *fleet) apply(inputs ...core.Input) { f.Apply(inputs...) }

// apiTime returns the time in whole seconds, as the API server and recordings store it.
func (f *fleet) apiTime() metav1.Time { return metav1.NewTime(f.now.Truncate(time.Second)) }

func (f *fleet) nextVersion() string {
	f.version++
	return strconv.Itoa(f.version)
}

func (f *fleet) newObject(namespace, name string) metav1.ObjectMeta {
	version := f.nextVersion()
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID("uid-" + version), ResourceVersion: version, CreationTimestamp: f.apiTime()}
}

func (f *fleet) putNode(name, zone string) {
	f.nodes[name], f.pool = &corev1.Node{Name: name, Labels: map[string]string{corev1.LabelTopologyZone: zone}}, nil
	f.apply(core.ObjectUpdate{Node: f.nodes[name]})
	f.connect(name, true)
	f.connect(wire.KernelObserverName(name), true)
	f.reportSeverer(name, "")
}

func (f *fleet) changeNode(name string, change func(*corev1.Node)) {
	if f.nodes[name] != nil {
		f.nodes[name] = f.nodes[name].DeepCopy()
		change(f.nodes[name])
		f.apply(core.ObjectUpdate{Node: f.nodes[name]})
	}
}

func (f *fleet) registerServer(i int) {
	f.apply(core.ServerUpdate{Put: map[string]record.Server{fleetServer(i): {Incarnation: "1", Node: fleetNode(i), Address: "server"}}})
}

func fleetServer(i int) string { return fmt.Sprint(fleetNamespace, "/server-", i) }

func fleetSession(agent string, i int) record.SessionKey {
	return record.SessionKey{Namespace: fleetNamespace, Presence: "nodes", Client: fmt.Sprint(agent, ":", i)}
}

// connect sets whether both sessions of an agent or a severer are online.
func (f *fleet) connect(agent string, online bool) {
	f.setSession(agent, 0, online)
	f.setSession(agent, 1, online)
}

func (f *fleet) setSession(agent string, i int, online bool) {
	f.apply(core.AgentSessionUpdate{Put: map[record.SessionKey]record.Session{fleetSession(agent, i): {Server: fleetServer(i), Incarnation: "1", Offline: !online, Since: 1}}})
}

func (f *fleet) observersOf(subject, node string) []verdict.Observer {
	if f.pool == nil {
		var all []verdict.ObserverCandidate
		for name, n := range f.nodes {
			all = append(all, verdict.ObserverCandidate{Name: name, Zone: n.Labels[corev1.LabelTopologyZone]})
		}
		f.pool = verdict.NewObserverPool(all)
	}
	return f.pool.Assign(subject, node, 3)
}

func (f *fleet) reportNode(name string, state wire.NodeState) {
	put := map[record.SuspicionKey]record.Suspicion{}
	for _, o := range f.observersOf(name, name) {
		put[record.SuspicionKey{Node: name, Reporter: o.Name}] = record.Suspicion{State: state, ReporterBootTime: f.bootTimes[o.Name]}
	}
	f.apply(core.SuspicionUpdate{Put: put})
}

func (f *fleet) reportSeverer(node, problem string) {
	severer := wire.KernelObserverName(node)
	report := record.Suspicion{Sweep: wire.SweepReport{SweepFailureReason: problem}, ReporterBootTime: f.bootTimes[severer]}
	f.apply(core.SuspicionUpdate{Put: map[record.SuspicionKey]record.Suspicion{{Node: node, Reporter: severer}: report}})
}

// reportPod sets what the first agents of a pod's observers see.
func (f *fleet) reportPod(p *corev1.Pod, agents int, o wire.Observation) {
	o.PodHasAnswered = true
	observers := f.observersOf(p.Namespace+"/"+p.Name, p.Spec.NodeName)
	for _, observer := range observers[:min(agents, len(observers))] {
		f.putObservation(p, observer.Name, o)
	}
}

func (f *fleet) reportKernel(p *corev1.Pod, o wire.Observation) {
	o.Incarnation = string(p.UID)
	f.putObservation(p, wire.KernelObserverName(p.Spec.NodeName), o)
}

func (f *fleet) putObservation(p *corev1.Pod, observer string, o wire.Observation) {
	key := record.ObservationKey{Pod: p.Namespace + "/" + p.Name, Observer: observer}
	f.apply(core.ObservationUpdate{Put: map[record.ObservationKey]record.Observation{key: {Observation: o, ObserverBootTime: f.bootTimes[observer]}}})
}

var goodAnswer = wire.Observation{Result: wire.ProbeOK, AnswerTimeMicros: 900}

// createPod creates a healthy pod, or replaces the one with the same number.
func (f *fleet) createPod(namespace, app string, number int, node string) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: f.newObject(namespace, fmt.Sprint(app, "-", number)), Spec: corev1.PodSpec{NodeName: node}}
	ip := fmt.Sprintf("10.%d.%d.%d", f.version>>16, f.version>>8&255, f.version&255)
	p.Labels = map[string]string{"app": app, v1alpha1.AcceptingLabel: "true"}
	p.OwnerReferences = []metav1.OwnerReference{{Kind: "ReplicaSet", Name: app, UID: types.UID(app), Controller: new(true)}}
	p.Status = corev1.PodStatus{Phase: corev1.PodRunning, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}}, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
	f.pods[p.Name] = p
	f.apply(core.ObjectUpdate{Pod: p})
	if app != "other" {
		f.reportPod(p, 3, goodAnswer)
		f.reportKernel(p, wire.Observation{Result: wire.ProbeOK, Connections: new(10)})
	}
	return p
}

func (f *fleet) changePod(name string, change func(*corev1.Pod)) {
	if f.pods[name] != nil {
		f.pods[name] = f.pods[name].DeepCopy()
		change(f.pods[name])
		f.apply(core.ObjectUpdate{Pod: f.pods[name]})
	}
}

func (f *fleet) putPresence(namespace, name string, spec v1alpha1.PresenceSpec) {
	f.presences[name] = &v1alpha1.Presence{ObjectMeta: f.newObject(namespace, name), Spec: spec}
	f.apply(core.ObjectUpdate{Presence: f.presences[name]})
}

// putDerivedPresence creates the Presence of a labelled Service whose pods have a readiness probe.
func (f *fleet) putDerivedPresence(app string) {
	name, servers := derivation.PresenceName(app), &v1alpha1.ServersSpec{
		Service: app, Overload: v1alpha1.OverloadSpec{Observers: 3}, FollowEndpoints: &v1alpha1.FollowEndpointsPolicy{},
		Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Handover: v1alpha1.HandoverHTTP, OnErrors: true, OnSlowAnswers: true},
	}
	f.putPresence("shop", name, v1alpha1.PresenceSpec{Servers: servers})
	f.changePresence(name, func(p *v1alpha1.Presence) {
		p.Labels = map[string]string{v1alpha1.DerivedLabel: "true"}
		p.Status.FromService = &v1alpha1.ServiceSettings{
			Service: app, Selector: map[string]string{"app": app}, Port: intstr.FromInt32(8080), Timeout: metav1.Duration{Duration: time.Second},
			Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}, Interval: &metav1.Duration{Duration: 10 * time.Second}},
		}
	})
}

func (f *fleet) changePresence(name string, change func(*v1alpha1.Presence)) {
	if f.presences[name] != nil {
		f.presences[name] = f.presences[name].DeepCopy()
		f.presences[name].ResourceVersion = f.nextVersion()
		change(f.presences[name])
		f.apply(core.ObjectUpdate{Presence: f.presences[name]})
	}
}

func (f *fleet) putService(namespace, app string, selectsLabel bool) {
	s := &corev1.Service{ObjectMeta: f.newObject(namespace, app), Spec: corev1.ServiceSpec{
		ClusterIP: "10.96.0.1", Selector: map[string]string{"app": app}, Ports: []corev1.ServicePort{{Port: 8080}},
	}}
	if selectsLabel {
		s.Spec.Selector[v1alpha1.AcceptingLabel] = "true"
	}
	f.apply(core.ObjectUpdate{Service: s})
	f.syncSlice(namespace, app, nil)
	for n := endpointsPerSlice; app != "other" && f.pods[fmt.Sprint(app, "-", n)] != nil; n += endpointsPerSlice {
		f.syncSlice(namespace, fmt.Sprint(app, ".", n), nil)
	}
}

const endpointsPerSlice = 100

// syncSlice writes an EndpointSlice, with some pods out of service. The first slice of a Service has its name. The others
// add a dot and the number of their first pod.
func (f *fleet) syncSlice(namespace, name string, outOfService []types.UID) {
	app, number, _ := strings.Cut(name, ".")
	first, _ := strconv.Atoi(number)
	slice := &discoveryv1.EndpointSlice{ObjectMeta: f.newObject(namespace, name)}
	slice.Labels = map[string]string{discoveryv1.LabelServiceName: app, discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"}
	for n := first; n < first+endpointsPerSlice && f.pods[fmt.Sprint(app, "-", n)] != nil; n++ {
		p := f.pods[fmt.Sprint(app, "-", n)]
		isReady := p.Status.Conditions[0].Status == corev1.ConditionTrue && !slices.Contains(outOfService, p.UID)
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			TargetRef: &corev1.ObjectReference{UID: p.UID}, Conditions: discoveryv1.EndpointConditions{Ready: &isReady},
		})
	}
	if len(outOfService) > 0 {
		var listed []string
		for _, uid := range outOfService {
			listed = append(listed, string(uid))
		}
		slice.Annotations = map[string]string{v1alpha1.OutOfServiceAnnotation(fleetNamespace): strings.Join(listed, ",")}
	}
	f.slices[name] = slice
	f.apply(core.EndpointSliceUpdate{Slice: slice})
}

func (f *fleet) podNames() []string { return slices.Sorted(maps.Keys(f.pods)) }

// decide makes a decision, and carries it out.
func (f *fleet) decide() *assess.Result {
	d := f.core.Decide(f.now, 0)
	f.execute(d)
	return d.JudgeResult
}

// settle lets so much time pass that the Presences have calibrated, and written their statuses.
func (f *fleet) settle() (r *assess.Result) {
	for range 8 {
		f.now = f.now.Add(verdict.AnswerTimeSettlePeriod)
		r = f.decide()
	}
	return r
}

func (f *fleet) execute(d core.Decision) { f.Execute(d.EffectsToStart...) }

func (f *fleet) handleEffects() {
	fake.On(f.Driver, func(e effect.ReadWorkloadSelector, r *effect.Result) {
		r.Confirmed, r.SelectorImmutable = e.Name == fleetApp(5), true
	})
	fake.On(f.Driver, func(e effect.WritePresenceStatus, r *effect.Result) {
		f.changePresence(e.Presence.Name, func(p *v1alpha1.Presence) {
			e.Status.FromService = p.Status.FromService // another field manager owns it
			p.Status, r.ResourceVersion = e.Status, p.ResourceVersion
		})
	})
	fake.On(f.Driver, func(e effect.SetOutOfService, _ *effect.Result) { f.syncSlice(e.Slice.Namespace, e.Slice.Name, e.Pods) })
	fake.On(f.Driver, func(e effect.SetAcceptingLabel, _ *effect.Result) {
		_, name, _ := strings.Cut(e.Pod, "/")
		f.changePod(name, func(p *corev1.Pod) { p.Labels[v1alpha1.AcceptingLabel] = e.Value })
	})
	fake.On(f.Driver, func(e effect.UpdateTaint, _ *effect.Result) {
		f.changeNode(e.Node, func(n *corev1.Node) { f.setTaint(n, e.Op == effect.TaintAdd) })
	})
}

func (f *fleet) setTaint(n *corev1.Node, isTainted bool) {
	if n.Spec.Taints, n.Annotations = nil, nil; isTainted {
		n.Spec.Taints = []corev1.Taint{{Key: v1alpha1.UnreachableTaint, Effect: corev1.TaintEffectNoExecute, TimeAdded: new(f.apiTime())}}
		n.Annotations = map[string]string{v1alpha1.TaintedByAnnotation: fleetNamespace}
	}
}
