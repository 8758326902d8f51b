package outcomes

import (
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

const (
	// WaitBuckets is the size of the histogram of waits. The last bucket has no limit.
	WaitBuckets = 18
	// Groups is the number of groups into which a hash divides the clients of a port. Counting by group needs the same
	// memory for any number of clients.
	Groups = 64
)

// ErrTurnedOff is the error of a nil Counter.
var ErrTurnedOff = errors.New("the Helm value agent.sever.countRequests is false")

// Target is a pod with requests to count.
type Target struct {
	Addresses []netip.Addr
	Ports     []uint16
	// KubeletAddresses are where the kubelet's probes can come from. Requests from there aren't counted, but
	// their connections can be drained.
	KubeletAddresses []netip.Prefix
	// DoErrorsFail is true if a Tally counts 5xx answers as failed. Only then is a gRPC call without a message an error.
	DoErrorsFail bool
}

// Tap counts the requests of one pod until it is closed.
type Tap interface {
	// Read sets counts to the totals of a port. Other goroutines may call it, too.
	Read(port uint16, counts *Counts) error
	// Waits returns the requests that wait on a port. Other goroutines may call it, too.
	Waits(port uint16) (Waits, error)
	// Update applies a changed target with the same addresses. The ports that stay keep their counts and connections.
	Update(Target) error
	Close() error
}

// Waits has the requests that haven't ended on one port.
type Waits struct {
	// Open has the time for which each request had waited when the requests were listed, the shortest first. Callers
	// must not change it.
	Open []time.Duration
	// Age is how long ago the requests were listed.
	Age time.Duration
	// Unfinished counts the abandoned requests that the application has neither answered nor closed.
	Unfinished int
	// SinceAnswer is the time since the last answer. It is valid only if HasAnswered is true. An answer that came too
	// late for its client counts too.
	//
	// A TLS record that is as short as a ping doesn't count here, so it doesn't postpone the closing of a stalled pod's
	// connections. Such a record still counts as an answer in Counts, and so ends a Silence, because some applications may
	// never send a longer answer.
	SinceAnswer time.Duration
	HasAnswered bool
	// CountsEmptyCalls is true if the port speaks gRPC, and its calls without a message count as errors.
	CountsEmptyCalls bool
	// LateSessions counts those of Open that belong to sessions, and have waited for policy.LateSessionWait.
	// SessionAnswers has the totals of the port.
	LateSessions   int
	SessionAnswers policy.SessionAnswers
}

// AnsweredAt returns the time of the last answer, or zero if there was none.
func (w Waits) AnsweredAt(now time.Time) time.Time {
	if !w.HasAnswered {
		return time.Time{}
	}
	return now.Add(-w.SinceAnswer)
}

// AtLeast returns how many requests have waited for d or longer, and the longest of their waits.
func (w Waits) AtLeast(d time.Duration) (count int, longest time.Duration) {
	if first, _ := slices.BinarySearch(w.Open, d); first < len(w.Open) {
		return len(w.Open) - first, w.Open[len(w.Open)-1]
	}
	return 0, 0
}

// Counts has the requests that have ended on one port. Its layout is that of struct counts in bpf/state.h.
type Counts struct {
	// Shed counts the status 503 and refused HTTP/2 streams. Errors counts the other 5xx, and gRPC calls without a
	// message (see Target.DoErrorsFail). Neither is in Answered.
	Answered, Abandoned, Dropped, Errors, Shed uint64
	// AnswerWaitMicros and AnswerWaits cover all answers, with any status, except gRPC's errors after 0.5 s or more.
	// A wait begins at the end of its request.
	AnswerWaitMicros, AbandonWaitMicros uint64
	AnswerWaits                         [WaitBuckets]uint64
	// Rejected counts those of Answered that have a 4xx status, and RateLimited those of them with 429.
	Rejected, RateLimited uint64
	// Each request counts in one group of each array. A hash of the client's address chooses the group in ByAddress. A
	// hash of its address and port chooses the group in ByConn.
	ByAddress, ByConn [Groups]Tally
}

// Tally has the requests of one group. Its numbers wrap around.
type Tally struct {
	Ended, Failed uint32
	// WaitMillis is the sum of the waits for all answers and abandoned requests. Each wait is rounded down.
	WaitMillis uint32
	// Rejected counts the answers with a 4xx status. They aren't in Failed.
	Rejected uint32
}

// WaitLimit returns the longest wait in a bucket of Counts.AnswerWaits.
func WaitLimit(bucket int) time.Duration { return time.Millisecond << bucket }

// Ended returns the number of all requests.
func (c *Counts) Ended() uint64 { return c.Answered + c.Failed() }

// Failed returns the number of requests without a good answer.
func (c *Counts) Failed() uint64 { return c.Abandoned + c.Dropped + c.Errors + c.Shed }

func (c *Counts) add(other *Counts) { c.addTimes(other, 1) }

func (c *Counts) subtract(other *Counts) { c.addTimes(other, -1) }

// addTimes adds other, multiplied by factor. A factor of -1 subtracts, because unsigned numbers wrap around.
func (c *Counts) addTimes(other *Counts, factor int) {
	f := uint64(factor)
	c.Answered += f * other.Answered
	c.Abandoned += f * other.Abandoned
	c.Dropped += f * other.Dropped
	c.Errors += f * other.Errors
	c.Shed += f * other.Shed
	c.Rejected += f * other.Rejected
	c.RateLimited += f * other.RateLimited
	c.AnswerWaitMicros += f * other.AnswerWaitMicros
	c.AbandonWaitMicros += f * other.AbandonWaitMicros
	for i := range c.AnswerWaits {
		c.AnswerWaits[i] += f * other.AnswerWaits[i]
	}
	for i := range Groups {
		c.ByAddress[i].addTimes(other.ByAddress[i], uint32(f))
		c.ByConn[i].addTimes(other.ByConn[i], uint32(f))
	}
}

func (t *Tally) addTimes(other Tally, factor uint32) {
	t.Ended += factor * other.Ended
	t.Failed += factor * other.Failed
	t.Rejected += factor * other.Rejected
	t.WaitMillis += factor * other.WaitMillis
}
