package prober

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// MaxRequestsPerSecond limits the requests that all observers together send to one server that isn't a
	// heartbeat server. It limits new connections too.
	MaxRequestsPerSecond = 6
	// halfCloseAfter is how long a request may be unanswered before the probe closes its sending side of the
	// connection. A server that has lost the request, but still watches the connection, then closes its side
	// too.
	halfCloseAfter = 5 * time.Second
	// minRequestTimeout is how long a request may be unanswered before the probe sends another one in
	// parallel. The timeout doubles each time, because an abandoned connection stays in the server's accept
	// queue, where it takes the place of a client.
	minRequestTimeout = 30 * time.Second
	// earlyCloseThreshold is how many connections in a row the server must close without an answer before the
	// probe counts that as a rejection.
	earlyCloseThreshold = 2
	// maxJitter is the longest random delay of a request on a new connection. Without it, the probe
	// could always come at the same moment of a regular load, and see the server always busy or never.
	maxJitter = 200 * time.Millisecond
)

// ServiceInterval returns the time in which each observer sends two requests. It grows with the number of
// observers.
func ServiceInterval(observers int) time.Duration {
	return time.Duration(max(1, observers)) * time.Second * 2 / MaxRequestsPerSecond
}

var serviceDialer = net.Dialer{Timeout: probe.DialTimeout, KeepAliveConfig: tcpKeepAlive, Control: delayHandshakeAck}

// serviceDriver probes a server as new clients use it: each request has a connection of its own, which ends
// with the answer. In many servers, an open connection occupies a worker. So only a Protocol that multiplexes
// also keeps a persistent connection, which carries half of the requests.
//
// While a request is unanswered, the probe sends no other. More connections would fill the server's accept
// queue and keep clients out.
type serviceDriver struct {
	*Prober

	dialCount              int
	persistentConn         *serviceConn   // may be nil
	oneShotConns           []*serviceConn // oldest first: one, or two after a timeout
	nextPersistentAt       time.Time
	nextOneShotAt          time.Time
	jitter                 time.Duration // the random part of nextOneShotAt
	isOneShotOverdue       bool          // nextOneShotAt passed during a pending request
	requestTimeout         time.Duration // wait before a second, parallel request
	consecutiveEarlyCloses int           // connections closed without an answer
	loadMeter              probe.LoadMeter
}

// serviceConn is one connection of a serviceDriver. Its I/O happens in runConn, on a goroutine of its own.
type serviceConn struct {
	id            int
	dialedAt      time.Time
	lastRequestAt time.Time
	cancel        context.CancelFunc
	sendNext      chan struct{} // each element triggers one more request
	conn          *countingConn // nil until it is connected
	isBusy        bool          // dialing, or waiting for an answer
	hasAnswered   bool
	isHalfClosed  bool
}

func (r *serviceDriver) start(_ context.Context, now time.Time) {
	r.requestTimeout = r.baseRequestTimeout()
	if r.nextOneShotAt = now.Add(r.cfg.Phase % r.dialInterval()); r.cfg.NextRequestAt != nil {
		r.nextOneShotAt = r.cfg.NextRequestAt(now)
	}
	if r.cfg.Protocol.Multiplexes() {
		r.nextPersistentAt = now.Add((r.cfg.Phase + r.cfg.Interval/2) % r.cfg.Interval)
	}
}

func (r *serviceDriver) closeAll() { r.persistentConn, r.oneShotConns = nil, nil } // the context closes the connections

// dialInterval returns the time between two new connections.
func (r *serviceDriver) dialInterval() time.Duration {
	if r.cfg.Protocol.Multiplexes() {
		return r.cfg.Interval
	}
	return r.cfg.Interval / 2
}

// baseRequestTimeout returns the value of requestTimeout before any doubling.
func (r *serviceDriver) baseRequestTimeout() time.Duration {
	return max(minRequestTimeout, 2*r.cfg.Limits.HangTimeout())
}

