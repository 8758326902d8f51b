package core_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// faultyFleet is a fleet in which random things happen.
type faultyFleet struct {
	*fleet
	size fleetSize
	rand *rand.Rand
	term int64
	// storeLostAt is zero while etcd answers.
	storeLostAt time.Time
}

func pick[T any](f *faultyFleet, all ...T) T { return all[f.rand.IntN(len(all))] }

func (f *faultyFleet) somePod() *corev1.Pod { return f.pods[pick(f, f.podNames()...)] }
func (f *faultyFleet) someNode() string     { return pick(f, slices.Sorted(maps.Keys(f.nodes))...) }
func (f *faultyFleet) someApp() string      { return fleetApp(f.rand.IntN(len(f.size.apps))) }

func (f *faultyFleet) someAgent() string {
	node := f.someNode()
	return pick(f, node, wire.KernelObserverName(node))
}

// reportAllHealthy lets the observers report that they have just been assigned.
func (f *faultyFleet) reportAllHealthy() {
	for _, name := range f.podNames() {
		f.reportPod(f.pods[name], 3, goodAnswer)
	}
}

// startFault makes something happen, and returns what undoes it.
func (f *faultyFleet) startFault() (undo func()) {
	return pick(f, f.reportFault, f.reportFault, f.hangFault, f.podFault, f.agentFault, f.nodeFault, f.settingsFault, f.controllerFault)()
}

func (f *faultyFleet) reportFault() (undo func()) {
	p := f.somePod()
	switch f.rand.IntN(4) {
	case 0:
		f.reportPod(p, 3, wire.Observation{Result: wire.ProbeHung})
	case 1:
		result := pick(f, wire.ProbeOK, wire.ProbeSlow, wire.ProbeHung, wire.ProbeRefused, wire.ProbeUnreachable, wire.ProbePacketLoss, wire.ProbeMisconfigured)
		f.reportPod(p, 1+f.rand.IntN(3), wire.Observation{Result: result, AnswerTimeMicros: 900})
	case 2:
		f.reportPod(p, 3, wire.Observation{Result: wire.ProbeOK, AnswerTimeMicros: pick[int64](f, 20_000, 400_000), Load: f.rand.IntN(100)})
	case 3:
		result := pick(f, wire.ProbeOK, wire.ProbeInputUnread, wire.ProbePortClosed, wire.ProbeSocketsUnreadable, wire.ProbeWorkersBusy)
		f.reportKernel(p, wire.Observation{Result: result, Connections: new(f.rand.IntN(200)), Stuck: pick(f, wire.StuckConnections{}, wire.StuckConnections{Count: 1, CanClose: true, Process: "process 7 is stopped"})})
	}
	return func() {
		f.reportPod(p, 3, goodAnswer)
		f.reportKernel(p, wire.Observation{Result: wire.ProbeOK, Connections: new(10)})
	}
}

// hangFault lets a pod hang, and lets the severers of all pods of its application look for the cause.
func (f *faultyFleet) hangFault() (undo func()) {
	const peer = "10.9.9.9:5432"
	hung := f.somePod()
	var all []*corev1.Pod
	for _, name := range f.podNames() {
		if p := f.pods[name]; p.Labels["app"] == hung.Labels["app"] {
			all = append(all, p)
			findings := wire.HangFindings{HasLooked: f.rand.IntN(4) > 0, Peers: pick(f, peer, peer, "")}
			f.reportKernel(p, wire.Observation{Result: wire.ProbeOK, Connections: new(10), Hang: findings})
		}
	}
	f.reportPod(hung, pick(f, 0, 1, 3, 3), wire.Observation{Result: wire.ProbeHung})
	f.reportKernel(hung, wire.Observation{Result: pick(f, wire.ProbeInputUnread, wire.ProbeInputUnread, wire.ProbeOK), Connections: new(10), Hang: pick(f,
		wire.HangFindings{},
		wire.HangFindings{HasLooked: true, AwaitedPeer: peer},
		wire.HangFindings{HasLooked: true, AwaitedPeer: peer, Reason: string(v1alpha1.CauseWaitsForPeer)},
		wire.HangFindings{HasLooked: true, Reason: string(v1alpha1.CauseUnknown), Message: "The cause is unknown."},
	)})
	return func() {
		f.reportPod(hung, 3, goodAnswer)
		for _, p := range all {
			f.reportKernel(p, wire.Observation{Result: wire.ProbeOK, Connections: new(10)})
		}
	}
}

