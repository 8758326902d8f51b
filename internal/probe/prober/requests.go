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
	// ServiceRate is how many questions per second all observers together ask one server that
	// isn't a heartbeat server. It limits new connections too.
	ServiceRate = 6
	// leaveAfter is how long a question may be unanswered before the probe tells the server that
	// no more follow on the connection. A server that has lost the question, but still watches
	// the connection, closes it then.
	leaveAfter = 5 * time.Second
	// forgo is how long a question may be unanswered before the probe asks another one beside
	// it. The time doubles with each. A connection that the probe gives up stays in the server's
	// accept queue, where it takes the place of a client.
	forgo = 30 * time.Second
	// hangups is how many connections in a row the server must end without an answer before
	// the probe takes that for a refusal.
	hangups = 2
	// maxJitter is the longest random delay of a question on a new connection. Without it, the probe
	// could always come at the same moment of a regular load, and see the server always busy or never.
	maxJitter = 200 * time.Millisecond
)

// ServiceEvery returns the time in which each observer asks two questions. The more observers
// there are, the longer it is.
func ServiceEvery(observers int) time.Duration {
	return time.Duration(max(1, observers)) * time.Second * 2 / ServiceRate
}

var requestDialer = net.Dialer{Timeout: probe.DialTimeout, KeepAliveConfig: keepAlive, Control: withQuestion}

// requests asks a server as new clients do: each question has a connection of its own, which
// ends with the answer. In many servers, a connection that stays open occupies a worker. So
// only a Way that multiplexes also keeps one, and asks half of the questions there.
//
// While a question is unanswered, the probe asks no other. More connections would fill the
// server's accept queue and keep clients out.
type requests struct {
	*Prober

	made     int     // number of connections so far
	kept     *line   // the connection that stays open; may be nil
	fresh    []*line // connections for one question, oldest first: one, or two after forgo
	keepAt   time.Time
	freshAt  time.Time     // when to ask on a new connection
	jitter   time.Duration // the random part of freshAt
	overdue  bool          // freshAt has passed while a question was unanswered
	patience time.Duration // how long to wait before asking beside an unanswered question
	hungUp   int           // connections in a row that the server ended without an answer
	load     probe.LoadMeter
}

// line is one connection. A goroutine connects it and asks on it: see speak.
type line struct {
	id     int
	began  time.Time
	asked  time.Time // when a question was last asked
	stop   context.CancelFunc
	ask    chan struct{} // each element makes the goroutine ask one more question
	conn   *counted      // nil until it is connected
	busy   bool          // it connects, or waits for an answer
	proven bool          // the server has answered on it
	left   bool          // the server knows that no more questions follow
}

func (r *requests) begin(_ context.Context, now time.Time) {
	r.patience = r.forgo()
	if r.freshAt = now.Add(r.cfg.Phase % r.interval()); r.cfg.Turn != nil {
		r.freshAt = r.cfg.Turn(now)
	}
	if r.cfg.Way.Multiplexes() {
		r.keepAt = now.Add((r.cfg.Phase + r.cfg.Every/2) % r.cfg.Every)
	}
}

func (r *requests) end() { r.kept, r.fresh = nil, nil } // the context closes the connections

// interval returns the time between two new connections.
func (r *requests) interval() time.Duration {
	if r.cfg.Way.Multiplexes() {
		return r.cfg.Every
	}
	return r.cfg.Every / 2
}

// forgo returns the shortest time before the probe asks another question while one is
// unanswered.
func (r *requests) forgo() time.Duration { return max(forgo, 2*r.cfg.Limits.HungAfter()) }

func (r *requests) due() time.Time { return timing.Earliest(r.freshAt, r.keepAt) }

func (r *requests) ask(ctx context.Context, now time.Time) bool {
	for _, l := range r.lines() { // judging needs what the kernel knows now
		if l.conn != nil {
			l.conn.sample(r.evidence, l.id, now)
		}
	}
	asking := false
	if !r.keepAt.IsZero() && !now.Before(r.keepAt) {
		asking, r.keepAt = true, next(r.keepAt, now, r.cfg.Every)
		switch {
		case r.kept == nil:
			r.kept = r.dial(ctx, now)
		case !r.kept.busy:
			r.again(r.kept, now)
		}
	}
	if !now.Before(r.freshAt) {
		asking = true
		r.schedule(now)
		if r.overdue = !r.mayAsk(now); !r.overdue {
			r.fresh = append(r.fresh, r.dial(ctx, now))
		}
	}
	for _, l := range r.fresh {
		if l.conn != nil && !l.left && now.Sub(l.began) >= max(leaveAfter, r.cfg.Limits.HungAfter()) {
			l.left = true
			l.conn.leave()
		}
	}
	return asking
}

