package presence

import (
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
)

// clientCountDebounce is how long the client counts must differ from the counts in the status before the
// status is updated. The delay hides the shorter moment in which a moving client is counted by two servers.
const clientCountDebounce = 500 * time.Millisecond

// subtractDoubleCounted corrects the client counts while clients move between servers. The new server counts a
// client a moment before the old server stops counting it. before is the total before the move, and moved is the
// number of clients that have just moved. Any increase over before counts as double-counted, up to moved.
func subtractDoubleCounted(c v1alpha1.PresenceCounts, before int32, moved int) v1alpha1.PresenceCounts {
	doubleCounted := max(0, min(c.Members-before, clampInt32(moved), c.Alive))
	c.Members, c.Alive = c.Members-doubleCounted, c.Alive-doubleCounted
	return c
}

// clientCountState tracks recent changes of one Presence's client counts, to keep short-lived fluctuations
// out of its status.
type clientCountState struct {
	// lastStableClientCount is the number of clients at the last time when no clients were moving between
	// servers.
	lastStableClientCount int32
	// statusOutdatedSince is when the counts began to differ from those in the written status. It is zero while they
	// are equal.
	statusOutdatedSince time.Time
}

// recordCounts records the current client counts of a Presence. isOutdated is true if the current status differs
// from the written status.
func (c *clientCountState) recordCounts(now time.Time, group *assess.MemberGroup, counts v1alpha1.PresenceCounts, isOutdated bool) {
	if group.MemberKind != v1alpha1.SubjectClients {
		return
	}
	if group.ClientCounts.RecentlyMoved == 0 {
		c.lastStableClientCount = counts.Members
	}
	switch {
	case !isOutdated:
		c.statusOutdatedSince = time.Time{}
	case c.statusOutdatedSince.IsZero():
		c.statusOutdatedSince = now
	}
}