// someProbe returns the probe of the kernel, a rare probe, or a frequent one.
func (f *faultyFleet) someProbe() v1alpha1.ProbeSpec {
	return pick(f,
		v1alpha1.ProbeSpec{Kernel: &v1alpha1.KernelProbe{}},
		v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}, Interval: &metav1.Duration{Duration: 5 * time.Second}},
		v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
	)
}

// putSomePresence replaces the Presence of an application. The new one has some probe, or names the Service.
func (f *faultyFleet) putSomePresence(app string) {
	spec := fleetSpec(app)
	if spec.Servers.Probe = f.someProbe(); f.rand.IntN(3) == 0 {
		spec.Servers.Service, spec.Servers.Selector, spec.Servers.Probe = app, metav1.LabelSelector{}, v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}}
	}
	f.putPresence("shop", app, spec)
	f.changePresence(app, f.readService)
}

// readService writes status.fromService, which changes without a new generation.
func (f *faultyFleet) readService(p *v1alpha1.Presence) {
	if s := p.Spec.Servers; s.Service != "" {
		p.Status.FromService = &v1alpha1.ServiceSettings{
			Service: s.Service, Selector: map[string]string{"app": s.Service}, Port: s.Port, Probe: f.someProbe(), Timeout: metav1.Duration{Duration: pick(f, time.Second, 3*time.Second)},
		}
	}
}

func (f *faultyFleet) podFault() (undo func()) {
	app := pick(f, f.someApp(), f.someApp(), "other")
	number := f.rand.IntN(3)
	name := fmt.Sprint(app, "-", number)
	if p := f.pods[name]; p != nil && f.rand.IntN(4) == 0 {
		delete(f.pods, name)
		f.apply(core.ObjectUpdate{Pod: p, Deleted: true})
	}
	f.changePod(name, pick(f,
		func(p *corev1.Pod) { p.DeletionTimestamp = new(f.apiTime()) },
		func(p *corev1.Pod) { p.Status.Conditions[0].Status = corev1.ConditionFalse },
		func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed },
		func(p *corev1.Pod) { p.Status.PodIPs = f.somePod().Status.PodIPs },
		func(p *corev1.Pod) { p.Labels["app"] = pick(f, f.someApp(), "other") },
		func(p *corev1.Pod) { p.Labels[v1alpha1.AcceptingLabel] = "false" },
		func(p *corev1.Pod) { p.Annotations = map[string]string{v1alpha1.PausedAnnotation: ""} },
		func(p *corev1.Pod) {
			p.Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: v1alpha1.AcceptingGate}}
			p.Labels["gated"] = ""
		},
	))
	return func() {
		f.createPod("shop", app, number, f.someNode())
		f.syncSlice("shop", app, nil)
	}
}

func (f *faultyFleet) agentFault() (undo func()) {
	agent, node, server := f.someAgent(), f.someNode(), f.rand.IntN(2)
	switch f.rand.IntN(7) {
	case 0:
		f.connect(agent, false)
	case 1:
		f.setSession(agent, server, false)
	case 2:
		f.apply(core.AgentSessionUpdate{Deleted: []record.SessionKey{fleetSession(agent, 0), fleetSession(agent, 1)}})
	case 3:
		f.bootTimes[node]++
		f.bootTimes[wire.KernelObserverName(node)]++
		f.reportSeverer(node, pick(f, "", v1alpha1.ReasonNoConntrack))
		f.reportNode(f.someNode(), wire.NodeAlive)
	case 4:
		f.apply(core.ServerUpdate{Deleted: []string{fleetServer(server)}})
		f.connect(agent, pick(f, true, false))
	default: // the sessions are on a server instance that has ended
		stale := record.Session{Server: pick(f, fleetServer(server), "system/gone"), Incarnation: "0"}
		f.apply(core.AgentSessionUpdate{Put: map[record.SessionKey]record.Session{fleetSession(agent, 0): stale, fleetSession(agent, 1): stale}})
	}
	return func() {
		f.registerServer(server)
		f.connect(agent, true)
	}
}

