package service

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"
)

// ClientKind is how a client of RunPostClients uses connections.
type ClientKind string

// The kinds of clients.
const (
	// KeepAliveClient keeps its connection as long as the server allows.
	KeepAliveClient ClientKind = "kept-alive"
	// NewConnectionClient opens a connection for each request.
	NewConnectionClient ClientKind = "fresh"
	// SlowRequestClient is like NewConnectionClient, but sends few requests, for the path /slow.
	SlowRequestClient ClientKind = "slow"
)

const (
	// unansweredTimeout is the time after which a request without an answer counts as failed.
	unansweredTimeout = 20 * time.Second
	// inFlightAnswerGrace is how long after a server was paused its earlier answers may still arrive.
	inFlightAnswerGrace = 200 * time.Millisecond
)

// Request records one POST request of a client. It can also record that an idle connection was closed
// unexpectedly; see Idle.
type Request struct {
	Client int        `json:"client"`
	Kind   ClientKind `json:"kind"`
	Start  time.Time  `json:"start"`
	End    time.Time  `json:"end"`
	// Pod is the pod that answered. With Idle, it is the pod of the connection.
	Pod   string `json:"pod,omitempty"`
	Error string `json:"error,omitempty"`
	// Connection distinguishes the client's connections to Pod. Only ParseRequests sets it.
	Connection string `json:"connection,omitempty"`
	// Idle is true if the connection ended between two requests, and the server hadn't announced that.
	Idle bool `json:"idle,omitempty"`
	// Waiting is true if the request has no answer yet. Then End is when the log was read.
	Waiting bool `json:"waiting,omitempty"`
}

func (r Request) isAnswered() bool { return r.Error == "" && !r.Waiting }

// String describes the request for a test's log.
func (r Request) String() string {
	prefix := fmt.Sprintf("%s %s client %d", r.End.UTC().Format("15:04:05.000"), r.Kind, r.Client)
	took := r.End.Sub(r.Start).Round(time.Millisecond)
	switch {
	case r.Idle:
		return fmt.Sprintf("%s: its idle connection to %s ended: %s", prefix, r.Pod, r.Error)
	case r.Waiting:
		return fmt.Sprintf("%s: no answer for %s", prefix, took)
	case r.Error != "":
		return fmt.Sprintf("%s: failed after %s: %s", prefix, took, r.Error)
	}
	return fmt.Sprintf("%s: %s answered after %s", prefix, r.Pod, took)
}

// Requests is a list of requests, sorted by the time at which they ended.
type Requests []Request

func (all Requests) filter(keep func(Request) bool) Requests {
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
	return all.filter(func(r Request) bool { return !r.End.Before(from) })
}

// Answered returns the requests that succeeded.
func (all Requests) Answered() Requests { return all.filter(Request.isAnswered) }

// Failed returns the errors, the idle connections that ended, and the requests that have had no answer for 20 s.
func (all Requests) Failed() Requests {
	return all.filter(func(r Request) bool { return r.Error != "" || r.Waiting && r.End.Sub(r.Start) > unansweredTimeout })
}

// LongestWait returns the longest time that a client has waited, whatever the result was.
func (all Requests) LongestWait() (longest time.Duration) {
	for _, r := range all {
		longest = max(longest, r.End.Sub(r.Start))
	}
	return longest
}

// ClientsConnectedTo returns the IDs of the clients that had a kept-alive connection to a pod at the given time.
func (all Requests) ClientsConnectedTo(pod string, at time.Time) []int {
	connected := map[int]bool{}
	for _, r := range all {
		if r.Kind == KeepAliveClient && !r.Waiting && !r.End.After(at) {
			connected[r.Client] = r.isAnswered() && r.Pod == pod
		}
	}
	maps.DeleteFunc(connected, func(_ int, isConnected bool) bool { return !isConnected })
	return slices.Sorted(maps.Keys(connected))
}

// TimeUntilAnswersResume returns the time from began, when a server was paused, until the fraction share of
// the given clients had received an answer from any pod. It returns false if too few have received one yet,
// or if there are no clients.
func (all Requests) TimeUntilAnswersResume(clients []int, share float64, began time.Time) (time.Duration, bool) {
	first := map[int]time.Duration{}
	for _, r := range all.Since(began.Add(inFlightAnswerGrace)).Answered() {
		if _, ok := first[r.Client]; !ok && slices.Contains(clients, r.Client) {
			first[r.Client] = r.End.Sub(began)
		}
	}
	return quantile(slices.Collect(maps.Values(first)), share, len(clients))
}

// quantile returns the time within which the fraction share of all clients recovered. times has no entries
// for clients that are still waiting. It returns false if too many clients are still waiting, or if there are
// no clients.
func quantile(times []time.Duration, share float64, clients int) (time.Duration, bool) {
	needed := int(math.Ceil(share * float64(clients)))
	if needed == 0 || len(times) < needed {
		return 0, false
	}
	slices.Sort(times)
	return times[needed-1], true
}
