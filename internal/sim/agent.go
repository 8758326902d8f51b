package sim

import (
	"maps"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/internal/agent/report"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// gossipEvery is the time between two probes of memberlist, by the agent's default.
	gossipEvery = 400 * time.Millisecond
	// healthEvery and tolerated are as in package agent. maxScore is memberlist's highest health score.
	healthEvery = 200 * time.Millisecond
	tolerated   = 1
	maxScore    = 7
)

// agent observes some servers and nodes, and reports on them through two heartbeat servers. It gossips to
// find out whether its own network works.
type agent struct {
	process
	name     string
	watch    *pausedetector.Detector
	board    *report.Collector
	probers  []*prober
	subjects []*subject
	sessions [2]*client

	score   int           // memberlist's health score. 0 is healthy
	heard   time.Duration // when gossip last reached another agent
	ill     time.Duration // when the network of the agent was last bad
	looking bool          // an event to check the health is queued

	boot     int  // number of starts
	seq      int  // number of the last report
	sealing  bool // an event to make the next report is queued
	latest   *sealed
	accepted int // number of the newest report that a server has acknowledged
}

// sealed is a report about everything that an agent observes.
type sealed struct {
	node         int
	stamp        stamp
	at           time.Duration
	about        map[string]bool // the servers whose observations have changed since the last report
	observations map[record.ObservationKey]record.Observation
	suspicions   map[record.SuspicionKey]record.Suspicion
}

// These are the events of an agent.
const (
	agentGossip = iota
	agentHealth
	agentSeal
)

func (w *world) newAgent(i int) *agent {
	a := &agent{name: nodeName(i)}
	a.process = process{w: w, place: i}
	return a
}

func nodeName(i int) string { return "node-" + strconv.Itoa(i) }

// begin starts the process.
func (a *agent) begin() {
	a.start()
	a.boot++
	a.watch = &pausedetector.Detector{}
	a.board = report.NewCollector()
	a.score, a.heard, a.ill, a.looking = 0, a.w.now, -time.Hour, false
	a.seq, a.sealing, a.latest, a.accepted = 0, false, nil, 0
	for _, p := range a.probers {
		p.begin()
	}
	for _, s := range a.subjects {
		s.begin()
	}
	a.w.at(a.w.now+time.Duration(a.w.rnd.Int64N(int64(gossipEvery))), a, agentGossip, int64(a.life))
}

func (a *agent) end() {
	a.die()
	a.life++ // so that events in progress are ignored
	for _, p := range a.probers {
		p.drop()
	}
}

func (a *agent) handle(kind int, arg int64) {
	if int(arg) != a.life || !a.runs(a, kind, arg) {
		return
	}
	switch kind {
	case agentGossip:
		a.gossip()
		a.w.at(a.w.now+gossipEvery, a, agentGossip, arg)
	case agentHealth:
		a.looking = false
		a.look()
	case agentSeal:
		a.seal()
	}
}

// gossip probes another agent as memberlist does: directly, through three others, and by TCP. Failures
// raise the health score, because the agent's own network may be the reason.
func (a *agent) gossip() {
	w := a.w
	n := len(w.agents)
	if n < 2 {
		return
	}
	other := func() *agent {
		i := w.rnd.IntN(n - 1)
		if i >= a.place {
			i++
		}
		return w.agents[i]
	}
	hears := func(from, to *agent) bool {
		return to.running() && w.passes(from.place, to.place) && w.passes(to.place, from.place)
	}
	target := other()
	if target.dead && w.now-target.died > 3*time.Second {
		return // memberlist doesn't probe members that it knows to be dead
	}
	if hears(a, target) {
		a.score, a.heard = max(0, a.score-1), w.now
		a.look()
		return
	}
	asked, answered, ok := 0, 0, false
	for range min(3, n-2) {
		h := other()
		for try := 0; (h == target || h.dead) && try < 32; try++ {
			h = other()
		}
		if h == target || h.dead {
			continue
		}
		asked++
		if !hears(a, h) {
			continue
		}
		answered++
		a.heard = w.now
		ok = ok || hears(h, target)
	}
	ok = ok || hears(a, target) // memberlist also tries TCP
	switch {
	case ok:
		a.score = max(0, a.score-1)
	case asked > 0:
		a.score = min(maxScore, a.score+asked-answered)
	default:
		a.score = min(maxScore, a.score+1)
	}
	a.look()
}

// stalledAt is called when the agent notices that it had no CPU time.
func (a *agent) stalledAt() {
	if !a.looking {
		a.looking = true
		a.w.at(a.w.now+time.Duration(a.w.rnd.Int64N(int64(healthEvery))), a, agentHealth, int64(a.life))
	}
}

