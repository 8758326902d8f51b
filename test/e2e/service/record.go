package service

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// Late is the time after which an answer counts as late.
	Late = time.Second
	// maxTurns limits the number of stored Turns.
	maxTurns = 64
	// maxName is the maximum length of a pod's name.
	maxName = 253
)

// Client is the record of one client.
type Client struct {
	ID int `json:"id"`
	// Pod is the pod that answered last. It is empty before the first answer.
	Pod string `json:"pod"`
	// Asking is since when the client has been waiting for a connection or an answer. It is zero if the
	// client isn't waiting.
	Asking time.Time `json:"asking,omitzero"`
	// Answers counts the answers of each pod.
	Answers map[string]int `json:"answers,omitempty"`
	// Broken counts the connections to each pod that the client didn't close itself. The key is empty for
	// connections without any answer.
	Broken map[string]int `json:"broken,omitempty"`
	// Failures counts failed requests and connections. It doesn't count those that the client's library
	// repeated successfully.
	Failures int `json:"failures,omitempty"`
	// Turns are the latest events.
	Turns []Turn `json:"turns,omitempty"`
}

// Turn is an event in the record of a client. With an Error, it is a failure. Otherwise it is a remarkable
// answer: a late one, the first one after a failure or a late one, or the first one from another pod.
type Turn struct {
	At    time.Time     `json:"at"`
	Pod   string        `json:"pod,omitempty"`
	Took  time.Duration `json:"took,omitempty"`
	Error string        `json:"error,omitempty"`
}

// Answered returns when the client last had answers again after a failure or a late answer. It ignores
// everything before the time from, and returns from if there was no failure since then. It returns false if
// the client still has no answer.
func (c *Client) Answered(from, now time.Time) (time.Time, bool) {
	at, failed := from, false
	for _, t := range c.Turns {
		switch {
		case t.At.Before(from):
		case t.Error != "":
			failed = true
		case failed || t.Took > Late:
			at, failed = t.At, false
		}
	}
	return at, !failed && !c.waits(now)
}

// Longest returns the longest time without answers after a failure. It ignores everything before the time
// from. A failure that isn't over counts until now.
func (c *Client) Longest(from, now time.Time) (longest time.Duration) {
	var failed time.Time
	for _, t := range c.Turns {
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

// AnsweredWithin returns how long after a fault the given share of the clients had answers again. The fault
// began at from. It returns false if they still have no answers, or if there are no clients.
func AnsweredWithin(clients []Client, share float64, from, now time.Time) (time.Duration, bool) {
	var times []time.Duration
	for i := range clients {
		if at, ok := clients[i].Answered(from, now); ok {
			times = append(times, at.Sub(from))
		}
	}
	return quantile(times, share, len(clients))
}

// Recovered returns when a client of the pod victim had answers again after that pod's fault, which began at from.
// The first answer of another pod is final: later delays have other causes. While the client stays with the victim,
// only answers in time count. Recovered returns from if the client noticed nothing, and false if it still suffers.
func (c *Client) Recovered(victim string, from, now time.Time) (time.Time, bool) {
	at, well := from, true
	for _, t := range c.Turns {
		switch late := t.Took > Late; {
		case t.At.Before(from):
		case t.Error != "", late && t.Pod == victim:
			well = false
		case t.Pod != victim && well && !late:
			return at, true
		case t.Pod != victim:
			return t.At, true
		case !well:
			at, well = t.At, true
		}
	}
	return at, well && !c.waits(now)
}

func (c *Client) waits(now time.Time) bool { return !c.Asking.IsZero() && now.Sub(c.Asking) > Late }

// RecoveredWithin is like AnsweredWithin, for the clients of the pod victim. It uses Client.Recovered.
func RecoveredWithin(clients []Client, victim string, share float64, from, now time.Time) (time.Duration, bool) {
	var times []time.Duration
	for i := range clients {
		if at, ok := clients[i].Recovered(victim, from, now); ok {
			times = append(times, at.Sub(from))
		}
	}
	return quantile(times, share, len(clients))
}

// record collects the events of one client. Its methods can be called concurrently.
type record struct {
	mu       sync.Mutex
	client   Client
	troubled bool  // the latest request failed, or its answer was late
	line     *line // the connection that requests use
}

func newRecord(id int) *record {
	return &record{client: Client{ID: id, Answers: map[string]int{}, Broken: map[string]int{}}}
}

// asks records that the client waits for an answer. If it is already waiting, the old time remains.
func (r *record) asks(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.client.Asking.IsZero() {
		r.client.Asking = now
	}
}

func (r *record) answered(now time.Time, pod string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := &r.client
	took := now.Sub(c.Asking)
	if r.troubled || took > Late || pod != c.Pod {
		r.turn(Turn{At: now, Pod: pod, Took: took})
	}
	c.Pod, c.Asking, r.troubled = pod, time.Time{}, took > Late
	c.Answers[pod]++
	if r.line != nil {
		r.line.pod = pod
	}
}

func (r *record) fails(now time.Time, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.client.Asking, r.troubled = time.Time{}, true
	r.client.Failures++
	r.turn(Turn{At: now, Error: err.Error()})
}

func (r *record) turn(t Turn) {
	c := &r.client
	if len(c.Turns) == maxTurns {
		c.Turns = slices.Delete(c.Turns, 0, 1)
	}
	c.Turns = append(c.Turns, t)
}

func (r *record) leads(l *line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.line = l
}

func (r *record) broke(l *line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.client.Broken[l.pod]++
}

func (r *record) snapshot() Client {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.client
	c.Answers, c.Broken, c.Turns = maps.Clone(c.Answers), maps.Clone(c.Broken), slices.Clone(c.Turns)
	return c
}
