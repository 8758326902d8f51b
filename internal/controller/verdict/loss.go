package verdict

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// loss is a server or a node that has failed.
type loss struct {
	name  string
	began time.Time
	moved bool // its clients have moved to other servers
	// cutOff is true for a server that can't be reached.
	cutOff bool
}

// together returns the failures that may have a common cause. The limits on failures at once count only
// these. The others are old. until is when the next failure becomes old if nothing else happens. Zero:
// never.
//
// If servers have a common cause to fail, they fail soon after each other. The clients that moved from the
// first server can also be the cause. So if clients have moved and no other server fails within
// RelatedWithin, the other servers can handle these clients. If the clients couldn't move, Rollcall can't
// know this, and a failure only becomes old after ForgetAfter.
func together(now time.Time, lost []loss) (related []loss, until time.Time) {
	slices.SortFunc(lost, func(a, b loss) int { return cmp.Or(b.began.Compare(a.began), cmp.Compare(a.name, b.name)) })
	for _, l := range lost {
		end := l.began.Add(ForgetAfter)
		if l.moved {
			end = l.began.Add(RelatedWithin)
		}
		if l.moved && len(related) > 0 {
			if next := related[len(related)-1]; next.began.Before(end) {
				related = append(related, l) // l is related for as long as next is
			}
		} else if now.Before(end) {
			related, until = append(related, l), timing.Earliest(until, end)
		}
	}
	return related, until
}

// doubt returns the time until which no new failover should begin. Zero: failover can begin now. It should
// wait if more members are Suspect than may still fail, because the brake may be about to stop failover.
// suspected has the times at which they became Suspect, and related the failures that can have the same
// cause. After the latest of these, failover waits for the limit at most.
func (c *census) doubt(suspected []time.Time, related []loss, limit time.Duration) time.Time {
	mayFail := max(0, max(1, c.maxLost)-len(c.lost))
	if len(related) == 0 || len(suspected) <= mayFail {
		return time.Time{}
	}
	slices.SortFunc(suspected, func(a, b time.Time) int { return b.Compare(a) })
	return timing.Earliest(suspected[mayFail], related[0].began).Add(limit)
}

// cutOff returns the failures of servers that can't be reached.
func (c *census) cutOff() []loss {
	return slices.DeleteFunc(slices.Clone(c.lost), func(l loss) bool { return !l.cutOff })
}

// brake sets the brake from a census and the failures, and sets Verdict.Old for old failures.
func (j *Judgement) brake(w World, last Brake, c *census, lost []loss) {
	related, until := together(w.Now, lost)
	c.lost = related
	for _, l := range lost { // related has the same order
		if len(related) > 0 && related[0] == l {
			related = related[1:]
			continue
		}
		v := j.Verdicts[l.name]
		v.Old = true
		j.Verdicts[l.name] = v
	}
	brake, next := w.brake(last, c)
	j.Brake, j.Next = brake, timing.Earliest(timing.Earliest(j.Next, next), until)
}

// lostShare is the default limit on failures at once.
func lostShare(total int) int { return LostShare * total / 100 }