// look checks whether the agent is healthy.
func (a *agent) look() {
	w := a.w
	if isolated := len(w.agents) > 2 && w.now-a.heard > 5*time.Second; a.score > tolerated || isolated {
		a.ill = w.now
	}
	deaf := 0
	if w.now-a.ill < pausedetector.DistrustPeriod {
		deaf = 1
	}
	a.board.SetHealth(max(deaf, a.watch.HealthPenalty(a.clock())))
	a.board.SetGossipHealth(deaf)
	a.tell()
}

// tell makes a new report soon if the board has news.
func (a *agent) tell() {
	select {
	case <-a.board.Changed():
	default:
		return
	}
	if !a.sealing {
		a.sealing = true
		a.w.at(a.w.now+report.CoalesceDelay, a, agentSeal, int64(a.life))
	}
}

// seal makes a report, and sends it.
func (a *agent) seal() {
	a.sealing = false
	a.seq++
	var all wire.AgentReport
	about, _ := a.board.TakeReport(&all)
	r := &sealed{
		node: a.place, stamp: stamp{a.boot, a.seq}, at: a.w.now, about: about,
		observations: map[record.ObservationKey]record.Observation{}, suspicions: map[record.SuspicionKey]record.Suspicion{},
	}
	zone, boot, seq := zoneName(a.w.net.zone(a.place)), int64(a.boot), int64(a.seq)
	for server, o := range all.Observations {
		r.observations[record.ObservationKey{Server: server, Observer: a.name}] = record.Observation{
			Observation: o, Node: a.name, Zone: zone, BootTime: boot, Seq: seq, HealthPenalty: all.HealthPenalty,
		}
	}
	for node, s := range all.Suspicions {
		r.suspicions[record.SuspicionKey{Node: node, Reporter: a.name}] = record.Suspicion{
			Suspicion: s, Zone: zone, BootTime: boot, Seq: seq, HealthPenalty: all.GossipHealthPenalty,
		}
	}
	if a.latest != nil && a.accepted < a.latest.stamp.seq {
		maps.Copy(r.about, a.latest.about)
	}
	a.latest = r
	for half := range a.sessions {
		a.publish(half, r, false)
	}
}

// connected is called when a session has a new server. It sends the latest report again.
func (a *agent) connected(half int) {
	if a.latest != nil {
		a.publish(half, a.latest, true)
	}
}

// publish sends a report through one session, until a server has acknowledged it or a newer one. With
// again, it sends the report even if another server has acknowledged it.
func (a *agent) publish(half int, r *sealed, again bool) {
	c, other := a.sessions[half], a.sessions[1-half]
	life := a.life
	stale := func() bool {
		return a.life != life || a.latest != r || a.accepted >= r.stamp.seq && !again
	}
	if c.state != clientOnline || stale() {
		return // the method connected sends the report later
	}
	if wait := report.SameServerDelay - (a.w.now - r.at); wait > 0 && !again && r.about[serverName(int(c.server))] && other.state == clientOnline && other.server != c.server {
		a.w.after(wait, func() { a.publish(half, r, false) })
		return
	}
	s, gen := a.w.servers[c.server], c.gen
	acked := false
	a.w.transfer(a.place, s.place, func() bool { return c.gen == gen }, func() {
		s.report(r, c, gen, func() { acked, a.accepted = true, max(a.accepted, r.stamp.seq) })
	})
	a.w.after(report.SendTimeout+time.Duration(a.w.rnd.Int64N(int64(report.MaxRetryBackoff))), func() {
		if !acked && c.gen == gen && !stale() {
			a.publish(half, r, again)
		}
	})
}

// report receives an agent's report. The server writes it to etcd, and then acknowledges it.
func (s *server) report(r *sealed, c *client, gen uint32, acked func()) {
	if c.gen != gen || s.life != c.on {
		return
	}
	if !s.responds() {
		s.hold(func() { s.report(r, c, gen, acked) })
		return
	}
	c.seen = s.w.now
	life := s.life
	s.answer(costPing, func() bool { return c.gen == gen }, func() {
		s.w.etcd.write(s.place, func() bool { return s.life == life }, func() {
			if e := s.w.etcd; r.stamp.after(e.reported[r.node]) {
				e.reported[r.node] = r.stamp
				s.w.publish(core.ObservationUpdate{Put: r.observations})
				s.w.publish(core.SuspicionUpdate{Put: r.suspicions})
			}
			s.w.transfer(s.place, c.place, func() bool { return c.gen == gen }, acked)
		})
	})
}

// rank says how good a server is for one of the agent's sessions. 0 is best.
func (a *agent) rank(server, half int) int {
	s, other := a.w.servers[server], ""
	if o := a.sessions[1-half]; o.state == clientOnline {
		other = serverName(int(o.server))
	} else if o.state == clientDialling && len(o.tried) > 0 {
		other = serverName(int(o.dialled()))
	}
	return report.RankEndpoint(report.ServerEndpoint{Server: s.name, IsOnLocalNode: s.place == a.place}, other, a.board.IsUnhealthy)
}
