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
	cfg        Config // with defaults
	rnd        *rand.Rand
	phase      connPhase
	servers    serverPicker
	intervals  intervalPolicy
	heartbeats heartbeatTracker
	idleStats  idleStats

	attemptAddresses map[int]string // running attempts, by ID
	lastAttemptID    int
	nextAttemptAt    time.Time // zero: only after an attempt has failed
	redials          int       // in this round
	ownTakeoverUntil time.Time // end of the ownTakeoverWindow

	failedRounds int // rounds without a lasting connection
	// timedOutRounds counts the failed rounds in which a server accepted a TCP connection, but then didn't
	// answer in time.
	timedOutRounds  int
	roundHadTimeout bool      // the same happened in the current round
	retryAt         time.Time // when the next round starts

	// The current server. While the client isn't connected, the last one.
	address, server string
	connectedAt     time.Time
	keepAlive       time.Duration
	// consecutiveLateServers counts servers in a row that were late soon after they had accepted the client.
	// The network, the client itself or all servers are then probably slow, and leaving again makes it worse.
	// Each of these servers therefore doubles the misses that the next one gets, until a server has kept the
	// client for AvoidFor.
	consecutiveLateServers int

	// leaveReason and leaveCause explain why the client left the last server. The client sends the reason to
	// the next server. Both are empty while connected, and before the first connection.
	leaveReason        string
	leaveCause         error
	lastErr            error     // the latest error since the client left
	reportOfflineAt    time.Time // zero: reported already, or never connected
	hasReportedOffline bool
}

func newStateMachine(cfg Config, rnd *rand.Rand) *stateMachine {
	return &stateMachine{
		cfg: cfg, rnd: rnd, servers: newServerPicker(cfg.Servers, cfg.AvoidFor, cfg.Exclude),
		intervals: newIntervalPolicy(cfg), idleStats: idleStats{isEnabled: cfg.Place.Network != ""}, attemptAddresses: map[int]string{},
	}
}

// step handles an event. It ignores events that come too late for the current phase.
func (c *stateMachine) step(now time.Time, event any) []any {
	switch e := event.(type) {
	case startEvent:
		if c.phase == phaseNotStarted {
			return c.dialNextServer(now)
		}
	case tickEvent:
		return c.tick(now, e.ackState)
	case acceptedEvent:
		return c.handleAccepted(now, e)
	case connectFailedEvent:
		return c.handleConnectFailed(now, e)
	case networkChangedEvent:
		return c.handleNetworkChange(now, e.network)
	case placeChangedEvent:
		c.idleStats = idleStats{isEnabled: e.Network != ""}
	}
	if c.phase == phaseOnline {
		return c.stepOnline(now, event)
	}
	switch e := event.(type) {
	case foregroundEvent:
		c.intervals.setForeground(now, e.isForeground)
	case wakeEvent:
		if c.phase == phaseBackoff {
			c.resetRound()
			return c.dialNextServer(now)
		}
	}
	return nil
}

