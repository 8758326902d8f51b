package prober

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// halfCloseAfter is how long a request may be unanswered before the probe shuts down its sending side of
	// the TCP connection. If the application has lost the request but still watches the connection, it then closes
	// the connection, and the probe can try again.
	halfCloseAfter = 5 * time.Second
	// minRequestTimeout is the initial time that a request may be unanswered before the probe sends another
	// one in parallel. The timeout doubles each time that it expires, because every abandoned connection
	// occupies a slot in the application's accept queue that a client could use.
	minRequestTimeout = 30 * time.Second
	// unansweredCloseThreshold is the number of consecutive connections that the pod must close without an
	// answer before the probe reports that it is misconfigured.
	unansweredCloseThreshold = 2
	// maxRequestJitter is the longest random delay of a request on a new connection. Without jitter, probes could
	// stay in phase with a periodic load, and find the pod always busy or always idle.
	maxRequestJitter = 200 * time.Millisecond
)

var serviceDialer = net.Dialer{Timeout: probe.DialTimeout, KeepAliveConfig: tcpKeepAlive, Control: delayHandshakeAck}

// serviceProbeDriver probes a pod that isn't a heartbeat server. Like a new client, it opens a connection
// for each request and closes it after the answer, because in many applications an open connection occupies a
// worker. If the Protocol multiplexes requests, the driver also keeps one persistent connection, which
// carries half of the requests, unless it has a RareSchedule.
//
// While a request is unanswered, the driver normally sends no other, because more connections would fill the
// application's accept queue and keep clients out. A slow pod gets fewer requests: see probe.Evidence.Backoff.
type serviceProbeDriver struct {
	*Prober
	// Only the simulator changes source and startConn. startConn sets the connection's cancel.
	source    *timing.Source
	startConn func(context.Context, *serviceConn)

	dialCount                   int
	persistentConn              *serviceConn   // nil if there is no persistent connection
	singleRequestConns          []*serviceConn // oldest first; normally at most one, but two after a request has timed out
	nextPersistentRequestAt     time.Time
	nextNewConnAt               time.Time
	newConnJitter               time.Duration // the random part of nextNewConnAt
	isNewConnPostponed          bool          // a new connection was due during a backoff or an unanswered request
	requestTimeout              time.Duration // how long to wait for an answer before a second request is sent in parallel
	consecutiveUnansweredCloses int
	lastDialAt                  time.Time
	isHurried                   bool // the driver has a RareSchedule, but now probes quickly
}

// serviceConn is one connection of a serviceProbeDriver. Its I/O happens in runConn, on a goroutine of its own.
type serviceConn struct {
	id                int
	dialedAt          time.Time
	lastRequestAt     time.Time
	cancel            context.CancelFunc
	sendRequestSignal chan struct{} // each value makes runConn send one more request
	conn              requestConn   // nil until it is connected
	isAwaitingPod     bool          // true while dialing or waiting for an answer
	hasPodAnswered    bool
	isHalfClosed      bool
}

// requestConn is an open connection: a byteCountingConn, except in the simulator.
type requestConn interface {
	recordStats(e *probe.Evidence, id int, now time.Time)
	closeWrite()
}

func (d *serviceProbeDriver) start(_ context.Context, now time.Time) {
	d.requestTimeout = d.baseRequestTimeout()
	d.nextNewConnAt = now.Add(d.cfg.IntervalOffset % d.dialInterval())
	if d.cfg.NextRequestAt != nil {
		d.nextNewConnAt = d.cfg.NextRequestAt(now)
	}
	if d.probesRarely() {
		d.nextNewConnAt = d.nextTurnAt(now)
	}
	if d.keepsConnection() {
		d.nextPersistentRequestAt = now.Add((d.cfg.IntervalOffset + d.cfg.Interval/2) % d.cfg.Interval)
	}
}

func (d *serviceProbeDriver) closeAll() { d.persistentConn, d.singleRequestConns = nil, nil } // Cancelling the context of Run closes the connections.

func (d *serviceProbeDriver) keepsConnection() bool {
	return d.cfg.Protocol.Multiplexes() && !d.probesRarely()
}

// dialInterval returns the time between two new connections.
func (d *serviceProbeDriver) dialInterval() time.Duration {
	if d.keepsConnection() {
		return d.cfg.Interval
	}
	return d.cfg.Interval / 2
}

