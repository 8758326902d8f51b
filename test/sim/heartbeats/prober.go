package heartbeats

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// serverProber probes one server with the real agent's logic. Only the connections are simulated.
type serverProber struct {
	agent  *simAgent
	server *simServer
	limits probe.Limits

	sessions       *probe.SessionManager
	probeHistory   *probe.Evidence
	judgement      probe.Judgement
	serverInstance int           // the server's instance when it last answered a CONNECT
	queueDelay     time.Duration // queue delay that the server last reported
	conns          []*probeConn

	wakeupAt        time.Time // time of the next scheduled call of runLoopStep, or zero if there is none
	timerGeneration int64     // changes with wakeupAt, so that outdated events can be ignored
}

func (p *serverProber) start() {
	now, random := p.agent.clock(), p.agent.cluster.rnd
	p.probeHistory, p.judgement = probe.NewEvidence(now), probe.Judgement{}
	p.conns, p.serverInstance, p.queueDelay = nil, 0, 0
	p.sessions = &probe.SessionManager{
		Evidence: p.probeHistory, Limits: p.limits, Transport: p, SessionLifetime: probe.SessionLifetime, RandFloat: random.Float64,
	}
	p.sessions.Start(now, now.Add(time.Duration(random.Int64N(int64(probe.RequestInterval)))))
	p.wakeupAt = time.Time{}
	p.runLoopStep(nil)
}

// closeAllConns closes all connections, because the agent has ended.
func (p *serverProber) closeAllConns() {
	p.timerGeneration++
	for _, c := range p.conns {
		c.closed = true
	}
	p.conns = nil
}

func (p *serverProber) handle(_ int, version int64) {
	if version != p.timerGeneration || !p.agent.canRunElseDefer(p, 0, version) {
		return
	}
	p.wakeupAt = time.Time{}
	p.runLoopStep(nil)
}

// runLoopStepWhenResumed calls runLoopStep with f as soon as the agent can run.
func (p *serverProber) runLoopStepWhenResumed(f func(now time.Time)) {
	instance := p.agent.instanceID
	again := func() {
		if p.agent.instanceID == instance {
			p.runLoopStepWhenResumed(f)
		}
	}
	if p.agent.canRunElseDefer(funcHandler(again), 0, 0) {
		p.runLoopStep(f)
	}
}

// runLoopStep runs one iteration of the agent's probe loop. f handles the event that woke the loop, and may
// be nil.
func (p *serverProber) runLoopStep(f func(now time.Time)) {
	now := p.agent.clock()
	if p.agent.stallDetector.CheckForStall(p.sessions.NextWakeup(), now) {
		p.agent.onStallDetected()
	}
	if last := p.agent.stallDetector.LastStallEnd(); !last.IsZero() {
		p.probeHistory.RecordProcessStall(last)
	}
	if f != nil {
		f(now)
	}
	if p.sessions.Tick(now, p.judgement.RecheckAt) {
		for _, c := range p.conns {
			c.sendKeepAlive()
		}
	}
	p.updateObservation(now)
	p.scheduleWakeup()
}

// scheduleWakeup schedules the next iteration of the probe loop.
func (p *serverProber) scheduleWakeup() {
	due := timing.Earliest(p.sessions.NextWakeup(), p.judgement.RecheckAt)
	if due.Equal(p.wakeupAt) {
		return
	}
	p.timerGeneration++
	p.wakeupAt = due
	p.agent.cluster.scheduleAt(p.agent.cluster.now+due.Sub(p.agent.clock()), p, 0, p.timerGeneration)
}

// connByID returns the open connection with this ID, or nil.
func (p *serverProber) connByID(id int) *probeConn {
	for _, c := range p.conns {
		if c.id == id {
			return c
		}
	}
	return nil
}

// SendRequest implements probe.SessionTransport.
func (p *serverProber) SendRequest(id int, kind probe.RequestKind, packet uint16, _ time.Time) {
	c, size := p.connByID(id), map[probe.RequestKind]uint64{probe.KindConnect: 60, probe.KindPing: 2, probe.KindHeartbeat: 19}[kind]
	c.lastSentAt = p.agent.cluster.now
	c.toServer.send(probeMessage{kind: kind, id: packet}, size)
	p.probeHistory.RecordBytesWritten(id, c.toServer.bytesWritten)
}

