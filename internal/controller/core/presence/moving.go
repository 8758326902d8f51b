package presence

import (
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
)

// calm is how long counts of clients must differ from the written ones before they are written.
// While a client moves, two servers may count it, but not for that long.
const calm = 500 * time.Millisecond

// once corrects the counts while clients move. The new server counts a client a moment before the
// old one stops. before is the number of clients before the move. Clients beyond that number may
// be counted twice, but no more than have moved lately. once subtracts these.
func once(c v1alpha1.PresenceCounts, before int32, moved int) v1alpha1.PresenceCounts {
	twice := max(0, min(c.Members-before, clamp(moved), c.Alive))
	c.Members, c.Alive = c.Members-twice, c.Alive-twice
	return c
}

// crowd is what is remembered of the clients of one Presence.
type crowd struct {
	// settled is how many clients there were when none had moved lately.
	settled int32 `snapshot:"settled"`
	// differs is since when the counts differ from the written ones. It is zero if they don't.
	differs time.Time `snapshot:"differs"`
}

// remember notes the counts of a Presence. differ tells whether they differ from the written ones.
func (c *crowd) remember(now time.Time, p *judge.MemberGroup, counts v1alpha1.PresenceCounts, differ bool) {
	if p.Subject != v1alpha1.SubjectClients {
		return
	}
	if p.ClientCounts.RecentlyMoved == 0 {
		c.settled = counts.Members
	}
	switch {
	case !differ:
		c.differs = time.Time{}
	case c.differs.IsZero():
		c.differs = now
	}
}
