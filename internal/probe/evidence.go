// Package probe finds out from the answers to probes whether a server works. It does no I/O.
// internal/probe/prober sends the questions, and internal/sim simulates them.
//
// Each question gets two answers. The kernel of the server's machine acknowledges the packet, and
// the server itself answers. Evidence records both. Judge turns them into a band, such as ok, slow
// or hung. internal/controller/verdict then decides from the bands of several observers.
package probe

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// HungAfter is how long a question must be unanswered before the server can count as hung. By
	// then, seven questions in a row are unanswered. Limits.HungAfter may be longer.
	HungAfter = 1400 * time.Millisecond
	// Quiet is how long no packets may have been lost before silence counts against the server.
	// Until then, the network may be the cause.
	Quiet = 3 * time.Second

	// maxPending limits the unanswered questions per connection. More of them would only fill the
	// server's receive buffer.
	maxPending = 64
	// maxAnswers limits the answers that are kept for the median.
	maxAnswers = 64
)

// Kind is a kind of question.
type Kind uint8

// The kinds of questions, with their answers.
const (
	Connect Kind = iota // CONNECT, answered by CONNACK
	Ping                // PINGREQ, answered by PINGRESP
	Beat                // PUBLISH of a heartbeat with QoS 1, answered by PUBACK
	Request             // a question to a server that isn't a heartbeat server
)

// Kernel is what the kernels on both ends know about a connection.
type Kernel struct {
	// Acked is the number of sent payload bytes that the other kernel has acknowledged.
	Acked uint64
	// Disturbance counts signs of lost packets: what this kernel sent again, and what arrived twice
	// or in the wrong order.
	Disturbance uint64
}

// DialResult is the result of an attempt to connect.
type DialResult uint8

// The results of an attempt to connect.
const (
	DialConnected DialResult = iota
	DialRefused              // reset: the machine is alive, but no process listens
	DialFailed               // no answer, or an error message from a router
	DialLocal                // it failed on this machine, and says nothing about the server
)

// question is a question that the server hasn't answered yet.
type question struct {
	kind   Kind
	packet uint16 // packet identifier of a Beat
	sent   time.Time
	end    uint64 // payload bytes written on the connection when it was sent
}

type answer struct {
	at   time.Time
	took time.Duration
}

// link is what is known about one connection.
type link struct {
	id        int
	connected bool       // the server has answered the first question
	pending   []question // oldest first
	written   uint64
	kernel    Kernel
	progress  time.Time // when Kernel.Acked last grew
}

// Evidence records what the probes of one server have seen. Its size is limited. Only one goroutine
// may use it.
type Evidence struct {
	began time.Time
	// stall is the end of the last stall of this process. Questions from before count as asked at
	// that time, and the time of their answers is ignored.
	stall time.Time

	links []*link
	// disturbed is when Kernel.Disturbance last grew on any connection, closed ones included. A new
	// connection has no history yet that could tell a bad network from a hung server.
	disturbed time.Time

	// inTime is when the last answer in time came, and late is when the last late answer came.
	// lates is the number of late answers since the last one in time.
	inTime, late time.Time
	lates        int
	answers      []answer // the last maxAnswers, oldest first

	// reached is the last sign of life from the server's machine: a connection, an acknowledgement,
	// an answer or a reset.
	reached time.Time
	// failing is the start of the first attempt to connect that failed after the last sign of life.
	// Zero: none has failed.
	failing time.Time
	// refused means that the last attempts to connect were refused. broken counts connections in a
	// row that the server closed before it answered.
	refused bool
	broken  int
	// local means that attempts currently fail on this machine.
	local bool
	// turned is how many attempts to open another connection have failed in a row, while the
	// server's kernel still acknowledged packets on the first one.
	turned int
	// wrong is the error that the server last reported. A good answer clears it.
	wrong string
	abstention
}

// NewEvidence returns an empty Evidence. now is when the probe starts.
func NewEvidence(now time.Time) *Evidence { return &Evidence{began: now} }

// Stalled records a stall of this process that ended at now.
func (e *Evidence) Stalled(now time.Time) { e.stall = timing.Latest(e.stall, now) }

// Dialed records the result of an attempt to connect. With DialConnected, id names
// the new connection, and k is what the kernel says before any data is sent.
func (e *Evidence) Dialed(id int, began, now time.Time, r DialResult, k Kernel) {
	e.local = r == DialLocal
	switch r {
	case DialConnected:
		e.refused = false
		e.turned = 0
		e.sign(now)
		l := &link{id: id, kernel: k, progress: now}
		if k.Disturbance > 0 {
			e.disturbed = now
		}
		e.links = append(e.links, l)
	case DialRefused:
		e.sign(now)
		e.refused = true
	case DialFailed:
		e.refused = false
		if e.failing.IsZero() {
			e.failing = began
		}
	}
}

// Asked records a question. If it returns false, too many questions are unanswered, and this one
// must not be sent.
func (e *Evidence) Asked(id int, kind Kind, packet uint16, now time.Time) bool {
	l := e.link(id)
	if l == nil || len(l.pending) >= maxPending {
		return false
	}
	l.pending = append(l.pending, question{kind: kind, packet: packet, sent: now, end: l.written})
	return true
}