// schedule sets when to ask on the next new connection.
func (r *requests) schedule(now time.Time) {
	if r.cfg.Turn != nil {
		r.freshAt = r.cfg.Turn(now)
		return
	}
	tick := next(r.freshAt.Add(-r.jitter), now, r.interval())
	r.jitter = rand.N(maxJitter)
	r.freshAt = tick.Add(r.jitter)
}

// mayAsk reports whether the probe may open another connection beside those that wait.
func (r *requests) mayAsk(now time.Time) bool {
	n := len(r.fresh)
	if n == 0 {
		return true
	}
	if now.Sub(r.fresh[n-1].began) < r.patience {
		return false
	}
	if r.patience *= 2; n > 1 {
		r.drop(r.fresh[0], now)
	}
	return true
}

func (r *requests) lines() []*line {
	if r.kept == nil {
		return r.fresh
	}
	return append(slices.Clone(r.fresh), r.kept)
}

// again asks one more question on the connection that stays open.
func (r *requests) again(l *line, now time.Time) {
	if r.asks(l, now) {
		l.ask <- struct{}{}
	}
}

// asks records a question. It returns false if too many are unanswered.
func (r *requests) asks(l *line, now time.Time) bool {
	if !r.evidence.Asked(l.id, probe.Request, 0, now) {
		return false
	}
	l.busy, l.asked = true, now
	r.cfg.Metrics.asked.Inc()
	return true
}

// dial opens a connection, and asks on it at once.
func (r *requests) dial(ctx context.Context, now time.Time) *line {
	r.made++
	ctx, stop := context.WithCancel(ctx)
	l := &line{id: r.made, began: now, stop: stop, ask: make(chan struct{}, 1), busy: true}
	r.wg.Go(func() { r.speak(ctx, l) })
	return l
}

