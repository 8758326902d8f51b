//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/controllers"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

const (
	// observersPerTarget is how many agents report on each server and on each node.
	observersPerTarget = 3
	// connectionsPerPod is the number of client connections that is reported for each pod.
	connectionsPerPod = 100
)

// fakeFleet imitates the heartbeat servers, agents and severers of an installation, and writes into etcd what
// they would write. Each agent and severer has two sessions. Agents report on nodes and servers, and severers
// on the pods of their own node.
type fakeFleet struct {
	clusterSize
	etcd    *controlplane.Etcd
	servers []*fakeServer
	// probeTargets are the heartbeat servers, followed by the watched pods.
	probeTargets []probeTarget
	agents       []*fakeAgent // the agents of all nodes, followed by the severers
	// observers are the agents that observe each node and each target.
	observers  map[string][]*fakeAgent
	isZoneDown atomic.Bool
}

// probeTarget is a server that agents watch.
type probeTarget struct {
	name, address, incarnation string
	nodeIndex                  int
	isServicePod               bool // false for a heartbeat server
}

// fakeAgent imitates one of Rollcall's two per-node components: the agent, which probes, or the severer,
// which closes connections.
type fakeAgent struct {
	name      string
	nodeIndex int
	sessions  [2]agentSession

	mu          sync.Mutex
	relayServer *fakeServer // writes the agent's reports to etcd
	report      wire.AgentReport
}

// agentSession is one of an agent's two sessions with heartbeat servers.
type agentSession struct {
	key          record.SessionKey
	server       *fakeServer
	connectCount uint64
}

func newFakeFleet(ctx context.Context, etcd *controlplane.Etcd, o *clusterObjects) (*fakeFleet, error) {
	f := &fakeFleet{clusterSize: o.clusterSize, etcd: etcd, probeTargets: o.probeTargets(), observers: map[string][]*fakeAgent{}}
	for _, t := range f.probeTargets[:heartbeatServerCount] {
		s, err := newFakeServer(ctx, etcd, t)
		if err != nil {
			return nil, errors.Join(err, f.close())
		}
		f.servers = append(f.servers, s)
	}
	f.connectAgents()
	f.assignObservers()
	if err := f.reportAllHealthy(ctx); err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

func (f *fakeFleet) close() error {
	var group errgroup.Group
	for _, s := range f.servers {
		group.Go(s.stop)
	}
	return group.Wait()
}

// connectAgents connects all agents and severers to two servers each.
func (f *fakeFleet) connectAgents() {
	for i := range 2 * f.nodes {
		a := &fakeAgent{name: nodeName(i), nodeIndex: i}
		if i >= f.nodes {
			a.nodeIndex = i - f.nodes
			a.name = wire.KernelObserverName(nodeName(a.nodeIndex))
		}
		for n := range a.sessions {
			a.sessions[n].key = record.SessionKey{Namespace: rollcallNamespace, Presence: controllers.DefaultNodesPresence, Client: fmt.Sprintf("%s:%d", a.name, n)}
		}
		order := rand.Perm(len(f.servers))
		a.connect(f.servers[order[0]], f.servers[order[1]])
		f.agents = append(f.agents, a)
	}
}

// assignObservers chooses the same observers as the controller.
func (f *fakeFleet) assignObservers() {
	candidates := make([]verdict.ObserverCandidate, f.nodes)
	for i := range candidates {
		candidates[i].Observer = verdict.Observer{Name: nodeName(i), Zone: zoneName(i)}
	}
	pool := verdict.NewObserverPool(candidates)
	assign := func(subject string, node int) {
		for _, observer := range pool.Assign(subject, nodeName(node), observersPerTarget) {
			f.observers[subject] = append(f.observers[subject], f.agents[nodeIndexOf(observer.Name)])
		}
	}
	for i := range f.nodes {
		assign(nodeName(i), i)
	}
	for _, t := range f.probeTargets {
		assign(t.name, t.nodeIndex)
	}
}

func (a *fakeAgent) connect(first, second *fakeServer) {
	a.sessions[0].connect(first)
	a.sessions[1].connect(second)
	a.setRelay(first)
}

func (a *fakeAgent) setRelay(s *fakeServer) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.relayServer = s
}

