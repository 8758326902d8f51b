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
	// maxJitter is the longest random delay of a request on a new connection. Without jitter, probes could
	// stay in phase with a periodic load, and find the server always busy or always idle.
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

func (d *serviceDriver) start(_ context.Context, now time.Time) {
	d.requestTimeout = d.baseRequestTimeout()
	if d.nextOneShotAt = now.Add(d.cfg.Phase % d.dialInterval()); d.cfg.NextRequestAt != nil {
		d.nextOneShotAt = d.cfg.NextRequestAt(now)
	}
	if d.cfg.Protocol.Multiplexes() {
		d.nextPersistentAt = now.Add((d.cfg.Phase + d.cfg.Interval/2) % d.cfg.Interval)
	}
}

func (d *serviceDriver) closeAll() { d.persistentConn, d.oneShotConns = nil, nil } // the context closes the connections

// dialInterval returns the time between two new connections.
func (d *serviceDriver) dialInterval() time.Duration {
	if d.cfg.Protocol.Multiplexes() {
		return d.cfg.Interval
	}
	return d.cfg.Interval / 2
}

// baseRequestTimeout returns the value of requestTimeout before any doubling.
func (d *serviceDriver) baseRequestTimeout() time.Duration {
	return max(minRequestTimeout, 2*d.cfg.Limits.HangTimeout())
}

func (d *serviceDriver) nextWakeup() time.Time {
	return timing.Earliest(d.nextOneShotAt, d.nextPersistentAt)
}

func (d *serviceDriver) tick(ctx context.Context, now time.Time) bool {
	for _, sc := range d.allConns() { // Judge needs current TCP statistics
		if sc.conn != nil {
			sc.conn.recordStats(d.evidence, sc.id, now)
		}
	}
	isRequestDue := false
	if !d.nextPersistentAt.IsZero() && !now.Before(d.nextPersistentAt) {
		isRequestDue, d.nextPersistentAt = true, nextTickAfter(d.nextPersistentAt, now, d.cfg.Interval)
		switch {
		case d.persistentConn == nil:
			d.persistentConn = d.dial(ctx, now)
		case !d.persistentConn.isBusy:
			d.sendOnPersistent(d.persistentConn, now)
		}
	}
	if !now.Before(d.nextOneShotAt) {
		isRequestDue = true
		d.scheduleOneShot(now)
		if d.isOneShotOverdue = !d.makeRoomForOneShot(now); !d.isOneShotOverdue {
			d.oneShotConns = append(d.oneShotConns, d.dial(ctx, now))
		}
	}
	for _, sc := range d.oneShotConns {
		if sc.conn != nil && !sc.isHalfClosed && now.Sub(sc.dialedAt) >= max(halfCloseAfter, d.cfg.Limits.HangTimeout()) {
			sc.isHalfClosed = true
			sc.conn.closeWrite()
		}
	}
	return isRequestDue
}

// scheduleOneShot sets the time of the next request on a new connection.
func (d *serviceDriver) scheduleOneShot(now time.Time) {
	if d.cfg.NextRequestAt != nil {
		d.nextOneShotAt = d.cfg.NextRequestAt(now)
		return
	}
	tick := nextTickAfter(d.nextOneShotAt.Add(-d.jitter), now, d.dialInterval())
	d.jitter = rand.N(maxJitter)
	d.nextOneShotAt = tick.Add(d.jitter)
}

// makeRoomForOneShot reports whether the probe may open another one-shot connection. If the newest pending
// request has timed out, it doubles the timeout, and drops the older of two waiting connections.
func (d *serviceDriver) makeRoomForOneShot(now time.Time) bool {
	n := len(d.oneShotConns)
	if n == 0 {
		return true
	}
	if now.Sub(d.oneShotConns[n-1].dialedAt) < d.requestTimeout {
		return false
	}
	if d.requestTimeout *= 2; n > 1 {
		d.dropConn(d.oneShotConns[0], now)
	}
	return true
}

func (d *serviceDriver) allConns() []*serviceConn {
	if d.persistentConn == nil {
		return d.oneShotConns
	}
	return append(slices.Clone(d.oneShotConns), d.persistentConn)
}

func (d *serviceDriver) sendOnPersistent(sc *serviceConn, now time.Time) {
	if d.recordRequest(sc, now) {
		sc.sendNext <- struct{}{}
	}
}

