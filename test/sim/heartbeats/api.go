package heartbeats

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// installation is the simulated installation of Rollcall.
var installation = v1alpha1.Installation{Namespace: "ns"}

// These are the names of the Presences that select the heartbeat servers and their clients.
const serversPresenceName, clientsPresenceName = "servers", "clients"

// simAPIServer is the Kubernetes API server, with the objects that controllers watch.
type simAPIServer struct {
	*fake.APIServer
	cluster                *simCluster
	presences              []*v1alpha1.Presence
	nodes                  []*corev1.Node
	agentAndControllerPods []*corev1.Pod // pods of agents and controllers
	serverPods             []*corev1.Pod // indexed by server
	podsCreatedByServer    []int         // number of pods that each server has had
	leaseRenewedAt         map[string]time.Duration
}

func newSimAPIServer(cl *simCluster) *simAPIServer {
	a := &simAPIServer{
		APIServer:           fake.NewAPIServer(),
		cluster:             cl,
		podsCreatedByServer: make([]int, cl.cfg.Servers),
		serverPods:          make([]*corev1.Pod, cl.cfg.Servers),
		leaseRenewedAt:      map[string]time.Duration{},
	}
	created := metav1.NewTime(epoch)
	meta := func(name string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: installation.Namespace, Name: name, UID: types.UID(name), CreationTimestamp: created}
	}
	// Settings that the scenario doesn't specify get the API's default values.
	a.presences = []*v1alpha1.Presence{
		{ObjectMeta: meta(serversPresenceName), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{pods.ComponentLabel: "server"}},
			Port:     intstr.FromInt32(1883), Probe: v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}},
			Overload: v1alpha1.OverloadSpec{
				AnswerTime: metav1.Duration{Duration: cl.cfg.OverloadAnswerTime}, Window: metav1.Duration{Duration: time.Second},
				Recovery: metav1.Duration{Duration: 5 * time.Second}, Observers: 3,
			},
			Failover: v1alpha1.FailoverPolicy{
				Mode: v1alpha1.FailoverMode(cl.cfg.FailoverMode), ClientsPerSecond: int32(max(1, cl.cfg.ClientMovesPerSecond)),
				MaxServers: intstr.FromString("10%"), MaxFailed: intstr.FromString("15%"), MinHealthy: intstr.FromString("50%"),
			},
		}}},
		{ObjectMeta: meta(clientsPresenceName), Spec: v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{
			MissesUntilLate: 1, MissesUntilOffline: 1, Grace: &metav1.Duration{Duration: cl.cfg.ClientOfflineGrace}, Retention: metav1.Duration{Duration: 24 * time.Hour},
		}}},
	}
	for i := range cl.cfg.Nodes {
		n := &corev1.Node{ObjectMeta: meta(nodeName(i))}
		n.Namespace, n.Labels = "", map[string]string{corev1.LabelTopologyZone: zoneName(cl.net.zoneOf(i))}
		a.nodes = append(a.nodes, n)
		a.agentAndControllerPods = append(a.agentAndControllerPods, a.newPod("agent-"+strconv.Itoa(i), pods.AgentComponent, i, true))
	}
	for i := range cl.cfg.Controllers {
		a.agentAndControllerPods = append(a.agentAndControllerPods, a.newPod("controller-"+strconv.Itoa(i), "controller", i%cl.cfg.Nodes, true))
	}
	for i := range cl.cfg.Servers {
		a.serverPods[i] = a.newServerPod(i, true)
	}
	return a
}

func (a *simAPIServer) newPod(name, component string, node int, ready bool) *corev1.Pod {
	status := corev1.ConditionFalse
	if ready {
		status = corev1.ConditionTrue
	}
	return &corev1.Pod{
		Namespace: installation.Namespace, Name: name, UID: types.UID(name), CreationTimestamp: metav1.NewTime(epoch.Add(a.cluster.now)),
		Labels: map[string]string{pods.ComponentLabel: component},
		Spec:   corev1.PodSpec{NodeName: nodeName(node)},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: "10.0.0.1", Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: status}},
		},
	}
}

// newServerPod returns a new pod for a server.
func (a *simAPIServer) newServerPod(i int, ready bool) *corev1.Pod {
	a.podsCreatedByServer[i]++
	p := a.newPod("server-"+strconv.Itoa(i), "server", i%a.cluster.cfg.Nodes, ready)
	p.UID = types.UID(fmt.Sprintf("pod-%04d-%06d", i, a.podsCreatedByServer[i]))
	p.Labels[v1alpha1.AcceptingLabel] = "true"
	return p
}

