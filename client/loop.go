package client

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
)

// loopMessage carries an event to the eventLoop.
type loopMessage struct {
	session *session // nil if the event is about the client itself
	event   any      // for the stateMachine
}

// tcpReleasedEvent: a caller no longer needs the TCP connection.
type tcpReleasedEvent struct{}

// heartbeatStateRequest asks the eventLoop for the state of Config.Heartbeat.
type heartbeatStateRequest chan<- adaptive.State

// eventLoop runs in one goroutine for the lifetime of the client. It owns the stateMachine, the active
// session and the timer.
type eventLoop struct {
	*Client
	machine        *stateMachine
	activeSession  *session // nil: not connected
	pendingSession *session // accepted, but not adopted or discarded yet
	attemptCancels map[int]context.CancelFunc
	connLostAt     time.Time
	lastStepAt     time.Time
}

func (c *Client) runLoop() {
	l := &eventLoop{
		Client: c, attemptCancels: map[int]context.CancelFunc{},
		machine: newStateMachine(c.cfg, rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))),
	}
	l.step(startEvent{})
	for l.handleNext() {
	}
	c.mu.Lock()
	c.finalHeartbeatState = l.machine.intervals.strategyState
	c.mu.Unlock()
	close(c.loopDone)
	l.cancelAttempts()
	if l.activeSession != nil {
		c.disconnect(l.activeSession)
		c.metrics.connectedClients.Dec()
	}
}

// handleNext handles the next event. It returns false when the client is closed.
func (l *eventLoop) handleNext() bool {
	var timer <-chan time.Time
	if at := l.machine.nextWakeup(); !at.IsZero() {
		c, stop := l.cfg.Clock.After(at.Sub(l.cfg.Clock.Now()))
		defer stop()
		timer = c
	}
	select {
	case <-l.ctx.Done():
		return false
	case n := <-l.inbox:
		l.handleMessage(n)
	case <-timer:
		// Handle waiting events before the timer. An answer that has arrived isn't late.
		for hasMore := true; hasMore; {
			select {
			case n := <-l.inbox:
				l.handleMessage(n)
			default:
				hasMore = false
			}
		}
		t := tickEvent{}
		if l.activeSession != nil && l.machine.isAnswerOverdue(l.cfg.Clock.Now()) {
			t.ackState = ackPending // UDP has no ACKs, so the network may be at fault
			if !l.activeSession.isUDPOnly() {
				t.ackState = l.activeSession.socket.ackState()
			}
		}
		l.step(t)
	}
	return true
}

func (l *eventLoop) handleMessage(msg loopMessage) {
	switch e := msg.event.(type) {
	case heartbeatStateRequest:
		e <- l.machine.intervals.strategyState
		return
	case datagramReplyEvent:
		if msg.session == l.activeSession {
			l.handleDatagramReply(msg.session, e)
		}
		return
	case udpFailedEvent:
		if msg.session != l.activeSession || !msg.session.isUDPOnly() {
			msg.session.udp.hasAnswered, msg.session.udp.trialsSent = false, maxUDPTrials // the session stays on TCP
			return
		}
		msg.event = connFailedEvent(e)
	case tcpNeededEvent:
		if l.activeSession == nil || !l.activeSession.isUDPOnly() {
			return
		}
	case tcpReleasedEvent:
		l.maybeSwitchToUDP(l.activeSession)
		return
	case watchStartedEvent:
		if s := l.activeSession; s != nil && s.isUDPOnly() {
			l.step(tcpNeededEvent{}) // the client connects again, and then subscribes to all watches
		} else if s != nil {
			l.startSubscriptionSync(s)
		}
		return
	case acceptedEvent:
		delete(l.attemptCancels, e.attemptID)
		l.pendingSession = msg.session
		l.metrics.connectAttempts.WithLabelValues(outcomeAccepted).Inc()
	case connectFailedEvent:
		delete(l.attemptCancels, e.attemptID)
		if l.machine.attemptAddresses[e.attemptID] != "" {
			l.cfg.Logger.Debug("Could not connect", "address", e.address, "error", e.err)
			l.metrics.connectAttempts.WithLabelValues(attemptOutcome(e.err)).Inc()
			l.setConnState(nil, e.err)
		}
	case packetEvent:
		if msg.session != l.activeSession {
			return
		}
		if b := &l.machine.heartbeats; e.isPingResp && len(b.unanswered) > 0 {
			l.metrics.answerSeconds.Observe(l.cfg.Clock.Now().Sub(b.unanswered[0].sentAt).Seconds())
		}
	case connFailedEvent, disconnectEvent, heartbeatPublishedEvent, intervalRefusedEvent:
		if msg.session != l.activeSession {
			return
		}
	}
	l.step(msg.event)
}

