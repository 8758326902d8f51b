package client

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

type connPhase int

const (
	phaseNotStarted connPhase = iota
	phaseBackoff              // waiting for the next round, until retryAt
	phaseDialing
	phaseOnline
)

const (
	// maxParallelAttempts is how many attempts to connect run at the same time. The next one starts after
	// attemptStagger. Both values are those of Tencent's Mars.
	maxParallelAttempts = 3
	attemptStagger      = 2500 * time.Millisecond
	// maxRedials is how often per round the client dials again if the address of a Service leads back to the
	// server that it has just left. After that, the client stays on that server.
	maxRedials = 3
	// ownTakeoverWindow starts when one of several parallel attempts succeeds. If the server reports a
	// session takeover within it, the cause was probably a late attempt of this client.
	ownTakeoverWindow = 10 * time.Second
	// maxSlowdownDoublings limits how often slow servers double the allowed misses and the time between
	// attempts.
	maxSlowdownDoublings = 2
)

// stateMachine makes all decisions of the client, without I/O. step takes an event and returns the actions,
// in order. nextWakeup returns when step must be called with a tickEvent.
type stateMachine struct {
	cfg        Config // with defaults applied
	rnd        *rand.Rand
	phase      connPhase
	picker     serverPicker
	intervals  intervalPolicy
	heartbeats heartbeatTracker
	idleStats  idleStats

	attemptAddresses map[int]string // addresses of the running attempts, by attempt ID
	lastAttemptID    int
	nextAttemptAt    time.Time // zero: start the next attempt only when one fails
	redials          int       // redials in this round; see maxRedials
	ownTakeoverUntil time.Time // end of the ownTakeoverWindow

	failedRounds int // rounds without a lasting connection
	// timedOutRounds counts the failed rounds in which a server accepted a TCP connection, but then didn't
	// answer in time.
	timedOutRounds  int
	roundHadTimeout bool      // the current round had such a timeout; see timedOutRounds
	retryAt         time.Time // when the next round starts

	// address and server (the name) identify the current server, or the last one while the client isn't
	// connected.
	address, server string
	connectedAt     time.Time
	keepAlive       time.Duration
	// consecutiveLateServers counts servers in a row that were late soon after they had accepted the client.
	// The network, the client itself or all servers are then probably slow, and moving again makes things
	// worse. Each such server therefore doubles the misses that the client allows the next one, until a
	// connection has lasted for AvoidFor.
	consecutiveLateServers int

	// leaveReason and leaveCause explain why the client left the last server. The client sends the reason to
	// the next server. Both are empty while connected, and before the first connection.
	leaveReason        string
	leaveCause         error
	lastErr            error     // the latest error since the client left
	reportOfflineAt    time.Time // when to report Offline; zero: already reported, or never connected
	hasReportedOffline bool
}

func newStateMachine(cfg Config, rnd *rand.Rand) *stateMachine {
	return &stateMachine{
		cfg: cfg, rnd: rnd, picker: newServerPicker(cfg.Servers, cfg.AvoidFor, cfg.Exclude),
		intervals: newIntervalPolicy(cfg), idleStats: idleStats{isEnabled: cfg.Place.Network != ""}, attemptAddresses: map[int]string{},
	}
}

// step handles an event. It ignores events that come too late for the current phase.
func (m *stateMachine) step(now time.Time, event any) []any {
	switch e := event.(type) {
	case startEvent:
		if m.phase == phaseNotStarted {
			return m.dialNextServer(now)
		}
	case tickEvent:
		return m.tick(now, e.ackState)
	case acceptedEvent:
		return m.handleAccepted(now, e)
	case connectFailedEvent:
		return m.handleConnectFailed(now, e)
	case networkChangedEvent:
		return m.handleNetworkChange(now, e.network)
	case placeChangedEvent:
		m.idleStats = idleStats{isEnabled: e.Network != ""}
	}
	if m.phase == phaseOnline {
		return m.stepOnline(now, event)
	}
	switch e := event.(type) {
	case foregroundEvent:
		m.intervals.setForeground(now, e.isForeground)
	case wakeEvent:
		if m.phase == phaseBackoff {
			m.resetRound()
			return m.dialNextServer(now)
		}
	}
	return nil
}

