// Package report collects an observer's findings about servers and nodes, and decides which changes need
// a new report. Each report contains all current findings. The package sends nothing.
package report

import (
	"maps"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Board holds what the observer currently sees. Its methods don't block and may be called
// concurrently.
type Board struct {
	changed chan struct{} // has room for one element

	mu                   sync.Mutex
	health, gossipHealth int
	// observations are from when they last changed in a way that matters. Reports contain these
	// values, so that small changes don't cause writes to etcd.
	observations map[string]wire.Observation
	suspicions   map[string]wire.Suspicion
	// about are the servers whose observations have changed since the last Take.
	about map[string]bool
	// news means that anything has changed since the last Take.
	news bool
}

// NewBoard returns an empty Board.
func NewBoard() *Board {
	return &Board{
		changed:      make(chan struct{}, 1),
		observations: map[string]wire.Observation{},
		suspicions:   map[string]wire.Suspicion{},
		about:        map[string]bool{},
	}
}

// Observe records what a probe sees of a server. limit is the answer time that the server's
// Presence allows.
func (b *Board) Observe(server string, limit time.Duration, o wire.Observation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if old, known := b.observations[server]; known && !differ(old, o, limit) {
		return
	}
	b.observations[server] = o
	b.about[server] = true
	b.tell()
}

// Forget removes a server that is no longer observed.
func (b *Board) Forget(server string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, known := b.observations[server]; known {
		delete(b.observations, server)
		b.tell()
	}
}

// Suspect records the state of a node.
func (b *Board) Suspect(node string, s wire.Suspicion) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.suspicions[node]
	b.suspicions[node] = s
	if old.State != s.State || old.Sweep != s.Sweep {
		b.tell()
	}
}

// Absolve removes a node that is no longer observed.
func (b *Board) Absolve(node string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, known := b.suspicions[node]; known {
		delete(b.suspicions, node)
		b.tell()
	}
}

// SetHealth sets the health score of the observer. 0 is healthy. Only a change between healthy and
// ill causes a report.
func (b *Board) SetHealth(n int) { b.setHealth(&b.health, n) }

// SetGossipHealth sets the health score for observations of nodes.
func (b *Board) SetGossipHealth(n int) { b.setHealth(&b.gossipHealth, n) }

func (b *Board) setHealth(of *int, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	was := *of
	*of = n
	if (was > 0) != (n > 0) {
		b.tell()
	}
}

// Ill reports whether sessions should avoid a server.
func (b *Board) Ill(server string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch b.observations[server].Result {
	case wire.ProbeSlow, wire.ProbeHung, wire.ProbeRefused, wire.ProbeUnreachable:
		return true
	}
	return false
}

// Changed receives an element when there may be something to Take.
func (b *Board) Changed() <-chan struct{} { return b.changed }

func (b *Board) tell() {
	b.news = true
	timing.Wake(b.changed)
}

// Take copies everything into r. It returns the servers whose observations have changed since the
// last call. ok is false if nothing has changed at all.
func (b *Board) Take(r *wire.AgentReport) (about map[string]bool, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.news {
		return nil, false
	}
	r.HealthPenalty, r.GossipHealthPenalty = b.health, b.gossipHealth
	r.Observations = maps.Clone(b.observations)
	r.Suspicions = maps.Clone(b.suspicions)
	about, b.about, b.news = b.about, map[string]bool{}, false
	return about, true
}

// differ reports whether an observation has changed in a way that matters. New times alone don't.
// Answer times and queue delays matter when they cross a limit: above half of the limit, a
// server gets no new clients. Long answer times also matter when they double, so that a recording
// can tell what other limits would have done. A new reason matters where people read it.
func differ(a, b wire.Observation, limit time.Duration) bool {
	l := limit.Microseconds()
	return a.Result != b.Result || a.Address != b.Address || a.Incarnation != b.Incarnation || a.Pressure.Kind != b.Pressure.Kind || a.Progress != b.Progress || a.Load != b.Load ||
		(b.Result == wire.ProbeSocketsUnreadable || b.Result == wire.ProbeNotSent) && a.Detail != b.Detail ||
		(wire.AnsweredError(a.Result, a.Detail) == "") != (wire.AnsweredError(b.Result, b.Detail) == "") ||
		(a.Connections == nil) != (b.Connections == nil) || a.Connections != nil && *a.Connections != *b.Connections ||
		wire.CrossedLimit(a.AnswerMicros, b.AnswerMicros, l/2) || wire.AnswerTimeChanged(micros(a.AnswerMicros), micros(b.AnswerMicros)) || wire.CrossedLimit(a.QueueDelay, b.QueueDelay, l)
}

func micros(n int64) time.Duration { return time.Duration(n) * time.Microsecond }