func (l *eventLoop) step(event any) {
	l.lastStepAt = l.cfg.Clock.Now()
	for _, action := range l.machine.step(l.lastStepAt, event) {
		l.perform(action)
	}
}

// perform carries out one action.
func (l *eventLoop) perform(action any) {
	switch a := action.(type) {
	case dialAction:
		ctx, cancel := context.WithCancel(l.ctx)
		l.attemptCancels[a.attemptID] = cancel
		l.wg.Go(func() { defer cancel(); l.runAttempt(ctx, a) })
	case cancelAttemptsAction:
		l.cancelAttempts()
	case adoptSessionAction:
		l.activeSession, l.pendingSession = l.pendingSession, nil
		l.metrics.connectedClients.Inc()
		l.setConnState(l.activeSession, nil)
		l.setCloseErr(nil)
		if s := l.activeSession; s.udp != nil {
			l.wg.Go(func() { s.udp.readReplies(func(e any) { s.postEvent(s, e) }) })
		}
		l.restoreSessionState(l.activeSession)
		close(l.activeSession.adopted)
	case discardSessionAction:
		l.wg.Go(l.pendingSession.close)
		l.pendingSession = nil
	case pingAction:
		l.metrics.heartbeatsSent.Inc()
		s, now := l.activeSession, l.cfg.Clock.Now()
		if !l.sendUDPHeartbeat(s) {
			l.wg.Go(func() { s.sendHeartbeat(now) })
		}
	case idleReportAction:
		if s := l.activeSession; !s.isUDPOnly() { // an idle report isn't worth reopening the TCP connection
			l.wg.Go(func() { l.sendIdleReport(s, a) })
		}
	case declareIntervalAction:
		if s := l.activeSession; s.isUDPOnly() {
			l.metrics.intervalChanges.Inc()
			s.udp.setInterval(time.Duration(a.seconds) * time.Second)
			l.sendUDPHeartbeat(s)
		} else {
			l.wg.Go(func() { l.sendInterval(s, a) })
		}
	case setTCPTimeoutsAction:
		l.activeSession.socket.setTimeouts(a.interval, l.tcpUserTimeout())
	case closeConnAction:
		l.connLostAt = l.cfg.Clock.Now()
		l.setConnState(nil, nil)
		l.setCloseErr(errNotConnected)
		l.metrics.connectedClients.Dec()
		l.wg.Go(l.activeSession.close)
		l.activeSession = nil
	case notifyAction:
		l.logEvent(a.event)
		l.metrics.events.WithLabelValues(string(a.event.Kind)).Inc()
		l.events.emit(a.event)
	}
}

// tcpUserTimeout returns the value for TCP_USER_TIMEOUT: the time after which the client has certainly left a
// server that acknowledges nothing.
func (l *eventLoop) tcpUserTimeout() time.Duration {
	tries := l.cfg.Misses
	if l.cfg.Heartbeat != nil {
		tries = max(tries, 4)
	}
	return time.Duration(tries+1) * l.cfg.AckTimeout
}

func (l *eventLoop) cancelAttempts() {
	for id, cancel := range l.attemptCancels {
		cancel()
		delete(l.attemptCancels, id)
	}
}

// runAttempt makes one attempt to connect, and passes the result to the eventLoop.
func (c *Client) runAttempt(ctx context.Context, action dialAction) {
	s, event := c.attemptConnect(ctx, action)
	select {
	case c.inbox <- loopMessage{s, event}:
	case <-c.ctx.Done():
		if s != nil {
			c.disconnect(s)
		}
	}
}

// postSessionEvent passes an event of a session to the eventLoop.
func (c *Client) postSessionEvent(s *session, event any) {
	select {
	case <-s.adopted:
	case <-s.ctx.Done():
		return
	}
	select {
	case c.inbox <- loopMessage{s, event}:
	case <-s.ctx.Done():
	}
}

// disconnect disconnects from the server, and keeps the result for Close.
func (c *Client) disconnect(s *session) {
	c.setConnState(nil, ErrClosed)
	c.setCloseErr(s.disconnect(c.cfg.AckTimeout))
}

func (c *Client) logEvent(e Event) {
	log := c.cfg.Logger.With("server", e.Server, "address", e.Address)
	switch e.Kind {
	case Connected:
		log.Info("Connected", "previous", e.Previous, "reason", e.Reason)
	case Moved:
		log.Info("Moved", "previous", e.Previous, "reason", e.Reason)
	case Late:
		log.Warn("Answer is late")
	case Offline:
		log.Warn("Offline", "previous", e.Previous, "reason", e.Reason, "error", e.Err)
	}
}