func (f *faultyFleet) nodeFault() (undo func()) {
	node := f.someNode()
	zone := f.nodes[node].Labels[corev1.LabelTopologyZone]
	switch f.rand.IntN(7) {
	case 0:
		f.reportNode(node, pick(f, wire.NodeSuspect, wire.NodeDead, wire.NodeSilent, wire.NodeUDPBlocked))
	case 1:
		f.putNode(pick(f, node, fleetNode(f.size.nodes+f.rand.IntN(5))), pick(f, "zone-0", "zone-3"))
	case 2:
		f.apply(core.ObjectUpdate{Node: f.nodes[node], Deleted: true})
		f.pool = nil
		delete(f.nodes, node)
	case 3:
		f.changeNode(node, func(n *corev1.Node) { n.Labels["pool"] = "special" })
	default:
		f.connect(node, false)
		f.connect(wire.KernelObserverName(node), false)
		f.reportNode(node, pick(f, wire.NodeDead, wire.NodeDead, wire.NodeAgentDown, wire.NodeLeft))
		f.apply(core.LeaseUpdate{Node: node, RenewTime: f.now, ReadStartedAt: f.now})
		for _, name := range f.podNames() {
			if p := f.pods[name]; p.Spec.NodeName == node {
				f.reportPod(p, 3, pick(f, goodAnswer, wire.Observation{Result: wire.ProbeHung}, wire.Observation{Result: wire.ProbeUnreachable}))
			}
		}
	}
	return func() {
		if f.nodes[node] == nil {
			f.putNode(node, zone)
		}
		f.connect(node, true)
		f.connect(wire.KernelObserverName(node), true)
		f.reportNode(node, wire.NodeAlive)
		f.reportAllHealthy()
	}
}

func (f *faultyFleet) settingsFault() (undo func()) {
	app := f.someApp()
	switch p := f.presences[app]; f.rand.IntN(6) {
	case 0:
		f.apply(core.ObjectUpdate{Service: &corev1.Service{Namespace: "shop", Name: app}, Deleted: true})
	case 1:
		if p != nil {
			delete(f.presences, app)
			f.apply(core.ObjectUpdate{Presence: p, Deleted: true})
		}
	case 2:
		f.putPresence("shop", "rival", fleetSpec(app))
		f.putPresence(fleetNamespace, "special", v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{Selector: metav1.LabelSelector{MatchLabels: map[string]string{"pool": "special"}}}})
	case 3:
		f.apply(core.EndpointSliceUpdate{Slice: f.slices[app], Deleted: true})
	default:
		f.changePresence(app, pick(f,
			f.readService,
			func(p *v1alpha1.Presence) { p.Status.FromService = nil },
			func(p *v1alpha1.Presence) { p.Labels = map[string]string{v1alpha1.InstallationLabel: "other"} },
			func(p *v1alpha1.Presence) { p.Status.Reason = "Overwritten" },
			func(p *v1alpha1.Presence) { p.Annotations = map[string]string{v1alpha1.PausedAnnotation: ""} },
			func(p *v1alpha1.Presence) { p.Generation++; p.Spec.Servers.Failover.Mode = v1alpha1.ModeAdvise },
			func(p *v1alpha1.Presence) {
				p.Generation++
				p.Spec.Servers.Failover.Divert = v1alpha1.DivertReadinessGate
			},
			func(p *v1alpha1.Presence) {
				p.Generation++
				p.Spec.Servers.Selector = fleetSpec(f.someApp()).Servers.Selector
			},
			func(p *v1alpha1.Presence) { // no single label finds these pods
				p.Generation++
				p.Spec.Servers.Selector = metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{
					{Key: "app", Operator: metav1.LabelSelectorOpIn, Values: []string{app, "other"}},
				}}
			},
			func(p *v1alpha1.Presence) {
				p.Generation++
				p.Spec.Servers.Rebalance = &v1alpha1.RebalancePolicy{Mode: v1alpha1.ModeAutomatic}
			},
			func(p *v1alpha1.Presence) {
				p.Generation++
				p.Spec.Servers.Failover.Restart = &v1alpha1.RestartPolicy{After: metav1.Duration{Duration: time.Second}}
			},
		))
	}
	return func() {
		f.putService("shop", app, pick(f, true, false))
		if p := f.presences[app]; p == nil || p.Annotations != nil || p.Labels != nil || p.ServiceProblem() != "" || f.rand.IntN(3) == 0 {
			f.putSomePresence(app)
		}
	}
}

func (f *faultyFleet) controllerFault() (undo func()) {
	switch f.rand.IntN(4) {
	case 0:
		f.storeLostAt = f.now
		fallthrough
	case 1:
		f.apply(core.LeadershipChange{})
	case 2:
		f.apply(core.FailoverPauseUpdate{Put: map[string]record.FailoverPause{record.PauseKey: {PausedBy: "test"}}})
	case 3:
		for _, uid := range slices.Sorted(maps.Keys(f.API.Failovers)) {
			f.apply(core.ObjectUpdate{Failover: f.API.Delete(uid), Deleted: true})
		}
	}
	return func() {
		f.term++
		f.storeLostAt = time.Time{}
		f.apply(core.LeadershipChange{Term: f.term}, core.FailoverPauseUpdate{Deleted: []string{record.PauseKey}})
	}
}