// stepOnline handles an event while the client is connected.
func (c *stateMachine) stepOnline(now time.Time, event any) []any {
	switch e := event.(type) {
	case packetEvent:
		if !e.heartbeatSentAt.IsZero() && !c.heartbeats.dropSentBefore(e.heartbeatSentAt) {
			return nil
		}
		c.heartbeats.recordReceive(now, e.isPingResp, c.rnd)
		return c.declareIntervalIfChanged(now)
	case heartbeatPublishedEvent:
		c.heartbeats.recordSend(now, c.rnd, false)
	case intervalRefusedEvent:
		c.intervals.onIntervalRefused(now, e.keptSeconds)
		c.heartbeats.reschedule(c.rnd)
		return c.declareIntervalIfChanged(now)
	case connFailedEvent:
		c.heartbeats.recordConnEnd(now, false)
		return c.leaveServer(now, wire.LeaveReasonBroken, e.err)
	case disconnectEvent:
		c.heartbeats.recordConnEnd(now, true)
		return c.handleDisconnect(now, e)
	case moveRequestedEvent:
		c.heartbeats.recordConnEnd(now, true)
		return c.leaveServer(now, wire.LeaveReasonBroken, ErrMoved)
	case sessionLostEvent:
		c.heartbeats.recordConnEnd(now, true)
		return c.handleSessionLost(now)
	case tcpNeededEvent:
		c.heartbeats.recordConnEnd(now, true)
		return c.reconnectToSameServer(now, ReasonNeeded, nil)
	case wakeEvent:
		c.heartbeats.restartWithPing(now, c.rnd)
		return []any{pingAction{}}
	case foregroundEvent:
		c.intervals.setForeground(now, e.isForeground)
		if e.isForeground {
			c.heartbeats.restartWithPing(now, c.rnd)
			return append([]any{pingAction{}}, c.declareIntervalIfChanged(now)...)
		}
		c.heartbeats.reschedule(c.rnd)
		return c.declareIntervalIfChanged(now)
	}
	return nil
}

// declareIntervalIfChanged returns the actions that send a changed interval to the server.
func (c *stateMachine) declareIntervalIfChanged(now time.Time) []any {
	s, ok := c.intervals.intervalToDeclare()
	if !ok {
		return nil
	}
	previous := c.intervals.declaredSeconds
	c.intervals.declaredSeconds = s
	c.keepAlive = time.Duration(s) * time.Second
	c.heartbeats.recordSend(now, c.rnd, false)
	return []any{declareIntervalAction{s, previous}, setTCPTimeoutsAction{c.keepAlive}}
}

// nextWakeup returns when step must be called next. Zero: only after another event.
func (c *stateMachine) nextWakeup() time.Time {
	var at time.Time
	switch c.phase {
	case phaseOnline:
		return c.heartbeats.nextWakeup()
	case phaseBackoff:
		at = c.retryAt
	case phaseDialing:
		at = c.nextAttemptAt
	}
	if !c.reportOfflineAt.IsZero() && (at.IsZero() || c.reportOfflineAt.Before(at)) {
		at = c.reportOfflineAt
	}
	return at
}

// isAnswerOverdue reports whether the answer deadline has passed. The next tickEvent then needs the
// tcpAckState.
func (c *stateMachine) isAnswerOverdue(now time.Time) bool {
	return c.phase == phaseOnline && !c.heartbeats.answerDeadline.IsZero() && !now.Before(c.heartbeats.answerDeadline)
}

func (c *stateMachine) tick(now time.Time, ackState tcpAckState) []any {
	if c.phase == phaseOnline {
		if now.Sub(c.connectedAt) >= c.cfg.AvoidFor { // the server was fast for long enough: if it is late now, it is at fault
			c.consecutiveLateServers, c.heartbeats.maxMisses = 0, c.cfg.Misses
		}
		switch c.heartbeats.tick(now, c.rnd, ackState) {
		case decisionPing:
			out := []any{pingAction{}}
			if c.idleStats.isReportDue(now) {
				out = append(out, idleReportAction{c.idleStats.takeOutcomes(now)})
			}
			return out
		case decisionLate:
			return []any{c.newNotifyAction(now, Late, wire.LeaveReasonLate, ErrLate), pingAction{}}
		case decisionLeave:
			notify := c.newNotifyAction(now, Late, wire.LeaveReasonLate, ErrLate)
			if now.Sub(c.connectedAt) < c.cfg.AvoidFor {
				c.consecutiveLateServers = min(c.consecutiveLateServers+1, maxSlowdownDoublings)
			}
			if ackState == ackPending {
				// The network or the client may be at fault. The next server must not report
				// that this one was late.
				return append([]any{notify}, c.leaveServer(now, wire.LeaveReasonBroken, fmt.Errorf("%w, and its kernel hasn't acknowledged the heartbeats", ErrLate))...)
			}
			return append([]any{notify}, c.leaveServer(now, wire.LeaveReasonLate, ErrLate)...)
		}
		return nil
	}
	var out []any
	if !c.reportOfflineAt.IsZero() && !now.Before(c.reportOfflineAt) {
		out = c.reportOffline(now)
	}
	switch {
	case c.phase == phaseBackoff && !now.Before(c.retryAt):
		c.resetRound()
		out = append(out, c.dialNextServer(now)...)
	case c.phase == phaseDialing && !c.nextAttemptAt.IsZero() && !now.Before(c.nextAttemptAt):
		out = append(out, c.dialNextServer(now)...)
	}
	return out
}

