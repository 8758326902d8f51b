package verdict

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// vote is a report that counts, of an observer on a server or of a reporter on a node.
type vote struct {
	Observer
	seen   time.Time     // when it first reported this
	answer time.Duration // the median answer time. Zero: not known.
	fails  string        // the error that the server answers with, such as "503". Empty: none.
	stalls bool          // the server's metrics show that it gets no work done
}

// votes are the reports on one server, by what they say. A majority means a majority of the assigned
// observers, even if some of them have no report that counts.
type votes struct {
	assigned int // how many observers are assigned
	// alone is true if the agent on the server's own node is the only observer.
	alone bool
	// zoned is true if the observers are in more than one zone. Then the zones are the failure
	// domains. Otherwise the nodes are.
	zoned bool

	ok, slow, hung, refused, unreachable []vote
	// working is how many observers in ok get late answers. They count as ok, because the server's
	// metrics show that it gets work done.
	working int
	// strangers wait for an answer of a service that has never answered them. They don't count,
	// because their probe may be wrong.
	strangers []vote
	// queued is how many observers wait while all workers of the server are busy with clients.
	queued int
	// lossy is how many observers lose packets on the way to the server.
	lossy int
	// unasked are the observers that can't judge the server, because something that the probe needs
	// is missing, or because the server rejects the probe. want is the reason that the first of them
	// reports.
	unasked []vote
	want    string

	queueDelay time.Duration // the longest delay that the server has reported about its work queue

	// grown is when the next report will count, if some reports are too early to count now. Zero:
	// there are none.
	grown time.Time
}

// count sorts the evidence about a server into the fields of v.
func (v *votes) count(now time.Time, e *ServerEvidence) {
	*v = votes{
		assigned: len(e.Assigned), zoned: zoned(e.Assigned), queueDelay: e.QueueDelay,
		ok: v.ok[:0], slow: v.slow[:0], hung: v.hung[:0], refused: v.refused[:0], unreachable: v.unreachable[:0],
		strangers: v.strangers[:0], unasked: v.unasked[:0],
	}
	busy := e.Kernel.busy(now)
	v.alone = len(e.Assigned) == 1 && e.local(e.Assigned[0])
	for _, who := range e.Assigned {
		o := wordOf(who.Name, e)
		if o != nil && young(now, o.Booted) {
			v.grown = timing.Earliest(v.grown, o.Booted.Add(AuthorWindow))
			o = nil
		}
		if o != nil && early(now, o, e) {
			v.grown = timing.Earliest(v.grown, e.Registered.Add(AuthorWindow))
			o = nil
		}
		if e.local(who) && !v.alone && (o == nil || e.NodeState == Dead) {
			v.assigned-- // this agent fails together with the server, so it must not prevent a majority
			continue
		}
		if o == nil {
			continue
		}
		v.queueDelay = max(v.queueDelay, o.QueueDelay)
		band := wire.ProbeResult(o.Band)
		said := vote{who, o.Seen, o.Answer, wire.AnsweredError(band, o.Detail), band == wire.ProbeHung && o.Progress.State == wire.ProgressStalled}
		// An error that comes in time is an answer, so this observer doesn't wait for one.
		waits := said.fails == "" && (band == wire.ProbeSlow || band == wire.ProbeHung)
		if busy && !said.stalls && (waits || band == wire.ProbeUnreachable) {
			v.queued++
			continue
		}
		if waits && e.Service && !o.Answered {
			v.strangers = append(v.strangers, said)
			continue
		}
		switch band {
		case wire.ProbeOK:
			v.ok = append(v.ok, said)
			if o.Progress.State == wire.ProgressBusy {
				v.working++
			}
		case wire.ProbeSlow:
			v.slow = append(v.slow, said)
		case wire.ProbeHung:
			v.hung = append(v.hung, said)
		case wire.ProbeRefused:
			v.refused = append(v.refused, said)
		case wire.ProbeUnreachable:
			v.unreachable = append(v.unreachable, said)
		case wire.ProbeLossy:
			v.lossy++
		case wire.ProbeNotSent:
			if v.unasked = append(v.unasked, said); len(v.unasked) == 1 {
				v.want = o.Detail
			}
		}
	}
}

// local returns true if an observer is the agent on the server's own node.
func (e *ServerEvidence) local(o Observer) bool { return o.Agent() && e.Node != "" && o.Name == e.Node }

// wordOf returns the observation of one observer. It returns nil if there is none, if the observer
// isn't online and healthy, or if the observation is about another incarnation.
func wordOf(name string, e *ServerEvidence) *Observation {
	for i := range e.Observations {
		o := &e.Observations[i]
		if o.Observer.Name != name {
			continue
		}
		if !o.Online || !o.Healthy {
			return nil
		}
		if o.Incarnation != "" && e.Incarnation != "" && o.Incarnation != e.Incarnation {
			return nil
		}
		return o
	}
	return nil
}

// early returns true if an observation may be about the time before this incarnation listened. A new
// pod refuses connections until then.
func early(now time.Time, o *Observation, e *ServerEvidence) bool {
	return o.Incarnation == "" && o.Seen.Before(e.Registered) && now.Before(e.Registered.Add(AuthorWindow))
}

