package core_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// zoneScript lets the first of a fleet's three zones lose power, with two of six heartbeat servers. The other zones
// report what they report in make measure NAME=scale, at the same times. Kubernetes notices the failure after
// kubernetesNoticesAfter, and the power returns after zoneReturnsAfter.
type zoneScript struct {
	*fleet
	rand   *rand.Rand
	events []scriptedEvent // in order of time
	played time.Duration
}

type scriptedEvent struct {
	after time.Duration
	run   func()
}

const (
	scriptedServers = 6
	// reportingSeverers is how many severers answer each order to sweep. If all did, a large cluster would have millions
	// of reports. A round in such a cluster therefore lasts until its limit.
	reportingSeverers = 16

	kubernetesNoticesAfter, zoneReturnsAfter, zoneEventLength = 50 * time.Second, 85 * time.Second, 125 * time.Second
)

// newZoneScript prepares a new fleet. The zone fails with the first call of playUntil.
func newZoneScript(f *fleet, size fleetSize, seed uint64) *zoneScript {
	z := &zoneScript{fleet: f, rand: rand.New(rand.NewPCG(seed, 0))}
	f.putPresence(fleetNamespace, "nodes", v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{OnDead: v1alpha1.OnDeadPolicy{Mode: v1alpha1.OnDeadAdvise}}})
	for _, name := range slices.Sorted(maps.Keys(f.presences)) {
		f.changePresence(name, useDefaultLimits)
	}
	for i := range scriptedServers {
		f.registerServer(i)
		f.createPod(fleetNamespace, "server", i, fleetNode(i))
		if z.isLost(fleetNode(i)) {
			z.schedule(5*time.Second, 0, func() { f.apply(core.ServerUpdate{Deleted: []string{fleetServer(i)}}) })
			z.schedule(zoneReturnsAfter, 0, func() { f.registerServer(i) })
		}
	}
	for i := range size.nodes {
		node := fleetNode(i)
		z.scriptSessions(node, node)
		z.scriptSessions(node, wire.KernelObserverName(node))
		z.scriptGossip(node)
		z.scriptLease(node)
		z.scriptNodeObject(node)
	}
	for _, name := range f.podNames() {
		z.scriptProbes(f.pods[name])
		z.scriptReadiness(f.pods[name])
	}
	z.scriptSlices()
	z.answerSweeps(size)
	for after := time.Duration(0); after < zoneEventLength; after += time.Second / 20 {
		n := z.rand.IntN(size.unwatchedPods)
		if node := fleetNode(n % size.nodes); !z.isLost(node) {
			z.schedule(after, 0, func() { f.createPod("shop", "other", n, node) })
		}
	}
	slices.SortStableFunc(z.events, func(a, b scriptedEvent) int { return cmp.Compare(a.after, b.after) })
	return z
}

func useDefaultLimits(p *v1alpha1.Presence) {
	p.Generation++
	if p.Spec.Servers != nil {
		p.Spec.Servers.Failover.MinHealthy, p.Spec.Servers.Failover.MaxServers = intstr.IntOrString{}, intstr.IntOrString{}
	}
}

// playUntil gives the core all inputs up to a time after the failure.
func (z *zoneScript) playUntil(until time.Duration) {
	failedAt := z.now.Add(-z.played)
	for ; len(z.events) > 0 && z.events[0].after <= until; z.events = z.events[1:] {
		z.now = failedAt.Add(z.events[0].after)
		z.events[0].run()
	}
	z.now, z.played = failedAt.Add(until), until
}

func (z *zoneScript) isLost(node string) bool {
	return z.nodes[node].Labels[corev1.LabelTopologyZone] == "zone-0"
}

// schedule adds an event, and returns its time.
func (z *zoneScript) schedule(after, jitter time.Duration, run func()) time.Duration {
	after += time.Duration(z.rand.Float64() * float64(jitter))
	z.events = append(z.events, scriptedEvent{after, run})
	return after
}

// scriptSessions connects an agent or a severer to two servers. Working servers time out the lost agents, and
// working agents leave the lost servers.
func (z *zoneScript) scriptSessions(node, agent string) {
	for i, server := range z.rand.Perm(scriptedServers)[:2] {
		put := func(server int, offline bool) {
			session := record.Session{Server: fleetServer(server), Incarnation: "1", Offline: offline, Since: 1}
			z.apply(core.AgentSessionUpdate{Put: map[record.SessionKey]record.Session{fleetSession(agent, i): session}})
		}
		put(server, false)
		if z.isLost(node) {
			z.schedule(zoneReturnsAfter+time.Second, 3*time.Second, func() { put(server, false) })
		}
		switch isServerLost := z.isLost(fleetNode(server)); {
		case z.isLost(node) && !isServerLost:
			z.schedule(1500*time.Millisecond, 500*time.Millisecond, func() { put(server, true) })
		case !z.isLost(node) && isServerLost:
			z.schedule(time.Second, 500*time.Millisecond, func() { put(server+1+i, false) })
		}
	}
}

func (z *zoneScript) scriptGossip(node string) {
	if !z.isLost(node) {
		return
	}
	for _, o := range z.observersOf(node, node) {
		report := func(state wire.NodeState) {
			s := record.Suspicion{State: state, Detail: fmt.Sprint("the pings show that it is ", state)}
			z.apply(core.SuspicionUpdate{Put: map[record.SuspicionKey]record.Suspicion{{Node: node, Reporter: o.Name}: s}})
		}
		if !z.isLost(o.Name) {
			suspectedAfter := z.schedule(1040*time.Millisecond, 800*time.Millisecond, func() { report(wire.NodeSuspect) })
			z.schedule(suspectedAfter+560*time.Millisecond, 0, func() { report(wire.NodeDead) })
			z.schedule(zoneReturnsAfter+time.Second, 3*time.Second, func() { report(wire.NodeAlive) })
		}
	}
}