func (c *stateMachine) resetRound() {
	c.servers.startRound()
	c.redials, c.roundHadTimeout = 0, false
}

// dialNextServer starts an attempt to connect to the next address of this round. If there is none and no
// attempt is running, the round is over.
func (c *stateMachine) dialNextServer(now time.Time) []any {
	c.nextAttemptAt = time.Time{}
	if len(c.attemptAddresses) >= maxParallelAttempts {
		return nil
	}
	address, ok := c.servers.pickNext(now, c.rnd)
	if !ok {
		if len(c.attemptAddresses) > 0 {
			return nil
		}
		return c.endRound(now)
	}
	stagger := min(attemptStagger, max(2*c.cfg.AckTimeout, time.Second))
	// If servers accept connections but don't answer in time, or the last ones were late, all of them are
	// probably busy. More parallel attempts would keep them busy.
	stagger <<= min(max(c.timedOutRounds, c.consecutiveLateServers), maxSlowdownDoublings)
	c.phase = phaseDialing
	c.lastAttemptID++
	c.attemptAddresses[c.lastAttemptID] = address
	if len(c.attemptAddresses) < maxParallelAttempts {
		c.nextAttemptAt = now.Add(stagger)
	}
	d := dialAction{attemptID: c.lastAttemptID, address: address, timeout: maxParallelAttempts * stagger, keepAlive: c.intervals.requestKeepAlive()}
	if shouldReportLeaveReason(c.leaveReason) {
		d.leftServer = c.address + " " + c.leaveReason
	}
	return []any{d}
}

// shouldReportLeaveReason reports whether the next server must learn why the client left the last one.
func shouldReportLeaveReason(reason string) bool {
	return reason != "" && reason != ReasonNetwork && reason != ReasonNeeded && reason != ReasonRefused
}

func (c *stateMachine) endRound(now time.Time) []any {
	c.scheduleNextRound(now, jitteredBackoff(c.rnd, c.cfg.MinBackoff, c.cfg.MaxBackoff, c.failedRounds))
	if c.address == "" {
		return c.reportOffline(now)
	}
	return nil
}

// scheduleNextRound counts the current round as failed. The next one starts d after a server becomes
// available.
func (c *stateMachine) scheduleNextRound(now time.Time, d time.Duration) {
	c.failedRounds++
	if c.roundHadTimeout {
		c.timedOutRounds++
	}
	c.phase = phaseBackoff
	c.retryAt = c.servers.nextRoundAt(now).Add(d)
}

// cancelAttempts cancels all running attempts.
func (c *stateMachine) cancelAttempts() []any {
	if len(c.attemptAddresses) == 0 {
		return nil
	}
	clear(c.attemptAddresses)
	return []any{cancelAttemptsAction{}}
}

