package client

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

type phase int

const (
	resting  phase = iota // not started
	waiting               // until retryAt, for the next round
	dialling              // trying to connect
	online                // connected to a server
)

const (
	// maxAttempts is how many attempts to connect run at the same time. The next one starts after
	// attemptEvery. Both values are those of Tencent's Mars.
	maxAttempts  = 3
	attemptEvery = 2500 * time.Millisecond
	// maxDetours is how often the client hangs up if the address of a Service connects it again to
	// the server that it has just left. After that, it stays there.
	maxDetours = 3
	// rivals is a time after parallel attempts to connect. If a server reports in that time that
	// another connection has taken over the session, that was probably a late attempt of this
	// client.
	rivals = 10 * time.Second
	// maxUnlucky limits core.unlucky.
	maxUnlucky = 2
)

// core decides what the client does. step takes an event and returns the actions, in order. wake
// returns when step must be called with ticked.
type core struct {
	cfg    Config // with defaults
	rnd    *rand.Rand
	phase  phase
	routes routes
	rhythm rhythm
	beats  beats
	tally  tally

	attempts map[int]string // addresses of the running attempts, by ID
	attempt  int            // the ID of the last attempt
	nextAt   time.Time      // when to start another attempt; zero: only after one has failed
	detours  int            // in this round, see maxDetours
	rivalFor time.Time      // see rivals

	rounds int // rounds without a lasting connection
	// unanswered counts those of these rounds in which a server accepted a connection, but then didn't
	// answer in time.
	unanswered int
	silence    bool      // this has happened in the current round
	retryAt    time.Time // when the next round starts

	// The current server. While the client isn't connected, the last one.
	address, server string
	since           time.Time // when it accepted the client
	keepAlive       time.Duration
	// unlucky counts servers in a row that were late soon after they had accepted the client. The
	// network, the client itself or all servers are then probably slow, and leaving again makes it
	// worse. Each of these servers therefore doubles the misses that the next one gets, until a
	// server has kept the client for AvoidFor.
	unlucky int

	// Why the client left the last server, and the error behind it. The client tells the next
	// server the reason. Both are empty while connected, and before the first connection.
	reason    string
	cause     error
	lastErr   error     // the latest error since then
	offlineAt time.Time // when to report Offline; zero: reported already, or never connected
	offline   bool      // Offline was reported
}

func newCore(cfg Config, rnd *rand.Rand) *core {
	return &core{
		cfg: cfg, rnd: rnd, routes: newRoutes(cfg.Servers, cfg.AvoidFor, cfg.Exclude),
		rhythm: newRhythm(cfg), tally: tally{on: cfg.Place.Network != ""}, attempts: map[int]string{},
	}
}

// step handles an event. It ignores events that come too late for the current phase.
func (c *core) step(now time.Time, event any) []any {
	switch e := event.(type) {
	case started:
		if c.phase == resting {
			return c.seek(now)
		}
	case ticked:
		return c.tick(now, e.path)
	case accepted:
		return c.arrive(now, e)
	case rejected:
		return c.reject(now, e)
	case changed:
		return c.change(now, e.network)
	case placed:
		c.tally = tally{on: e.Network != ""}
	}
	if c.phase == online {
		return c.present(now, event)
	}
	switch e := event.(type) {
	case seen:
		c.rhythm.see(now, e.foreground)
	case woken:
		if c.phase == waiting {
			c.newRound()
			return c.seek(now)
		}
	}
	return nil
}

// present handles events of the current connection.
func (c *core) present(now time.Time, event any) []any {
	switch e := event.(type) {
	case heard:
		if !e.at.IsZero() && !c.beats.passOver(e.at) {
			return nil
		}
		c.beats.heard(now, e.pong, c.rnd)
		return c.redeclare(now)
	case spoke:
		c.beats.spoke(now, c.rnd, false)
	case declined:
		c.rhythm.refused(now, e.held)
		c.beats.retime(c.rnd)
		return c.redeclare(now)
	case broke:
		c.beats.broke(now, false)
		return c.leave(now, wire.LeaveReasonBroken, e.err)
	case dismissed:
		c.beats.broke(now, true)
		return c.dismiss(now, e)
	case moveRequested:
		c.beats.broke(now, true)
		return c.leave(now, wire.LeaveReasonBroken, ErrMoved)
	case forgotten:
		c.beats.broke(now, true)
		return c.forgotten(now)
	case connectionNeeded:
		c.beats.broke(now, true)
		return c.comeBack(now, ReasonNeeded, nil)
	case woken:
		c.beats.again(now, c.rnd)
		return []any{ping{}}
	case seen:
		c.rhythm.see(now, e.foreground)
		if e.foreground {
			c.beats.again(now, c.rnd)
			return append([]any{ping{}}, c.redeclare(now)...)
		}
		c.beats.retime(c.rnd)
		return c.redeclare(now)
	}
	return nil
}