// stepOnline handles an event while the client is connected.
func (m *stateMachine) stepOnline(now time.Time, event any) []any {
	switch e := event.(type) {
	case packetEvent:
		if !e.heartbeatSentAt.IsZero() && !m.heartbeats.dropSentBefore(e.heartbeatSentAt) {
			return nil
		}
		m.heartbeats.recordReceive(now, e.isPingResp, m.rnd)
		return m.declareIntervalIfChanged(now)
	case heartbeatPublishedEvent:
		m.heartbeats.recordSend(now, m.rnd, false)
	case intervalRefusedEvent:
		m.intervals.onIntervalRefused(now, e.keptSeconds)
		m.heartbeats.reschedule(m.rnd)
		return m.declareIntervalIfChanged(now)
	case connFailedEvent:
		m.heartbeats.recordConnEnd(now, false)
		return m.leaveServer(now, wire.LeaveReasonBroken, e.err)
	case disconnectEvent:
		m.heartbeats.recordConnEnd(now, true)
		return m.handleDisconnect(now, e)
	case moveRequestedEvent:
		m.heartbeats.recordConnEnd(now, true)
		return m.leaveServer(now, wire.LeaveReasonBroken, ErrMoved)
	case sessionLostEvent:
		m.heartbeats.recordConnEnd(now, true)
		return m.handleSessionLost(now)
	case tcpNeededEvent:
		m.heartbeats.recordConnEnd(now, true)
		return m.reconnectToSameServer(now, ReasonNeeded, nil)
	case wakeEvent:
		m.heartbeats.restartWithPing(now, m.rnd)
		return []any{pingAction{}}
	case foregroundEvent:
		m.intervals.setForeground(now, e.isForeground)
		if e.isForeground {
			m.heartbeats.restartWithPing(now, m.rnd)
			return append([]any{pingAction{}}, m.declareIntervalIfChanged(now)...)
		}
		m.heartbeats.reschedule(m.rnd)
		return m.declareIntervalIfChanged(now)
	}
	return nil
}

// declareIntervalIfChanged returns the actions that send a changed interval to the server.
func (m *stateMachine) declareIntervalIfChanged(now time.Time) []any {
	s, ok := m.intervals.intervalToDeclare()
	if !ok {
		return nil
	}
	previous := m.intervals.declaredSeconds
	m.intervals.declaredSeconds = s
	m.keepAlive = time.Duration(s) * time.Second
	m.heartbeats.recordSend(now, m.rnd, false)
	return []any{declareIntervalAction{s, previous}, setTCPTimeoutsAction{m.keepAlive}}
}

// nextWakeup returns when step must be called next. Zero: only after another event.
func (m *stateMachine) nextWakeup() time.Time {
	var at time.Time
	switch m.phase {
	case phaseOnline:
		return m.heartbeats.nextWakeup()
	case phaseBackoff:
		at = m.retryAt
	case phaseDialing:
		at = m.nextAttemptAt
	}
	if !m.reportOfflineAt.IsZero() && (at.IsZero() || m.reportOfflineAt.Before(at)) {
		at = m.reportOfflineAt
	}
	return at
}

// isAnswerOverdue reports whether the answer deadline has passed. The next tickEvent then needs the
// tcpAckState.
func (m *stateMachine) isAnswerOverdue(now time.Time) bool {
	return m.phase == phaseOnline && !m.heartbeats.answerDeadline.IsZero() && !now.Before(m.heartbeats.answerDeadline)
}

