package policy

import (
	"math"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// MinBacklogWait is how long a probe or a new connection must wait for its turn, for a pod to have a backlog.
const MinBacklogWait = 400 * time.Millisecond

// FullLoadPercent is what a pod that is just full usually shows as Load.AtLeast. It is the default of failover.maxLoad.
const FullLoadPercent = 85

// The growth of a pod's waits shows its load only if its requests have grown by a factor in this range. Less may be
// chance. More are probably another kind of requests.
const minRequestGrowth, maxRequestGrowth = 1.1, 3

// Load bounds how busy a pod is. At 1, it can serve no more requests.
//
// No single measurement shows that for all applications. An event loop leaves requests in its sockets, a Go server reads
// them and uses its processors, and a pool of connections shows only in the waits. So each measurement gives a bound.
type Load struct {
	AtLeast, AtMost float64
	// IsSaturated is true while the pod makes new clients wait for their turn, or sheds requests. That can be over in a
	// moment, so it doesn't raise AtLeast.
	IsSaturated bool
}

// IsOverloaded reports whether a pod can't keep up, and has been about full for some time.
func (l Load) IsOverloaded() bool { return l.IsSaturated && 100*l.AtLeast >= FullLoadPercent }

// EstimateLoad returns the Load of a pod. calm is the result of CalmAnswers.
func EstimateLoad(p *Pod, hasBacklog bool, calm wire.AnswerTimes) Load {
	// A single worker with the load L has a queue for L² of the time, if its requests vary much in length. Equal requests
	// and more workers cause fewer queues.
	byQueue := math.Sqrt(float64(p.QueuePercent) / 100)
	l := Load{
		AtLeast:     max(byQueue, float64(p.CPUPercent)/100, loadByGrowth(calm, p.Requests.Times)),
		IsSaturated: hasBacklog || IsFull(p.Requests),
	}
	// Nothing shows how many requests a pod can work on at once. With a single worker, each open request would occupy it.
	l.AtMost = max(l.AtLeast, OpenRequests(p.Requests))
	return l
}

// OpenRequests returns how many requests have been open on average.
func OpenRequests(r wire.RequestCounts) float64 {
	const roundingError = time.Millisecond / 2 // the kernel rounds each wait down
	waited := r.Times.Total() + time.Duration(r.Times.Count)*roundingError + time.Duration(r.Abandoned)*r.AbandonedAfter
	return waited.Seconds() / wire.RequestWindow.Seconds()
}

// CalmAnswers returns a pod's last answers from before its requests and its waits grew together. last is the previous
// result.
func CalmAnswers(last, current wire.AnswerTimes) wire.AnswerTimes {
	growth := float64(current.Count) / float64(max(1, last.Count))
	if last.Count >= minComparableAnswers && growth >= minRequestGrowth && growth <= maxRequestGrowth && current.Typical > last.Typical {
		return last
	}
	return current
}

// loadByGrowth fits a queue with the capacity C to two measurements. At the rate R, its waits are proportional to 1/(C-R).
func loadByGrowth(calm, current wire.AnswerTimes) float64 {
	if !isClearlyLonger(current.Typical, calm.Typical) {
		return 0
	}
	return float64(current.Count) * float64(current.Typical-calm.Typical) / float64(current.Total()-calm.Total())
}

// Fit says whether some pods can take more clients.
type Fit uint8

// With Fits, clients move at once. With MayFit, a few move first, and the check after the move decides.
const (
	Fits Fit = iota
	MayFit
	DoesNotFit
)

// DefaultMoveRate is the default of failover.clientsPerSecond.
const DefaultMoveRate = 500

// IsPacedByUser reports whether a Presence asks for slower moves than usual. The arguments are its two settings
// clientsPerSecond, of failover and of failover.sever.
func IsPacedByUser(moves int32, closes *int32) bool { return moves < DefaultMoveRate || closes != nil }

// cautiousMoveSeconds is how long a move takes with MayFit. Moved clients don't return with their pod, so the check after
// the move can only protect the peers if these get a few at a time.
const cautiousMoveSeconds = 10

// CautiousRate returns how many of a pod's clients may move per second with MayFit.
func CautiousRate(clients int) int { return max(1, clients/cautiousMoveSeconds) }

// Room sums up the Load of the pods that would get the clients of another.
type Room struct {
	// Leaving is the work that these pods would get, in multiples of what each has now.
	Leaving         float64
	pods, saturated int
	sum             Load
}

// Add adds a pod.
func (r *Room) Add(l Load) {
	r.pods, r.sum.AtLeast, r.sum.AtMost = r.pods+1, r.sum.AtLeast+l.AtLeast, r.sum.AtMost+l.AtMost
	if l.IsSaturated {
		r.saturated++
	}
}

// IsEmpty reports whether there is no pod.
func (r Room) IsEmpty() bool { return r.pods == 0 }

// IsUsedUp reports whether there is no pod, or most can't keep up with the clients that they have.
func (r Room) IsUsedUp() bool { return r.IsEmpty() || 2*r.saturated > r.pods }

// Now returns the mean Load of the pods. It is saturated if one of them is.
func (r Room) Now() Load { return r.scaled(1) }

// After returns their mean Load with the clients that leave.
func (r Room) After() Load { return r.scaled(1 + r.Leaving/float64(max(1, r.pods))) }

func (r Room) scaled(factor float64) Load {
	factor /= float64(max(1, r.pods))
	return Load{r.sum.AtLeast * factor, r.sum.AtMost * factor, r.saturated > 0}
}

// CanTakeFullLoad reports whether the pods would certainly stay within a limit with all the work that one pod can do.
func (r Room) CanTakeFullLoad(limit float64) bool {
	return r.Fit(limit) == Fits && r.Now().AtMost+1/float64(max(1, r.pods)) <= limit
}

// Fit compares the Load after a move with a limit.
func (r Room) Fit(limit float64) Fit {
	const rounding = 1e-9
	switch after := r.After(); {
	case after.AtLeast > limit+rounding:
		return DoesNotFit
	case after.AtMost > limit+rounding, after.IsSaturated:
		return MayFit
	}
	return Fits
}
