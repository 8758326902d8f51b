package spread

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	nodeCount = 4
	// connCountReportInterval is how often each pod's number of connections is reported. Package sampler uses
	// the same interval while clients move.
	connCountReportInterval = 2 * time.Second
)

// epoch is the time on all clocks when a run begins.
var epoch = time.Unix(1_700_000_000, 0)

// installation is the simulated installation of Rollcall.
var installation = v1alpha1.Installation{Namespace: "rollcall-system"}

// rollcallBalancer simulates Rollcall's rebalancing: a controller, the severers that close connections on the
// nodes, and the API objects through which they communicate.
type rollcallBalancer struct {
	sim             *simService
	core            *core.Core
	resourceVersion int
	pods            map[string]*corev1.Pod
	presence        *v1alpha1.Presence
	service         *corev1.Service
	directives      map[string]record.Directive
	failovers       map[string]*v1alpha1.Failover
	severers        map[string]*simSeverer // keyed by the name of the Failover
}

// newRollcallBalancer installs Rollcall with servers.rebalance, which moves at most clientsPerSecond clients
// per second.
func newRollcallBalancer(clientsPerSecond int32) func(*simService) connBalancer {
	return func(s *simService) connBalancer {
		r := &rollcallBalancer{
			sim: s, core: core.New(core.Config{Installation: installation}, epoch),
			pods: map[string]*corev1.Pod{}, failovers: map[string]*v1alpha1.Failover{}, severers: map[string]*simSeverer{},
		}
		r.presence = &v1alpha1.Presence{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "web"},
			Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
				Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}},
				Port:     intstr.FromInt32(8080), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
				Overload:  v1alpha1.OverloadSpec{Observers: 3},
				Failover:  v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise, ClientsPerSecond: 500},
				Rebalance: &v1alpha1.RebalancePolicy{Mode: v1alpha1.ModeAutomatic, ClientsPerSecond: clientsPerSecond},
			}},
		}
		r.directives = map[string]record.Directive{}
		r.service = &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"},
			Spec: corev1.ServiceSpec{
				ClusterIP: "10.96.0.7", Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(8080)}}, Selector: map[string]string{"app": "web"},
			},
		}
		r.deliverInputs(core.ObjectUpdate{Presence: r.presence}, core.ObjectUpdate{Service: r.service})
		r.loadInitialEtcdState()
		r.reportObservations()
		r.deliverInputs(core.LeadershipChange{Term: 1})
		return r
	}
}

func (r *rollcallBalancer) clock() time.Time { return epoch.Add(r.sim.now) }

func (r *rollcallBalancer) deliverInputs(inputs ...core.Input) {
	for _, in := range inputs {
		r.core.Apply(r.clock(), in)
	}
}

// loadInitialEtcdState gives a new controller the contents of etcd: each node has an agent and a severer, with sessions
// on a heartbeat server.
func (r *rollcallBalancer) loadInitialEtcdState() {
	const server = "rollcall-system/server-0"
	sessions := map[record.SessionKey]record.Session{}
	for i := range nodeCount {
		name := nodeName(i)
		r.deliverInputs(core.ObjectUpdate{Node: &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelTopologyZone: name}}}})
		for _, client := range []string{name, wire.KernelObserverName(name)} {
			sessions[record.SessionKey{Namespace: installation.Namespace, Presence: evidence.NodesPresenceName, Client: client + ":0"}] = record.Session{Server: server, Incarnation: "1"}
		}
	}
	r.deliverInputs(
		core.ServerUpdate{Reset: true, Put: map[string]record.Server{server: {Incarnation: "1"}}},
		core.AgentSessionUpdate{Reset: true, Put: sessions},
		core.ObservationUpdate{Reset: true},
		core.SuspicionUpdate{Reset: true},
		core.DirectiveUpdate{Reset: true},
		core.FailoverPauseUpdate{Reset: true},
		core.FallbackAssignmentUpdate{Reset: true},
		core.PendingFailbackUpdate{Reset: true},
		core.FlapPenaltyUpdate{Reset: true},
	)
}

func nodeName(i int) string { return "node-" + strconv.Itoa(i) }

// tick lets the severers and the controller work.
func (r *rollcallBalancer) tick(s *simService) {
	r.syncPods()
	if r.countBusyConnections() || s.now%connCountReportInterval == 0 {
		r.reportObservations()
	}
	for _, name := range slices.Sorted(maps.Keys(r.failovers)) { // sorted, so that runs are repeatable
		r.runSeverer(r.failovers[name])
	}
	if !r.core.NextDecisionAt().After(r.clock()) {
		r.decide()
	}
}

func (r *rollcallBalancer) decide() {
	for _, e := range r.core.Decide(r.clock(), 0).EffectsToStart {
		r.applyEffect(e)
	}
}

