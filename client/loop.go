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
	event   any      // the event to pass to the stateMachine
}

// tcpReleasedEvent: a caller no longer needs the TCP connection.
type tcpReleasedEvent struct{}

// strategyStateRequest asks the eventLoop for the state of Config.Heartbeat.
type strategyStateRequest chan<- adaptive.State

// eventLoop runs in one goroutine for the lifetime of the client. It owns the stateMachine, the active
// session and the timer.
type eventLoop struct {
	*Client
	stateMachine      *stateMachine
	activeSession     *session // nil: not connected
	pendingSession    *session // accepted by a server, but not yet activated or discarded
	cancelByAttemptID map[int]context.CancelFunc
	connLostAt        time.Time
	lastEventAt       time.Time
}

func (c *Client) runLoop() {
	l := &eventLoop{
		Client: c, cancelByAttemptID: map[int]context.CancelFunc{},
		stateMachine: newStateMachine(c.cfg, rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))),
	}
	l.processEvent(startEvent{})
	for l.handleNextEvent() {
	}
	c.mu.Lock()
	c.finalHeartbeatState = l.stateMachine.intervalPolicy.strategyState
	c.mu.Unlock()
	close(c.loopDone)
	l.cancelConnectAttempts()
	if l.activeSession != nil {
		c.disconnect(l.activeSession)
		c.metrics.connectedClients.Dec()
	}
}

// handleNextEvent handles the next event. It returns false when the client is closed.
func (l *eventLoop) handleNextEvent() bool {
	var timer <-chan time.Time
	if at := l.stateMachine.nextWakeup(); !at.IsZero() {
		c, stop := l.cfg.Clock.After(at.Sub(l.cfg.Clock.Now()))
		defer stop()
		timer = c
	}
	select {
	case <-l.ctx.Done():
		return false
	case n := <-l.loopInbox:
		l.handleMessage(n)
	case <-timer:
		// Handle queued events before the timeout, so that an answer that has already arrived doesn't count
		// as late.
		for hasMore := true; hasMore; {
			select {
			case n := <-l.loopInbox:
				l.handleMessage(n)
			default:
				hasMore = false
			}
		}
		t := tickEvent{}
		if l.activeSession != nil && l.stateMachine.isAnswerOverdue(l.cfg.Clock.Now()) {
			t.hasUnreadData = l.activeSession.hasUnreadData()
			t.ackState = tcpAckPending // UDP has no ACKs, so the network may be at fault
			if !l.activeSession.isUDPOnly() {
				t.ackState = l.activeSession.socket.ackState()
			}
		}
		l.processEvent(t)
	}
	return true
}

func (l *eventLoop) handleMessage(msg loopMessage) {
	switch e := msg.event.(type) {
	case strategyStateRequest:
		e <- l.stateMachine.intervalPolicy.strategyState
		return
	case datagramReplyEvent:
		if msg.session == l.activeSession {
			l.handleDatagramReply(msg.session, e)
		}
		return
	case udpFailedEvent:
		if msg.session != l.activeSession || !msg.session.isUDPOnly() {
			msg.session.udp.hasServerAnswered, msg.session.udp.testHeartbeatsSent = false, maxUDPTestHeartbeats // Stop testing UDP, so that the session stays on TCP.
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
			l.processEvent(tcpNeededEvent{}) // Reconnect over TCP. The new session then subscribes for all watches.
		} else if s != nil {
			l.startSubscriptionSync(s)
		}
		return
	case connectAcceptedEvent:
		delete(l.cancelByAttemptID, e.attemptID)
		l.pendingSession = msg.session
		l.metrics.connectAttempts.WithLabelValues(outcomeAccepted).Inc()
	case connectFailedEvent:
		delete(l.cancelByAttemptID, e.attemptID)
		if l.stateMachine.addressByAttemptID[e.attemptID] != "" {
			l.cfg.Logger.Debug("Could not connect", "address", e.address, "error", e.err)
			l.metrics.connectAttempts.WithLabelValues(connectOutcomeLabel(e.err)).Inc()
			l.setConnState(l.activeSession, e.err)
		}
	case packetReceivedEvent:
		if msg.session != l.activeSession {
			return
		}
		if b := &l.stateMachine.heartbeats; e.isPingResp && len(b.unansweredHeartbeats) > 0 {
			l.metrics.heartbeatRTTSeconds.Observe(l.cfg.Clock.Now().Sub(b.unansweredHeartbeats[0].sentAt).Seconds())
		}
	case connFailedEvent, disconnectEvent, heartbeatPublishedEvent, heartbeatDelayedEvent, intervalRefusedEvent:
		if msg.session != l.activeSession {
			return
		}
	}
	l.processEvent(msg.event)
}