// redeclare tells the server the interval if it has changed.
func (c *core) redeclare(now time.Time) []any {
	s, ok := c.rhythm.declare()
	if !ok {
		return nil
	}
	held := c.rhythm.declared
	c.rhythm.declared = s
	c.keepAlive = time.Duration(s) * time.Second
	c.beats.spoke(now, c.rnd, false)
	return []any{declare{s, held}, fit{c.keepAlive}}
}

// wake returns when step must be called next. Zero: only after another event.
func (c *core) wake() time.Time {
	var at time.Time
	switch c.phase {
	case online:
		return c.beats.wake()
	case waiting:
		at = c.retryAt
	case dialling:
		at = c.nextAt
	}
	if !c.offlineAt.IsZero() && (at.IsZero() || c.offlineAt.Before(at)) {
		at = c.offlineAt
	}
	return at
}

// expects reports whether an answer is overdue, so that the state of the TCP connection matters.
func (c *core) expects(now time.Time) bool {
	return c.phase == online && !c.beats.deadline.IsZero() && !now.Before(c.beats.deadline)
}

func (c *core) tick(now time.Time, p path) []any {
	if c.phase == online {
		if now.Sub(c.since) >= c.cfg.AvoidFor { // the server was fast for long enough: if it is late now, it is at fault
			c.unlucky, c.beats.misses = 0, c.cfg.Misses
		}
		switch c.beats.tick(now, c.rnd, p) {
		case beat:
			out := []any{ping{}}
			if c.tally.due(now) {
				out = append(out, report{c.tally.take(now)})
			}
			return out
		case late:
			return []any{c.event(now, Late, wire.LeaveReasonLate, ErrLate), ping{}}
		case leave:
			told := c.event(now, Late, wire.LeaveReasonLate, ErrLate)
			if now.Sub(c.since) < c.cfg.AvoidFor {
				c.unlucky = min(c.unlucky+1, maxUnlucky)
			}
			if p == unacknowledged {
				// The network or the client may be at fault. The next server must not report
				// that this one was late.
				return append([]any{told}, c.leave(now, wire.LeaveReasonBroken, fmt.Errorf("%w, and its kernel hasn't acknowledged the heartbeats", ErrLate))...)
			}
			return append([]any{told}, c.leave(now, wire.LeaveReasonLate, ErrLate)...)
		}
		return nil
	}
	var out []any
	if !c.offlineAt.IsZero() && !now.Before(c.offlineAt) {
		out = c.tellOffline(now)
	}
	switch {
	case c.phase == waiting && !now.Before(c.retryAt):
		c.newRound()
		out = append(out, c.seek(now)...)
	case c.phase == dialling && !c.nextAt.IsZero() && !now.Before(c.nextAt):
		out = append(out, c.seek(now)...)
	}
	return out
}

func (c *core) newRound() {
	c.routes.round()
	c.detours, c.silence = 0, false
}

// seek starts an attempt to connect to the next address of this round. If there is none and no
// attempt is running, the round is over.
func (c *core) seek(now time.Time) []any {
	c.nextAt = time.Time{}
	if len(c.attempts) >= maxAttempts {
		return nil
	}
	address, ok := c.routes.next(now, c.rnd)
	if !ok {
		if len(c.attempts) > 0 {
			return nil
		}
		return c.endRound(now)
	}
	every := min(attemptEvery, max(2*c.cfg.AckTimeout, time.Second))
	// If servers accept connections but don't answer in time, or the last ones were late, all of them are
	// probably busy. More parallel attempts would keep them busy.
	every <<= min(max(c.unanswered, c.unlucky), maxUnlucky)
	c.phase = dialling
	c.attempt++
	c.attempts[c.attempt] = address
	if len(c.attempts) < maxAttempts {
		c.nextAt = now.Add(every)
	}
	d := dial{id: c.attempt, address: address, timeout: maxAttempts * every, keepAlive: c.rhythm.ask()}
	if accuses(c.reason) {
		d.left = c.address + " " + c.reason
	}
	return []any{d}
}