func (r *serviceDriver) nextWakeup() time.Time {
	return timing.Earliest(r.nextOneShotAt, r.nextPersistentAt)
}

func (r *serviceDriver) tick(ctx context.Context, now time.Time) bool {
	for _, sc := range r.allConns() { // Judge needs current TCP statistics
		if sc.conn != nil {
			sc.conn.recordStats(r.evidence, sc.id, now)
		}
	}
	isRequestDue := false
	if !r.nextPersistentAt.IsZero() && !now.Before(r.nextPersistentAt) {
		isRequestDue, r.nextPersistentAt = true, nextTickAfter(r.nextPersistentAt, now, r.cfg.Interval)
		switch {
		case r.persistentConn == nil:
			r.persistentConn = r.dial(ctx, now)
		case !r.persistentConn.isBusy:
			r.sendOnPersistent(r.persistentConn, now)
		}
	}
	if !now.Before(r.nextOneShotAt) {
		isRequestDue = true
		r.scheduleOneShot(now)
		if r.isOneShotOverdue = !r.makeRoomForOneShot(now); !r.isOneShotOverdue {
			r.oneShotConns = append(r.oneShotConns, r.dial(ctx, now))
		}
	}
	for _, sc := range r.oneShotConns {
		if sc.conn != nil && !sc.isHalfClosed && now.Sub(sc.dialedAt) >= max(halfCloseAfter, r.cfg.Limits.HangTimeout()) {
			sc.isHalfClosed = true
			sc.conn.closeWrite()
		}
	}
	return isRequestDue
}

// scheduleOneShot sets the time of the next request on a new connection.
func (r *serviceDriver) scheduleOneShot(now time.Time) {
	if r.cfg.NextRequestAt != nil {
		r.nextOneShotAt = r.cfg.NextRequestAt(now)
		return
	}
	tick := nextTickAfter(r.nextOneShotAt.Add(-r.jitter), now, r.dialInterval())
	r.jitter = rand.N(maxJitter)
	r.nextOneShotAt = tick.Add(r.jitter)
}

// makeRoomForOneShot reports whether the probe may open another one-shot connection. If the newest pending
// request has timed out, it doubles the timeout, and drops the older of two waiting connections.
func (r *serviceDriver) makeRoomForOneShot(now time.Time) bool {
	n := len(r.oneShotConns)
	if n == 0 {
		return true
	}
	if now.Sub(r.oneShotConns[n-1].dialedAt) < r.requestTimeout {
		return false
	}
	if r.requestTimeout *= 2; n > 1 {
		r.dropConn(r.oneShotConns[0], now)
	}
	return true
}

func (r *serviceDriver) allConns() []*serviceConn {
	if r.persistentConn == nil {
		return r.oneShotConns
	}
	return append(slices.Clone(r.oneShotConns), r.persistentConn)
}

func (r *serviceDriver) sendOnPersistent(sc *serviceConn, now time.Time) {
	if r.recordRequest(sc, now) {
		sc.sendNext <- struct{}{}
	}
}

// recordRequest records a request that is about to be sent. It returns false if too many are unanswered.
func (r *serviceDriver) recordRequest(sc *serviceConn, now time.Time) bool {
	if !r.evidence.RecordRequest(sc.id, probe.KindService, 0, now) {
		return false
	}
	sc.isBusy, sc.lastRequestAt = true, now
	r.cfg.Metrics.requestsSent.Inc()
	return true
}

// dial starts a goroutine that opens a connection and sends a request on it.
func (r *serviceDriver) dial(ctx context.Context, now time.Time) *serviceConn {
	r.dialCount++
	ctx, stop := context.WithCancel(ctx)
	sc := &serviceConn{id: r.dialCount, dialedAt: now, cancel: stop, sendNext: make(chan struct{}, 1), isBusy: true}
	r.wg.Go(func() { r.runConn(ctx, sc) })
	return sc
}

