//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/controllers/defaults"
	"github.com/rollcall-dev/rollcall/internal/agent/suspicion"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

const (
	// watchers is how many agents report on each server and on each node.
	watchers = 3
	// connections is how many clients each pod has, as its node's severer reports.
	connections = 100
	// failedZone is the number of the zone that fails.
	failedZone = 0
)

func inFailedZone(i int) bool { return i%zones == failedZone }

// fleet stands in for the heartbeat servers, agents and severers of an installation, and writes into etcd
// what they write. Each agent and severer has two sessions. Agents report on nodes and servers, and
// severers on the pods of their own node.
type fleet struct {
	size
	servers []*host
	targets []target // the heartbeat servers and the pods of the Service
	agents  []*agent // those of all nodes, followed by the severers
	failed  *atomic.Bool
}

// target is a server that agents watch.
type target struct {
	name, address, incarnation string
	on                         int  // its node
	pod                        bool // of the Service, and not a heartbeat server
}

// agent is the agent or the severer of a node.
type agent struct {
	name     string
	on       int // its node
	sessions [2]held

	mu     sync.Mutex
	relay  *host // passes on its reports
	report wire.AgentReport
}

// held is a session of an agent.
type held struct {
	key     record.SessionKey
	server  *host
	arrival uint64
}