func (m *stateMachine) tick(now time.Time, ackState tcpAckState) []any {
	if m.phase == phaseOnline {
		if now.Sub(m.connectedAt) >= m.cfg.AvoidFor { // the connection has lasted, so restore the normal limit of misses
			m.consecutiveLateServers, m.heartbeats.maxMisses = 0, m.cfg.Misses
		}
		switch m.heartbeats.tick(now, m.rnd, ackState) {
		case decisionPing:
			out := []any{pingAction{}}
			if m.idleStats.isReportDue(now) {
				out = append(out, idleReportAction{m.idleStats.takeOutcomes(now)})
			}
			return out
		case decisionLate:
			return []any{m.newNotifyAction(now, Late, wire.LeaveReasonLate, ErrLate), pingAction{}}
		case decisionLeave:
			notify := m.newNotifyAction(now, Late, wire.LeaveReasonLate, ErrLate)
			if now.Sub(m.connectedAt) < m.cfg.AvoidFor {
				m.consecutiveLateServers = min(m.consecutiveLateServers+1, maxSlowdownDoublings)
			}
			if ackState == ackPending {
				// The network or the client may be at fault, so the reason is "broken". With "late", the next
				// server would report evidence against this one.
				return append([]any{notify}, m.leaveServer(now, wire.LeaveReasonBroken, fmt.Errorf("%w, and its kernel hasn't acknowledged the heartbeats", ErrLate))...)
			}
			return append([]any{notify}, m.leaveServer(now, wire.LeaveReasonLate, ErrLate)...)
		}
		return nil
	}
	var out []any
	if !m.reportOfflineAt.IsZero() && !now.Before(m.reportOfflineAt) {
		out = m.reportOffline(now)
	}
	switch {
	case m.phase == phaseBackoff && !now.Before(m.retryAt):
		m.resetRound()
		out = append(out, m.dialNextServer(now)...)
	case m.phase == phaseDialing && !m.nextAttemptAt.IsZero() && !now.Before(m.nextAttemptAt):
		out = append(out, m.dialNextServer(now)...)
	}
	return out
}

func (m *stateMachine) resetRound() {
	m.picker.startRound()
	m.redials, m.roundHadTimeout = 0, false
}

// dialNextServer starts an attempt to connect to the next address of this round. If there is none and no
// attempt is running, the round is over.
func (m *stateMachine) dialNextServer(now time.Time) []any {
	m.nextAttemptAt = time.Time{}
	if len(m.attemptAddresses) >= maxParallelAttempts {
		return nil
	}
	address, ok := m.picker.pickNext(now, m.rnd)
	if !ok {
		if len(m.attemptAddresses) > 0 {
			return nil
		}
		return m.endRound(now)
	}
	stagger := min(attemptStagger, max(2*m.cfg.AckTimeout, time.Second))
	// If servers accept connections but don't answer in time, or recent servers were late, all of them are
	// probably busy. More parallel attempts would keep them busy, so wait longer between attempts.
	stagger <<= min(max(m.timedOutRounds, m.consecutiveLateServers), maxSlowdownDoublings)
	m.phase = phaseDialing
	m.lastAttemptID++
	m.attemptAddresses[m.lastAttemptID] = address
	if len(m.attemptAddresses) < maxParallelAttempts {
		m.nextAttemptAt = now.Add(stagger)
	}
	d := dialAction{attemptID: m.lastAttemptID, address: address, timeout: maxParallelAttempts * stagger, keepAlive: m.intervals.requestKeepAlive()}
	if shouldReportLeaveReason(m.leaveReason) {
		d.leftServer = m.address + " " + m.leaveReason
	}
	return []any{d}
}

// shouldReportLeaveReason reports whether the next server must learn why the client left the last one.
func shouldReportLeaveReason(reason string) bool {
	return reason != "" && reason != ReasonNetwork && reason != ReasonNeeded && reason != ReasonRefused
}

func (m *stateMachine) endRound(now time.Time) []any {
	m.scheduleNextRound(now, jitteredBackoff(m.rnd, m.cfg.MinBackoff, m.cfg.MaxBackoff, m.failedRounds))
	if m.address == "" {
		return m.reportOffline(now)
	}
	return nil
}

// scheduleNextRound counts the current round as failed. The next one starts d after a server becomes
// available.
func (m *stateMachine) scheduleNextRound(now time.Time, d time.Duration) {
	m.failedRounds++
	if m.roundHadTimeout {
		m.timedOutRounds++
	}
	m.phase = phaseBackoff
	m.retryAt = m.picker.nextRoundAt(now).Add(d)
}

// cancelAttempts cancels all running attempts.
func (m *stateMachine) cancelAttempts() []any {
	if len(m.attemptAddresses) == 0 {
		return nil
	}
	clear(m.attemptAddresses)
	return []any{cancelAttemptsAction{}}
}

