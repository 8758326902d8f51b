package backend

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

// LookInterval is the time between two looks while a backend that clients wait for has input.
const LookInterval = 500 * time.Millisecond

const (
	// restInterval is that time while the backend has read all requests, and none begins or ends, as with long polls.
	restInterval = 5 * time.Second
	// A pile is the number of requests that have waited for minWait. It is unusual if it is over pileFactor times the
	// usual one. A pile stays the usual one for pileMemory after one of about its size was last seen.
	pileFactor, pileMemory = 2, 5 * time.Minute
	// A pod works without its backend if it gives over answersPerRequest good answers within wire.RequestWindow for
	// each request that the backend has ignored. It may mostly serve static files.
	answersPerRequest = 4
)

// Reading is what the counts of requests show about the pod's main port. Take it before the listing: a proxy closes its
// connection to the backend before it sends its error.
type Reading struct {
	Counts *outcomes.Counts
	Waits  outcomes.Waits
	// IsSilent is true if the pod has done no work since a request began to wait. IsSilenceUnusual is true once that has
	// lasted for longer than usual.
	IsSilent, IsSilenceUnusual bool
	// Timeout is that of meter.Reading.
	Timeout time.Duration
}

// Watch follows the backends of one pod. Call NeedsLook with each reading, and Look if it returns true. The zero value
// is ready to use.
type Watch struct {
	usualPile  int
	pileSeenAt time.Time
	// hasSeenSilence is true after a look in the current unusual silence.
	hasSeenSilence bool
	// needless is the last backend that has ignored input while the waiting clients got good answers. It is no suspect
	// again until it has moved.
	needless *suspect
	episode
}

// episode lasts from a look that finds a suspect until none is left.
type episode struct {
	suspects []*suspect
	// before has the pod's totals at the first look, and since what has been added.
	before, since answers
	// goodBeforePeriod is since.good at periodBeganAt.
	goodBeforePeriod int
	periodBeganAt    time.Time
	workedAt         time.Time
	// lookedAt and activity are those of the last look.
	lookedAt time.Time
	activity activity
}

// activity changes whenever a request begins, begins to count as waiting, or ends.
type activity struct {
	open, pile int
	ended      uint64
}

func (r Reading) activity() activity {
	pile, _ := r.Waits.AtLeast(minWait)
	return activity{len(r.Waits.Open), pile, r.Counts.Ended()}
}

// Change is what a look has found since the look before.
type Change struct {
	// HasAnswered is true if the pod has given a good answer. HasMoved is true if a backend works again.
	HasAnswered, HasMoved bool
	// HadErrors is true if the pod has answered with an error at any time since clients began to wait for the backend.
	HadErrors bool
}

// NeedsLook reports whether the Watch needs a listing.
func (w *Watch) NeedsLook(now time.Time, r Reading) bool {
	current := r.activity()
	if now.Sub(w.pileSeenAt) > pileMemory {
		w.usualPile = 0
	}
	if current.pile > 0 && pileFactor*current.pile >= w.usualPile {
		w.pileSeenAt = now
	}
	w.hasSeenSilence = w.hasSeenSilence && r.IsSilent
	if w.IsAwaited() {
		return w.HasInput() || current != w.activity || now.Sub(w.lookedAt) >= restInterval
	}
	isPileUnusual := current.pile >= policy.MinUnreadRequests && current.pile > pileFactor*w.usualPile
	return isPileUnusual || current.pile > 0 && r.IsSilenceUnusual && !w.hasSeenSilence
}

// Look adds a listing.
func (w *Watch) Look(now time.Time, r Reading, all []Backend) Change {
	if !w.IsAwaited() {
		w.episode = episode{before: answersOf(r.Counts), periodBeganAt: now, workedAt: r.Waits.AnsweredAt(now)}
	}
	for _, b := range all {
		w.lookAt(now, b, r)
	}
	since := answersOf(r.Counts).minus(w.before).withHiddenErrors(w.Unfinished())
	change := Change{HasAnswered: since.good > w.since.good, HadErrors: since.errors > 0}
	w.since = since
	if change.HasAnswered {
		w.workedAt = r.Waits.AnsweredAt(now)
	}
	change.HasMoved = slices.ContainsFunc(w.suspects, func(s *suspect) bool { return s.hasMoved })
	w.clearSuspects(now, r.IsSilent && !change.HasAnswered)
	if now.Sub(w.periodBeganAt) >= wire.RequestWindow {
		w.periodBeganAt, w.goodBeforePeriod = now, since.good
	}
	w.lookedAt, w.activity = now, r.activity()
	w.usualPile, w.hasSeenSilence = max(w.usualPile, w.activity.pile), r.IsSilenceUnusual && !change.HasMoved
	return change
}

// lookAt follows a backend, and makes it a suspect if clients wait for it.
func (w *Watch) lookAt(now time.Time, b Backend, r Reading) {
	if i := slices.IndexFunc(w.suspects, func(s *suspect) bool { return s.address == b.Address }); i >= 0 {
		w.suspects[i].look(now, b, r)
		return
	}
	if s := w.needless; s != nil && s.address == b.Address {
		s.look(now, b, r)
		if !s.hasMoved && b.QueueLength > 0 {
			return
		}
		w.needless = nil
	}
	if b.hasOtherCallers(r.Waits) {
		return
	}
	s := newSuspect(b)
	s.look(now, b, r)
	if len(s.paired) > 0 {
		w.suspects = append(w.suspects, s)
	}
}

// clearSuspects removes the suspects that work, and those that the clients don't need.
func (w *Watch) clearSuspects(now time.Time, isSilent bool) {
	w.suspects = slices.DeleteFunc(w.suspects, func(s *suspect) bool {
		ignored := max(1, len(s.unread))
		switch {
		case s.hasMoved, s.isGone(now):
			return true
		case 2*w.since.lateAndGood() >= ignored: // the clients that wait get good answers, as they do without a cache
			if len(s.unread) > 0 {
				w.needless = s
			}
			return true
		case w.since.good-w.goodBeforePeriod > answersPerRequest*ignored: // most clients never wait
			return true
		}
		return !s.isStalled() && !s.mayStall(now) && !isSilent
	})
}

// IsAwaited reports whether clients seem to wait for a backend. The pod's errors are then no sign of life.
func (w *Watch) IsAwaited() bool { return len(w.suspects) > 0 }

// HasInput reports whether such a backend has something to accept or to read. The next look is then due in LookInterval.
func (w *Watch) HasInput() bool {
	return slices.ContainsFunc(w.suspects, func(s *suspect) bool { return s.waits.IsUrgent })
}

// Unfinished counts the requests that the proxy has given up, and that such a backend has neither answered nor closed.
func (w *Watch) Unfinished() (count int) {
	for _, s := range w.suspects {
		count += s.closedByProxy
	}
	return count
}

// WorkedAt returns the time of the pod's last good answer, or zero. It is valid while IsAwaited is true.
func (w *Watch) WorkedAt() time.Time { return w.workedAt }

// Stall describes a backend that takes no requests.
type Stall struct {
	// Address is empty if there is no such backend. Inodes are those of its listening sockets.
	Address string
	Inodes  []uint32
	// IsRemembered is that of meter.Waits.
	IsRemembered bool
}

// Stall returns the backend that has ignored the requests of clients for Reading.Timeout.
func (w *Watch) Stall() Stall {
	for _, s := range w.suspects {
		if s.isStalled() {
			return Stall{s.address, s.inodes, s.waits.IsRemembered}
		}
	}
	return Stall{}
}
