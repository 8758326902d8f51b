package services

import "time"

type requestKind uint8

const (
	usualRequest requestKind = iota
	// longRequest is a request that the fault LongRequests sends.
	longRequest
	// streamRequest stays unanswered for as long as its stream is open.
	streamRequest
	healthCheck
	// upgradeRequest is the handshake of an Asker. That of a Listener is a streamRequest.
	upgradeRequest
)

// outcome is how a request has ended for its client.
type outcome string

const (
	unanswered outcome = ""
	answered   outcome = "answered"
	wasReset   outcome = "connection reset"
	timedOut   outcome = "timeout"
	gotError   outcome = "error status"
	// refused means that the Service had no endpoint, or that the application did not listen.
	refused outcome = "connection refused"
)

// request is one request, and what became of it.
type request struct {
	client *client // nil for a health check
	kind   requestKind
	// number counts a client's requests, including those that it skips. A request has the same number, the same
	// times and the same route in the twin.
	number        int
	compute, wait time.Duration
	// route is a random number. It picks the pod and the worker of a new connection, and decides whether a
	// BrokenRoute hits the request.
	route      uint64
	closesConn bool
	// isForLiveness marks the health check of a liveness probe.
	isForLiveness bool
	// limitStatus is the status with which each pod refuses the request because of a RateLimit, or zero.
	limitStatus int

	conn            *conn
	outcome         outcome
	sentAt, endedAt time.Duration
	// isRead is true if the application has read the request while its client still waited.
	isRead bool
	// isDelivered is true if the application has read the message of an Asker, at any time.
	isDelivered bool
	// errorStatus is zero if the answer is a good one.
	errorStatus int
	// wasStalled is true if the request ended without an answer while a fault kept its application from serving it.
	wasStalled bool
	// rescuedAt is when the severer took the unread request from an application that a fault held up, or zero.
	rescuedAt time.Duration
	// firstAnswerAt is zero without an answer. For a stream, nextEventAt is when the next event is due.
	firstAnswerAt, nextEventAt time.Duration
	// waited is how much longer an answered request took than compute and wait together. Without an answer, the
	// whole time counts. For a stream, waited is the sum of the delays of its events.
	waited time.Duration
}

// hasFailed reports whether the client got an error.
func (r *request) hasFailed() bool { return r.outcome != unanswered && r.outcome != answered }

// finish notes how the request has ended, or that it is unanswered at the end of the world.
func (r *request) finish(how outcome, now time.Duration) {
	r.outcome, r.endedAt = how, now
	switch {
	case r.kind == streamRequest:
		r.waited += max(0, now-r.nextEventAt)
	case how == answered:
		r.waited = now - r.sentAt - r.compute - r.wait
	default:
		r.waited = now - r.sentAt
	}
	if c := r.conn; c != nil && how != answered {
		for c.relay != nil && c.relay.upstream != nil {
			c = c.relay.upstream
		}
		r.wasStalled = c.wasStalled || how != wasReset && c.pod.isStalledFor(c)
	}
}
