// Package outcomestest has traces of connections, with the counts that they must give. The kernel's program and the
// simulator's model of it both run them.
package outcomestest

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

// Event is what one side of a connection does.
type Event uint8

// A trace without Accept begins in the middle of its connection.
const (
	Accept Event = iota
	ClientSends
	AppSends
	ClientCloses
	AppCloses
)

// Step is one event of a trace. After is the time since the previous step.
type Step struct {
	After time.Duration
	Event Event
	Data  string
}

// Result is the part of outcomes.Counts that says how requests have ended.
type Result struct{ Answered, Abandoned, Dropped, Errors, Shed, Rejected, RateLimited uint64 }

// ResultOf returns the Result in some counts.
func ResultOf(c *outcomes.Counts) Result {
	return Result{c.Answered, c.Abandoned, c.Dropped, c.Errors, c.Shed, c.Rejected, c.RateLimited}
}

// Trace is the life of one connection.
type Trace struct {
	Name  string
	Steps []Step
	Want  Result
}

// WaitTrace is a test case: the first packets of a connection, and how its client waits right after the last of them.
type WaitTrace struct {
	Name  string
	Steps []Step
	Want  WaitResult
}

// WaitResult is the part of outcomes.Waits that doesn't depend on the clock.
type WaitResult struct {
	Open, Unfinished int
	HasAnswered      bool
}

// WaitResultOf returns the WaitResult in some waits.
func WaitResultOf(w outcomes.Waits) WaitResult {
	return WaitResult{len(w.Open), w.Unfinished, w.HasAnswered}
}

// Waits returns the traces that show which requests count as waiting, and which answers show that the application
// works.
func Waits() []WaitTrace {
	const ms, s = time.Millisecond, time.Second
	accept, ask, leave := Step{0, Accept, ""}, Step{ms, ClientSends, Request}, Step{5 * s, ClientCloses, ""}
	answer := func(after time.Duration) Step { return Step{after, AppSends, Answer} }
	return []WaitTrace{
		{"a request waits", []Step{accept, ask}, WaitResult{Open: 1}},
		{"it has its answer", []Step{accept, ask, answer(s)}, WaitResult{HasAnswered: true}},
		{"100 Continue is no answer", []Step{accept, ask, {ms, AppSends, "HTTP/1.1 100 Continue\r\n\r\n"}}, WaitResult{Open: 1}},
		{"a publisher doesn't wait", []Step{accept, ask, {s, ClientSends, Request}}, WaitResult{}},
		{"a pong doesn't wait", []Step{accept, {s, AppSends, "ping"}, {ms, ClientSends, "pong"}}, WaitResult{}},
		{"the application keeps an abandoned request", []Step{accept, ask, leave}, WaitResult{Unfinished: 1}},
		{"it closes one", []Step{accept, ask, leave, {s, AppCloses, ""}}, WaitResult{}},
		{"it finishes one", []Step{accept, ask, leave, answer(s)}, WaitResult{HasAnswered: true}},
		{"a cancelled handler writes an error", []Step{accept, ask, leave, answer(ms)}, WaitResult{}},
	}
}

// TimeTrace is the life of one connection, and how long its client has waited in all.
type TimeTrace struct {
	Name  string
	Steps []Step
	Want  time.Duration
}

// Check compares each sum of waits with Want. It rounds to seconds, because the kernel's clock runs on during a test.
func (t TimeTrace) Check(c *outcomes.Counts) error {
	total := time.Duration(c.AnswerWaitMicros+c.AbandonWaitMicros) * time.Microsecond
	var byAddress, byConn time.Duration
	for i := range outcomes.Groups {
		byAddress += time.Duration(c.ByAddress[i].WaitMillis) * time.Millisecond
		byConn += time.Duration(c.ByConn[i].WaitMillis) * time.Millisecond
	}
	for _, sum := range []time.Duration{total, byAddress, byConn} {
		if sum.Round(time.Second) != t.Want {
			return fmt.Errorf("%s: got %v in all, %v by address and %v by connection, want %v", t.Name, total, byAddress, byConn, t.Want)
		}
	}
	return nil
}

// Times returns the traces that show which time counts as a wait.
func Times() []TimeTrace {
	const s = time.Second
	accept, ask, answer := Step{0, Accept, ""}, Step{s, ClientSends, Request}, Step{2 * s, AppSends, Answer}
	part := Step{200 * time.Millisecond, ClientSends, strings.Repeat("x", 1000)}
	return []TimeTrace{
		{"short uploads are no wait", slices.Repeat([]Step{ask, part, answer}, 5), 10 * s},
		{"nor are long ones", slices.Repeat([]Step{ask, part, part, part, answer}, 5), 10 * s},
		{"a wait ends when the answer begins", []Step{accept, ask, answer, answer, ask, answer}, 4 * s},
		{"an abandoned request has waited", []Step{accept, ask, {5 * s, ClientCloses, ""}, answer}, 5 * s},
		{"a dropped one adds nothing", []Step{accept, ask, {5 * s, AppCloses, ""}}, 0},
	}
}

