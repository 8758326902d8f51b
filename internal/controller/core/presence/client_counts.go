package presence

import (
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
)

// clientCountDebounce is how long the client counts must differ from those in the status before they are written.
// While a client moves, two servers may both count it, but only for a shorter time.
const clientCountDebounce = 500 * time.Millisecond

// subtractDoubleCounted corrects the counts while clients move, because the new server counts a client a
// moment before the old server stops counting it. before is the number of clients before the move. The
// function subtracts the clients beyond that number, but no more than have moved recently.
func subtractDoubleCounted(c v1alpha1.PresenceCounts, before int32, moved int) v1alpha1.PresenceCounts {
	doubleCounted := max(0, min(c.Members-before, clampInt32(moved), c.Alive))
	c.Members, c.Alive = c.Members-doubleCounted, c.Alive-doubleCounted
	return c
}

// clientCountState is what is remembered of the client counts of one Presence.
type clientCountState struct {
	// lastStableClientCount is how many clients there were when none had moved recently.
	lastStableClientCount int32 `snapshot:"settled"`
	// statusOutdatedSince is when the counts began to differ from those in the written status. It is zero while they
	// are equal.
	statusOutdatedSince time.Time `snapshot:"differs"`
}

// observeCounts records the counts of a Presence. differ is true if they differ from the written ones.
func (c *clientCountState) observeCounts(now time.Time, group *judge.MemberGroup, counts v1alpha1.PresenceCounts, differ bool) {
	if group.MemberKind != v1alpha1.SubjectClients {
		return
	}
	if group.ClientCounts.RecentlyMoved == 0 {
		c.lastStableClientCount = counts.Members
	}
	switch {
	case !differ:
		c.statusOutdatedSince = time.Time{}
	case c.statusOutdatedSince.IsZero():
		c.statusOutdatedSince = now
	}
}