func (h *agentSession) connect(to *fakeServer) {
	h.connectCount++
	h.server = to
	to.recordOnline(h.key, h.connectCount)
}

// reportAllHealthy makes all agents and severers report that every node and server is healthy.
func (f *fakeFleet) reportAllHealthy(ctx context.Context) error {
	now := time.Now()
	for _, a := range f.agents {
		a.report = wire.AgentReport{
			Node: a.name, Zone: zoneName(a.nodeIndex), BootTime: now.UnixNano(),
			Observations: map[string]wire.Observation{}, NodeSuspicions: map[string]wire.Suspicion{},
		}
		if a.name != nodeName(a.nodeIndex) { // a severer says that it can close connections
			a.report.NodeSuspicions[nodeName(a.nodeIndex)] = wire.Suspicion{State: wire.NodeSweepReportOnly}
		}
	}
	f.forEachObserverAssignment(func(a *fakeAgent, node int) {
		a.report.NodeSuspicions[nodeName(node)] = wire.Suspicion{State: wire.NodeAlive, Since: now}
	}, func(a *fakeAgent, t probeTarget) {
		a.report.Observations[t.name] = t.healthyProbe(now)
	})
	for _, t := range f.probeTargets {
		if t.isServicePod {
			f.agents[f.nodes+t.nodeIndex].report.Observations[t.name] = t.healthySockets(now)
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	for _, a := range f.agents {
		group.Go(func() error { return a.updateReport(ctx, func(*wire.AgentReport) {}) })
	}
	return group.Wait()
}

func (t probeTarget) healthyProbe(now time.Time) wire.Observation {
	return wire.Observation{Result: wire.ProbeOK, Since: now, Address: t.address, Incarnation: t.incarnation, AnswerTimeMicros: 900, PodHasAnswered: t.isServicePod}
}

func (t probeTarget) healthySockets(now time.Time) wire.Observation {
	return wire.Observation{
		Result: wire.ProbeOK, Since: now, Address: t.address, Incarnation: t.incarnation,
		Connections: new(connectionsPerPod), AreClientsMovable: true, Waits: wire.ClientWaits{IsMeasured: true, HasTraffic: true},
	}
}

// reportPod makes the agents and the severer of a pod report that it is healthy, or stop reporting on it.
func (f *fakeFleet) reportPod(ctx context.Context, t probeTarget, exists bool) error {
	now := time.Now()
	reports := map[*fakeAgent]wire.Observation{f.agents[f.nodes+t.nodeIndex]: t.healthySockets(now)}
	for _, a := range f.observers[t.name] {
		reports[a] = t.healthyProbe(now)
	}
	var group errgroup.Group
	for a, o := range reports {
		group.Go(func() error {
			return a.updateReport(ctx, func(r *wire.AgentReport) {
				if r.Observations[t.name] = o; !exists {
					delete(r.Observations, t.name)
				}
			})
		})
	}
	return group.Wait()
}

// forEachObserverAssignment calls onNode for each pair of an agent and a node that it observes, and onServer
// for each pair of an agent and a server that it observes.
func (f *fakeFleet) forEachObserverAssignment(onNode func(a *fakeAgent, node int), onServer func(*fakeAgent, probeTarget)) {
	for i := range f.nodes {
		for _, a := range f.observers[nodeName(i)] {
			onNode(a, i)
		}
	}
	for _, t := range f.probeTargets {
		for _, a := range f.observers[t.name] {
			onServer(a, t)
		}
	}
}

// updateReport applies change to the agent's report, and sends the report. It returns once etcd has stored
// it.
func (a *fakeAgent) updateReport(ctx context.Context, change func(*wire.AgentReport)) error {
	a.mu.Lock()
	change(&a.report)
	a.report.Seq++
	report, relay := a.report, a.relayServer
	report.Observations, report.NodeSuspicions = maps.Clone(report.Observations), maps.Clone(report.NodeSuspicions)
	a.mu.Unlock()
	return relay.store.PutAgentReport(ctx, report)
}