func newFleet(ctx context.Context, etcd *controlplane.Etcd, o *objects) (*fleet, error) {
	f := &fleet{size: o.size, targets: o.targets, failed: new(atomic.Bool)}
	for _, t := range f.targets {
		if t.pod {
			continue
		}
		s, err := newHost(ctx, etcd, t)
		if err != nil {
			return nil, errors.Join(err, f.close())
		}
		f.servers = append(f.servers, s)
	}
	f.settle()
	if err := f.observe(ctx); err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

func (f *fleet) close() error {
	var group errgroup.Group
	for _, s := range f.servers {
		group.Go(s.stop)
	}
	return group.Wait()
}

// settle connects all agents and severers to two servers each.
func (f *fleet) settle() {
	for i := range 2 * f.nodes {
		a := &agent{name: nodeName(i), on: i}
		if i >= f.nodes {
			a.on = i - f.nodes
			a.name = wire.KernelObserver(nodeName(a.on))
		}
		f.agents = append(f.agents, a)
		first := rand.IntN(len(f.servers))
		for n, s := range []int{first, (first + 1 + rand.IntN(len(f.servers)-1)) % len(f.servers)} {
			h := &a.sessions[n]
			h.key = record.SessionKey{Namespace: rollcallNamespace, Presence: defaults.Nodes, Client: fmt.Sprintf("%s:%d", a.name, n)}
			h.connect(f.servers[s])
		}
		a.relay = a.sessions[0].server
	}
}

func (h *held) connect(to *host) {
	h.arrival++
	h.server = to
	to.online(h.key, h.arrival)
}

// observe has all agents and severers report that all is well.
func (f *fleet) observe(ctx context.Context) error {
	now := time.Now()
	for _, a := range f.agents {
		a.report = wire.AgentReport{
			Node: a.name, Zone: zoneName(a.on), BootTime: now.UnixNano(),
			Observations: map[string]wire.Observation{}, Suspicions: map[string]wire.Suspicion{},
		}
	}
	f.assigned(func(a *agent, node int) {
		a.report.Suspicions[nodeName(node)] = wire.Suspicion{State: wire.NodeAlive, Since: now}
	}, func(a *agent, t target) {
		a.report.Observations[t.name] = wire.Observation{Result: wire.ProbeOK, Since: now, Address: t.address, Incarnation: t.incarnation, AnswerMicros: 900, HasAnswered: t.pod}
	})
	for _, t := range f.targets {
		if t.pod {
			f.agents[f.nodes+t.on].report.Observations[t.name] = wire.Observation{
				Result: wire.ProbeOK, Since: now, Address: t.address, Incarnation: t.incarnation, Connections: new(connections),
			}
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	for _, a := range f.agents {
		group.Go(func() error { return a.tell(ctx, func(*wire.AgentReport) {}) })
	}
	return group.Wait()
}

// assigned calls the functions for each agent that observes a node or a server.
func (f *fleet) assigned(ofNode func(a *agent, node int), ofServer func(*agent, target)) {
	candidates, agents := make([]verdict.ObserverCandidate, f.nodes), map[string]*agent{}
	for i := range candidates {
		candidates[i].Observer = verdict.Observer{Name: nodeName(i), Zone: zoneName(i)}
		agents[nodeName(i)] = f.agents[i]
	}
	electorate := verdict.NewObserverPool(candidates)
	for i := range f.nodes {
		for _, by := range electorate.Assign(nodeName(i), nodeName(i), watchers) {
			ofNode(agents[by.Name], i)
		}
	}
	for _, t := range f.targets {
		for _, by := range electorate.Assign(t.name, nodeName(t.on), watchers) {
			ofServer(agents[by.Name], t)
		}
	}
}

// tell changes what the agent sees, and reports it. It returns once etcd has the report.
func (a *agent) tell(ctx context.Context, change func(*wire.AgentReport)) error {
	a.mu.Lock()
	change(&a.report)
	a.report.Seq++
	report, relay := a.report, a.relay
	report.Observations, report.Suspicions = maps.Clone(report.Observations), maps.Clone(report.Suspicions)
	a.mu.Unlock()
	return relay.store.PutReport(ctx, report)
}

const (
	// beatEvery is how often agents send heartbeats. A server ends a session agentSilent after the last one.
	beatEvery, agentSilent = 500 * time.Millisecond, 2 * time.Second
	// agentLeaves is when an agent leaves a silent server: after two heartbeats without an answer.
	agentLeaves = 2 * beatEvery
	// nodeDead is when an agent reports a silent node as dead, at the earliest. See suspicion.PingInterval.
	nodeDead = 1600 * time.Millisecond
)

// event is something that happens some time after the zone has failed.
type event struct {
	after time.Duration
	do    func(context.Context) error
}

// fail has a zone lose its power: its servers and agents fall silent. The others notice when real ones
// would, and write what those would write. It returns after a while, with the number of changes that
// etcd hasn't confirmed by then.
func (f *fleet) fail(ctx context.Context, while time.Duration) (unwritten int, err error) {
	events, began := f.events(), time.Now()
	f.failed.Store(true)
	var closing errgroup.Group
	var left []*host
	for _, s := range f.servers {
		if inFailedZone(s.on) {
			closing.Go(s.stop)
		} else {
			left = append(left, s)
		}
	}
	within, cancel := context.WithDeadline(ctx, began.Add(while))
	defer cancel()
	var writing sync.WaitGroup
	var late atomic.Int64
	for _, e := range events {
		if rest(within, time.Until(began.Add(e.after))) != nil {
			break
		}
		writing.Go(func() {
			if e.do(within) != nil {
				late.Add(1)
			}
		})
	}
	<-within.Done()
	writing.Wait()
	unwritten = int(late.Load())
	for _, s := range left {
		unwritten += s.recorder.Waiting()
	}
	f.servers = left
	return unwritten, errors.Join(ctx.Err(), closing.Wait())
}

// events are what the remaining servers and agents notice, in order.
func (f *fleet) events() (all []event) {
	f.assigned(func(a *agent, node int) {
		if inFailedZone(a.on) || !inFailedZone(node) {
			return
		}
		word := func(after time.Duration, w wire.NodeState, detail string) {
			all = append(all, event{after, func(ctx context.Context) error {
				return a.tell(ctx, func(r *wire.AgentReport) {
					r.Suspicions[nodeName(node)] = wire.Suspicion{State: w, Since: time.Now(), Detail: detail}
				})
			}})
		}
		dead := nodeDead + rand.N(suspicion.PingInterval)
		word(dead-(suspicion.PingsUntilDecided-suspicion.PingsUntilSuspect)*suspicion.FastPingInterval, wire.NodeSuspect, "8 pings unanswered in 0.87s")
		word(dead, wire.NodeDead, "15 pings unanswered in 1.42s, and ports that were open don't answer")
	}, func(a *agent, t target) {
		if inFailedZone(a.on) || !inFailedZone(t.on) {
			return
		}
		all = append(all, event{probe.MinHangTimeout + rand.N(probe.Interval), func(ctx context.Context) error {
			return a.tell(ctx, func(r *wire.AgentReport) {
				o := r.Observations[t.name]
				o.Result, o.Since, o.AnswerMicros, o.Detail = wire.ProbeUnreachable, time.Now(), 0, "nothing has come from it for 1.40s"
				r.Observations[t.name] = o
			})
		}})
	})
	for _, a := range f.agents {
		for i := range a.sessions {
			h := &a.sessions[i]
			switch gone := inFailedZone(h.server.on); {
			case inFailedZone(a.on) && !gone:
				all = append(all, event{agentSilent - rand.N(beatEvery), func(context.Context) error {
					now := time.Now()
					h.server.recorder.Offline(h.key, h.arrival, now, now.Add(-agentSilent))
					return nil
				}})
			case !inFailedZone(a.on) && gone:
				to := f.remaining()
				if i == 0 {
					a.relay = to
				}
				all = append(all, event{agentLeaves + rand.N(beatEvery), func(context.Context) error {
					h.connect(to)
					return nil
				}})
			}
		}
	}
	slices.SortFunc(all, func(a, b event) int { return int(a.after - b.after) })
	return all
}

// remaining returns a random server outside the failed zone.
func (f *fleet) remaining() *host {
	for {
		if s := f.servers[rand.IntN(len(f.servers))]; !inFailedZone(s.on) {
			return s
		}
	}
}
