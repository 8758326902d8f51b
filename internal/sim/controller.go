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

// writeAPI is how long a call of the Kubernetes API takes.
const writeAPI = 10 * time.Millisecond

// controller runs the real decision core. It gives the core inputs, and carries out its effects.
type controller struct {
	process
	id   int
	core *core.Core
	// recorder is nil, except for the first controller of a run that is recorded.
	recorder *core.Recorder

	inbox   []core.Input  // changes that the watches have yet to show
	reading bool          // an event to show them is queued
	due     time.Duration // when the next decision is
	plans   int64         // how often due has changed, so that events for earlier plans can be ignored
	result  *judge.Result
	running map[string]*work // effects in progress, by key

	away     time.Duration // when this controller lost its connection to etcd. -1: etcd is available
	lastLead time.Duration // when its term was last renewed
	term     int           // the term that the core knows. 0: this controller doesn't lead
	leases   time.Duration // when the Leases of kubelets were last read
}

// work is an effect in progress.
type work struct {
	of   effect.Effect
	over bool
}

// These are the events of a controller.
const (
	controllerRead   = iota
	controllerDecide // the argument is the number of the plan
	controllerLead
)

func (w *world) newController(i int) *controller {
	c := &controller{id: i}
	c.process = process{w: w, place: i % w.net.nodes}
	return c
}

// begin starts the process.
func (c *controller) begin() {
	c.start()
	if c.core != nil {
		c.recorder = nil // a recording ends with its process
	}
	c.core = core.New(core.Config{Installation: installation}, c.clock())
	c.w.record(c.recorder.WriteHeader(c.clock(), c.core.Snapshot()))
	c.inbox, c.reading, c.result, c.running = nil, false, nil, map[string]*work{}
	c.away, c.term, c.leases, c.due = -1, 0, 0, 0
	for _, in := range slices.Concat(c.w.api.snapshot(), c.w.etcd.snapshot()) {
		c.w.record(c.recorder.WriteInput(c.clock(), in))
		c.core.Apply(c.clock(), in)
	}
	c.noteStore()
	c.plan()
	c.handle(controllerLead, int64(c.life))
}

func (c *controller) handle(kind int, arg int64) {
	if kind == controllerDecide && arg != c.plans || kind != controllerDecide && int(arg) != c.life || !c.runs(c, kind, arg) {
		return
	}
	switch kind {
	case controllerRead:
		c.read()
	case controllerDecide:
		c.decide()
	case controllerLead:
		c.lead()
	}
}

// watch receives a change in etcd or in the Kubernetes API.
func (c *controller) watch(in core.Input) {
	if c.dead {
		return
	}
	c.inbox = append(c.inbox, in)
	if !c.reading {
		c.reading = true
		c.w.at(c.w.now+c.w.delay(c.w.net.store(), c.place), c, controllerRead, int64(c.life))
	}
}

func (c *controller) read() {
	if !c.w.passes(c.w.net.store(), c.place) {
		c.w.at(c.w.now+firstRTO, c, controllerRead, int64(c.life))
		return
	}
	c.reading = false
	inbox := c.inbox
	c.inbox = nil
	for _, in := range inbox {
		c.take(in)
	}
}

// take gives the core an input, and decides as soon as the core wants to.
func (c *controller) take(in core.Input) {
	c.w.record(c.recorder.WriteInput(c.clock(), in))
	c.core.Apply(c.clock(), in)
	c.plan()
}

// plan sets the time of the next decision, unless an earlier one is planned.
func (c *controller) plan() {
	at := c.w.now + max(0, c.core.NextDecisionAt().Sub(c.clock()))
	if c.due <= at && c.due > c.w.now {
		return
	}
	c.plans++
	c.due = at
	c.w.at(at, c, controllerDecide, c.plans)
}

func (c *controller) decide() {
	c.due = 0
	away := time.Duration(0)
	if c.away >= 0 {
		away = c.w.now - c.away
	}
	d := c.core.Decide(c.clock(), away)
	c.w.record(c.recorder.WriteDecision(c.clock(), away, d))
	c.result = d.Result
	if c.leading() {
		c.w.out.judged(c.result)
	}
	for _, key := range d.Stop {
		if x := c.running[key]; x != nil {
			c.done(x, effect.Result{Error: "it isn't needed any more"})
		}
	}
	for _, e := range d.Start {
		c.carryOut(e)
	}
	c.readLeases()
	c.plan()
}

// readLeases reads the Leases of the kubelets on nodes that may be dead.
func (c *controller) readLeases() {
	doubted := c.result.NodesNotAlive()
	if len(doubted) == 0 || c.w.now-c.leases < core.LeasePollInterval {
		return
	}
	c.leases = c.w.now
	began, life := c.clock(), c.life
	c.w.after(writeAPI, func() {
		for _, name := range doubted {
			if c.life == life && !c.dead {
				c.take(c.w.api.lease(name, began))
			}
		}
	})
}

// noteStore checks whether this controller can reach etcd.
func (c *controller) noteStore() {
	away := c.w.etcd.away || c.w.cut(c.place, c.w.net.store()) || c.w.cut(c.w.net.store(), c.place)
	switch {
	case !away:
		c.away = -1
	case c.away < 0:
		c.away = c.w.now
	}
	c.seat()
}