// Written records how many payload bytes were written on a connection so far, TLS included. The
// last ones belong to the last question.
func (e *Evidence) Written(id int, total uint64) {
	l := e.link(id)
	if l == nil || total <= l.written {
		return
	}
	l.written = total
	if n := len(l.pending); n > 0 {
		l.pending[n-1].end = total
	}
}

// Answered records the answer to the oldest question with this kind and packet identifier. limit is
// the longest time that counts as in time. Answered returns how long the answer took, or false if
// there was no such question.
func (e *Evidence) Answered(id int, kind Kind, packet uint16, limit time.Duration, now time.Time) (time.Duration, bool) {
	l := e.link(id)
	if l == nil {
		return 0, false
	}
	i := slices.IndexFunc(l.pending, func(q question) bool { return q.kind == kind && q.packet == packet })
	if i < 0 {
		return 0, false
	}
	e.usable(now)
	return e.replied(l, i, limit, now), true
}

// replied records the answer to question i of a connection, and returns how long it took.
func (e *Evidence) replied(l *link, i int, limit time.Duration, now time.Time) time.Duration {
	q := l.pending[i]
	kind := q.kind
	l.pending = slices.Delete(l.pending, i, i+1)
	e.broken = 0
	e.sign(now)
	if kind == Connect || kind == Request {
		l.connected = true
	}
	took := now.Sub(q.sent)
	if q.sent.Before(e.stall) {
		return took
	}
	if took <= limit {
		e.inTime, e.lates, e.wrong = now, 0, ""
	} else {
		e.late = now
		e.lates++
	}
	if len(e.answers) == maxAnswers {
		e.answers = append(e.answers[:0], e.answers[1:]...)
	}
	e.answers = append(e.answers, answer{now, took})
	return took
}

// Wrong records an answer that reports an error of the server. It counts as late.
func (e *Evidence) Wrong(id int, kind Kind, what string, now time.Time) (time.Duration, bool) {
	took, ok := e.Answered(id, kind, 0, -1, now)
	if ok {
		e.wrong = what
	}
	return took, ok
}

// TurnedAway records that another connection failed, while the server's kernel still acknowledges
// packets on the first one. Either the server's accept queue is full, or a firewall blocks new
// connections only.
func (e *Evidence) TurnedAway() { e.turned++ }

// Sampled records what the kernel says about a connection.
func (e *Evidence) Sampled(id int, k Kernel, now time.Time) {
	l := e.link(id)
	if l == nil {
		return
	}
	if k.Acked > l.kernel.Acked {
		l.progress = now
		e.sign(now)
	}
	if k.Disturbance > l.kernel.Disturbance {
		e.disturbed = now
	}
	l.kernel = k
}

// Closed forgets a connection. byPeer means that the server closed it. If the server does this
// twice in a row before it answers, it counts as refusing connections.
func (e *Evidence) Closed(id int, byPeer bool, now time.Time) {
	l := e.link(id)
	if l == nil {
		return
	}
	e.links = slices.DeleteFunc(e.links, func(x *link) bool { return x == l })
	if !byPeer {
		return
	}
	e.sign(now)
	if !l.connected {
		if e.broken++; e.broken >= 2 {
			e.refused = true
		}
	}
}

// Troubled reports whether packets on a connection have been unacknowledged for d. The probe then
// tries another connection.
func (e *Evidence) Troubled(id int, d time.Duration, now time.Time) bool {
	l := e.link(id)
	if l == nil {
		return false
	}
	since := l.unacked()
	return !since.IsZero() && now.Sub(timing.Latest(since, l.progress, e.stall)) >= d
}

// Reached returns how long ago the last sign of life came from the server's machine.
func (e *Evidence) Reached(now time.Time) time.Duration { return now.Sub(e.reached) }

// Oldest returns the age of the oldest unanswered question of a connection. It returns 0 if there
// is none.
func (e *Evidence) Oldest(id int, now time.Time) time.Duration {
	l := e.link(id)
	if l == nil || len(l.pending) == 0 {
		return 0
	}
	return now.Sub(timing.Latest(l.pending[0].sent, e.stall))
}

// Median returns the median answer time within the last window. It returns 0 if there were no
// answers.
func (e *Evidence) Median(window time.Duration, now time.Time) time.Duration {
	var took []time.Duration
	for _, a := range e.answers {
		if now.Sub(a.at) < window {
			took = append(took, a.took)
		}
	}
	if len(took) == 0 {
		return 0
	}
	slices.Sort(took)
	return took[len(took)/2]
}

func (e *Evidence) sign(now time.Time) {
	e.reached = timing.Latest(e.reached, now)
	e.failing = time.Time{}
}

func (e *Evidence) link(id int) *link {
	for _, l := range e.links {
		if l.id == id {
			return l
		}
	}
	return nil
}

// unacked returns the time of the oldest question that the other kernel hasn't acknowledged. It
// returns zero if it has acknowledged all.
func (l *link) unacked() time.Time {
	for _, q := range l.pending {
		if q.end > l.kernel.Acked {
			return q.sent
		}
	}
	return time.Time{}
}
