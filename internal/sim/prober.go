package sim

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// prober probes one server, by the agent's real rules. Only the connections are simulated.
type prober struct {
	a      *agent
	server *server
	limits probe.Limits

	sessions  *probe.SessionManager
	evidence  *probe.Evidence
	judgement probe.Judgement
	life      int           // life of the server when it last answered a CONNECT
	delay     time.Duration // queue delay that the server last reported
	conns     []*conn       // open connections

	posted time.Time // time of the event that runs step. Zero: there is none
	gen    int64     // number of the posted event. Earlier events are ignored
}

func (p *prober) begin() {
	now, random := p.a.clock(), p.a.w.rnd
	p.evidence, p.judgement = probe.NewEvidence(now), probe.Judgement{}
	p.conns, p.life, p.delay = nil, 0, 0
	p.sessions = &probe.SessionManager{
		Evidence: p.evidence, Limits: p.limits, Transport: p, SessionLifetime: probe.SessionLifetime, RandFloat: random.Float64,
	}
	p.sessions.Start(now, now.Add(time.Duration(random.Int64N(int64(probe.Interval)))))
	p.posted = time.Time{}
	p.step(nil)
}

// drop closes all connections, because the agent has ended.
func (p *prober) drop() {
	p.gen++
	for _, c := range p.conns {
		c.closed = true
	}
	p.conns = nil
}

func (p *prober) handle(_ int, gen int64) {
	if gen != p.gen || !p.a.runs(p, 0, gen) {
		return
	}
	p.posted = time.Time{}
	p.step(nil)
}

// event calls step with f as soon as the agent can run.
func (p *prober) event(f func(now time.Time)) {
	life := p.a.life
	again := func() {
		if p.a.life == life {
			p.event(f)
		}
	}
	if p.a.runs(call(again), 0, 0) {
		p.step(f)
	}
}

// step does what the agent's loop does each time that it wakes up. f is what woke it up, or nil.
func (p *prober) step(f func(now time.Time)) {
	now := p.a.clock()
	if p.a.watch.CheckForPause(p.sessions.NextWakeup(), now) {
		p.a.stalledAt()
	}
	if last := p.a.watch.LastPauseEnd(); !last.IsZero() {
		p.evidence.RecordPause(last)
	}
	if f != nil {
		f(now)
	}
	if p.sessions.Tick(now, p.judgement.RecheckAt) {
		for _, c := range p.conns {
			c.keepAlive()
		}
	}
	p.judge(now)
	p.post()
}

// post adds an event for the next step.
func (p *prober) post() {
	due := timing.Earliest(p.sessions.NextWakeup(), p.judgement.RecheckAt)
	if due.Equal(p.posted) {
		return
	}
	p.gen++
	p.posted = due
	p.a.w.at(p.a.w.now+due.Sub(p.a.clock()), p, 0, p.gen)
}

// conn returns the open connection with a number, or nil.
func (p *prober) conn(id int) *conn {
	for _, c := range p.conns {
		if c.id == id {
			return c
		}
	}
	return nil
}

// SendRequest implements probe.SessionTransport.
func (p *prober) SendRequest(id int, kind probe.RequestKind, packet uint16, _ time.Time) {
	c, size := p.conn(id), map[probe.RequestKind]uint64{probe.KindConnect: 60, probe.KindPing: 2, probe.KindHeartbeat: 19}[kind]
	c.sent = p.a.w.now
	c.up.send(message{kind: kind, id: packet}, size)
	p.evidence.RecordBytesWritten(id, c.up.written)
}

// SampleTCPStats implements probe.SessionTransport.
func (p *prober) SampleTCPStats(id int, now time.Time) {
	p.evidence.RecordTCPStats(id, p.conn(id).sample(), now)
}

// Close implements probe.SessionTransport.
func (p *prober) Close(id int, _ bool) {
	p.conn(id).closed = true
	p.conns = slices.DeleteFunc(p.conns, func(c *conn) bool { return c.id == id })
}

// Dial implements probe.SessionTransport.
func (p *prober) Dial(id int, now time.Time) { p.syn(id, now, p.a.w.now, synRTO) }

// syn opens a TCP connection. If that fails, it tries again until probe.DialTimeout has passed.
func (p *prober) syn(id int, began time.Time, start, rto time.Duration) {
	w, s, life := p.a.w, p.server, p.a.life
	end := func(after time.Duration, r probe.DialResult) {
		w.after(after, func() {
			if p.a.life == life {
				p.event(func(now time.Time) { p.dialed(id, began, r, now) })
			}
		})
	}
	if w.passes(p.a.place, s.place) && w.passes(s.place, p.a.place) {
		trip := 2 * w.delay(p.a.place, s.place)
		if s.dead {
			end(trip, probe.DialRefused)
		} else {
			end(trip, probe.DialConnected)
		}
		return
	}
	if w.now+rto-start >= probe.DialTimeout {
		end(start+probe.DialTimeout-w.now, probe.DialFailed)
		return
	}
	w.after(rto, func() {
		if p.a.life == life {
			p.syn(id, began, start, 2*rto)
		}
	})
}

func (p *prober) dialed(id int, began time.Time, r probe.DialResult, now time.Time) {
	if r == probe.DialConnected && p.server.dead {
		r = probe.DialRefused
	}
	if r == probe.DialConnected {
		p.conns = append(p.conns, newConn(p, id, p.server))
	}
	p.sessions.HandleDial(id, began, now, now, r, probe.TCPStats{})
}

// answer receives the server's answer to a probe.
func (p *prober) answer(c *conn, m message) {
	p.event(func(now time.Time) {
		if c.closed {
			return
		}
		switch m.kind {
		case probe.KindHeartbeat:
			p.delay = m.delay
		case probe.KindConnect:
			p.life = c.life
		}
		p.sessions.HandleAnswer(c.id, m.kind, m.id, now, now)
	})
}

// severed resets all connections, because the server has ended.
func (p *prober) severed() {
	for _, c := range p.conns {
		c.reset()
	}
}

// lost receives the reset of a connection.
func (p *prober) lost(c *conn) {
	p.event(func(now time.Time) {
		if !c.closed {
			p.sessions.HandleConnLost(c.id, true, now)
		}
	})
}

// judge updates what the agent reports about the server.
func (p *prober) judge(now time.Time) {
	p.judgement = p.evidence.Judge(p.limits, p.judgement, now)
	j := &p.judgement
	if j.Result == "" {
		return
	}
	p.a.board.SetObservation(p.server.name, p.limits.AnswerTime, wire.Observation{
		Result: j.Result, Detail: j.Detail, Incarnation: p.a.w.incarnations[p.life], QueueDelay: p.delay.Microseconds(),
		AnswerMicros: p.evidence.MedianLatency(max(p.limits.Window, time.Second), now).Microseconds(),
	})
	p.a.tell()
}