// speak connects and asks at once, because the connection may already occupy a worker. On a
// connection that stays open, it asks again whenever l.ask tells it to.
func (r *requests) speak(ctx context.Context, l *line) {
	conn, err := requestDialer.DialContext(ctx, "tcp", r.cfg.Address)
	if err != nil {
		r.tell(func(now time.Time) { r.unconnected(l, err, now) })
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	c, at := count(conn), time.Now()
	r.tell(func(time.Time) { r.connected(l, c, at) }) // events has room, so the question doesn't wait
	asker, err := r.cfg.Way.Open(ctx, c)
	for {
		if err == nil {
			err = asker(ctx)
		}
		at, result := time.Now(), err
		r.tell(func(now time.Time) { r.answered(l, result, at, now) })
		if _, wrong := errors.AsType[*WrongAnswer](err); err != nil && !wrong || !r.cfg.Way.Multiplexes() {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-l.ask:
			err = nil
		}
	}
}

// has reports whether a connection still counts: late events come from connections that the
// probe has given up.
func (r *requests) has(l *line) bool { return l == r.kept || slices.Contains(r.fresh, l) }

func (r *requests) connected(l *line, c *counted, at time.Time) {
	if !r.has(l) {
		return
	}
	l.conn = c
	r.evidence.Dialed(l.id, l.began, at, probe.DialConnected, c.first)
	r.cfg.Metrics.sessions.WithLabelValues(outcome(probe.DialConnected)).Inc()
	r.asks(l, at)
}

func (r *requests) unconnected(l *line, err error, now time.Time) {
	if !r.has(l) {
		return
	}
	result := dialResult(err)
	r.cfg.Metrics.sessions.WithLabelValues(outcome(result)).Inc()
	r.cfg.Logger.Debug("Probe can't connect", "server", r.cfg.Server, "error", err)
	if result == probe.DialFailed && r.goesOn(now) {
		r.evidence.TurnedAway()
	} else {
		r.evidence.Dialed(0, l.began, now, result, probe.Kernel{})
	}
	r.remove(l)
}

// goesOn reports whether the server's kernel still acknowledges what the probe sends on the
// connection that stays open.
func (r *requests) goesOn(now time.Time) bool {
	return r.kept != nil && r.kept.conn != nil && !r.evidence.Troubled(r.kept.id, probe.DoubtAfter, now) &&
		r.evidence.Reached(now) < r.cfg.Every+probe.DialTimeout
}

// answered handles the end of a question. at is when the question ended.
func (r *requests) answered(l *line, err error, at, now time.Time) {
	if !r.has(l) {
		return
	}
	l.busy = false
	wrong, isWrong := errors.AsType[*WrongAnswer](err)
	unaskable, isUnaskable := errors.AsType[*probe.Unaskable](err)
	heard := err == nil || isWrong || isUnaskable && unaskable.Answered
	switch {
	case err == nil:
		if took, ok := r.evidence.Answered(l.id, probe.Request, 0, r.cfg.Limits.AnswerTime, at); ok {
			r.cfg.Metrics.answers.Observe(took.Seconds())
			r.measure(l, took, at)
		}
	case isWrong:
		r.evidence.Wrong(l.id, probe.Request, wrong.Got, at)
	case isUnaskable && unaskable.Ended:
		r.cfg.Logger.Debug("Server ended a probe's connection", "server", r.cfg.Server, "error", err)
		r.ended(l, unaskable, at, now)
	case isUnaskable && unaskable.Answered:
		r.evidence.Declined(l.id, unaskable, r.cfg.Limits.AnswerTime, at)
	case isUnaskable:
		r.evidence.Unasked(unaskable, at)
	case errors.Is(err, errNotYet):
	default:
		r.cfg.Logger.Debug("Probe failed", "server", r.cfg.Server, "error", err)
	}
	if heard {
		l.proven, r.hungUp = true, 0
	}
	if l != r.kept || err != nil && !isWrong {
		r.drop(l, now)
	}
	r.patience = r.forgo()
	if r.overdue && len(r.fresh) == 0 && r.cfg.Turn == nil {
		r.overdue, r.freshAt, r.jitter = false, now, 0
	}
	if !heard || l == r.kept {
		return
	}
	// The server has answered a later question, so it has lost the earlier ones.
	for _, old := range slices.Clone(r.fresh) {
		if old.began.Before(l.began) {
			r.drop(old, now)
		}
	}
	if k := r.kept; k != nil && k.busy && k.asked.Before(l.asked) && now.Sub(k.asked) >= r.forgo() {
		r.drop(k, now)
	}
}

// measure updates the server's load with a good answer. Only like questions can be compared, so those
// on the connection that stays open don't count. Neither do pages of metrics, whose time varies.
func (r *requests) measure(l *line, took time.Duration, at time.Time) {
	if l == r.kept || r.cfg.Turn != nil || l.began.Before(r.cfg.Stall.Last()) {
		return
	}
	r.load.Add(at, l.asked.Sub(l.began), took)
	r.seen.Load = r.load.Load()
}

// ended handles the end of a connection with an unanswered question. If the server was silent
// before that, the silence counts. If it ended the connection at once, it refuses the question.
func (r *requests) ended(l *line, why *probe.Unaskable, at, now time.Time) {
	took := now.Sub(l.asked)
	switch limits := r.cfg.Limits; {
	case l.proven: // a connection that stays open may end between two questions
		r.keepAt = now
	case took >= limits.HungAfter(): // the server counts as hung until it answers
	case took > limits.AnswerTime:
		r.evidence.Answered(l.id, probe.Request, 0, limits.AnswerTime, at)
	default:
		if r.hungUp++; r.hungUp >= hangups {
			r.evidence.Unasked(why, now)
		}
	}
}

// drop closes a connection and forgets it.
func (r *requests) drop(l *line, now time.Time) {
	r.evidence.Closed(l.id, false, now)
	r.remove(l)
}

func (r *requests) remove(l *line) {
	l.stop()
	if l == r.kept {
		r.kept = nil
	}
	r.fresh = slices.DeleteFunc(r.fresh, func(x *line) bool { return x == l })
}

// next returns the next time after t in steps of every. It skips times that have passed.
func next(t, now time.Time, every time.Duration) time.Time {
	if t = t.Add(every); t.After(now) {
		return t
	}
	return now.Add(every)
}