// accuses reports whether the client must tell the next server why it left the last one.
func accuses(reason string) bool {
	return reason != "" && reason != ReasonNetwork && reason != ReasonNeeded && reason != ReasonRefused
}

func (c *core) endRound(now time.Time) []any {
	c.pause(now, backoff(c.rnd, c.cfg.MinBackoff, c.cfg.MaxBackoff, c.rounds))
	if c.address == "" {
		return c.tellOffline(now)
	}
	return nil
}

// pause waits for the next round.
func (c *core) pause(now time.Time, d time.Duration) {
	c.rounds++
	if c.silence {
		c.unanswered++
	}
	c.phase = waiting
	c.retryAt = c.routes.resume(now).Add(d)
}

// abandon cancels all running attempts.
func (c *core) abandon() []any {
	if len(c.attempts) == 0 {
		return nil
	}
	clear(c.attempts)
	return []any{giveUp{}}
}

func (c *core) arrive(now time.Time, e accepted) []any {
	if _, ok := c.attempts[e.id]; !ok {
		return []any{discard{}}
	}
	delete(c.attempts, e.id)
	if c.detours < maxDetours && c.routes.avoids(now, e.address, e.server) {
		// The shared address has led back to the server that the client has left.
		c.detours++
		c.routes.learn(now, e.address, e.guidance)
		c.routes.again(e.address)
		return append([]any{discard{}}, c.seek(now)...)
	}
	out := []any{adopt{}}
	if given := c.abandon(); given != nil {
		c.rivalFor = now.Add(rivals)
		out = append(out, given...)
	}

	kind, previous, reason, cause := Connected, c.name(), c.reason, c.cause
	if c.address != "" && !c.same(e) {
		kind = Moved
	}
	c.phase, c.address, c.server, c.since = online, e.address, e.server, now
	c.reason, c.cause, c.lastErr, c.offlineAt, c.offline = "", nil, nil, time.Time{}, false
	c.routes.arrived(now, e.address, e.server)
	c.routes.learn(now, e.address, e.guidance)

	c.rhythm.connected(now, e.keepAlive)
	c.beats = beats{
		rhythm: &c.rhythm, tally: &c.tally, misses: c.cfg.Misses << c.unlucky,
		trip: roundTrip{floor: c.cfg.MinAckTimeout, ceiling: c.cfg.AckTimeout},
	}
	c.beats.begin(now, c.rnd)
	if previous != "" {
		c.beats.confirm(now)
	}
	c.keepAlive = time.Duration(c.rhythm.declared) * time.Second

	told := c.event(now, kind, reason, cause)
	told.event.Previous = previous
	out = append(out, told, ping{}, fit{c.keepAlive})
	return append(out, c.redeclare(now)...)
}

// same reports whether this is the previous server. It compares names if both are known.
func (c *core) same(e accepted) bool {
	if c.server != "" && e.server != "" {
		return c.server == e.server
	}
	return c.address == e.address
}

func (c *core) reject(now time.Time, e rejected) []any {
	if _, ok := c.attempts[e.id]; !ok {
		return nil
	}
	delete(c.attempts, e.id)
	c.lastErr = e.err
	c.silence = c.silence || e.unanswered
	if e.ours {
		return append(c.abandon(), c.endRound(now)...)
	}
	c.routes.learn(now, e.address, e.guidance)
	var refusal *Refusal
	switch is := errors.As(e.err, &refusal); {
	case is && refusal.hopeless():
		// Wait for about MaxBackoff, at random, so that not all clients return at once.
		c.routes.failed(now, e.address)
		out := c.abandon()
		c.pause(now, c.cfg.MaxBackoff-backoff(c.rnd, c.cfg.MaxBackoff/2, c.cfg.MaxBackoff/2, 0))
		if c.address == "" {
			out = append(out, c.tellOffline(now)...)
		}
		return out
	case is && refusal.busy():
		c.routes.busy(now, e.address)
	default:
		c.routes.failed(now, e.address)
	}
	return c.seek(now)
}

// event returns the action to report an event of the current or last server.
func (c *core) event(now time.Time, k Kind, reason string, err error) tell {
	return tell{Event{Kind: k, At: now, Address: c.address, Server: c.server, Reason: reason, Err: err}}
}

// name returns the name of the current or last server, or its address if the name is unknown.
func (c *core) name() string {
	if c.server != "" {
		return c.server
	}
	return c.address
}