func (l *eventLoop) processEvent(event any) {
	l.lastEventAt = l.cfg.Clock.Now()
	for _, action := range l.stateMachine.handleEvent(l.lastEventAt, event) {
		l.performAction(action)
	}
}

// performAction carries out one action that the stateMachine returned.
func (l *eventLoop) performAction(action any) {
	switch a := action.(type) {
	case dialAction:
		ctx, cancel := context.WithCancel(l.ctx)
		l.cancelByAttemptID[a.attemptID] = cancel
		l.wg.Go(func() { defer cancel(); l.runConnectAttempt(ctx, a) })
	case cancelDialsAction:
		l.cancelConnectAttempts()
	case cancelDialAction:
		l.cancelByAttemptID[a.attemptID]()
		delete(l.cancelByAttemptID, a.attemptID)
	case keepLateConnAction:
		l.connLostAt = l.lastEventAt
		l.activeSession.isLate.Store(true)
	case resumeLateConnAction:
		l.activeSession.isLate.Store(false)
		l.setConnState(l.activeSession, nil)
	case activateSessionAction:
		l.activeSession, l.pendingSession = l.pendingSession, nil
		l.metrics.connectedClients.Inc()
		l.setConnState(l.activeSession, nil)
		l.setCloseErr(nil)
		if s := l.activeSession; s.udp != nil {
			l.wg.Go(func() { s.udp.readReplies(func(e any) { s.postEvent(s, e) }) })
		}
		l.restoreSessionState(l.activeSession)
		close(l.activeSession.activated)
	case discardSessionAction:
		l.wg.Go(l.pendingSession.close)
		l.pendingSession = nil
	case pingAction:
		l.metrics.heartbeatsSent.Inc()
		s, dueAt := l.activeSession, l.lastEventAt
		if !l.sendUDPHeartbeat(s) {
			l.wg.Go(func() {
				s.sendHeartbeat(s.clockNow())
				if s.clockNow().Sub(dueAt) > schedulingSlack {
					s.postEvent(s, heartbeatDelayedEvent{dueAt})
				}
			})
		}
	case sendIdleStatsAction:
		if s := l.activeSession; !s.isUDPOnly() { // In UDP mode, these statistics aren't worth reopening the TCP connection.
			l.wg.Go(func() { l.sendIdleStats(s, a) })
		}
	case sendIntervalAction:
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
		if !l.activeSession.isLate.Load() {
			l.connLostAt = l.cfg.Clock.Now()
		}
		l.setConnState(nil, nil)
		l.setCloseErr(errNotConnected)
		l.metrics.connectedClients.Dec()
		l.wg.Go(l.activeSession.close)
		l.activeSession = nil
	case emitEventAction:
		l.logEvent(a.event)
		l.metrics.eventsByKind.WithLabelValues(string(a.event.Kind)).Inc()
		l.eventDispatcher.emit(a.event)
	}
}

// tcpUserTimeout returns the value for the socket option TCP_USER_TIMEOUT. It is long enough that the
// client's own heartbeat timeouts expire first if the server stops acknowledging packets.
func (l *eventLoop) tcpUserTimeout() time.Duration {
	tries := l.cfg.Misses
	if l.cfg.Heartbeat != nil {
		tries = max(tries, 4)
	}
	return time.Duration(tries+1) * l.cfg.AckTimeout
}

func (l *eventLoop) cancelConnectAttempts() {
	for id, cancel := range l.cancelByAttemptID {
		cancel()
		delete(l.cancelByAttemptID, id)
	}
}

// runConnectAttempt makes one attempt to connect, and passes the result to the eventLoop.
func (c *Client) runConnectAttempt(ctx context.Context, action dialAction) {
	s, event := c.connectToServer(ctx, action)
	select {
	case c.loopInbox <- loopMessage{s, event}:
	case <-c.ctx.Done():
		if s != nil {
			c.disconnect(s)
		}
	}
}

// postSessionEvent passes an event of a session to the eventLoop.
func (c *Client) postSessionEvent(s *session, event any) {
	select {
	case <-s.activated:
	case <-s.ctx.Done():
		return
	}
	select {
	case c.loopInbox <- loopMessage{s, event}:
	case <-s.ctx.Done():
	}
}

// disconnect ends the session, and stores any error for Close to return.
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