// lead renews the term of this controller, or begins one if no other controller leads.
func (c *controller) lead() {
	e, w := c.w.etcd, c.w
	if c.away < 0 {
		switch {
		case e.leader == c.id:
			c.lastLead = w.now
		case e.leader < 0 || w.now-w.controllers[e.leader].lastLead > store.LeaderTTL+store.LeaderTTL/4:
			e.leader, c.lastLead = c.id, w.now
			e.term++
		}
	}
	c.seat()
	c.w.at(w.now+store.LeaderTTL/8, c, controllerLead, int64(c.life))
}

func (c *controller) leading() bool {
	return c.w.etcd.leader == c.id && c.away < 0 && c.w.now-c.lastLead <= store.LeaderTTL
}

// seat tells the core when a term has begun or ended. Effects in progress end with the term.
func (c *controller) seat() {
	term := 0
	if c.leading() {
		term = c.w.etcd.term
	}
	if term == c.term || c.dead {
		return
	}
	c.term = term
	for _, key := range slices.Sorted(maps.Keys(c.running)) {
		c.done(c.running[key], effect.Result{Error: "the term has ended"})
	}
	c.take(core.LeadershipChange{Term: int64(term)})
}

// done tells the core how an effect ended. Only the first call for an effect counts.
func (c *controller) done(x *work, r effect.Result) {
	if x.over {
		return
	}
	x.over = true
	delete(c.running, x.of.Key())
	r.Effect = effect.Envelope{Effect: x.of}
	c.take(core.EffectDone{Result: r})
}

// carryOut begins an effect.
func (c *controller) carryOut(e effect.Effect) {
	w, x, life := c.w, &work{of: e}, c.life
	switch e.(type) {
	case effect.Event, effect.StateChanged:
		return // these effects only inform people
	}
	c.running[e.Key()] = x
	// api calls the Kubernetes API. It fails together with the network path to etcd.
	api := func(do func() effect.Result) {
		w.after(writeAPI, func() {
			if c.life != life || c.dead || x.over {
				return
			}
			if !w.passes(c.place, w.net.store()) {
				c.done(x, effect.Result{Error: "the API server doesn't answer"})
				return
			}
			c.done(x, do())
		})
	}
	// etcd writes to etcd, which refuses that if the term has ended.
	term := w.etcd.term
	etcd := func(do func() effect.Result) {
		w.etcd.write(c.place, func() bool { return c.running[e.Key()] == x && c.life == life }, func() {
			if x.over || w.etcd.leader != c.id || w.etcd.term != term {
				return
			}
			r := do()
			w.transfer(w.net.store(), c.place, func() bool { return c.life == life }, func() { c.done(x, r) })
		})
		w.after(effect.Timeout, func() {
			if c.life == life && !c.dead {
				c.done(x, effect.Result{Error: "etcd doesn't answer"})
			}
		})
	}
	// These effects have no result other than their end.
	plain := func(do func()) func() effect.Result {
		return func() effect.Result { do(); return effect.Result{} }
	}
	switch e := e.(type) {
	case effect.CreateFailover:
		if !e.Failover.OfNode() { // the simulated nodes have no severers
			w.out.opened(c.result, e.Failover)
		}
		api(func() effect.Result { return effect.Result{Failover: w.api.create(e.Failover)} })
	case effect.WriteFailoverStatus:
		api(func() effect.Result { return effect.Result{Failover: w.api.update(e.Failover)} })
	case effect.DeleteFailover:
		api(plain(func() { w.api.delete(e.UID) }))
	case effect.SetAcceptingLabel:
		api(plain(func() { w.api.label(w.byName[e.Server], e.Value) }))
	case effect.CheckPermission:
		api(func() effect.Result { return effect.Result{Confirmed: true} })
	case effect.PutDirective, effect.DeleteDirective, effect.PutCheckpoint, effect.DeleteCheckpoint:
		etcd(plain(func() { w.etcd.do(e) }))
	case effect.CountSessions:
		etcd(func() effect.Result { return effect.Result{SessionCount: w.owned[w.lifeBy[e.Incarnation]]} })
	case effect.ListServerInstances:
		etcd(func() effect.Result { return effect.Result{ServerInstances: w.etcd.lives()} })
	case effect.ExpireOrphans:
		etcd(func() effect.Result { return effect.Result{NextExpiryCheck: c.sweep(e)} })
	case effect.RevokeLeadership:
		w.etcd.write(c.place, func() bool { return !x.over && c.life == life }, func() {
			if l := w.etcd.leader; l >= 0 && nodeName(w.controllers[l].place) == e.Node {
				w.etcd.leader = -1
			}
			c.done(x, effect.Result{})
		})
	default: // nothing in the simulation depends on other effects
		api(plain(func() {}))
	}
}

// sweep marks clients of a lost server offline. It returns when to check the remaining clients.
func (c *controller) sweep(e effect.ExpireOrphans) (next time.Time) {
	w, life := c.w, c.w.lifeBy[e.Incarnation]
	if w.owned[life] == 0 {
		return next
	}
	now := c.clock()
	for _, x := range w.clients {
		if x.owner != life || x.offline {
			continue
		}
		key := record.SessionKey{Namespace: installation.Namespace, Presence: clientsName}
		if x.agent {
			key = agentKey(int(x.node), int(x.half))
		}
		offline, _, again := orphans.DecideSession(now, e, installation.Namespace, key, x.cfg.interval)
		switch {
		case offline:
			x.declareOffline()
			w.owned[life]--
		case next.IsZero() || again.Before(next):
			next = again
		}
	}
	return next
}