// baseRequestTimeout returns the value of requestTimeout before any doubling.
func (d *serviceProbeDriver) baseRequestTimeout() time.Duration {
	return max(minRequestTimeout, 2*d.cfg.Limits.HangTimeout())
}

func (d *serviceProbeDriver) nextWakeup() time.Time {
	return timing.Earliest(d.nextNewConnAt, d.nextPersistentRequestAt)
}

func (d *serviceProbeDriver) tick(ctx context.Context, now time.Time) bool {
	for _, sc := range d.allConns() { // Refresh the TCP statistics, which the probe result is computed from.
		if sc.conn != nil {
			sc.conn.recordStats(d.evidence, sc.id, now)
		}
	}
	isRequestDue := false
	isBackingOff := d.cfg.NextRequestAt == nil && !d.isResting() && d.evidence.IsBackingOff(d.judgement.Result, now)
	if !d.nextPersistentRequestAt.IsZero() && !now.Before(d.nextPersistentRequestAt) {
		isRequestDue, d.nextPersistentRequestAt = true, nextTickAfter(d.nextPersistentRequestAt, now, d.cfg.Interval)
		switch {
		case isBackingOff:
		case d.persistentConn == nil:
			d.persistentConn = d.dial(ctx, now)
		case !d.persistentConn.isAwaitingPod:
			d.sendOnPersistentConn(d.persistentConn, now)
		}
	}
	if !now.Before(d.nextNewConnAt) {
		isRequestDue = true
		d.scheduleNewConn(now)
		d.isNewConnPostponed = isBackingOff || !d.makeRoomForNewConn(now)
		if !d.isNewConnPostponed {
			d.singleRequestConns = append(d.singleRequestConns, d.dial(ctx, now))
		}
	}
	for _, sc := range d.singleRequestConns {
		if sc.conn != nil && !sc.isHalfClosed && now.Sub(sc.dialedAt) >= max(halfCloseAfter, d.cfg.Limits.HangTimeout()) {
			sc.isHalfClosed = true
			sc.conn.closeWrite()
		}
	}
	return isRequestDue
}

// scheduleNewConn sets the time of the next request on a new connection.
func (d *serviceProbeDriver) scheduleNewConn(now time.Time) {
	if d.cfg.NextRequestAt != nil {
		d.nextNewConnAt = d.cfg.NextRequestAt(now)
		return
	}
	if d.isResting() { // The margin skips the present turn, even if the wall clock is slightly behind the timer.
		d.nextNewConnAt = d.nextTurnAt(now.Add(d.cfg.Rare.Interval / 2))
		return
	}
	tick := nextTickAfter(d.nextNewConnAt.Add(-d.newConnJitter), now, d.dialInterval())
	d.newConnJitter = d.source.DurationN(maxRequestJitter)
	d.nextNewConnAt = tick.Add(d.newConnJitter)
}

// makeRoomForNewConn reports whether the probe may open another connection for a single request. That is
// allowed if no such connection is open, or if the request on the newest one has timed out. After a timeout,
// it doubles the timeout, and closes the oldest connection if two are open.
func (d *serviceProbeDriver) makeRoomForNewConn(now time.Time) bool {
	n := len(d.singleRequestConns)
	if n == 0 {
		return true
	}
	if now.Sub(d.singleRequestConns[n-1].dialedAt) < d.requestTimeout {
		return false
	}
	d.requestTimeout *= 2
	if n > 1 {
		d.dropConn(d.singleRequestConns[0], now)
	}
	return true
}

func (d *serviceProbeDriver) allConns() []*serviceConn {
	if d.persistentConn == nil {
		return d.singleRequestConns
	}
	return append(slices.Clone(d.singleRequestConns), d.persistentConn)
}

func (d *serviceProbeDriver) sendOnPersistentConn(sc *serviceConn, now time.Time) {
	if d.recordRequest(sc, now) {
		sc.sendRequestSignal <- struct{}{}
	}
}

// recordRequest records a request that is about to be sent. It returns false if too many are unanswered.
func (d *serviceProbeDriver) recordRequest(sc *serviceConn, now time.Time) bool {
	if !d.evidence.RecordRequest(sc.id, probe.KindServiceRequest, 0, now) {
		return false
	}
	sc.isAwaitingPod, sc.lastRequestAt = true, now
	d.cfg.Metrics.requestsSent.Inc()
	return true
}

