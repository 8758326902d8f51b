package services

import (
	"context"
	"fmt"
	"io"
	"time"
)

// Result compares a world with its twin.
type Result struct {
	With, Twin Score
	Failovers  int
	// Harmed counts the requests and streams that fail or never end with Rollcall, but finish in the twin.
	// LostInReconnects is how many of them were under way on a session that Rollcall has closed.
	Harmed, LostInReconnects int
	// EarlyResets counts the connections that were reset before a stall had lasted for the deadline. Sessions have
	// other rules, and count in ClosedSessions.
	EarlyResets int
	// LostBegun counts the requests that the application had read, and that Rollcall reset before a stall had lasted for a
	// minute.
	LostBegun int
	// ClosedServed counts the connections that Rollcall has closed while their application served them.
	ClosedServed int
	// ClosedSessions counts the reconnects that Rollcall has caused. MostReconnects is the most for one client.
	ClosedSessions, MostReconnects int
	// Undelivered counts the messages of Askers that the application reads only in the twin. Unsent is how many of them
	// their client has dropped itself, because no pod answered its handshake in time.
	Undelivered, Unsent int
	// Saved counts the messages that the application reads only with Rollcall.
	Saved int
}

// Compare runs a world with Rollcall, and its twin without. timeline receives what happens, and may be nil. An
// error means that Rollcall asked for something that the simulator doesn't model.
func Compare(ctx context.Context, w World, timeline io.Writer) (r Result, err error) {
	with, twin := newSimulation(w, timeline), newSimulation(w, timeline)
	with.note("WITH ROLLCALL")
	if err := with.installRollcall(ctx); err != nil {
		return r, err
	}
	with.run()
	twin.note("THE TWIN")
	twin.run()
	r.With, r.Twin, r.Failovers = with.finish(), twin.finish(), with.rollcall.api.failoversCreated
	r.Harmed, r.LostInReconnects = countHarmed(with, twin)
	r.LostBegun = with.countLostBegun()
	r.EarlyResets = with.countResets(func(c *conn) bool { return !c.isSession() && c.stallAtReset < w.Deadline() })
	r.ClosedServed = with.countResets(func(c *conn) bool { return !c.wasStalled })
	r.ClosedSessions, r.MostReconnects = with.countClosedSessions()
	r.Undelivered, r.Unsent = countUndelivered(with, twin)
	r.Saved, _ = countUndelivered(twin, with)
	return r, with.rollcall.err
}

// Verdict is how the clients fare with Rollcall, compared with the twin.
type Verdict string

// The verdicts.
const (
	Better Verdict = "better"
	Equal  Verdict = "equal"
	Worse  Verdict = "worse"
)

// Verdict judges a world. A single harmed request makes the verdict Worse, whatever the other requests gain. Without
// harm, the verdict is Better if fewer clients still wait, or if errors and waiting clients together are fewer.
// Otherwise the total time waited decides, if it clearly differs.
//
// A reconnect is how a session moves, and what the deadline of sessions is documented to cost. So the answers that it loses
// don't count as harm, but its time counts as waiting. A message that reaches the application only in the twin is harm.
func (r Result) Verdict() Verdict {
	switch {
	case r.Harmed > r.LostInReconnects, r.Undelivered > 0:
		return Worse
	case r.LostInReconnects > 0: // fewer errors don't make up for a longer wait then
	case r.With.StillWaiting < r.Twin.StillWaiting, r.With.Errors()+r.With.StillWaiting < r.Twin.Errors()+r.Twin.StillWaiting:
		return Better
	}
	return r.VerdictOnWaits()
}

// VerdictOnWaits judges only the total time waited. It leaves out all errors, so it can't replace Verdict.
func (r Result) VerdictOnWaits() Verdict {
	clearlyExceeds := func(a, b time.Duration) bool { return a > b+b/10+5*time.Second }
	switch {
	case clearlyExceeds(r.With.Waited, r.Twin.Waited):
		return Worse
	case clearlyExceeds(r.Twin.Waited, r.With.Waited):
		return Better
	}
	return Equal
}

func (r Result) String() string {
	text := fmt.Sprintf("with Rollcall: %s\ntwin:          %s\n%s: %d harmed, %d Failovers, %d early resets, %d begun requests lost, %d served connections closed",
		r.With, r.Twin, r.Verdict(), r.Harmed, r.Failovers, r.EarlyResets, r.LostBegun, r.ClosedServed)
	if r.ClosedSessions > 0 {
		text += fmt.Sprintf("; %d sessions closed, at most %d of one client, %d messages undelivered", r.ClosedSessions, r.MostReconnects, r.Undelivered)
	}
	return text
}