func (c *stateMachine) handleAccepted(now time.Time, e acceptedEvent) []any {
	if _, ok := c.attemptAddresses[e.attemptID]; !ok {
		return []any{discardSessionAction{}}
	}
	delete(c.attemptAddresses, e.attemptID)
	if c.redials < maxRedials && c.servers.shouldAvoid(now, e.address, e.server) {
		// The shared address has led back to the server that the client has left.
		c.redials++
		c.servers.applyHints(now, e.address, e.hints)
		c.servers.allowRetry(e.address)
		return append([]any{discardSessionAction{}}, c.dialNextServer(now)...)
	}
	out := []any{adoptSessionAction{}}
	if cancelled := c.cancelAttempts(); cancelled != nil {
		c.ownTakeoverUntil = now.Add(ownTakeoverWindow)
		out = append(out, cancelled...)
	}

	kind, previous, reason, cause := Connected, c.serverNameOrAddress(), c.leaveReason, c.leaveCause
	if c.address != "" && !c.isSameServer(e) {
		kind = Moved
	}
	c.phase, c.address, c.server, c.connectedAt = phaseOnline, e.address, e.server, now
	c.leaveReason, c.leaveCause, c.lastErr, c.reportOfflineAt, c.hasReportedOffline = "", nil, nil, time.Time{}, false
	c.servers.markConnected(now, e.address, e.server)
	c.servers.applyHints(now, e.address, e.hints)

	c.intervals.onConnected(now, e.keepAlive)
	c.heartbeats = heartbeatTracker{
		intervals: &c.intervals, idleStats: &c.idleStats, maxMisses: c.cfg.Misses << c.consecutiveLateServers,
		rtt: rttEstimator{minTimeout: c.cfg.MinAckTimeout, maxTimeout: c.cfg.AckTimeout},
	}
	c.heartbeats.start(now, c.rnd)
	if previous != "" {
		c.heartbeats.scheduleConfirmation(now)
	}
	c.keepAlive = time.Duration(c.intervals.declaredSeconds) * time.Second

	notify := c.newNotifyAction(now, kind, reason, cause)
	notify.event.Previous = previous
	out = append(out, notify, pingAction{}, setTCPTimeoutsAction{c.keepAlive})
	return append(out, c.declareIntervalIfChanged(now)...)
}

// isSameServer reports whether e is from the previous server. It compares names if both are known, and
// addresses otherwise.
func (c *stateMachine) isSameServer(e acceptedEvent) bool {
	if c.server != "" && e.server != "" {
		return c.server == e.server
	}
	return c.address == e.address
}

func (c *stateMachine) handleConnectFailed(now time.Time, e connectFailedEvent) []any {
	if _, ok := c.attemptAddresses[e.attemptID]; !ok {
		return nil
	}
	delete(c.attemptAddresses, e.attemptID)
	c.lastErr = e.err
	c.roundHadTimeout = c.roundHadTimeout || e.connackTimedOut
	if e.isLocalError {
		return append(c.cancelAttempts(), c.endRound(now)...)
	}
	c.servers.applyHints(now, e.address, e.hints)
	var refusal *Refusal
	switch isRefusal := errors.As(e.err, &refusal); {
	case isRefusal && refusal.appliesToAllServers():
		// Wait for about MaxBackoff, at random, so that not all clients return at once.
		c.servers.markFailed(now, e.address)
		out := c.cancelAttempts()
		c.scheduleNextRound(now, c.cfg.MaxBackoff-jitteredBackoff(c.rnd, c.cfg.MaxBackoff/2, c.cfg.MaxBackoff/2, 0))
		if c.address == "" {
			out = append(out, c.reportOffline(now)...)
		}
		return out
	case isRefusal && refusal.isServerBusy():
		c.servers.markBusy(now, e.address)
	default:
		c.servers.markFailed(now, e.address)
	}
	return c.dialNextServer(now)
}

// newNotifyAction returns the action that reports an Event about the current or last server.
func (c *stateMachine) newNotifyAction(now time.Time, k Kind, reason string, err error) notifyAction {
	return notifyAction{Event{Kind: k, At: now, Address: c.address, Server: c.server, Reason: reason, Err: err}}
}

// serverNameOrAddress identifies the current or last server.
func (c *stateMachine) serverNameOrAddress() string {
	if c.server != "" {
		return c.server
	}
	return c.address
}
