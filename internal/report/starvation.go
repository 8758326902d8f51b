package report

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// A process is starved if its deficit exceeds maxDeficit. One stall adds at most maxDeficitPerStall, so a process
	// that was stopped once isn't starved, however long that lasted.
	maxDeficit         = 2 * time.Second
	maxDeficitPerStall = time.Second
	// minRest and maxRest limit how long a process still counts as starved after its stalls have ended.
	minRest = 5 * time.Second
	maxRest = time.Minute
)

// starvation tells a lasting lack of CPU time from single stalls.
type starvation struct {
	// deficit grows during stalls, and shrinks half as fast between them. So it accumulates only if the process is
	// stalled for more than a third of the time.
	deficit      time.Duration
	lastStallEnd time.Time
	// A starved process drops work, which may be the only reason why its stalls end. So rest doubles if the process
	// starves again within maxRest.
	rest   time.Duration
	endsAt time.Time
}

// recordStall records a stall. Several loops may record the same one.
func (s *starvation) recordStall(start, end time.Time) {
	start = timing.Latest(start, s.lastStallEnd)
	if !end.After(start) {
		return
	}
	s.deficit = max(0, s.deficit-start.Sub(s.lastStallEnd)/2) + min(end.Sub(start), maxDeficitPerStall)
	s.lastStallEnd = end
	if s.deficit <= maxDeficit {
		return
	}
	switch sinceLast := start.Sub(s.endsAt); {
	case sinceLast >= maxRest:
		s.rest = minRest
	case sinceLast >= 0:
		s.rest = min(2*s.rest, maxRest)
	}
	s.deficit, s.endsAt = maxDeficit, end.Add(s.rest)
}