// snapshot returns all objects, as a controller lists them when it starts.
func (a *simAPIServer) snapshot() (all []core.Input) {
	for _, p := range a.presences {
		all = append(all, core.ObjectUpdate{Presence: p})
	}
	for _, n := range a.nodes {
		all = append(all, core.ObjectUpdate{Node: n})
	}
	for _, p := range slices.Concat(a.agentAndControllerPods, a.serverPods) {
		all = append(all, core.ObjectUpdate{Pod: p})
	}
	for _, f := range a.cluster.failovers {
		if !f.deleted {
			all = append(all, core.ObjectUpdate{Failover: f.object})
		}
	}
	return all
}

func (a *simAPIServer) updatePod(i int, change func(*corev1.Pod)) {
	p := a.serverPods[i].DeepCopy()
	change(p)
	a.serverPods[i] = p
	a.cluster.publishToControllers(core.ObjectUpdate{Pod: p})
}

func (a *simAPIServer) setAcceptingLabel(i int, value string) {
	a.updatePod(i, func(p *corev1.Pod) { p.Labels[v1alpha1.AcceptingLabel] = value })
}

func (a *simAPIServer) terminatePod(i int) {
	a.updatePod(i, func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: epoch.Add(a.cluster.now)} })
}

// recreatePod replaces a server's pod by a new one, which isn't ready yet.
func (a *simAPIServer) recreatePod(i int) {
	a.cluster.publishToControllers(core.ObjectUpdate{Pod: a.serverPods[i], Deleted: true})
	a.serverPods[i] = a.newServerPod(i, false)
	a.cluster.publishToControllers(core.ObjectUpdate{Pod: a.serverPods[i]})
}

func (a *simAPIServer) markPodReady(i int) {
	a.updatePod(i, func(p *corev1.Pod) { p.Status.Conditions[0].Status = corev1.ConditionTrue })
}

// trackedFailover is a Failover and the index of its server.
type trackedFailover struct {
	object  *v1alpha1.Failover
	server  int
	deleted bool // true if the Failover was deleted from the API; it still counts in the results
}

func (f *trackedFailover) drainsServer() bool { return failover.DrainsPod(f.object) }
func (f *trackedFailover) isFinished() bool   { return failover.IsFinished(f.object) }

func (a *simAPIServer) createFailover(fo *v1alpha1.Failover) *v1alpha1.Failover {
	created := a.Create(epoch.Add(a.cluster.now), fo)
	if !created.OfNode() {
		a.cluster.failovers = append(a.cluster.failovers,
			&trackedFailover{object: created, server: a.cluster.serverIndexByName[created.Namespace+"/"+created.Spec.Server]})
	}
	a.cluster.publishToControllers(core.ObjectUpdate{Failover: created})
	return created
}

func (a *simAPIServer) updateFailover(fo *v1alpha1.Failover) *v1alpha1.Failover {
	updated := a.UpdateAsController(fo)
	if updated == nil {
		return fo
	}
	for _, f := range a.cluster.failovers {
		if f.object.UID != fo.UID {
			continue
		}
		justEnded := fo.Status.CompletedAt != nil && f.object.Status.CompletedAt == nil
		f.object = updated
		if justEnded {
			a.cluster.checker.noteFailoverEnded(f)
		}
	}
	a.cluster.publishToControllers(core.ObjectUpdate{Failover: updated})
	return updated
}

func (a *simAPIServer) deleteFailover(uid types.UID) {
	fo := a.Delete(uid)
	if fo == nil {
		return
	}
	for _, f := range a.cluster.failovers {
		f.deleted = f.deleted || f.object.UID == uid
	}
	a.cluster.publishToControllers(core.ObjectUpdate{Failover: fo, Deleted: true})
}

// leaseRenewInterval is how often a kubelet renews its Lease.
const leaseRenewInterval = 10 * time.Second

// readKubeletLease reads the Lease of a node's kubelet. began is when the controller started to read.
func (a *simAPIServer) readKubeletLease(node string, began time.Time) core.Input {
	var n int
	_, _ = fmt.Sscanf(node, "node-%d", &n)
	if cl := a.cluster; !cl.net.isNodePoweredOff[n] && !cl.isPartitioned(n, cl.net.etcdLocation()) {
		a.leaseRenewedAt[node] = cl.now.Truncate(leaseRenewInterval)
	}
	return core.LeaseUpdate{Node: node, RenewTime: epoch.Add(a.leaseRenewedAt[node]), ReadStartedAt: began}
}
