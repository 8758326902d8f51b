package heartbeats

import (
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// apiCallLatency is how long a call of the Kubernetes API takes.
const apiCallLatency = 10 * time.Millisecond

// simController is a simulated controller that runs the real decision logic of package core. It feeds inputs
// to the core, and performs the actions (effects) that the core requests.
type simController struct {
	simProcess
	id   int
	core *core.Core
	// recorder is nil, except for the first controller of a run that is recorded.
	recorder *core.Recorder

	pendingInputs           []core.Input // changes that the watches haven't delivered yet
	isInputReadScheduled    bool         // an event to deliver pendingInputs is queued
	nextDecisionAt          time.Duration
	decisionTimerGeneration int64 // changes with nextDecisionAt, so that outdated events can be ignored
	lastResult              *assess.Result
	runningEffects          map[string]*runningEffect // effects in progress, by key

	etcdUnreachableSince time.Duration // when this controller lost its connection to etcd, or -1 while etcd is reachable
	leadershipRenewedAt  time.Duration // when the controller last renewed its term as the leader
	leaderTerm           int           // the leadership term that was last passed to the core, or 0 if this controller isn't the leader
	kubeletLeasesReadAt  time.Duration // when the Leases of kubelets were last read
}

type runningEffect struct {
	effect   effect.Effect
	finished bool
}

// These are the events of a controller.
const (
	eventControllerReadInputs = iota
	eventControllerDecide     // the event's argument is the decisionTimerGeneration
	eventControllerRenewLeadership
)

func (cl *simCluster) newController(i int) *simController {
	c := &simController{id: i}
	c.simProcess = simProcess{cluster: cl, networkLocation: i % cl.net.nodes}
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
	c.pendingInputs, c.isInputReadScheduled, c.lastResult, c.runningEffects = nil, false, nil, map[string]*runningEffect{}
	c.etcdUnreachableSince, c.leaderTerm, c.kubeletLeasesReadAt, c.nextDecisionAt = -1, 0, 0, 0
	for _, in := range slices.Concat(c.cluster.api.snapshot(), c.cluster.etcd.snapshot()) {
		c.cluster.noteRecordingError(c.recorder.WriteInput(c.clock(), in))
		c.core.Apply(c.clock(), in)
	}
	c.checkStoreReachable()
	c.scheduleDecision()
	c.handle(eventControllerRenewLeadership, int64(c.instanceID))
}

func (c *simController) handle(kind int, arg int64) {
	if kind == eventControllerDecide && arg != c.decisionTimerGeneration ||
		kind != eventControllerDecide && int(arg) != c.instanceID || !c.canRunElseDefer(c, kind, arg) {
		return
	}
	switch kind {
	case eventControllerReadInputs:
		c.readInputs()
	case eventControllerDecide:
		c.decide()
	case eventControllerRenewLeadership:
		c.acquireOrRenewLeadership()
	}
}

// enqueueInput queues a change in etcd or in the Kubernetes API. The controller sees the change after the
// network latency.
func (c *simController) enqueueInput(in core.Input) {
	if c.dead {
		return
	}
	c.pendingInputs = append(c.pendingInputs, in)
	if !c.isInputReadScheduled {
		c.isInputReadScheduled = true
		c.cluster.scheduleAt(c.cluster.now+c.cluster.packetLatency(c.cluster.net.etcdLocation(), c.networkLocation),
			c, eventControllerReadInputs, int64(c.instanceID))
	}
}

func (c *simController) readInputs() {
	if !c.cluster.packetArrives(c.cluster.net.etcdLocation(), c.networkLocation) {
		c.cluster.scheduleAt(c.cluster.now+minRTO, c, eventControllerReadInputs, int64(c.instanceID))
		return
	}
	c.isInputReadScheduled = false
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
	c.decisionTimerGeneration++
	c.nextDecisionAt = at
	c.cluster.scheduleAt(at, c, eventControllerDecide, c.decisionTimerGeneration)
}

func (c *simController) decide() {
	c.nextDecisionAt = 0
	unavailableFor := time.Duration(0)
	if c.etcdUnreachableSince >= 0 {
		unavailableFor = c.cluster.now - c.etcdUnreachableSince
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
	c.readKubeletLeases()
	c.scheduleDecision()
}

// readKubeletLeases reads the Leases of the kubelets on nodes that may be dead.
func (c *simController) readKubeletLeases() {
	doubted := c.lastResult.NodesNotAlive()
	if len(doubted) == 0 || c.cluster.now-c.kubeletLeasesReadAt < core.KubeletLeasePollInterval {
		return
	}
	c.kubeletLeasesReadAt = c.cluster.now
	began, instance := c.clock(), c.instanceID
	c.cluster.scheduleAfter(apiCallLatency, func() {
		for _, name := range doubted {
			if c.instanceID == instance && !c.dead {
				c.deliverInput(c.cluster.api.readKubeletLease(name, began))
			}
		}
	})
}

// checkStoreReachable notes whether the controller can reach etcd, and updates its term as the leader.
func (c *simController) checkStoreReachable() {
	unreachable := c.cluster.etcd.unavailable || c.cluster.isPartitioned(c.networkLocation, c.cluster.net.etcdLocation()) ||
		c.cluster.isPartitioned(c.cluster.net.etcdLocation(), c.networkLocation)
	switch {
	case !unreachable:
		c.etcdUnreachableSince = -1
	case c.etcdUnreachableSince < 0:
		c.etcdUnreachableSince = c.cluster.now
	}
	c.notifyCoreOfLeadership()
}

// acquireOrRenewLeadership renews this controller's leadership, or makes it the leader if there is no other.
func (c *simController) acquireOrRenewLeadership() {
	e, cl := c.cluster.etcd, c.cluster
	if c.etcdUnreachableSince < 0 {
		switch {
		case e.leaderControllerID == c.id:
			c.leadershipRenewedAt = cl.now
		case e.leaderControllerID < 0 || cl.now-cl.controllers[e.leaderControllerID].leadershipRenewedAt > store.LeaderTTL+store.LeaderTTL/4:
			e.leaderControllerID, c.leadershipRenewedAt = c.id, cl.now
			e.leaderTerm++
		}
	}
	c.notifyCoreOfLeadership()
	c.cluster.scheduleAt(cl.now+store.LeaderTTL/8, c, eventControllerRenewLeadership, int64(c.instanceID))
}

func (c *simController) isLeader() bool {
	return c.cluster.etcd.leaderControllerID == c.id && c.etcdUnreachableSince < 0 && c.cluster.now-c.leadershipRenewedAt <= store.LeaderTTL
}

// notifyCoreOfLeadership informs the decision core when this controller has gained or lost the leadership.
// Any such change cancels the effects in progress.
func (c *simController) notifyCoreOfLeadership() {
	term := 0
	if c.isLeader() {
		term = c.cluster.etcd.leaderTerm
	}
	if term == c.leaderTerm || c.dead {
		return
	}
	c.leaderTerm = term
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
	cl, x, instance := c.cluster, &runningEffect{effect: e}, c.instanceID
	switch e.(type) {
	case effect.Event, effect.StateChanged:
		return // these effects are only information for users, so the simulation skips them
	}
	c.runningEffects[e.Key()] = x
	// callAPI simulates a call of the Kubernetes API. The API server has the same network location as etcd,
	// so both become unreachable together.
	callAPI := func(do func() effect.Result) {
		cl.scheduleAfter(apiCallLatency, func() {
			if c.instanceID != instance || c.dead || x.finished {
				return
			}
			if !cl.packetArrives(c.networkLocation, cl.net.etcdLocation()) {
				c.completeEffect(x, effect.Result{Error: "the API server doesn't answer"})
				return
			}
			c.completeEffect(x, do())
		})
	}
	// callEtcd simulates a write to etcd, which rejects the write if this controller has lost the leadership
	// in the meantime.
	term := cl.etcd.leaderTerm
	callEtcd := func(do func() effect.Result) {
		cl.etcd.write(c.networkLocation, func() bool { return c.runningEffects[e.Key()] == x && c.instanceID == instance }, func() {
			if x.finished || cl.etcd.leaderControllerID != c.id || cl.etcd.leaderTerm != term {
				return
			}
			r := do()
			cl.sendTCP(cl.net.etcdLocation(), c.networkLocation, func() bool { return c.instanceID == instance }, func() { c.completeEffect(x, r) })
		})
		cl.scheduleAfter(effect.ExecutionTimeout, func() {
			if c.instanceID == instance && !c.dead {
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
		if !e.Failover.OfNode() { // skip Failovers of whole nodes, because the simulation has no severers to close their connections
			cl.checker.checkNewFailover(c.lastResult, e.Failover)
		}
		callAPI(func() effect.Result { return effect.Result{Failover: cl.api.createFailover(e.Failover)} })
	case effect.WriteFailoverStatus:
		callAPI(func() effect.Result { return effect.Result{Failover: cl.api.updateFailover(e.Failover)} })
	case effect.DeleteFailover:
		callAPI(noResult(func() { cl.api.deleteFailover(e.UID) }))
	case effect.SetAcceptingLabel:
		callAPI(noResult(func() { cl.api.setAcceptingLabel(cl.serverIndexByName[e.Pod], e.Value) }))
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
		callEtcd(func() effect.Result { return c.expireOrphans(e) })
	case effect.RevokeLeadership:
		cl.etcd.write(c.networkLocation, func() bool { return !x.finished && c.instanceID == instance }, func() {
			if l := cl.etcd.leaderControllerID; l >= 0 && nodeName(cl.controllers[l].networkLocation) == e.Node {
				cl.etcd.leaderControllerID = -1
			}
			c.completeEffect(x, effect.Result{})
		})
	default: // nothing in the simulation depends on other effects
		callAPI(noResult(func() {}))
	}
}

// expireOrphans marks clients of a lost server offline. It returns their number, and when to check the
// remaining clients.
func (c *simController) expireOrphans(e effect.ExpireOrphans) (r effect.Result) {
	cl, instance := c.cluster, c.cluster.instanceByIncarnation[e.Incarnation]
	if cl.clientsByInstance[instance] == 0 {
		return r
	}
	now := c.clock()
	for _, x := range cl.clients {
		if x.serverInstanceInEtcd != instance || x.offline {
			continue
		}
		key := record.SessionKey{Namespace: installation.Namespace, Presence: clientsPresenceName}
		if x.isAgent {
			key = agentSessionKey(int(x.node), int(x.sessionIndex))
		}
		offline, _, again := core.DecideSessionExpiry(now, e, installation.Namespace, key, x.cfg.heartbeatInterval)
		switch {
		case offline:
			x.declareOffline()
			if !x.isAgent {
				cl.checker.expiredOrphans++
				r.SessionCount++
			}
			cl.clientsByInstance[instance]--
		case r.NextOrphanCheckAt.IsZero() || again.Before(r.NextOrphanCheckAt):
			r.NextOrphanCheckAt = again
		}
	}
	return r
}