// runConn connects and sends the first request at once, because the connection may already occupy a worker.
// On the persistent connection, it sends another request for each signal on sc.sendNext.
func (r *serviceDriver) runConn(ctx context.Context, sc *serviceConn) {
	conn, err := serviceDialer.DialContext(ctx, "tcp", r.cfg.Address)
	if err != nil {
		r.runInLoop(func(now time.Time) { r.handleDialError(sc, err, now) })
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	c, at := newCountingConn(conn), time.Now()
	r.runInLoop(func(time.Time) { r.handleConnected(sc, c, at) }) // events is buffered, so this doesn't delay the request
	probeOnce, err := r.cfg.Protocol.Open(ctx, c)
	for {
		if err == nil {
			err = probeOnce(ctx)
		}
		at, result := time.Now(), err
		r.runInLoop(func(now time.Time) { r.handleResult(sc, result, at, now) })
		if _, isServerErr := errors.AsType[*ServerError](err); err != nil && !isServerErr || !r.cfg.Protocol.Multiplexes() {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-sc.sendNext:
			err = nil
		}
	}
}

// isTracked reports whether the driver still uses a connection. Late events can come from connections that it
// has dropped.
func (r *serviceDriver) isTracked(sc *serviceConn) bool {
	return sc == r.persistentConn || slices.Contains(r.oneShotConns, sc)
}

func (r *serviceDriver) handleConnected(sc *serviceConn, c *countingConn, at time.Time) {
	if !r.isTracked(sc) {
		return
	}
	sc.conn = c
	r.evidence.RecordDial(sc.id, sc.dialedAt, at, probe.DialConnected, c.initialStats)
	r.cfg.Metrics.sessionAttempts.WithLabelValues(dialOutcomeLabel(probe.DialConnected)).Inc()
	r.recordRequest(sc, at)
}

func (r *serviceDriver) handleDialError(sc *serviceConn, err error, now time.Time) {
	if !r.isTracked(sc) {
		return
	}
	result := classifyDialError(err)
	r.cfg.Metrics.sessionAttempts.WithLabelValues(dialOutcomeLabel(result)).Inc()
	r.cfg.Logger.Debug("Probe can't connect", "server", r.cfg.Server, "error", err)
	if result == probe.DialFailed && r.isPersistentConnAlive(now) {
		r.evidence.RecordBlockedDial()
	} else {
		r.evidence.RecordDial(0, sc.dialedAt, now, result, probe.TCPStats{})
	}
	r.untrackConn(sc)
}

// isPersistentConnAlive reports whether the server's kernel still acknowledges packets on the persistent
// connection.
func (r *serviceDriver) isPersistentConnAlive(now time.Time) bool {
	return r.persistentConn != nil && r.persistentConn.conn != nil && !r.evidence.IsAckOverdue(r.persistentConn.id, probe.AckTimeout, now) &&
		r.evidence.TimeSinceContact(now) < r.cfg.Interval+probe.DialTimeout
}

// handleResult processes the outcome of a request. err is what the ProbeFunc returned.
func (r *serviceDriver) handleResult(sc *serviceConn, err error, endedAt, now time.Time) {
	if !r.isTracked(sc) {
		return
	}
	sc.isBusy = false
	serverErr, isServerErr := errors.AsType[*ServerError](err)
	inconclusive, isInconclusive := errors.AsType[*probe.InconclusiveError](err)
	serverAnswered := err == nil || isServerErr || isInconclusive && inconclusive.ServerAnswered
	switch {
	case err == nil:
		if took, ok := r.evidence.RecordAnswer(sc.id, probe.KindService, 0, r.cfg.Limits.AnswerTime, endedAt); ok {
			r.cfg.Metrics.answerSeconds.Observe(took.Seconds())
			r.updateLoad(sc, took, endedAt)
		}
	case isServerErr:
		r.evidence.RecordServerError(sc.id, probe.KindService, serverErr.Status, endedAt)
	case isInconclusive && inconclusive.ConnClosed:
		r.cfg.Logger.Debug("Server ended a probe's connection", "server", r.cfg.Server, "error", err)
		r.handleUnansweredClose(sc, inconclusive, endedAt, now)
	case isInconclusive && inconclusive.ServerAnswered:
		r.evidence.RecordRejection(sc.id, inconclusive, r.cfg.Limits.AnswerTime, endedAt)
	case isInconclusive:
		r.evidence.RecordInconclusive(inconclusive, endedAt)
	case errors.Is(err, errRetryLater):
	default:
		r.cfg.Logger.Debug("Probe failed", "server", r.cfg.Server, "error", err)
	}
	if serverAnswered {
		sc.hasAnswered, r.consecutiveEarlyCloses = true, 0
	}
	if sc != r.persistentConn || err != nil && !isServerErr {
		r.dropConn(sc, now)
	}
	r.requestTimeout = r.baseRequestTimeout()
	if r.isOneShotOverdue && len(r.oneShotConns) == 0 && r.cfg.NextRequestAt == nil {
		r.isOneShotOverdue, r.nextOneShotAt, r.jitter = false, now, 0
	}
	if !serverAnswered || sc == r.persistentConn {
		return
	}
	// The server has answered a later request, so it has lost the earlier ones.
	for _, old := range slices.Clone(r.oneShotConns) {
		if old.dialedAt.Before(sc.dialedAt) {
			r.dropConn(old, now)
		}
	}
	if k := r.persistentConn; k != nil && k.isBusy && k.lastRequestAt.Before(sc.lastRequestAt) && now.Sub(k.lastRequestAt) >= r.baseRequestTimeout() {
		r.dropConn(k, now)
	}
}

// updateLoad adds a good answer to the load estimate. Only similar requests can be compared, so those on the
// persistent connection don't count. Neither do metrics scrapes, whose duration varies.
func (r *serviceDriver) updateLoad(sc *serviceConn, took time.Duration, at time.Time) {
	if sc == r.persistentConn || r.cfg.NextRequestAt != nil || sc.dialedAt.Before(r.cfg.PauseDetector.LastPauseEnd()) {
		return
	}
	r.loadMeter.Add(at, sc.lastRequestAt.Sub(sc.dialedAt), took)
	r.observation.Load = r.loadMeter.Load()
}

// handleUnansweredClose handles the end of a connection with a pending request. A long silence before the
// close counts against the server. An immediate close counts as a rejection.
func (r *serviceDriver) handleUnansweredClose(sc *serviceConn, cause *probe.InconclusiveError, at, now time.Time) {
	took := now.Sub(sc.lastRequestAt)
	switch limits := r.cfg.Limits; {
	case sc.hasAnswered: // a persistent connection may end between two requests
		r.nextPersistentAt = now
	case took >= limits.HangTimeout(): // the server counts as hung until it answers
	case took > limits.AnswerTime:
		r.evidence.RecordAnswer(sc.id, probe.KindService, 0, limits.AnswerTime, at)
	default:
		if r.consecutiveEarlyCloses++; r.consecutiveEarlyCloses >= earlyCloseThreshold {
			r.evidence.RecordInconclusive(cause, now)
		}
	}
}

// dropConn closes a connection and forgets it.
func (r *serviceDriver) dropConn(sc *serviceConn, now time.Time) {
	r.evidence.RecordClose(sc.id, false, now)
	r.untrackConn(sc)
}

func (r *serviceDriver) untrackConn(sc *serviceConn) {
	sc.cancel()
	if sc == r.persistentConn {
		r.persistentConn = nil
	}
	r.oneShotConns = slices.DeleteFunc(r.oneShotConns, func(x *serviceConn) bool { return x == sc })
}

// nextTickAfter returns t plus interval. If that time has passed, it returns now plus interval.
func nextTickAfter(t, now time.Time, interval time.Duration) time.Time {
	if t = t.Add(interval); t.After(now) {
		return t
	}
	return now.Add(interval)
}