// recordRequest records a request that is about to be sent. It returns false if too many are unanswered.
func (d *serviceDriver) recordRequest(sc *serviceConn, now time.Time) bool {
	if !d.evidence.RecordRequest(sc.id, probe.KindService, 0, now) {
		return false
	}
	sc.isBusy, sc.lastRequestAt = true, now
	d.cfg.Metrics.requestsSent.Inc()
	return true
}

// dial starts a goroutine that opens a connection and sends a request on it.
func (d *serviceDriver) dial(ctx context.Context, now time.Time) *serviceConn {
	d.dialCount++
	ctx, stop := context.WithCancel(ctx)
	sc := &serviceConn{id: d.dialCount, dialedAt: now, cancel: stop, sendNext: make(chan struct{}, 1), isBusy: true}
	d.wg.Go(func() { d.runConn(ctx, sc) })
	return sc
}

// runConn connects and sends the first request at once, because the connection may already occupy a worker.
// On the persistent connection, it sends another request for each signal on sc.sendNext.
func (d *serviceDriver) runConn(ctx context.Context, sc *serviceConn) {
	conn, err := serviceDialer.DialContext(ctx, "tcp", d.cfg.Address)
	if err != nil {
		d.runInLoop(func(now time.Time) { d.handleDialError(sc, err, now) })
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	c, at := newCountingConn(conn), time.Now()
	d.runInLoop(func(time.Time) { d.handleConnected(sc, c, at) }) // the channel is buffered, so this doesn't delay the request
	probeOnce, err := d.cfg.Protocol.Open(ctx, c)
	for {
		if err == nil {
			err = probeOnce(ctx)
		}
		at, result := time.Now(), err
		d.runInLoop(func(now time.Time) { d.handleResult(sc, result, at, now) })
		if _, isServerErr := errors.AsType[*ServerError](err); err != nil && !isServerErr || !d.cfg.Protocol.Multiplexes() {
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
func (d *serviceDriver) isTracked(sc *serviceConn) bool {
	return sc == d.persistentConn || slices.Contains(d.oneShotConns, sc)
}

func (d *serviceDriver) handleConnected(sc *serviceConn, c *countingConn, at time.Time) {
	if !d.isTracked(sc) {
		return
	}
	sc.conn = c
	d.evidence.RecordDial(sc.id, sc.dialedAt, at, probe.DialConnected, c.initialStats)
	d.cfg.Metrics.sessionAttempts.WithLabelValues(dialOutcomeLabel(probe.DialConnected)).Inc()
	d.recordRequest(sc, at)
}

func (d *serviceDriver) handleDialError(sc *serviceConn, err error, now time.Time) {
	if !d.isTracked(sc) {
		return
	}
	result := classifyDialError(err)
	d.cfg.Metrics.sessionAttempts.WithLabelValues(dialOutcomeLabel(result)).Inc()
	d.cfg.Logger.Debug("Probe can't connect", "server", d.cfg.Server, "error", err)
	if result == probe.DialFailed && d.isPersistentConnAlive(now) {
		d.evidence.RecordBlockedDial()
	} else {
		d.evidence.RecordDial(0, sc.dialedAt, now, result, probe.TCPStats{})
	}
	d.untrackConn(sc)
}

// isPersistentConnAlive reports whether the server's kernel still acknowledges packets on the persistent
// connection.
func (d *serviceDriver) isPersistentConnAlive(now time.Time) bool {
	return d.persistentConn != nil && d.persistentConn.conn != nil && !d.evidence.IsAckOverdue(d.persistentConn.id, probe.AckTimeout, now) &&
		d.evidence.TimeSinceContact(now) < d.cfg.Interval+probe.DialTimeout
}

// handleResult processes the outcome of a request. err is what the ProbeFunc returned.
func (d *serviceDriver) handleResult(sc *serviceConn, err error, endedAt, now time.Time) {
	if !d.isTracked(sc) {
		return
	}
	sc.isBusy = false
	serverErr, isServerErr := errors.AsType[*ServerError](err)
	inconclusive, isInconclusive := errors.AsType[*probe.InconclusiveError](err)
	serverAnswered := err == nil || isServerErr || isInconclusive && inconclusive.ServerAnswered
	switch {
	case err == nil:
		if took, ok := d.evidence.RecordAnswer(sc.id, probe.KindService, 0, d.cfg.Limits.AnswerTime, endedAt); ok {
			d.cfg.Metrics.answerSeconds.Observe(took.Seconds())
			d.updateLoad(sc, took, endedAt)
		}
	case isServerErr:
		d.evidence.RecordServerError(sc.id, probe.KindService, serverErr.Status, endedAt)
	case isInconclusive && inconclusive.ConnClosed:
		d.cfg.Logger.Debug("Server ended a probe's connection", "server", d.cfg.Server, "error", err)
		d.handleUnansweredClose(sc, inconclusive, endedAt, now)
	case isInconclusive && inconclusive.ServerAnswered:
		d.evidence.RecordRejection(sc.id, inconclusive, d.cfg.Limits.AnswerTime, endedAt)
	case isInconclusive:
		d.evidence.RecordInconclusive(inconclusive, endedAt)
	case errors.Is(err, errRetryLater):
	default:
		d.cfg.Logger.Debug("Probe failed", "server", d.cfg.Server, "error", err)
	}
	if serverAnswered {
		sc.hasAnswered, d.consecutiveEarlyCloses = true, 0
	}
	if sc != d.persistentConn || err != nil && !isServerErr {
		d.dropConn(sc, now)
	}
	d.requestTimeout = d.baseRequestTimeout()
	if d.isOneShotOverdue && len(d.oneShotConns) == 0 && d.cfg.NextRequestAt == nil {
		d.isOneShotOverdue, d.nextOneShotAt, d.jitter = false, now, 0
	}
	if !serverAnswered || sc == d.persistentConn {
		return
	}
	// The server has answered a later request, so it must have lost the earlier ones. Drop their connections.
	for _, old := range slices.Clone(d.oneShotConns) {
		if old.dialedAt.Before(sc.dialedAt) {
			d.dropConn(old, now)
		}
	}
	if persistent := d.persistentConn; persistent != nil && persistent.isBusy && persistent.lastRequestAt.Before(sc.lastRequestAt) && now.Sub(persistent.lastRequestAt) >= d.baseRequestTimeout() {
		d.dropConn(persistent, now)
	}
}

// updateLoad adds a good answer to the load estimate. Only similar requests can be compared, so those on the
// persistent connection don't count. Neither do metrics scrapes, whose duration varies.
func (d *serviceDriver) updateLoad(sc *serviceConn, took time.Duration, at time.Time) {
	if sc == d.persistentConn || d.cfg.NextRequestAt != nil || sc.dialedAt.Before(d.cfg.PauseDetector.LastPauseEnd()) {
		return
	}
	d.loadMeter.Add(at, sc.lastRequestAt.Sub(sc.dialedAt), took)
	d.observation.Load = d.loadMeter.Load()
}

// handleUnansweredClose handles the end of a connection with a pending request. A long silence before the
// close counts against the server. An immediate close counts as a rejection.
func (d *serviceDriver) handleUnansweredClose(sc *serviceConn, cause *probe.InconclusiveError, at, now time.Time) {
	took := now.Sub(sc.lastRequestAt)
	switch limits := d.cfg.Limits; {
	case sc.hasAnswered: // a persistent connection may end between two requests
		d.nextPersistentAt = now
	case took >= limits.HangTimeout(): // the server counts as hung until it answers
	case took > limits.AnswerTime:
		d.evidence.RecordAnswer(sc.id, probe.KindService, 0, limits.AnswerTime, at)
	default:
		if d.consecutiveEarlyCloses++; d.consecutiveEarlyCloses >= earlyCloseThreshold {
			d.evidence.RecordInconclusive(cause, now)
		}
	}
}

// dropConn closes a connection and forgets it.
func (d *serviceDriver) dropConn(sc *serviceConn, now time.Time) {
	d.evidence.RecordClose(sc.id, false, now)
	d.untrackConn(sc)
}

func (d *serviceDriver) untrackConn(sc *serviceConn) {
	sc.cancel()
	if sc == d.persistentConn {
		d.persistentConn = nil
	}
	d.oneShotConns = slices.DeleteFunc(d.oneShotConns, func(x *serviceConn) bool { return x == sc })
}

// nextTickAfter returns t plus interval. If that time has passed, it returns now plus interval.
func nextTickAfter(t, now time.Time, interval time.Duration) time.Time {
	if t = t.Add(interval); t.After(now) {
		return t
	}
	return now.Add(interval)
}
