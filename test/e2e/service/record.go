package service

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// LateAnswerThreshold is the time after which an answer counts as late.
	LateAnswerThreshold = time.Second
	// maxClientEvents limits the number of events that a ClientRecord keeps.
	maxClientEvents  = 64
	maxPodNameLength = 253
)

// ClientRecord holds the answers and failures that one client has seen.
type ClientRecord struct {
	ID int `json:"id"`
	// LastAnsweringPod is the pod that answered last. It is empty before the first answer.
	LastAnsweringPod string `json:"pod"`
	// WaitingSince is since when the client has been waiting for a connection or an answer. It is zero if the
	// client isn't waiting.
	WaitingSince time.Time `json:"asking,omitzero"`
	// AnswersByPod counts the answers of each pod.
	AnswersByPod map[string]int `json:"answers,omitempty"`
	// BrokenConnsByPod counts the connections to each pod that the client didn't close itself. The key is empty for
	// connections without any answer.
	BrokenConnsByPod map[string]int `json:"broken,omitempty"`
	// Failures counts failed requests and connections. It doesn't count those that the client's library
	// repeated successfully.
	Failures int `json:"failures,omitempty"`
	// Events are the client's latest failures and notable answers, at most maxClientEvents.
	Events []ClientEvent `json:"turns,omitempty"`
}

// ClientEvent is either a failure, if Error is set, or a notable answer. An answer is notable if it is late,
// if it follows a failure or a late answer, or if it comes from a different pod than the previous answer.
type ClientEvent struct {
	At      time.Time     `json:"at"`
	Pod     string        `json:"pod,omitempty"`
	Latency time.Duration `json:"took,omitempty"`
	Error   string        `json:"error,omitempty"`
}

// AnswersResumedAt returns when the client started to get answers again after its last failure or late
// answer. It considers only events after from, and returns from if there was no failure. It returns false if
// the client still gets no answers.
func (c *ClientRecord) AnswersResumedAt(from, now time.Time) (time.Time, bool) {
	at, failed := from, false
	for _, t := range c.Events {
		switch {
		case t.At.Before(from):
		case t.Error != "":
			failed = true
		case failed || t.Latency > LateAnswerThreshold:
			at, failed = t.At, false
		}
	}
	return at, !failed && !c.isWaitingTooLong(now)
}

// LongestOutage returns the longest time without answers after a failure. It ignores everything before the time
// from. A failure that isn't over counts until now.
func (c *ClientRecord) LongestOutage(from, now time.Time) (longest time.Duration) {
	var failed time.Time
	for _, t := range c.Events {
		switch {
		case t.At.Before(from):
		case t.Error != "" && failed.IsZero():
			failed = t.At
		case t.Error == "" && !failed.IsZero():
			longest, failed = max(longest, t.At.Sub(failed)), time.Time{}
		}
	}
	if !failed.IsZero() {
		longest = max(longest, now.Sub(failed))
	}
	return longest
}

// TimeUntilAnswersResume returns how long after a fault the given share of the clients had answers again. The fault
// began at from. It returns false if they still have no answers, or if there are no clients.
func TimeUntilAnswersResume(clients []ClientRecord, share float64, from, now time.Time) (time.Duration, bool) {
	var times []time.Duration
	for i := range clients {
		if at, ok := clients[i].AnswersResumedAt(from, now); ok {
			times = append(times, at.Sub(from))
		}
	}
	return quantile(times, share, len(clients))
}

// RecoveredAt returns when the client recovered from a fault of its pod victim that began at from. The client
// has recovered once another pod answers, or once victim answers in time again. Delays after the first answer
// from another pod are ignored, because they have other causes. RecoveredAt returns from if the client was
// unaffected, and false if it hasn't recovered yet.
func (c *ClientRecord) RecoveredAt(victim string, from, now time.Time) (time.Time, bool) {
	at, healthy := from, true
	for _, t := range c.Events {
		switch late := t.Latency > LateAnswerThreshold; {
		case t.At.Before(from):
		case t.Error != "", late && t.Pod == victim:
			healthy = false
		case t.Pod != victim && healthy && !late:
			return at, true
		case t.Pod != victim:
			return t.At, true
		case !healthy:
			at, healthy = t.At, true
		}
	}
	return at, healthy && !c.isWaitingTooLong(now)
}

func (c *ClientRecord) isWaitingTooLong(now time.Time) bool {
	return !c.WaitingSince.IsZero() && now.Sub(c.WaitingSince) > LateAnswerThreshold
}

// TimeToRecover is like TimeUntilAnswersResume, for the clients of the pod victim. It uses ClientRecord.RecoveredAt.
func TimeToRecover(clients []ClientRecord, victim string, share float64, from, now time.Time) (time.Duration, bool) {
	var times []time.Duration
	for i := range clients {
		if at, ok := clients[i].RecoveredAt(victim, from, now); ok {
			times = append(times, at.Sub(from))
		}
	}
	return quantile(times, share, len(clients))
}

// clientRecorder collects the events of one client. Its methods can be called concurrently.
type clientRecorder struct {
	mu               sync.Mutex
	client           ClientRecord
	lastFailedOrLate bool         // the latest request failed, or its answer was late
	currentConn      *trackedConn // the connection that requests use
}

func newClientRecorder(id int) *clientRecorder {
	return &clientRecorder{client: ClientRecord{ID: id, AnswersByPod: map[string]int{}, BrokenConnsByPod: map[string]int{}}}
}

// recordRequest records that the client waits for an answer. If it is already waiting, the old time remains.
func (r *clientRecorder) recordRequest(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.client.WaitingSince.IsZero() {
		r.client.WaitingSince = now
	}
}

func (r *clientRecorder) recordAnswer(now time.Time, pod string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := &r.client
	took := now.Sub(c.WaitingSince)
	if r.lastFailedOrLate || took > LateAnswerThreshold || pod != c.LastAnsweringPod {
		r.appendEvent(ClientEvent{At: now, Pod: pod, Latency: took})
	}
	c.LastAnsweringPod, c.WaitingSince, r.lastFailedOrLate = pod, time.Time{}, took > LateAnswerThreshold
	c.AnswersByPod[pod]++
	if r.currentConn != nil {
		r.currentConn.pod = pod
	}
}

func (r *clientRecorder) recordFailure(now time.Time, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.client.WaitingSince, r.lastFailedOrLate = time.Time{}, true
	r.client.Failures++
	r.appendEvent(ClientEvent{At: now, Error: err.Error()})
}

func (r *clientRecorder) appendEvent(event ClientEvent) {
	c := &r.client
	if len(c.Events) == maxClientEvents {
		c.Events = slices.Delete(c.Events, 0, 1)
	}
	c.Events = append(c.Events, event)
}

func (r *clientRecorder) setCurrentConn(conn *trackedConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.currentConn = conn
}

func (r *clientRecorder) recordBrokenConn(conn *trackedConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.client.BrokenConnsByPod[conn.pod]++
}

func (r *clientRecorder) snapshot() ClientRecord {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.client
	c.AnswersByPod, c.BrokenConnsByPod, c.Events = maps.Clone(c.AnswersByPod), maps.Clone(c.BrokenConnsByPod), slices.Clone(c.Events)
	return c
}
