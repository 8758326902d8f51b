package presence

import (
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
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
	// servers. unconfirmedTotals are the newer numbers, oldest first. One of them becomes lastStableClientCount if no
	// move is reported within clientCountDebounce. Each server writes its own record, so a move can show as a
	// wrong total before the new server reports it.
	lastStableClientCount int32
	unconfirmedTotals     []clientTotal
	// statusOutdatedSince is when the counts began to differ from those in the written status. It is zero while they
	// are equal.
	statusOutdatedSince time.Time
}

// clientTotal is the number of clients in the servers' records at one time.
type clientTotal struct {
	seenAt  time.Time
	members int32
}

// correctCounts returns the counts without the clients that two servers count. moved is the number of clients that have
// just moved.
func (c *clientCountState) correctCounts(now time.Time, counts v1alpha1.PresenceCounts, moved int) v1alpha1.PresenceCounts {
	for len(c.unconfirmedTotals) > 0 && now.Sub(c.unconfirmedTotals[0].seenAt) >= clientCountDebounce {
		c.lastStableClientCount, c.unconfirmedTotals = c.unconfirmedTotals[0].members, c.unconfirmedTotals[1:]
	}
	switch {
	case moved > 0:
		c.unconfirmedTotals = nil
	case counts.Members != c.latestTotal():
		c.unconfirmedTotals = append(c.unconfirmedTotals, clientTotal{now, counts.Members})
	}
	if c.lastStableClientCount == 0 {
		return counts
	}
	return subtractDoubleCounted(counts, c.lastStableClientCount, moved)
}

func (c *clientCountState) latestTotal() int32 {
	if n := len(c.unconfirmedTotals); n > 0 {
		return c.unconfirmedTotals[n-1].members
	}
	return c.lastStableClientCount
}

// recordOutdated records whether the current status of a Presence of clients differs from the written status.
func (c *clientCountState) recordOutdated(now time.Time, group *assess.MemberGroup, isOutdated bool) {
	if group.MemberKind != v1alpha1.SubjectClients {
		return
	}
	switch {
	case !isOutdated:
		c.statusOutdatedSince = time.Time{}
	case c.statusOutdatedSince.IsZero():
		c.statusOutdatedSince = now
	}
}
