package sim

import (
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/core/orphans"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// apiCallLatency is how long a call of the Kubernetes API takes.
const apiCallLatency = 10 * time.Millisecond

// simController runs the real decision core. It gives the core inputs, and carries out its effects.
type simController struct {
	simProcess
	id   int
	core *core.Core
	// recorder is nil, except for the first controller of a run that is recorded.
	recorder *core.Recorder

	pendingInputs   []core.Input // changes that the watches haven't delivered yet
	readQueued      bool         // an event to deliver pendingInputs is queued
	nextDecisionAt  time.Duration
	scheduleVersion int64 // changes with nextDecisionAt, so that outdated events can be ignored
	lastResult      *judge.Result
	runningEffects  map[string]*runningEffect // effects in progress, by key

	storeLostAt   time.Duration // when this controller lost its connection to etcd. -1: etcd is available
	termRenewedAt time.Duration // when the controller last renewed its term as the leader
	term          int           // the term that the core knows. 0: this controller doesn't lead
	leasesReadAt  time.Duration // when the Leases of kubelets were last read
}

type runningEffect struct {
	effect   effect.Effect
	finished bool
}

// These are the events of a controller.
const (
	eventControllerRead   = iota
	eventControllerDecide // the event's argument is the scheduleVersion
	eventControllerRenewTerm
)

func (cl *simCluster) newController(i int) *simController {
	c := &simController{id: i}
	c.simProcess = simProcess{cluster: cl, location: i % cl.net.nodes}
	return c
}

// startController starts the controller's simulated process.
func (c *simController) startController() {
	c.markStarted()
	if c.core != nil {
		c.recorder = nil // a restarted controller doesn't continue the recording
	}
	c.core = core.New(core.Config{Installation: installation}, c.clock())
	c.cluster.noteRecordingError(c.recorder.WriteHeader(c.clock(), c.core.Snapshot()))
	c.pendingInputs, c.readQueued, c.lastResult, c.runningEffects = nil, false, nil, map[string]*runningEffect{}
	c.storeLostAt, c.term, c.leasesReadAt, c.nextDecisionAt = -1, 0, 0, 0
	for _, in := range slices.Concat(c.cluster.api.snapshot(), c.cluster.etcd.snapshot()) {
		c.cluster.noteRecordingError(c.recorder.WriteInput(c.clock(), in))
		c.core.Apply(c.clock(), in)
	}
	c.checkStoreReachable()
	c.scheduleDecision()
	c.handle(eventControllerRenewTerm, int64(c.instance))
}

func (c *simController) handle(kind int, arg int64) {
	if kind == eventControllerDecide && arg != c.scheduleVersion || kind != eventControllerDecide && int(arg) != c.instance || !c.runOrDefer(c, kind, arg) {
		return
	}
	switch kind {
	case eventControllerRead:
		c.readInputs()
	case eventControllerDecide:
		c.decide()
	case eventControllerRenewTerm:
		c.acquireOrRenewTerm()
	}
}

// enqueueInput receives a change in etcd or in the Kubernetes API.
func (c *simController) enqueueInput(in core.Input) {
	if c.dead {
		return
	}
	c.pendingInputs = append(c.pendingInputs, in)
	if !c.readQueued {
		c.readQueued = true
		c.cluster.scheduleAt(c.cluster.now+c.cluster.packetLatency(c.cluster.net.storeLocation(), c.location), c, eventControllerRead, int64(c.instance))
	}
}

func (c *simController) readInputs() {
	if !c.cluster.packetArrives(c.cluster.net.storeLocation(), c.location) {
		c.cluster.scheduleAt(c.cluster.now+minRTO, c, eventControllerRead, int64(c.instance))
		return
	}
	c.readQueued = false
	inbox := c.pendingInputs
	c.pendingInputs = nil
	for _, in := range inbox {
		c.deliverInput(in)
	}
}

// deliverInput gives the core an input, and schedules the next decision for the time that the core requests.
func (c *simController) deliverInput(in core.Input) {
	c.cluster.noteRecordingError(c.recorder.WriteInput(c.clock(), in))
	c.core.Apply(c.clock(), in)
	c.scheduleDecision()
}

// scheduleDecision sets the time of the next decision, unless an earlier one is planned.
func (c *simController) scheduleDecision() {
	at := c.cluster.now + max(0, c.core.NextDecisionAt().Sub(c.clock()))
	if c.nextDecisionAt <= at && c.nextDecisionAt > c.cluster.now {
		return
	}
	c.scheduleVersion++
	c.nextDecisionAt = at
	c.cluster.scheduleAt(at, c, eventControllerDecide, c.scheduleVersion)
}

func (c *simController) decide() {
	c.nextDecisionAt = 0
	unavailableFor := time.Duration(0)
	if c.storeLostAt >= 0 {
		unavailableFor = c.cluster.now - c.storeLostAt
	}
	d := c.core.Decide(c.clock(), unavailableFor)
	c.cluster.noteRecordingError(c.recorder.WriteDecision(c.clock(), unavailableFor, d))
	c.lastResult = d.JudgeResult
	if c.isLeader() {
		c.cluster.checker.noteDecision(c.lastResult)
	}
	for _, key := range d.EffectKeysToStop {
		if x := c.runningEffects[key]; x != nil {
			c.completeEffect(x, effect.Result{Error: "it isn't needed any more"})
		}
	}
	for _, e := range d.EffectsToStart {
		c.startEffect(e)
	}
	c.readLeases()
	c.scheduleDecision()
}

// readLeases reads the Leases of the kubelets on nodes that may be dead.
func (c *simController) readLeases() {
	doubted := c.lastResult.NodesNotAlive()
	if len(doubted) == 0 || c.cluster.now-c.leasesReadAt < core.KubeletLeasePollInterval {
		return
	}
	c.leasesReadAt = c.cluster.now
	began, instance := c.clock(), c.instance
	c.cluster.scheduleAfter(apiCallLatency, func() {
		for _, name := range doubted {
			if c.instance == instance && !c.dead {
				c.deliverInput(c.cluster.api.readKubeletLease(name, began))
			}
		}
	})
}

// checkStoreReachable notes whether the controller can reach etcd, and updates its term as the leader.
func (c *simController) checkStoreReachable() {
	unreachable := c.cluster.etcd.unavailable || c.cluster.isPartitioned(c.location, c.cluster.net.storeLocation()) || c.cluster.isPartitioned(c.cluster.net.storeLocation(), c.location)
	switch {
	case !unreachable:
		c.storeLostAt = -1
	case c.storeLostAt < 0:
		c.storeLostAt = c.cluster.now
	}
	c.syncTerm()
}

// acquireOrRenewTerm renews the term of this controller, or begins one if no other controller leads.
func (c *simController) acquireOrRenewTerm() {
	e, cl := c.cluster.etcd, c.cluster
	if c.storeLostAt < 0 {
		switch {
		case e.leader == c.id:
			c.termRenewedAt = cl.now
		case e.leader < 0 || cl.now-cl.controllers[e.leader].termRenewedAt > store.LeaderTTL+store.LeaderTTL/4:
			e.leader, c.termRenewedAt = c.id, cl.now
			e.term++
		}
	}
	c.syncTerm()
	c.cluster.scheduleAt(cl.now+store.LeaderTTL/8, c, eventControllerRenewTerm, int64(c.instance))
}

func (c *simController) isLeader() bool {
	return c.cluster.etcd.leader == c.id && c.storeLostAt < 0 && c.cluster.now-c.termRenewedAt <= store.LeaderTTL
}

// syncTerm informs the core when a term has begun or ended. Effects in progress end with the term.
func (c *simController) syncTerm() {
	term := 0
	if c.isLeader() {
		term = c.cluster.etcd.term
	}
	if term == c.term || c.dead {
		return
	}
	c.term = term
	for _, key := range slices.Sorted(maps.Keys(c.runningEffects)) {
		c.completeEffect(c.runningEffects[key], effect.Result{Error: "the term has ended"})
	}
	c.deliverInput(core.LeadershipChange{Term: int64(term)})
}

// completeEffect passes the result of an effect to the core. Only the first call for an effect counts.
func (c *simController) completeEffect(x *runningEffect, r effect.Result) {
	if x.finished {
		return
	}
	x.finished = true
	delete(c.runningEffects, x.effect.Key())
	r.Request = effect.Envelope{Effect: x.effect}
	c.deliverInput(core.EffectDone{Result: r})
}

func (c *simController) startEffect(e effect.Effect) {
	cl, x, instance := c.cluster, &runningEffect{effect: e}, c.instance
	switch e.(type) {
	case effect.Event, effect.StateChanged:
		return // these effects are only information for users, so the simulation skips them
	}
	c.runningEffects[e.Key()] = x
	// callAPI calls the Kubernetes API. It fails together with the network path to etcd.
	callAPI := func(do func() effect.Result) {
		cl.scheduleAfter(apiCallLatency, func() {
			if c.instance != instance || c.dead || x.finished {
				return
			}
			if !cl.packetArrives(c.location, cl.net.storeLocation()) {
				c.completeEffect(x, effect.Result{Error: "the API server doesn't answer"})
				return
			}
			c.completeEffect(x, do())
		})
	}
	// callEtcd writes to etcd, which refuses the write if the term has ended.
	term := cl.etcd.term
	callEtcd := func(do func() effect.Result) {
		cl.etcd.write(c.location, func() bool { return c.runningEffects[e.Key()] == x && c.instance == instance }, func() {
			if x.finished || cl.etcd.leader != c.id || cl.etcd.term != term {
				return
			}
			r := do()
			cl.sendTCP(cl.net.storeLocation(), c.location, func() bool { return c.instance == instance }, func() { c.completeEffect(x, r) })
		})
		cl.scheduleAfter(effect.ExecutionTimeout, func() {
			if c.instance == instance && !c.dead {
				c.completeEffect(x, effect.Result{Error: "etcd doesn't answer"})
			}
		})
	}
	// noResult wraps an effect that completes with an empty result.
	noResult := func(do func()) func() effect.Result {
		return func() effect.Result { do(); return effect.Result{} }
	}
	switch e := e.(type) {
	case effect.CreateFailover:
		if !e.Failover.OfNode() { // the simulated nodes have no severers
			cl.checker.checkNewFailover(c.lastResult, e.Failover)
		}
		callAPI(func() effect.Result { return effect.Result{Failover: cl.api.createFailover(e.Failover)} })
	case effect.WriteFailoverStatus:
		callAPI(func() effect.Result { return effect.Result{Failover: cl.api.updateFailover(e.Failover)} })
	case effect.DeleteFailover:
		callAPI(noResult(func() { cl.api.deleteFailover(e.UID) }))
	case effect.SetAcceptingLabel:
		callAPI(noResult(func() { cl.api.setAcceptingLabel(cl.serverIndex[e.Server], e.Value) }))
	case effect.CheckPermission:
		callAPI(func() effect.Result { return effect.Result{Confirmed: true} })
	case effect.PutDirective, effect.DeleteDirective, effect.PutCheckpoint, effect.DeleteCheckpoint:
		callEtcd(noResult(func() { cl.etcd.applyEffect(e) }))
	case effect.CountSessions:
		callEtcd(func() effect.Result {
			return effect.Result{SessionCount: cl.clientsByInstance[cl.instanceByIncarnation[e.Incarnation]]}
		})
	case effect.ListServerInstances:
		callEtcd(func() effect.Result { return effect.Result{ServerInstances: cl.etcd.serverInstances()} })
	case effect.ExpireOrphans:
		callEtcd(func() effect.Result { return effect.Result{NextOrphanCheckAt: c.expireOrphans(e)} })
	case effect.RevokeLeadership:
		cl.etcd.write(c.location, func() bool { return !x.finished && c.instance == instance }, func() {
			if l := cl.etcd.leader; l >= 0 && nodeName(cl.controllers[l].location) == e.Node {
				cl.etcd.leader = -1
			}
			c.completeEffect(x, effect.Result{})
		})
	default: // nothing in the simulation depends on other effects
		callAPI(noResult(func() {}))
	}
}

// expireOrphans marks clients of a lost server offline. It returns when to check the remaining clients.
func (c *simController) expireOrphans(e effect.ExpireOrphans) (next time.Time) {
	cl, instance := c.cluster, c.cluster.instanceByIncarnation[e.Incarnation]
	if cl.clientsByInstance[instance] == 0 {
		return next
	}
	now := c.clock()
	for _, x := range cl.clients {
		if x.ownerInEtcd != instance || x.offline {
			continue
		}
		key := record.SessionKey{Namespace: installation.Namespace, Presence: clientsPresence}
		if x.isAgent {
			key = agentSessionKey(int(x.node), int(x.sessionIndex))
		}
		offline, _, again := orphans.DecideSessionExpiry(now, e, installation.Namespace, key, x.cfg.interval)
		switch {
		case offline:
			x.declareOffline()
			cl.clientsByInstance[instance]--
		case next.IsZero() || again.Before(next):
			next = again
		}
	}
	return next
}
