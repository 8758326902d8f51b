package services

import (
	"fmt"
	"maps"
	"time"

	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// writeDelay is how long a write to the Kubernetes API or to etcd takes. watchDelay is how much later a watch
// shows it.
const writeDelay, watchDelay = 10 * time.Millisecond, 5 * time.Millisecond

// controller runs the core of the leading controller, and carries out its effects.
type controller struct {
	in           *installation
	core         *core.Core
	term         int64
	nextDecision alarm
	etcd         *fake.Etcd
	observations map[record.ObservationKey]record.Observation
}

func newController(in *installation) *controller {
	c := &controller{in: in, etcd: fake.NewEtcd(), observations: map[record.ObservationKey]record.Observation{}}
	c.nextDecision = alarm{sim: in.sim, ring: c.decide}
	return c
}

// becomeLeader starts a new core, which knows only what is in etcd and in the Kubernetes API. All
// agents and severers are online, and all nodes are alive.
func (c *controller) becomeLeader() {
	c.core = core.New(core.Config{Installation: home, HasEndpointSliceAdmission: true}, c.in.now())
	c.term++
	const heartbeatServer = "rollcall-system/server-0"
	sessions, gossip := map[record.SessionKey]record.Session{}, map[record.SuspicionKey]record.Suspicion{}
	for node := range c.in.sim.world.Nodes {
		for other := range c.in.sim.world.Nodes {
			if other != node {
				gossip[record.SuspicionKey{Node: nodeName(other), Reporter: nodeName(node)}] = record.Suspicion{
					State:            wire.NodeAlive,
					ReporterBootTime: 1,
				}
			}
		}
		for _, observer := range []string{nodeName(node), wire.KernelObserverName(nodeName(node))} {
			key := record.SessionKey{Namespace: home.Namespace, Presence: evidence.NodesPresenceName, Client: observer + ":0"}
			sessions[key] = record.Session{Server: heartbeatServer, Incarnation: "1"}
		}
	}
	c.apply(c.in.api.snapshot()...)
	c.apply(
		core.ServerUpdate{Reset: true, Put: map[string]record.Server{heartbeatServer: {Incarnation: "1"}}},
		core.AgentSessionUpdate{Reset: true, Put: sessions},
		core.ObservationUpdate{Reset: true, Put: maps.Clone(c.observations)},
		core.SuspicionUpdate{Reset: true, Put: gossip},
		core.DirectiveUpdate{Reset: true, Put: maps.Clone(c.etcd.Directives)},
		core.FailoverPauseUpdate{Reset: true},
		core.FallbackAssignmentUpdate{Reset: true},
		core.PendingFailbackUpdate{Reset: true, Put: maps.Clone(c.etcd.PendingFailbacks)},
		core.FlapPenaltyUpdate{Reset: true, Put: maps.Clone(c.etcd.Penalties)},
		core.LeadershipChange{Term: c.term},
	)
}

func (c *controller) apply(inputs ...core.Input) {
	for _, input := range inputs {
		c.core.Apply(c.in.now(), input)
	}
	c.nextDecision.set(c.core.NextDecisionAt())
}

// watch delivers changes in etcd or in the Kubernetes API.
func (c *controller) watch(inputs ...core.Input) {
	c.in.sim.after(watchDelay, func() { c.apply(inputs...) })
}

// writeObservations stores a report in etcd.
func (c *controller) writeObservations(u core.ObservationUpdate) {
	maps.Copy(c.observations, u.Put)
	for _, key := range u.Deleted {
		delete(c.observations, key)
	}
	c.watch(u)
}

// decide lets the core decide, and carries its effects out after writeDelay. If a new leader has started by then, the
// effects are dropped. decide ignores Decision.EffectKeysToStop, because each effect ends within writeDelay anyway.
func (c *controller) decide() {
	d, term := c.core.Decide(c.in.now(), 0), c.term
	c.nextDecision.set(c.core.NextDecisionAt())
	c.assignProbes(d.JudgeResult)
	for _, e := range d.EffectsToStart {
		switch e := e.(type) {
		case effect.Event:
		case effect.StateChanged:
			c.in.sim.note("controller: %s is %s: %s", e.Pod, e.NewState, e.Evidence)
		default:
			c.in.sim.after(writeDelay, func() {
				if c.term == term {
					result := c.execute(e)
					result.Request = effect.Envelope{Effect: e}
					c.apply(core.EffectDone{Result: result})
				}
			})
		}
	}
}

// assignProbes tells the agents which pods to probe. The nodes never change, so a pod keeps its observers.
func (c *controller) assignProbes(r *assess.Result) {
	group := r.Group(appNamespace, c.in.api.presence.Name)
	if group == nil || group.Presence.Resolved().Spec.Servers.Probe.Kernel != nil {
		return
	}
	for _, p := range c.in.sim.pods {
		observers := group.Evidence[podKey(p)].AssignedObservers
		for i, observer := range observers {
			for _, a := range c.in.agents {
				if a.name == observer.Name && !p.isDeleted {
					a.startProbing(p, i, len(observers))
				}
			}
		}
	}
}

func (c *controller) execute(e effect.Effect) (r effect.Result) {
	switch api := c.in.api; e := e.(type) {
	case effect.CreateFailover:
		r.Failover = api.createFailover(e.Failover)
	case effect.WriteFailoverStatus:
		r.Failover = e.Failover.DeepCopy()
		r.Failover.ResourceVersion = api.writeControllerStatus(e.Failover)
	case effect.DeleteFailover:
		api.deleteFailover(e.UID)
	case effect.WritePresenceStatus:
		r.ResourceVersion = api.writePresenceStatus(e.Status)
	case effect.SetOutOfService:
		api.outOfService = e.Pods
		c.in.sim.updateEndpoints()
	case effect.PutDirective, effect.DeleteDirective, effect.PutCheckpoint, effect.DeleteCheckpoint:
		c.watch(c.etcd.Apply(c.in.now(), e)...)
	case effect.TestAdmission, effect.CheckPermission:
		r.Confirmed = true
	case effect.ReadWorkloadSelector:
		r.SelectorImmutable = true
	case effect.ListServerInstances: // there are no clients of heartbeat servers
	default:
		c.in.fail(fmt.Errorf("the simulator can't carry out the effect %T", e))
	}
	return r
}
