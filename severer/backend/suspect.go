package backend

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/meter"
)

// suspect is a backend that clients have waited for.
type suspect struct {
	address string
	inodes  []uint32
	meter   meter.Meter
	waits   meter.Waits
	dates   queueDates
	// paired has the connections that were ever paired with a request, and unread those of them that the backend hadn't
	// taken then. pairedAt is the last look with such an unread connection.
	paired, unread map[uint64]bool
	pairedAt       time.Time
	// listedAt is the last look at which the backend listened.
	listedAt time.Time
	// abandoned is the last Backend.Abandoned. closedByProxy is its rise since it last fell: a backend that closes such
	// connections is only slow. closedByProxy never exceeds the number of paired connections.
	abandoned, closedByProxy int
	// hasMoved is true once the backend has taken input that had to wait, or has been replaced.
	hasMoved bool
}

func newSuspect(b Backend) *suspect {
	return &suspect{address: b.Address, inodes: b.Inodes, paired: map[uint64]bool{}, unread: map[uint64]bool{}, abandoned: b.Abandoned}
}

func (s *suspect) look(now time.Time, b Backend, r Reading) {
	if b.IsUnix {
		b.Conns = s.dates.apply(now, b.Conns, r.Waits)
	}
	for _, c := range b.pair(waitingAges(r.Waits)) {
		if len(s.paired) < maxConns {
			s.paired[c.ID] = true
		}
		if c.HasInput() && s.paired[c.ID] {
			s.unread[c.ID], s.pairedAt = true, now
		}
	}
	wasNotReading := s.waits.IsNotReading
	s.measure(now, b, r)
	isReplaced := !slices.ContainsFunc(b.Inodes, func(inode uint32) bool { return slices.Contains(s.inodes, inode) })
	s.hasMoved = s.waits.HasFreedWorker || wasNotReading && !s.waits.IsNotReading || isReplaced
	s.closedByProxy = min(s.closedByProxy+b.Abandoned-s.abandoned, len(s.paired))
	if b.Abandoned < s.abandoned {
		s.closedByProxy = 0
	}
	s.abandoned, s.listedAt = b.Abandoned, now
}

func (s *suspect) measure(now time.Time, b Backend, r Reading) {
	port := meter.Port{QueueLength: b.QueueLength}
	if s.listedAt.IsZero() && r.Counts.Answered > 0 {
		// The backend has started, and may have worked until the pod's last answer. From now on, only its sockets count.
		port.AnsweredAt = r.Waits.AnsweredAt(now)
	}
	s.meter.Begin(now, time.Time{})
	for _, c := range b.Conns {
		s.meter.Add(c)
	}
	s.meter.End(port)
	s.waits = s.meter.Waits(meter.Reading{Timeout: r.Timeout})
}

// isStalled reports whether the backend has ignored enough requests of clients for long enough.
func (s *suspect) isStalled() bool {
	return s.waits.IsNotReading && len(s.unread) >= policy.MinUnreadRequests
}

// mayStall reports whether the backend has input, and has recently left a client's request unread.
func (s *suspect) mayStall(now time.Time) bool {
	return s.waits.IsUrgent && now.Sub(s.pairedAt) < policy.StallMemory
}

// isGone reports whether the backend has long stopped listening. Until then it may restart, and the proxy answers 502.
func (s *suspect) isGone(now time.Time) bool { return now.Sub(s.listedAt) >= policy.StallMemory }
