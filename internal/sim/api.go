package sim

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
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/fake"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// installation is the simulated installation of Rollcall.
var installation = v1alpha1.Installation{Namespace: "ns"}

// These are the names of the Presences that select the heartbeat servers and their clients.
const serversName, clientsName = "servers", "clients"

// api is the Kubernetes API server, with the objects that controllers watch.
type api struct {
	*fake.APIServer
	w         *world
	presences []*v1alpha1.Presence
	nodes     []*corev1.Node
	others    []*corev1.Pod // pods of agents and controllers
	pods      []*corev1.Pod // pods of servers, by the number of the server
	made      []int         // number of pods that each server has had
	renewed   map[string]time.Duration
}

func newAPI(w *world) *api {
	a := &api{APIServer: fake.NewAPIServer(), w: w, made: make([]int, w.set.Servers), pods: make([]*corev1.Pod, w.set.Servers), renewed: map[string]time.Duration{}}
	created := metav1.NewTime(epoch)
	meta := func(name string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: installation.Namespace, Name: name, UID: types.UID(name), CreationTimestamp: created}
	}
	// Settings that the scenario doesn't contain are the defaults of the API.
	a.presences = []*v1alpha1.Presence{
		{ObjectMeta: meta(serversName), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{pods.ComponentLabel: "server"}},
			Port:     intstr.FromInt32(1883), Probe: v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}},
			Overload: v1alpha1.OverloadSpec{
				AnswerTime: metav1.Duration{Duration: w.set.AnswerTime}, Window: metav1.Duration{Duration: time.Second},
				Recovery: metav1.Duration{Duration: 5 * time.Second}, Observers: 3,
			},
			Failover: v1alpha1.FailoverPolicy{
				Mode: v1alpha1.FailoverMode(w.set.Mode), ClientsPerSecond: int32(max(1, w.set.Rate)),
				MaxServers: intstr.FromString("10%"), MaxFailed: intstr.FromString("15%"), MinHealthy: intstr.FromString("50%"),
			},
		}}},
		{ObjectMeta: meta(clientsName), Spec: v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{
			MissesUntilLate: 1, MissesUntilOffline: 1, Grace: &metav1.Duration{Duration: w.set.Grace}, Retention: metav1.Duration{Duration: 24 * time.Hour},
		}}},
	}
	for i := range w.set.Nodes {
		n := &corev1.Node{ObjectMeta: meta(nodeName(i))}
		n.Namespace, n.Labels = "", map[string]string{corev1.LabelTopologyZone: zoneName(w.net.zone(i))}
		a.nodes = append(a.nodes, n)
		a.others = append(a.others, a.pod("agent-"+strconv.Itoa(i), pods.AgentComponent, i, true))
	}
	for i := range w.set.Controllers {
		a.others = append(a.others, a.pod("controller-"+strconv.Itoa(i), "controller", i%w.set.Nodes, true))
	}
	for i := range w.set.Servers {
		a.pods[i] = a.server(i, true)
	}
	return a
}

func (a *api) pod(name, component string, node int, ready bool) *corev1.Pod {
	status := corev1.ConditionFalse
	if ready {
		status = corev1.ConditionTrue
	}
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: installation.Namespace, Name: name, UID: types.UID(name), CreationTimestamp: metav1.NewTime(epoch.Add(a.w.now)),
			Labels: map[string]string{pods.ComponentLabel: component},
		},
		Spec: corev1.PodSpec{NodeName: nodeName(node)},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: "10.0.0.1", Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: status}},
		},
	}
}

// server returns a new pod for a server.
func (a *api) server(i int, ready bool) *corev1.Pod {
	a.made[i]++
	p := a.pod("server-"+strconv.Itoa(i), "server", i%a.w.set.Nodes, ready)
	p.UID = types.UID(fmt.Sprintf("pod-%04d-%06d", i, a.made[i]))
	p.Labels[v1alpha1.AcceptingLabel] = "true"
	return p
}

// snapshot returns all objects for a controller that starts.
func (a *api) snapshot() (all []core.Input) {
	for _, p := range a.presences {
		all = append(all, core.ObjectUpdate{Presence: p})
	}
	for _, n := range a.nodes {
		all = append(all, core.ObjectUpdate{Node: n})
	}
	for _, p := range slices.Concat(a.others, a.pods) {
		all = append(all, core.ObjectUpdate{Pod: p})
	}
	for _, f := range a.w.failovers {
		if !f.deleted {
			all = append(all, core.ObjectUpdate{Failover: f.object})
		}
	}
	return all
}

func (a *api) change(i int, change func(*corev1.Pod)) {
	p := a.pods[i].DeepCopy()
	change(p)
	a.pods[i] = p
	a.w.publish(core.ObjectUpdate{Pod: p})
}

func (a *api) label(i int, value string) {
	a.change(i, func(p *corev1.Pod) { p.Labels[v1alpha1.AcceptingLabel] = value })
}

func (a *api) terminate(i int) {
	a.change(i, func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: epoch.Add(a.w.now)} })
}

// recreate replaces a server's pod by a new one, which isn't ready yet.
func (a *api) recreate(i int) {
	a.w.publish(core.ObjectUpdate{Pod: a.pods[i], Deleted: true})
	a.pods[i] = a.server(i, false)
	a.w.publish(core.ObjectUpdate{Pod: a.pods[i]})
}

func (a *api) ready(i int) {
	a.change(i, func(p *corev1.Pod) { p.Status.Conditions[0].Status = corev1.ConditionTrue })
}

// failoverObject is a Failover and the number of its server.
type failoverObject struct {
	object  *v1alpha1.Failover
	server  int
	deleted bool // the object is deleted, but the outcome still counts it
}

func (f *failoverObject) drains() bool   { return failover.DrainsServer(f.object) }
func (f *failoverObject) finished() bool { return failover.IsFinished(f.object) }

func (a *api) create(fo *v1alpha1.Failover) *v1alpha1.Failover {
	made := a.Create(epoch.Add(a.w.now), fo)
	if !made.OfNode() {
		a.w.failovers = append(a.w.failovers, &failoverObject{object: made, server: a.w.byName[made.Namespace+"/"+made.Spec.Server]})
	}
	a.w.publish(core.ObjectUpdate{Failover: made})
	return made
}

func (a *api) update(fo *v1alpha1.Failover) *v1alpha1.Failover {
	made := a.Update(fo)
	if made == nil {
		return fo
	}
	for _, f := range a.w.failovers {
		if f.object.UID != fo.UID {
			continue
		}
		over := fo.Status.CompletedAt != nil && f.object.Status.CompletedAt == nil
		f.object = made
		if over {
			a.w.out.ended(f)
		}
	}
	a.w.publish(core.ObjectUpdate{Failover: made})
	return made
}

func (a *api) delete(uid types.UID) {
	fo := a.Delete(uid)
	if fo == nil {
		return
	}
	for _, f := range a.w.failovers {
		f.deleted = f.deleted || f.object.UID == uid
	}
	a.w.publish(core.ObjectUpdate{Failover: fo, Deleted: true})
}

// lease reads the Lease of a node's kubelet. began is when the controller started to read.
func (a *api) lease(node string, began time.Time) core.Input {
	var n int
	_, _ = fmt.Sscanf(node, "node-%d", &n)
	if w := a.w; !w.net.dead[n] && !w.cut(n, w.net.store()) {
		a.renewed[node] = w.now.Truncate(leaseRenew)
	}
	return core.LeaseUpdate{KubeletLease: evidence.KubeletLease{Node: node, RenewTime: epoch.Add(a.renewed[node]), ReadStartedAt: began}}
}