// syncPods delivers changes of the pods to the controller.
func (r *rollcallBalancer) syncPods() {
	present := map[string]bool{}
	for _, p := range r.sim.pods {
		present[p.name] = true
		status := corev1.ConditionFalse
		if p.readyAt <= r.sim.now {
			status = corev1.ConditionTrue
		}
		if known := r.pods[p.name]; known != nil && known.Status.Conditions[0].Status == status {
			continue
		}
		r.pods[p.name] = &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: p.name, UID: types.UID(p.name), Labels: map[string]string{
				"app": "web", "pod-template-hash": strconv.Itoa(p.revision),
			}, OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", Name: fmt.Sprint("web-", p.revision), UID: types.UID(fmt.Sprint("web-", p.revision)), Controller: new(true)}}},
			Spec:   corev1.PodSpec{NodeName: nodeName(p.node), Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{ContainerPort: 8080}}}}},
			Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIP: "10.0.0.1", Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: status}}},
		}
		r.deliverInputs(core.ObjectUpdate{Pod: r.pods[p.name]})
	}
	for name, p := range r.pods {
		if !present[name] {
			delete(r.pods, name)
			r.deliverInputs(core.ObjectUpdate{Pod: p, Deleted: true})
		}
	}
}

// reportObservations reports that each pod answers, and how many connections it has.
func (r *rollcallBalancer) reportObservations() {
	put := map[record.ObservationKey]record.Observation{}
	for _, p := range r.sim.pods {
		server, connections := "shop/"+p.name, len(p.clients)
		for i := range nodeCount {
			name := nodeName(i)
			put[record.ObservationKey{Server: server, Observer: name}] = record.Observation{
				Observation: wire.Observation{Result: wire.ProbeOK, ServerHasAnswered: true, AnswerTimeMicros: 900}, Node: name, Zone: name, ObserverBootTime: 1,
			}
		}
		by := wire.KernelObserverName(nodeName(p.node))
		put[record.ObservationKey{Server: server, Observer: by}] = record.Observation{
			Observation: wire.Observation{Result: wire.ProbeOK, Incarnation: p.name, Connections: &connections, BusyConnections: p.sampler.reported}, Node: by, ObserverBootTime: 1,
		}
	}
	r.deliverInputs(core.ObservationUpdate{Put: put})
}

// applyEffect carries out an effect at once.
func (r *rollcallBalancer) applyEffect(e effect.Effect) {
	result := effect.Result{Request: effect.Envelope{Effect: e}, Confirmed: true}
	switch e := e.(type) {
	case effect.Event, effect.StateChanged:
		return // these effects are only information for users, so the simulation skips them
	case effect.CreateFailover:
		fo := e.Failover.DeepCopy()
		fo.UID, fo.CreationTimestamp = types.UID(fo.Name), metav1.NewTime(r.clock())
		result.Failover = r.saveFailover(fo)
	case effect.WriteFailoverStatus:
		// The result of the write contains only the fields that the controller owns. The watch delivers the
		// whole object a moment later.
		result.Failover = e.Failover.DeepCopy()
		result.Failover.ResourceVersion = strconv.Itoa(r.resourceVersion + 1)
		fo := e.Failover.DeepCopy()
		if was := r.failovers[fo.Name]; was != nil { // keep the status fields that the severer has written
			fo.Status.Severed = was.Status.Severed
			if c := meta.FindStatusCondition(was.Status.Conditions, v1alpha1.ConditionSevering); c != nil {
				meta.SetStatusCondition(&fo.Status.Conditions, *c)
			}
		}
		r.deliverInputs(core.EffectDone{Result: result})
		r.decide()
		r.saveFailover(fo)
		return
	case effect.DeleteFailover:
		r.deliverInputs(core.ObjectUpdate{Failover: r.failovers[e.Failover.Name], Deleted: true})
		delete(r.failovers, e.Failover.Name)
	case effect.PutDirective:
		r.directives[e.Server] = e.Directive
		r.deliverInputs(core.DirectiveUpdate{Put: map[string]record.Directive{e.Server: e.Directive}})
	case effect.DeleteDirective:
		delete(r.directives, e.Server)
		r.deliverInputs(core.DirectiveUpdate{Deleted: []string{e.Server}})
	case effect.WritePresenceStatus:
		r.presence = r.presence.DeepCopy()
		r.presence.Status = e.Status
	case effect.ReadWorkloadSelector:
		result.Confirmed, result.SelectorImmutable = false, true
	}
	r.deliverInputs(core.EffectDone{Result: result})
}

// saveFailover saves a Failover, and delivers the change to the controller.
func (r *rollcallBalancer) saveFailover(fo *v1alpha1.Failover) *v1alpha1.Failover {
	r.resourceVersion++
	fo.ResourceVersion = strconv.Itoa(r.resourceVersion)
	r.failovers[fo.Name] = fo
	r.deliverInputs(core.ObjectUpdate{Failover: fo})
	return fo
}

func isFinished(fo *v1alpha1.Failover) bool { return failover.IsFinished(fo) }
