package reporter

import (
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/report"
)

const (
	// starvedSearchDelay is how long a session of a starved process waits before it dials. If its server only seemed
	// late, the session reads the answer meanwhile, and stays.
	starvedSearchDelay = 2 * time.Second
	// starvedHandshakeGap is the shortest time between two handshakes of a starved process. A server waits this long
	// for one.
	starvedHandshakeGap = 5 * time.Second
)

// handshakePacer lets the sessions of a starved process connect one at a time. Parallel handshakes would share the
// little CPU time, and all of them would time out.
type handshakePacer struct {
	stallDetector   *report.StallDetector
	lastHandshakeAt atomic.Pointer[time.Time]
}

// mustWait reports whether a session that has been looking for a server for searchTime must not dial yet.
func (p *handshakePacer) mustWait(searchTime time.Duration, now time.Time) bool {
	return searchTime < starvedSearchDelay && p.stallDetector.IsStarved(now) || p.isTooSoonAfter(p.lastHandshakeAt.Load(), now)
}

// tryStartHandshake reports whether a handshake may start now, and records it if so.
func (p *handshakePacer) tryStartHandshake(now time.Time) bool {
	if p.isTooSoonAfter(p.lastHandshakeAt.Load(), now) {
		return false
	}
	return !p.isTooSoonAfter(p.lastHandshakeAt.Swap(&now), now) // the other session may have been quicker
}

func (p *handshakePacer) isTooSoonAfter(last *time.Time, now time.Time) bool {
	return last != nil && now.Sub(*last) < starvedHandshakeGap && p.stallDetector.IsStarved(now)
}