// scriptLease reads the Lease of a kubelet every 10 s.
func (z *zoneScript) scriptLease(node string) {
	isLost := z.isLost(node)
	for after := 3 * time.Second; after < zoneEventLength; after += 10 * time.Second {
		z.schedule(after, 0, func() {
			lease := evidence.KubeletLease{Node: node, RenewTime: z.now, ReadStartedAt: z.now}
			if isLost && after < zoneReturnsAfter {
				lease.RenewTime = fleetStart
			}
			z.apply(core.LeaseUpdate{KubeletLease: lease})
		})
	}
}

func (z *zoneScript) scriptProbes(p *corev1.Pod) {
	if p.Labels["app"] == "other" || !z.isLost(p.Spec.NodeName) {
		return
	}
	unreachable := wire.Observation{Result: wire.ProbeUnreachable, PodHasAnswered: true, Detail: "nothing has come from it for 1.40s"}
	for _, o := range z.observersOf(p.Namespace+"/"+p.Name, p.Spec.NodeName) {
		if !z.isLost(o.Name) {
			z.schedule(1400*time.Millisecond, 200*time.Millisecond, func() { z.putObservation(p, o.Name, unreachable) })
		}
	}
	z.schedule(zoneReturnsAfter+4*time.Second, 3*time.Second, func() { z.reportPod(p, 3, goodAnswer) })
}

// scriptNodeObject gives a node the pods of its agent and its severer, and lets Kubernetes taint it while it is lost.
func (z *zoneScript) scriptNodeObject(node string) {
	for _, component := range []string{pods.AgentComponent, pods.SevererComponent} {
		p := &corev1.Pod{ObjectMeta: z.newObject(fleetNamespace, component+"-"+node), Spec: corev1.PodSpec{NodeName: node}}
		p.Labels = map[string]string{pods.ComponentLabel: component}
		z.apply(core.ObjectUpdate{Pod: p})
	}
	if !z.isLost(node) {
		return
	}
	setTaints := func(taints ...corev1.Taint) func() {
		return func() { z.changeNode(node, func(n *corev1.Node) { n.Spec.Taints = taints }) }
	}
	z.schedule(kubernetesNoticesAfter, 5*time.Second, setTaints(corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoSchedule}))
	z.schedule(zoneReturnsAfter+time.Second, 3*time.Second, setTaints())
}

func (z *zoneScript) scriptReadiness(p *corev1.Pod) {
	if !z.isLost(p.Spec.NodeName) {
		return
	}
	setReady := func(status corev1.ConditionStatus) func() {
		return func() { z.changePod(p.Name, func(p *corev1.Pod) { p.Status.Conditions[0].Status = status }) }
	}
	z.schedule(kubernetesNoticesAfter, 5*time.Second, setReady(corev1.ConditionFalse))
	z.schedule(zoneReturnsAfter+4*time.Second, 3*time.Second, setReady(corev1.ConditionTrue))
}

// scriptSlices lets the EndpointSlices follow the readiness of the pods.
func (z *zoneScript) scriptSlices() {
	for _, name := range slices.Sorted(maps.Keys(z.slices)) {
		for _, after := range []time.Duration{kubernetesNoticesAfter + 5*time.Second, zoneReturnsAfter + 7*time.Second} {
			z.schedule(after, time.Second, func() { z.syncSlice("shop", name, cluster.OutOfServicePods(z.slices[name], fleetNamespace)) })
		}
	}
}

// answerSweeps lets severers report on each round of a node's Failover, and withdraw their reports when it has ended.
func (z *zoneScript) answerSweeps(size fleetSize) {
	var severers []string
	for i := 0; i < size.nodes && len(severers) < reportingSeverers; i++ {
		if !z.isLost(fleetNode(i)) {
			severers = append(severers, wire.KernelObserverName(fleetNode(i)))
		}
	}
	answeredRounds := map[types.UID]int32{}
	fake.On(z.Driver, func(e effect.WriteFailoverStatus, _ *effect.Result) {
		fo, update := e.Failover, core.SuspicionUpdate{Put: map[record.SuspicionKey]record.Suspicion{}}
		for i := 0; fo.OfNode() && i < len(severers); i++ {
			key := record.SuspicionKey{Node: fo.Spec.Server, Reporter: severers[i]}
			if order := fo.Status.Node.Sweep; order != nil && order.Round != answeredRounds[fo.UID] {
				report := wire.SweepReport{FailoverUID: string(fo.UID), Round: order.Round, ClosedConnections: int32(i % 3)}
				update.Put[key] = record.Suspicion{State: wire.NodeSweepReportOnly, Sweep: report, ReporterBootTime: z.bootTimes[key.Reporter]}
			} else if failover.IsFinished(fo) {
				update.Deleted = append(update.Deleted, key)
			}
		}
		if len(update.Put) > 0 {
			answeredRounds[fo.UID] = fo.Status.Node.Sweep.Round
		}
		if len(update.Put)+len(update.Deleted) > 0 {
			z.apply(update)
		}
	})
}