func (m *stateMachine) handleAccepted(now time.Time, e acceptedEvent) []any {
	if _, ok := m.attemptAddresses[e.attemptID]; !ok {
		return []any{discardSessionAction{}}
	}
	delete(m.attemptAddresses, e.attemptID)
	if m.redials < maxRedials && m.picker.shouldAvoid(now, e.address, e.server) {
		// The address belongs to a Service, which has routed the client back to the server that it left.
		m.redials++
		m.picker.applyHints(now, e.address, e.hints)
		m.picker.allowRetry(e.address)
		return append([]any{discardSessionAction{}}, m.dialNextServer(now)...)
	}
	out := []any{adoptSessionAction{}}
	if cancelled := m.cancelAttempts(); cancelled != nil {
		m.ownTakeoverUntil = now.Add(ownTakeoverWindow)
		out = append(out, cancelled...)
	}

	kind, previous, reason, cause := Connected, m.serverNameOrAddress(), m.leaveReason, m.leaveCause
	if m.address != "" && !m.isSameServer(e) {
		kind = Moved
	}
	m.phase, m.address, m.server, m.connectedAt = phaseOnline, e.address, e.server, now
	m.leaveReason, m.leaveCause, m.lastErr, m.reportOfflineAt, m.hasReportedOffline = "", nil, nil, time.Time{}, false
	m.picker.markConnected(now, e.address, e.server)
	m.picker.applyHints(now, e.address, e.hints)

	m.intervals.onConnected(now, e.keepAlive)
	m.heartbeats = heartbeatTracker{
		intervals: &m.intervals, idleStats: &m.idleStats, maxMisses: m.cfg.Misses << m.consecutiveLateServers,
		rtt: rttEstimator{minTimeout: m.cfg.MinAckTimeout, maxTimeout: m.cfg.AckTimeout},
	}
	m.heartbeats.start(now, m.rnd)
	if previous != "" {
		m.heartbeats.scheduleConfirmation(now)
	}
	m.keepAlive = time.Duration(m.intervals.declaredSeconds) * time.Second

	notify := m.newNotifyAction(now, kind, reason, cause)
	notify.event.Previous = previous
	out = append(out, notify, pingAction{}, setTCPTimeoutsAction{m.keepAlive})
	return append(out, m.declareIntervalIfChanged(now)...)
}

// isSameServer reports whether e is from the previous server. It compares names if both are known, and
// addresses otherwise.
func (m *stateMachine) isSameServer(e acceptedEvent) bool {
	if m.server != "" && e.server != "" {
		return m.server == e.server
	}
	return m.address == e.address
}

func (m *stateMachine) handleConnectFailed(now time.Time, e connectFailedEvent) []any {
	if _, ok := m.attemptAddresses[e.attemptID]; !ok {
		return nil
	}
	delete(m.attemptAddresses, e.attemptID)
	m.lastErr = e.err
	m.roundHadTimeout = m.roundHadTimeout || e.connackTimedOut
	if e.isLocalError {
		return append(m.cancelAttempts(), m.endRound(now)...)
	}
	m.picker.applyHints(now, e.address, e.hints)
	var refusal *Refusal
	switch isRefusal := errors.As(e.err, &refusal); {
	case isRefusal && refusal.appliesToAllServers():
		// Wait for about MaxBackoff, at random, so that not all clients return at once.
		m.picker.markFailed(now, e.address)
		out := m.cancelAttempts()
		m.scheduleNextRound(now, m.cfg.MaxBackoff-jitteredBackoff(m.rnd, m.cfg.MaxBackoff/2, m.cfg.MaxBackoff/2, 0))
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

// newNotifyAction returns the action that reports an Event about the current or last server.
func (m *stateMachine) newNotifyAction(now time.Time, k Kind, reason string, err error) notifyAction {
	return notifyAction{Event{Kind: k, At: now, Address: m.address, Server: m.server, Reason: reason, Err: err}}
}

// serverNameOrAddress identifies the current or last server.
func (m *stateMachine) serverNameOrAddress() string {
	if m.server != "" {
		return m.server
	}
	return m.address
}
