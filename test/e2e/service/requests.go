package service

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"
)

// ClientKind says how a client of Post uses connections.
type ClientKind string

// The kinds of clients.
const (
	// KeptAlive keeps its connection as long as the server allows.
	KeptAlive ClientKind = "kept-alive"
	// Fresh opens a connection for each request.
	Fresh ClientKind = "fresh"
	// SlowRequests is like Fresh, but asks seldom, for the path /slow.
	SlowRequests ClientKind = "slow"
)

const (
	// givenUpAfter is the time after which a request without an answer counts as failed.
	givenUpAfter = 20 * time.Second
	// inFlight is how long after the beginning of a pause answers from before it may still arrive.
	inFlight = 200 * time.Millisecond
)

// Request is a POST of a client, or the end of an idle connection.
type Request struct {
	Client int        `json:"client"`
	Kind   ClientKind `json:"kind"`
	Start  time.Time  `json:"start"`
	End    time.Time  `json:"end"`
	// Pod is the pod that answered. With Idle, it is the pod of the connection.
	Pod   string `json:"pod,omitempty"`
	Error string `json:"error,omitempty"`
	// Connection tells the client's connections to Pod apart. Only ParseRequests sets it.
	Connection string `json:"connection,omitempty"`
	// Idle is true if the connection ended between two requests, and the server hadn't announced that.
	Idle bool `json:"idle,omitempty"`
	// Waiting is true if the request has no answer yet. Then End is when the log was read.
	Waiting bool `json:"waiting,omitempty"`
}

func (r Request) answered() bool { return r.Error == "" && !r.Waiting }

// String describes the request for a test's log.
func (r Request) String() string {
	who := fmt.Sprintf("%s %s client %d", r.End.UTC().Format("15:04:05.000"), r.Kind, r.Client)
	took := r.End.Sub(r.Start).Round(time.Millisecond)
	switch {
	case r.Idle:
		return fmt.Sprintf("%s: its idle connection to %s ended: %s", who, r.Pod, r.Error)
	case r.Waiting:
		return fmt.Sprintf("%s: no answer for %s", who, took)
	case r.Error != "":
		return fmt.Sprintf("%s: failed after %s: %s", who, took, r.Error)
	}
	return fmt.Sprintf("%s: %s answered after %s", who, r.Pod, took)
}

// Requests are in the order in which they ended.
type Requests []Request

func (all Requests) where(keep func(Request) bool) Requests {
	var kept Requests
	for _, r := range all {
		if keep(r) {
			kept = append(kept, r)
		}
	}
	return kept
}

// Since omits the requests that ended before the given time.
func (all Requests) Since(from time.Time) Requests {
	return all.where(func(r Request) bool { return !r.End.Before(from) })
}

// Answered returns the requests that succeeded.
func (all Requests) Answered() Requests { return all.where(Request.answered) }

// Failed returns the errors, the idle connections that ended, and the requests that have had no answer for 20 s.
func (all Requests) Failed() Requests {
	return all.where(func(r Request) bool { return r.Error != "" || r.Waiting && r.End.Sub(r.Start) > givenUpAfter })
}

// Longest returns the longest time that a client has waited, whatever the result was.
func (all Requests) Longest() (longest time.Duration) {
	for _, r := range all {
		longest = max(longest, r.End.Sub(r.Start))
	}
	return longest
}

// ConnectedTo returns the IDs of the clients that had a kept-alive connection to a pod at the given time.
func (all Requests) ConnectedTo(pod string, at time.Time) []int {
	connected := map[int]bool{}
	for _, r := range all {
		if r.Kind == KeptAlive && !r.Waiting && !r.End.After(at) {
			connected[r.Client] = r.answered() && r.Pod == pod
		}
	}
	maps.DeleteFunc(connected, func(_ int, is bool) bool { return !is })
	return slices.Sorted(maps.Keys(connected))
}

// AnsweredWithin returns how long after the beginning of a pause the given share of these clients had an answer
// again, from any pod. It returns false if they still have none, or if there are no clients.
func (all Requests) AnsweredWithin(clients []int, share float64, began time.Time) (time.Duration, bool) {
	first := map[int]time.Duration{}
	for _, r := range all.Since(began.Add(inFlight)).Answered() {
		if _, ok := first[r.Client]; !ok && slices.Contains(clients, r.Client) {
			first[r.Client] = r.End.Sub(began)
		}
	}
	return quantile(slices.Collect(maps.Values(first)), share, len(clients))
}

// quantile returns the time that the given share of all clients needed at most. times lacks the clients that still
// wait. It returns false if those are too many, or if there are no clients.
func quantile(times []time.Duration, share float64, clients int) (time.Duration, bool) {
	needed := int(math.Ceil(share * float64(clients)))
	if needed == 0 || len(times) < needed {
		return 0, false
	}
	slices.Sort(times)
	return times[needed-1], true
}
