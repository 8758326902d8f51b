package client

import (
	"errors"
	"math/rand/v2"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

type connPhase int

const (
	phaseNotStarted connPhase = iota
	phaseBackoff              // waiting until nextDialRoundAt before dialing again
	phaseDialing
	phaseOnline
)

const (
	// maxParallelDials is the maximum number of concurrent attempts to connect. While an attempt is pending,
	// the client starts another one after parallelDialDelay. Both values are taken from Tencent's Mars
	// library.
	maxParallelDials  = 3
	parallelDialDelay = 2500 * time.Millisecond
	// maxSameServerRedials limits how often the client dials a Service again because the Service routed it
	// back to the server that it has just left. The limit applies per round of dials. When it is reached, the
	// client stays on that server.
	maxSameServerRedials = 3
	// duplicateConnectWindow is how long after a successful connection one of the client's cancelled parallel
	// attempts may still reach the server. If the server reports a session takeover within this time, the
	// client assumes that its own attempt caused it.
	duplicateConnectWindow = 10 * time.Second
	// maxTimeoutDoublings limits how far the client backs off when servers are slow. The number of late
	// answers that it tolerates and the delay between attempts to connect each double at most this many
	// times.
	maxTimeoutDoublings = 2
)

// stateMachine makes all decisions of the client, and does no I/O. handleEvent takes an event and returns the
// actions to perform, in order. nextWakeup returns when handleEvent must be called with a tickEvent.
type stateMachine struct {
	cfg            Config // with its defaults applied
	rnd            *rand.Rand
	phase          connPhase
	picker         serverPicker
	intervalPolicy intervalPolicy
	heartbeats     heartbeatTracker
	idleStats      idlePeriodStats

	addressByAttemptID        map[int]string // the attempts to connect that are still running
	hasSentConnect            map[int]bool   // by the ID of a running attempt
	lastAttemptID             int
	nextAttemptAt             time.Time // zero: start the next attempt only when one fails
	sameServerRedials         int       // counted per round of dials, up to maxSameServerRedials
	duplicateConnectWindowEnd time.Time

	failedDialRounds int // passes through all servers that gave no lasting connection
	// timedOutDialRounds counts the failed passes through all servers in which some server accepted the TCP
	// connection, but didn't send a CONNACK in time.
	timedOutDialRounds int
	dialRoundTimedOut  bool // a server in the current round of dials didn't send a CONNACK in time
	nextDialRoundAt    time.Time

	// address and serverName identify the current server, or the last one while the client isn't connected.
	address, serverName string
	connectedAt         time.Time
	keepAliveInterval   time.Duration
	// consecutiveSlowServers counts the consecutive servers that answered late soon after they had accepted
	// the client. If that keeps happening, the network, the client or all servers are probably slow, and
	// switching again makes things worse. So each such server doubles the number of late answers that the
	// client tolerates, until a connection has lasted for Config.AvoidFor.
	consecutiveSlowServers int

	// lateConn is nil unless the client keeps a late connection in phaseDialing or phaseBackoff.
	lateConn *lateConn
	// searchCount counts the searches that late answers have caused. Until nextSearchAt, the client stays on
	// a server that still answers. A timely answer after latePeriodEnd resets both.
	searchCount                 int
	nextSearchAt, latePeriodEnd time.Time
	moves                       moveHistory

	// disconnectReason and disconnectErr explain why the client left the last server. The client sends the reason to
	// the next server. Both are empty while connected, and before the first connection.
	disconnectReason   string
	disconnectErr      error
	lastErr            error     // the latest error since the connection ended
	reportOfflineAt    time.Time // when to report Offline; zero: already reported, or never connected
	hasReportedOffline bool
}

func newStateMachine(cfg Config, rnd *rand.Rand) *stateMachine {
	return &stateMachine{
		cfg: cfg, rnd: rnd, picker: newServerPicker(cfg.Servers, cfg.AvoidFor, cfg.Exclude),
		intervalPolicy: newIntervalPolicy(cfg), idleStats: idlePeriodStats{isEnabled: cfg.Place.Network != ""},
		addressByAttemptID: map[int]string{}, hasSentConnect: map[int]bool{},
	}
}

// handleEvent updates the state for an event, and returns the actions to perform. It ignores events that no
// longer apply in the current phase.
func (m *stateMachine) handleEvent(now time.Time, event any) []any {
	switch e := event.(type) {
	case startEvent:
		if m.phase == phaseNotStarted {
			return m.dialNextServer(now)
		}
	case tickEvent:
		return m.tick(now, e)
	case connectSendingEvent:
		return m.handleConnectSending(now, e)
	case connectAcceptedEvent:
		return m.handleConnectAccepted(now, e)
	case connectFailedEvent:
		return m.handleConnectFailed(now, e)
	case networkChangedEvent:
		return m.handleNetworkChange(now, e.network)
	case placeChangedEvent:
		m.idleStats = idlePeriodStats{isEnabled: e.Network != ""}
	}
	if m.phase == phaseOnline {
		return m.handleEventWhileOnline(now, event)
	}
	switch e := event.(type) {
	case foregroundEvent:
		m.intervalPolicy.setForeground(now, e.isForeground)
	case deviceWakeEvent:
		if m.phase == phaseBackoff {
			m.resetDialRound()
			return m.dialNextServer(now)
		}
	}
	if m.lateConn != nil {
		return m.handleLateConnEvent(now, event)
	}
	return nil
}

func (m *stateMachine) handleEventWhileOnline(now time.Time, event any) []any {
	switch e := event.(type) {
	case packetReceivedEvent:
		if !e.heartbeatSentAt.IsZero() && !m.heartbeats.dropHeartbeatsSentBefore(e.heartbeatSentAt) {
			return nil
		}
		m.recordAnswer(now, e)
		return m.sendIntervalIfChanged(now)
	case heartbeatDelayedEvent:
		m.heartbeats.recordDelayedSend(now, e.dueAt)
	case heartbeatPublishedEvent:
		m.heartbeats.recordSend(now, m.rnd, false)
	case intervalRefusedEvent:
		m.intervalPolicy.onIntervalRefused(now, e.serverIntervalSeconds)
		m.heartbeats.rescheduleNextHeartbeat(m.rnd)
		return m.sendIntervalIfChanged(now)
	case connFailedEvent:
		m.heartbeats.recordConnEnd(now, false)
		return m.leaveServer(now, wire.LeaveReasonConnectionLost, e.err)
	case disconnectEvent:
		m.heartbeats.recordConnEnd(now, true)
		return m.handleDisconnect(now, e)
	case serverSwitchRequestedEvent:
		m.heartbeats.recordConnEnd(now, true)
		return m.leaveServer(now, wire.LeaveReasonConnectionLost, ErrMoved)
	case sessionLostEvent:
		m.heartbeats.recordConnEnd(now, true)
		return m.handleSessionLost(now)
	case tcpNeededEvent:
		m.heartbeats.recordConnEnd(now, true)
		return m.reconnectToSameServer(now, ReasonNeeded, nil)
	case deviceWakeEvent:
		m.heartbeats.resetDeadlineAndRecordPing(now, m.rnd)
		return []any{pingAction{}}
	case foregroundEvent:
		m.intervalPolicy.setForeground(now, e.isForeground)
		if e.isForeground {
			m.heartbeats.resetDeadlineAndRecordPing(now, m.rnd)
			return append([]any{pingAction{}}, m.sendIntervalIfChanged(now)...)
		}
		m.heartbeats.rescheduleNextHeartbeat(m.rnd)
		return m.sendIntervalIfChanged(now)
	}
	return nil
}

// sendIntervalIfChanged returns the actions that send a changed interval to the server.
func (m *stateMachine) sendIntervalIfChanged(now time.Time) []any {
	s, ok := m.intervalPolicy.intervalToSendToServer()
	if !ok {
		return nil
	}
	previous := m.intervalPolicy.secondsKnownToServer
	m.intervalPolicy.secondsKnownToServer = s
	m.keepAliveInterval = time.Duration(s) * time.Second
	m.heartbeats.recordSend(now, m.rnd, false)
	return []any{sendIntervalAction{s, previous}, setTCPTimeoutsAction{m.keepAliveInterval}}
}

// nextWakeup returns when handleEvent must next be called with a tickEvent, or the zero time if no timer is
// needed.
func (m *stateMachine) nextWakeup() time.Time {
	var at time.Time
	switch m.phase {
	case phaseOnline:
		return m.heartbeats.nextWakeup()
	case phaseBackoff:
		at = m.nextDialRoundAt
	case phaseDialing:
		at = m.nextAttemptAt
	}
	if m.lateConn != nil {
		at = earlier(at, earlier(m.heartbeats.nextSendAt, m.lateConn.stayAt))
	}
	return earlier(at, m.reportOfflineAt)
}

// earlier returns the earlier of two times. The zero time stands for never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// isAnswerOverdue reports whether the deadline for the answer to a heartbeat has passed. If so, the caller
// must fill in the fields of the next tickEvent.
func (m *stateMachine) isAnswerOverdue(now time.Time) bool {
	return m.phase == phaseOnline && m.heartbeats.isAnswerOverdue(now)
}

func (m *stateMachine) tickWhileOnline(now time.Time, e tickEvent) []any {
	if now.Sub(m.connectedAt) >= m.cfg.AvoidFor { // The connection has been stable, so restore the normal limit of late answers.
		m.consecutiveSlowServers, m.heartbeats.maxMisses = 0, m.cfg.Misses
	}
	m.heartbeats.stayUntil = later(m.nextSearchAt, m.moves.stayUntil())
	m.heartbeats.postponeDeadlineIfUnread(now, e.hasUnreadData)
	decision := m.heartbeats.tick(now, m.rnd, e.ackState)
	switch decision {
	case decisionWait:
		return nil
	case decisionSendPing:
		out := []any{pingAction{}}
		if m.idleStats.isReportDue(now) {
			out = append(out, sendIdleStatsAction{m.idleStats.takeOutcomes(now)})
		}
		return out
	}
	m.extendLatePeriod(now.Add(m.cfg.AvoidFor))
	out := []any{m.newEmitEventAction(now, Late, wire.LeaveReasonTimedOut, ErrLate)}
	switch decision {
	case decisionReportLateAnswer:
		out = append(out, pingAction{})
	case decisionLeaveServer:
		out = append(out, m.startSearch(now, e.ackState)...)
	}
	return out
}

func (m *stateMachine) tick(now time.Time, e tickEvent) []any {
	if m.phase == phaseOnline {
		return m.tickWhileOnline(now, e)
	}
	var out []any
	if m.lateConn != nil {
		out = m.tickLateConn(now)
	}
	if !m.reportOfflineAt.IsZero() && !now.Before(m.reportOfflineAt) {
		out = append(out, m.reportOffline(now)...)
	}
	switch {
	case m.phase == phaseBackoff && !now.Before(m.nextDialRoundAt):
		m.resetDialRound()
		out = append(out, m.dialNextServer(now)...)
	case m.phase == phaseDialing && !m.nextAttemptAt.IsZero() && !now.Before(m.nextAttemptAt):
		out = append(out, m.dialNextServer(now)...)
	}
	return out
}

func (m *stateMachine) resetDialRound() {
	m.picker.resetTriedAddresses()
	m.sameServerRedials, m.dialRoundTimedOut = 0, false
}

// dialNextServer starts an attempt to connect to the next untried address. If all addresses have been tried
// and no attempt is running, it schedules a retry after a backoff.
func (m *stateMachine) dialNextServer(now time.Time) []any {
	m.nextAttemptAt = time.Time{}
	if m.lateConn != nil && m.lateConn.isStaying {
		return m.stayOnLateServer(now)
	}
	if len(m.addressByAttemptID) >= maxParallelDials {
		return nil
	}
	address, ok := m.picker.pickNext(now, m.rnd)
	if !ok {
		if len(m.addressByAttemptID) > 0 {
			return nil
		}
		return m.handleAllDialsFailed(now)
	}
	stagger := m.dialStagger()
	m.phase = phaseDialing
	m.lastAttemptID++
	m.addressByAttemptID[m.lastAttemptID] = address
	if len(m.addressByAttemptID) < maxParallelDials {
		m.nextAttemptAt = now.Add(stagger)
	}
	d := dialAction{attemptID: m.lastAttemptID, address: address, timeout: maxParallelDials * stagger, keepAliveSeconds: m.intervalPolicy.chooseConnectKeepAlive()}
	d.recentMoves = m.moves.recentCount(now)
	if m.canWaitLongForConnack(address) {
		d.minTimeoutAfterHandshake = m.silenceLimit()
	}
	if shouldSendLeaveReason(m.disconnectReason) {
		d.previousServerAndReason = m.address + " " + m.disconnectReason
	}
	return []any{d}
}

// shouldSendLeaveReason reports whether the next server must learn why the client left the last one.
func shouldSendLeaveReason(reason string) bool {
	return reason != "" && reason != ReasonNetwork && reason != ReasonNeeded && reason != ReasonRefused
}

func (m *stateMachine) handleAllDialsFailed(now time.Time) []any {
	m.scheduleNextDialRound(now, jitteredBackoff(m.rnd, m.cfg.MinBackoff, m.cfg.MaxBackoff, m.failedDialRounds))
	if m.address == "" {
		return m.reportOffline(now)
	}
	return nil
}

// scheduleNextDialRound counts the current pass through all servers as failed. It schedules the next pass for
// the delay d after the first server may be dialed again.
func (m *stateMachine) scheduleNextDialRound(now time.Time, d time.Duration) {
	m.failedDialRounds++
	if m.dialRoundTimedOut {
		m.timedOutDialRounds++
	}
	m.phase = phaseBackoff
	m.nextDialRoundAt = m.picker.nextDialRoundAt(now).Add(d)
}

func (m *stateMachine) handleConnectAccepted(now time.Time, e connectAcceptedEvent) []any {
	if _, ok := m.addressByAttemptID[e.attemptID]; !ok {
		return []any{discardSessionAction{}}
	}
	m.forgetAttempt(e.attemptID)
	// After late answers, any server that accepts the client will do. It has taken the session from the late
	// connection, so only the new one can renew the lease.
	if !errors.Is(m.disconnectErr, ErrLate) && m.sameServerRedials < maxSameServerRedials && m.picker.shouldAvoid(now, e.address, e.serverName) {
		// The address belongs to a Service, which has routed the client back to the server that it left.
		m.sameServerRedials++
		m.picker.applyHints(now, e.address, e.hints)
		m.picker.allowRetry(e.address)
		return append([]any{discardSessionAction{}}, m.dialNextServer(now)...)
	}
	if m.lateConn != nil && !m.isSameServer(e) {
		m.expectOwnTakeover(now.Add(m.silenceLimit() + duplicateConnectWindow))
	}
	out := append(m.closeLateConn(), activateSessionAction{})
	if cancelled := m.cancelConnectAttempts(); cancelled != nil {
		m.expectOwnTakeover(now.Add(duplicateConnectWindow))
		out = append(out, cancelled...)
	}

	kind, previous, reason, cause := Connected, m.serverNameOrAddress(), m.disconnectReason, m.disconnectErr
	if m.address != "" && !m.isSameServer(e) {
		kind = Moved
		m.moves.recordMove(now)
	}
	m.address, m.serverName, m.connectedAt = e.address, e.serverName, now
	m.recordOnline(now)
	m.picker.applyHints(now, e.address, e.hints)

	m.intervalPolicy.onConnected(now, e.serverKeepAliveSeconds)
	m.heartbeats = heartbeatTracker{
		intervalPolicy: &m.intervalPolicy, idleStats: &m.idleStats, maxMisses: m.cfg.Misses << m.consecutiveSlowServers,
		rtt: rttEstimator{minTimeout: m.cfg.MinAckTimeout, maxTimeout: m.cfg.AckTimeout}, silenceLimit: m.silenceLimit(),
	}
	m.heartbeats.start(now, m.rnd)
	if previous != "" {
		m.heartbeats.scheduleEarlyHeartbeat(now)
	}
	m.keepAliveInterval = time.Duration(m.intervalPolicy.secondsKnownToServer) * time.Second

	notify := m.newEmitEventAction(now, kind, reason, cause)
	notify.event.Previous = previous
	out = append(out, notify, pingAction{}, setTCPTimeoutsAction{m.keepAliveInterval})
	return append(out, m.sendIntervalIfChanged(now)...)
}

// recordOnline ends the search for a server.
func (m *stateMachine) recordOnline(now time.Time) {
	m.phase = phaseOnline
	m.disconnectReason, m.disconnectErr, m.lastErr, m.reportOfflineAt, m.hasReportedOffline = "", nil, nil, time.Time{}, false
	m.picker.markConnected(now, m.address, m.serverName)
}

// isSameServer reports whether e is from the previous server. It compares names if both are known, and
// addresses otherwise.
func (m *stateMachine) isSameServer(e connectAcceptedEvent) bool {
	if m.serverName != "" && e.serverName != "" {
		return m.serverName == e.serverName
	}
	return m.address == e.address
}

func (m *stateMachine) handleConnectFailed(now time.Time, e connectFailedEvent) []any {
	if _, ok := m.addressByAttemptID[e.attemptID]; !ok {
		return nil
	}
	if m.lateConn != nil && m.hasSentConnect[e.attemptID] && e.connackTimedOut {
		m.expectOwnTakeover(now.Add(m.silenceLimit() + duplicateConnectWindow))
	}
	m.forgetAttempt(e.attemptID)
	m.lastErr = e.err
	m.dialRoundTimedOut = m.dialRoundTimedOut || e.connackTimedOut
	if e.isLocalError {
		return append(m.cancelConnectAttempts(), m.handleAllDialsFailed(now)...)
	}
	m.picker.applyHints(now, e.address, e.hints)
	var refusal *Refusal
	switch isRefusal := errors.As(e.err, &refusal); {
	case isRefusal && refusal.appliesToAllServers():
		// Back off for a random time between half of MaxBackoff and MaxBackoff, so that the clients don't all
		// retry at once.
		m.picker.markFailed(now, e.address)
		out := m.cancelConnectAttempts()
		m.scheduleNextDialRound(now, m.cfg.MaxBackoff-jitteredBackoff(m.rnd, m.cfg.MaxBackoff/2, m.cfg.MaxBackoff/2, 0))
		if m.address == "" {
			out = append(out, m.reportOffline(now)...)
		}
		return out
	case isRefusal && refusal.isServerBusy():
		m.picker.markBusy(now, e.address)
	default:
		m.picker.markFailed(now, e.address)
	}
	return m.dialNextServer(now)
}

// newEmitEventAction returns the action that reports an Event about the current or last server.
func (m *stateMachine) newEmitEventAction(now time.Time, k Kind, reason string, err error) emitEventAction {
	return emitEventAction{Event{Kind: k, At: now, Address: m.address, Server: m.serverName, Reason: reason, Err: err}}
}

// serverNameOrAddress identifies the current or last server.
func (m *stateMachine) serverNameOrAddress() string {
	if m.serverName != "" {
		return m.serverName
	}
	return m.address
}