// Request and Answer are ordinary messages of HTTP/1.1.
const (
	Request = "GET /orders HTTP/1.1\r\nHost: shop\r\nAccept: application/json\r\n\r\n"
	Answer  = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
)

// Turns returns the traces of protocols in which client and application take turns, without TLS.
func Turns() []Trace {
	const ms, s = time.Millisecond, time.Second
	accept, ask, answer := Step{0, Accept, ""}, Step{ms, ClientSends, Request}, Step{10 * ms, AppSends, Answer}
	status := func(code string) Step { return Step{ms, AppSends, strings.Replace(Answer, "200", code, 1)} }
	leave := func(after time.Duration) Step { return Step{after, ClientCloses, ""} }
	drop := func(after time.Duration) Step { return Step{after, AppCloses, ""} }
	publish := Step{s, ClientSends, strings.Repeat("21.5 ", 20)}
	return []Trace{
		{"a kept-alive client gets two answers", []Step{accept, ask, answer, ask, answer, leave(90 * s)}, Result{Answered: 2}},
		{"a request and its answer take several packets", []Step{accept, ask, ask, answer, answer, drop(0)}, Result{Answered: 1}},
		{"a client times out", []Step{accept, ask, answer, ask, leave(5 * s), answer}, Result{Answered: 1, Abandoned: 1}},
		{"a client cancels, or closes only its sending side", []Step{accept, ask, leave(100 * ms)}, Result{}},
		{"the application closes after such a client", []Step{accept, ask, leave(100 * ms), drop(0)}, Result{}},
		{"the application closes instead of answering", []Step{accept, ask, drop(2 * s), leave(0)}, Result{Dropped: 1}},
		{"the application closes before the request arrives", []Step{accept, drop(0), ask, drop(0)}, Result{Dropped: 1}},
		{"the application closes a connection that was never used", []Step{accept, drop(60 * s)}, Result{}},
		{"a load balancer only connects", []Step{accept, leave(ms), drop(0)}, Result{}},
		{"only 5xx is an error", []Step{accept, ask, status("500"), ask, status("503"), ask, status("404")}, Result{Answered: 1, Errors: 1, Shed: 1, Rejected: 1}},
		{"4xx counts apart", []Step{accept, ask, status("401"), ask, status("429"), ask, status("304")}, Result{Answered: 3, Rejected: 2, RateLimited: 1}},
		{"an upload fails after 100 Continue", []Step{accept, ask, status("100"), {ms, ClientSends, "x"}, status("500")}, Result{Errors: 1}},
		{"an upload times out after a late 100 Continue", []Step{accept, ask, {s, AppSends, status("100").Data}, ask, leave(5 * s)}, Result{Abandoned: 1}},
		{"a client times out after early hints", []Step{accept, ask, status("103"), status("103"), leave(5 * s)}, Result{Abandoned: 1}},
		{"hints and answer share a packet", []Step{accept, ask, {ms, AppSends, status("103").Data + status("500").Data}, leave(5 * s)}, Result{Errors: 1}},
		{"a WebSocket waits for nothing after 101", []Step{accept, ask, status("101"), leave(5 * s)}, Result{Answered: 1}},
		{"a publisher expects no answer", []Step{accept, ask, answer, publish, publish, leave(s)}, Result{Answered: 1}},
		{"a publisher stays one after a ping", []Step{accept, publish, publish, answer, publish, leave(s)}, Result{Answered: 1}},
		{"a publisher leaves long after its only message", []Step{accept, publish, leave(time.Hour)}, Result{}},
		{"its application ends instead", []Step{accept, publish, drop(time.Hour)}, Result{}},
		{"a listener gets events", []Step{accept, ask, answer, {s, AppSends, "event"}, leave(9 * s)}, Result{Answered: 1}},
		{"a pong is no request", []Step{accept, {s, AppSends, "ping"}, {ms, ClientSends, "pong"}, {30 * s, AppSends, "ping"}, {ms, ClientSends, "pong"}, leave(9 * s)}, Result{}},
		{"a request follows a pong", []Step{accept, {s, AppSends, "ping"}, {ms, ClientSends, "pong"}, {s, ClientSends, Request}, leave(5 * s)}, Result{Abandoned: 1}},
		{"short commands follow each other", []Step{accept, {0, ClientSends, "GET a"}, answer, {0, ClientSends, "GET b"}, answer}, Result{Answered: 2}},
		{"a short command times out", []Step{accept, ask, answer, {s, ClientSends, "GET a"}, leave(2 * s)}, Result{Answered: 1, Abandoned: 1}},
		{"the application closes after a goodbye", []Step{accept, ask, answer, {s, ClientSends, "bye"}, drop(0)}, Result{Answered: 1}},
		{"a connection is older than the severer", []Step{answer, ask, answer, ask, leave(5 * s)}, Result{Answered: 1, Abandoned: 1}},
		{"an old connection ends before its next request", []Step{leave(5 * s)}, Result{}},
	}
}