// young returns true if an observer or reporter hasn't run for AuthorWindow yet.
func young(now, booted time.Time) bool {
	return !booted.IsZero() && now.Before(booted.Add(AuthorWindow))
}

// zoned returns true if the observers are in more than one zone.
func zoned(all []Observer) bool {
	for _, o := range all {
		if o.Zone != all[0].Zone {
			return true
		}
	}
	return false
}

// quorum returns how many observers are a majority.
func (v *votes) quorum() int { return v.assigned/2 + 1 }

// late counts the observers that get late answers, errors or no answers, although the server's kernel
// acknowledges their requests.
func (v *votes) late() int { return len(v.slow) + len(v.hung) }

// against counts the observers that report a failure.
func (v *votes) against() int { return v.late() + len(v.refused) + len(v.unreachable) }

// cutOff returns true if most observers can't reach the server, and none gets any answer.
func (v *votes) cutOff() bool {
	return len(v.unreachable)+len(v.refused) >= v.quorum() && len(v.unreachable) > 0 && len(v.ok) == 0 && v.late() == 0
}

// prompt counts the observers that get answers in less than half of the time limit. It includes
// observers that report no answer time, because they would report a longer one.
func (v *votes) prompt(limit time.Duration) int {
	n := 0
	for i := range v.ok {
		if v.ok[i].answer < limit/2 {
			n++
		}
	}
	return n
}

// counted counts the observers that can judge the server.
func (v *votes) counted() int { return len(v.ok) + v.against() }

// independent returns true if the votes come from at least two failure domains.
func independent(zoned bool, groups ...[]vote) bool {
	var first *vote
	for _, g := range groups {
		for i := range g {
			switch {
			case first == nil:
				first = &g[i]
			case zoned && g[i].Zone != first.Zone, !zoned && g[i].machine() != first.machine():
				return true
			}
		}
	}
	return false
}

// firstSeen returns the time of the first vote. Zero: there is none.
func firstSeen(groups ...[]vote) time.Time {
	var t time.Time
	for _, g := range groups {
		for i := range g {
			t = timing.Earliest(t, g[i].seen)
		}
	}
	return t
}

func names(groups ...[]vote) []string {
	var l []string
	for _, g := range groups {
		for _, o := range g {
			l = append(l, o.Name)
		}
	}
	return l
}

// share returns text such as "2 of 3 observers (node-4 in zone-1, controller on node-5) wait". one is
// the verb for a single observer, and many the verb for several.
func share(g []vote, of int, who, one, many string) string {
	var b strings.Builder
	b.WriteString(strconv.Itoa(len(g)))
	b.WriteString(" of ")
	b.WriteString(strconv.Itoa(of))
	b.WriteByte(' ')
	b.WriteString(who)
	for i, o := range g {
		if i == 0 {
			b.WriteString(" (")
		} else {
			b.WriteString(", ")
		}
		b.WriteString(o.Name)
		if o.Zone != "" {
			b.WriteString(" in ")
			b.WriteString(o.Zone)
		}
		if !o.Agent() {
			b.WriteString(" on ")
			b.WriteString(o.Node)
		}
	}
	b.WriteString(") ")
	if len(g) == 1 {
		b.WriteString(one)
	} else {
		b.WriteString(many)
	}
	return b.String()
}

// stalled returns true if an observer reads in the server's metrics that it gets no work done.
func (v *votes) stalled() bool {
	return slices.ContainsFunc(v.hung, func(h vote) bool { return h.stalls })
}

// failing returns true if all late observers get errors in time.
func (v *votes) failing() bool {
	return len(v.hung) == 0 && len(v.slow) > 0 && !slices.ContainsFunc(v.slow, func(s vote) bool { return s.fails == "" })
}

// complaint describes everything that observers report against the server.
func (v *votes) complaint(limit time.Duration) string {
	var l []string
	add := func(g []vote, one, many string) {
		if len(g) > 0 {
			l = append(l, share(g, v.assigned, "observers", one, many))
		}
	}
	var stalled, waiting []vote
	for _, h := range v.hung {
		if h.stalls {
			stalled = append(stalled, h)
		} else {
			waiting = append(waiting, h)
		}
	}
	const idle = " in the server's metrics that requests wait and no work gets done"
	add(stalled, "reads"+idle, "read"+idle)
	hung := max(HungAfter, limit).String() + " for an answer, although the kernel has the request"
	add(waiting, "waits "+hung, "wait "+hung)
	slow := map[string][]vote{} // by the error; empty for late answers
	for _, s := range v.slow {
		slow[s.fails] = append(slow[s.fails], s)
	}
	add(slow[""], "gets its answers later than "+limit.String(), "get their answers later than "+limit.String())
	delete(slow, "")
	for _, what := range slices.Sorted(maps.Keys(slow)) {
		l = append(l, wire.ErrorAnswerPrefix+what+" to "+strings.TrimSpace(share(slow[what], v.assigned, "observers", "", "")))
	}
	add(v.refused, "is refused a connection", "are refused a connection")
	add(v.unreachable, "gets nothing back, not even from the kernel", "get nothing back, not even from the kernel")
	return strings.Join(l, "; ")
}