// dial starts to open a connection and to send a request on it.
func (d *serviceProbeDriver) dial(ctx context.Context, now time.Time) *serviceConn {
	if d.probesRarely() && now.Sub(d.lastDialAt) > d.cfg.Interval {
		d.evidence.RecordBreak(now)
	}
	d.dialCount, d.lastDialAt = d.dialCount+1, now
	sc := &serviceConn{id: d.dialCount, dialedAt: now, sendRequestSignal: make(chan struct{}, 1), isAwaitingPod: true}
	d.startConn(ctx, sc)
	return sc
}

func (d *serviceProbeDriver) startSocket(ctx context.Context, sc *serviceConn) {
	ctx, sc.cancel = context.WithCancel(ctx)
	d.wg.Go(func() { d.runConn(ctx, sc) })
}

// runConn dials a connection and sends the first request immediately, because an idle connection may already
// occupy a worker of the application. On the persistent connection, it then sends another request for each value
// on sc.sendRequestSignal.
func (d *serviceProbeDriver) runConn(ctx context.Context, sc *serviceConn) {
	conn, err := serviceDialer.DialContext(ctx, "tcp", d.cfg.Address)
	if err != nil {
		d.runInEventLoop(func(now time.Time) { d.handleDialError(sc, err, now) })
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	c, at := newByteCountingConn(conn), time.Now()
	d.runInEventLoop(func(time.Time) { d.handleConnected(sc, c, c.initialStats, at) }) // This only queues the callback on a buffered channel, so it doesn't delay the request.
	probeOnce, err := d.cfg.Protocol.Open(ctx, c)
	for {
		if err == nil {
			err = probeOnce(ctx)
		}
		at, result := time.Now(), err
		d.runInEventLoop(func(now time.Time) { d.handleResult(sc, result, at, now) })
		if _, isAppErr := errors.AsType[*ApplicationError](err); err != nil && !isAppErr || !d.cfg.Protocol.Multiplexes() {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-sc.sendRequestSignal:
			err = nil
		}
	}
}

// isTracked reports whether the driver still uses a connection. Late events can come from connections that it
// has dropped.
func (d *serviceProbeDriver) isTracked(sc *serviceConn) bool {
	return sc == d.persistentConn || slices.Contains(d.singleRequestConns, sc)
}

func (d *serviceProbeDriver) handleConnected(sc *serviceConn, c requestConn, initialStats probe.TCPStats, at time.Time) {
	if !d.isTracked(sc) {
		return
	}
	sc.conn = c
	d.evidence.RecordDial(sc.id, sc.dialedAt, at, probe.DialConnected, initialStats)
	d.cfg.Metrics.connectAttempts.WithLabelValues(dialOutcomeLabel(probe.DialConnected)).Inc()
	d.recordRequest(sc, at)
}

func (d *serviceProbeDriver) handleDialError(sc *serviceConn, err error, now time.Time) {
	if !d.isTracked(sc) {
		return
	}
	result := classifyDialError(err)
	d.cfg.Metrics.connectAttempts.WithLabelValues(dialOutcomeLabel(result)).Inc()
	d.cfg.Logger.Debug("Probe can't connect", "server", d.cfg.Pod, "error", err)
	// After a stall of this process, a dial can time out although the pod has accepted it.
	hasStalled := sc.dialedAt.Before(d.cfg.StallDetector.LastStallEnd())
	if result == probe.DialFailed && !hasStalled && d.isPersistentConnAlive(now) {
		d.evidence.RecordBlockedDial()
	} else {
		d.evidence.RecordDial(0, sc.dialedAt, now, result, probe.TCPStats{})
	}
	d.pace.RecordOutcome(probe.RequestNotConnected, now)
	d.untrackConn(sc)
}

// isPersistentConnAlive reports whether the pod's kernel still acknowledges packets on the persistent
// connection.
func (d *serviceProbeDriver) isPersistentConnAlive(now time.Time) bool {
	return d.persistentConn != nil && d.persistentConn.conn != nil && !d.evidence.IsTCPAckOverdue(d.persistentConn.id, probe.TCPAckTimeout, now) &&
		d.evidence.TimeSinceContact(now) < d.cfg.Interval+probe.DialTimeout
}

// handleResult processes the outcome of a request. err is what the ProbeFunc returned.
func (d *serviceProbeDriver) handleResult(sc *serviceConn, err error, endedAt, now time.Time) {
	if !d.isTracked(sc) {
		return
	}
	sc.isAwaitingPod = false
	appErr, isAppErr := errors.AsType[*ApplicationError](err)
	inconclusive, isInconclusive := errors.AsType[*probe.InconclusiveError](err)
	podAnswered := err == nil || isAppErr || isInconclusive && inconclusive.PodAnswered
	switch {
	case err == nil:
		if took, ok := d.evidence.RecordAnswer(sc.id, probe.KindServiceRequest, 0, d.cfg.Limits.MaxAnswerTime, endedAt); ok {
			d.cfg.Metrics.answerSeconds.Observe(took.Seconds())
		}
	case isAppErr:
		d.evidence.RecordApplicationError(sc.id, probe.KindServiceRequest, appErr.Status, endedAt)
	case isInconclusive && inconclusive.ConnClosed:
		d.cfg.Logger.Debug("Server ended a probe's connection", "server", d.cfg.Pod, "error", err)
		d.handleUnansweredClose(sc, inconclusive, endedAt, now)
	case isInconclusive && inconclusive.PodAnswered:
		d.evidence.RecordRejectedRequest(sc.id, inconclusive, d.cfg.Limits.MaxAnswerTime, endedAt)
	case isInconclusive:
		d.evidence.RecordInconclusive(inconclusive, endedAt)
	case errors.Is(err, errRetryLater):
	default:
		d.cfg.Logger.Debug("Probe failed", "server", d.cfg.Pod, "error", err)
	}
	d.recordOutcome(sc, podAnswered && !isAppErr, endedAt)
	if podAnswered {
		sc.hasPodAnswered, d.consecutiveUnansweredCloses = true, 0
	}
	if sc != d.persistentConn || err != nil && !isAppErr {
		d.dropConn(sc, now)
	}
	d.requestTimeout = d.baseRequestTimeout()
	if d.isNewConnPostponed && len(d.singleRequestConns) == 0 && d.cfg.NextRequestAt == nil && !d.isResting() {
		d.isNewConnPostponed, d.nextNewConnAt, d.newConnJitter = false, now, 0
	}
	if !podAnswered || sc == d.persistentConn {
		return
	}
	// The pod has answered a later request, so it must have lost the earlier ones. Drop their connections.
	for _, old := range slices.Clone(d.singleRequestConns) {
		if old.dialedAt.Before(sc.dialedAt) {
			d.dropConn(old, now)
		}
	}
	if persistent := d.persistentConn; persistent != nil && persistent.isAwaitingPod && persistent.lastRequestAt.Before(sc.lastRequestAt) && now.Sub(persistent.lastRequestAt) >= d.baseRequestTimeout() {
		d.dropConn(persistent, now)
	}
}

// handleUnansweredClose handles a connection that was closed before the pod answered. If the pod was
// silent for a long time first, it counts as slow or hung. Repeated immediate closes make the probe result
// inconclusive.
func (d *serviceProbeDriver) handleUnansweredClose(sc *serviceConn, cause *probe.InconclusiveError, at, now time.Time) {
	took := now.Sub(sc.lastRequestAt)
	switch limits := d.cfg.Limits; {
	case sc.hasPodAnswered: // A persistent connection may be closed between two requests, so just reconnect.
		d.nextPersistentRequestAt = now
	case took >= limits.HangTimeout(): // Record nothing, so that the pod counts as hung until it answers again.
	case took > limits.MaxAnswerTime:
		d.evidence.RecordAnswer(sc.id, probe.KindServiceRequest, 0, limits.MaxAnswerTime, at)
	default:
		d.consecutiveUnansweredCloses++
		if d.consecutiveUnansweredCloses >= unansweredCloseThreshold {
			d.evidence.RecordInconclusive(cause, now)
		}
	}
}

// dropConn closes a connection and forgets it.
func (d *serviceProbeDriver) dropConn(sc *serviceConn, now time.Time) {
	d.evidence.RecordClose(sc.id, false, now)
	d.untrackConn(sc)
}

func (d *serviceProbeDriver) untrackConn(sc *serviceConn) {
	sc.cancel()
	if sc == d.persistentConn {
		d.persistentConn = nil
	}
	d.singleRequestConns = slices.DeleteFunc(d.singleRequestConns, func(x *serviceConn) bool { return x == sc })
}

// nextTickAfter returns t plus interval. If that time has passed, it returns now plus interval.
func nextTickAfter(t, now time.Time, interval time.Duration) time.Time {
	t = t.Add(interval)
	if t.After(now) {
		return t
	}
	return now.Add(interval)
}