// SampleTCPStats implements probe.SessionTransport.
func (p *serverProber) SampleTCPStats(id int, now time.Time) {
	p.probeHistory.RecordTCPStats(id, p.connByID(id).tcpStats(), now)
}

// Close implements probe.SessionTransport.
func (p *serverProber) Close(id int, _ bool) {
	p.connByID(id).closed = true
	p.conns = slices.DeleteFunc(p.conns, func(c *probeConn) bool { return c.id == id })
}

// Dial implements probe.SessionTransport.
func (p *serverProber) Dial(id int, now time.Time) { p.sendSYN(id, now, p.agent.cluster.now, synRTO) }

// sendSYN opens a TCP connection. If that fails, it tries again until probe.DialTimeout has passed.
func (p *serverProber) sendSYN(id int, began time.Time, start, rto time.Duration) {
	cl, s, instance := p.agent.cluster, p.server, p.agent.instanceID
	end := func(after time.Duration, r probe.DialResult) {
		cl.scheduleAfter(after, func() {
			if p.agent.instanceID == instance {
				p.runLoopStepWhenResumed(func(now time.Time) { p.handleDialResult(id, began, r, now) })
			}
		})
	}
	if cl.packetArrives(p.agent.networkLocation, s.networkLocation) && cl.packetArrives(s.networkLocation, p.agent.networkLocation) {
		trip := 2 * cl.packetLatency(p.agent.networkLocation, s.networkLocation)
		if s.dead {
			end(trip, probe.DialRefused)
		} else {
			end(trip, probe.DialConnected)
		}
		return
	}
	if cl.now+rto-start >= probe.DialTimeout {
		end(start+probe.DialTimeout-cl.now, probe.DialFailed)
		return
	}
	cl.scheduleAfter(rto, func() {
		if p.agent.instanceID == instance {
			p.sendSYN(id, began, start, 2*rto)
		}
	})
}

func (p *serverProber) handleDialResult(id int, began time.Time, r probe.DialResult, now time.Time) {
	if r == probe.DialConnected && p.server.dead {
		r = probe.DialRefused
	}
	if r == probe.DialConnected {
		p.conns = append(p.conns, newProbeConn(p, id, p.server))
	}
	p.sessions.HandleDial(id, began, now, now, r, probe.TCPStats{})
}

// handleAnswer receives the server's answer to a probe.
func (p *serverProber) handleAnswer(c *probeConn, m probeMessage) {
	p.runLoopStepWhenResumed(func(now time.Time) {
		if c.closed {
			return
		}
		switch m.kind {
		case probe.KindHeartbeat:
			p.queueDelay = m.queueDelay
		case probe.KindConnect:
			p.serverInstance = c.serverInstance
		}
		p.sessions.HandleAnswer(c.id, m.kind, m.id, now, now)
	})
}

// resetAllConns resets all connections, because the server has ended.
func (p *serverProber) resetAllConns() {
	for _, c := range p.conns {
		c.sendReset()
	}
}

// handleConnReset receives the reset of a connection.
func (p *serverProber) handleConnReset(c *probeConn) {
	p.runLoopStepWhenResumed(func(now time.Time) {
		if !c.closed {
			p.sessions.HandleConnLost(c.id, true, now)
		}
	})
}

// updateObservation updates what the agent reports about the server.
func (p *serverProber) updateObservation(now time.Time) {
	p.judgement = p.probeHistory.Judge(p.limits, p.judgement, now)
	j := &p.judgement
	if j.Result == "" {
		return
	}
	p.agent.reportCollector.SetObservation(p.server.name, p.limits.MaxAnswerTime, wire.Observation{
		Result: j.Result, Detail: j.Detail, Incarnation: p.agent.cluster.incarnationsByInstance[p.serverInstance], QueueDelayMicros: p.queueDelay.Microseconds(),
		AnswerTimeMicros: p.probeHistory.MedianLatency(max(p.limits.OverloadWindow, time.Second), now).Microseconds(),
	})
	p.agent.scheduleReport()
}
