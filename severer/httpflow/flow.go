// Package httpflow proves where a request begins on an HTTP/1.x connection. It follows the packets of a connection from
// its handshake, and keeps only the offsets at which messages end. A connection "has a proof" for as long as these
// offsets are certain.
//
// The kernel's byte counters can't show where a request begins. An application may answer before it has read the
// request's body. Its counters then look like those of an application that has finished the request, and the rest of
// the body can look like a new request.
//
// A connection loses its proof for good if a needed packet is missing, or a message is ambiguous.
//
// The package also tells which requests may have blocked a pod: see Suspects. For that, it keeps a hash of each request.
// It tells which addresses send the requests of users: see Table.UserCallers. It tells which connections are sessions:
// see Table.Session. It does no I/O.
package httpflow

import (
	"net/http"
	"slices"
	"time"
)

// maxPipelined limits the requests of one connection that wait for their answers.
const maxPipelined = 16

// HarmlessBytes is how much of a request an application may read without any effect. Go's net/http reads one byte
// ahead.
const HarmlessBytes = 1

// Boundary is the point of a connection after the last request and response whose ends are both known. If the
// application has read exactly Read bytes and written exactly Written bytes, it owes no answer, and the next byte
// begins a request.
type Boundary struct {
	Read, Written uint64
	// ClientSeq and AppSeq are the sequence numbers of each side's first byte after the boundary.
	ClientSeq, AppSeq uint32
	// Next is the oldest request without a final response. It is zero until the head of such a request has arrived.
	Next Request
	// Since is when the head of a request last arrived while no other request was unanswered. Before the first request,
	// it is when the connection began.
	Since time.Time
	// Last is the kind of the last request with a final response, or zero.
	Last Kind
	// MayWrite is true if a request without a final response is no GET or HEAD. LastMayWrite is the same for the last
	// request with one.
	MayWrite, LastMayWrite bool
	// IsAnswering is true while a final response has begun, and its end isn't known yet, as with a chunked body. The
	// end of a response with Content-Length is known from its head.
	IsAnswering bool
	// IsClientSending is true if more data may arrive before the next answer ends, because a request is incomplete, or
	// the client pipelines.
	IsClientSending bool
	// IsPipelining is true if the head of another request has arrived behind Next.
	IsPipelining bool
	// IsForwarded is that of the latest request, with or without a response.
	IsForwarded bool
	// HasLogin is true once the application has answered a login with NTLM or Negotiate. Another pod wouldn't know the
	// client.
	HasLogin bool
	// Received counts the client's bytes, also beyond the boundary. ReceivedAt is when the last of them were seen.
	Received   uint64
	ReceivedAt time.Time
}

// flow follows one connection.
type flow struct {
	in, out stream
	// unanswered are the requests without a final response, oldest first.
	unanswered []Request
	last       Boundary
	// answer is the last final response.
	answer Response
	body   bodyHasher
	// hasClientLeft is true after the client's FIN. The flow then has no proof, and only waits for the application's
	// answer.
	hasClientLeft bool
}

func newFlow(clientSeq, appSeq uint32, now time.Time) *flow {
	f := &flow{in: stream{firstSeq: clientSeq}, out: stream{firstSeq: appSeq}, last: Boundary{Since: now}}
	f.in.body = &f.body
	return f
}

func (f *flow) boundary() Boundary {
	b := f.last
	b.ClientSeq, b.AppSeq = f.in.firstSeq+uint32(b.Read), f.out.firstSeq+uint32(b.Written)
	if len(f.unanswered) > 0 {
		b.Next = f.unanswered[0]
	}
	b.Received = f.in.seen
	b.MayWrite = slices.ContainsFunc(f.unanswered, func(r Request) bool { return r.MayWrite })
	b.IsAnswering = len(f.unanswered) == 0 && f.out.next > b.Written
	b.IsClientSending = f.in.isWithinMessage() || len(f.in.ends) > 1
	b.IsPipelining = len(f.unanswered) > 1
	return b
}

// add adds a segment with data. It returns false if the proof is lost.
func (f *flow) add(s Segment, h *history, c callers, now time.Time) (ok bool) {
	if s.IsOutgoing {
		ok = f.out.add(s.Seq, s.Data, func(head []byte) (int64, bool, bool) { return f.addResponse(head, h, now) })
	} else {
		ok = f.addFromClient(s, c, now)
	}
	// Each request that has ended pairs with a response that has ended. The last such pair is the new boundary.
	if n := min(len(f.in.ends), len(f.out.ends)); n > 0 {
		f.last.Read, f.last.Written = f.in.ends[n-1], f.out.ends[n-1]
		f.in.ends, f.out.ends = slices.Delete(f.in.ends, 0, n), slices.Delete(f.out.ends, 0, n)
	}
	return ok
}

// addFromClient notes each request in c, unless that is nil.
func (f *flow) addFromClient(s Segment, c callers, now time.Time) (ok bool) {
	f.last.ReceivedAt = now
	ok = f.in.add(s.Seq, s.Data, func(head []byte) (int64, bool, bool) {
		r, ok := f.addRequest(head, now)
		if c != nil && !s.IsRelayed {
			c.note(s.Key, r, now)
		}
		return r.BodyLength, false, ok
	})
	f.completeFingerprint()
	return ok
}

// completeFingerprint gives the newest request the hash of its body, as soon as that is known.
func (f *flow) completeFingerprint() {
	if n := len(f.unanswered); n > 0 && f.unanswered[n-1].Fingerprint.body == 0 {
		f.unanswered[n-1].Fingerprint.body = f.body.sum()
	}
}

func (f *flow) addRequest(head []byte, now time.Time) (_ Request, ok bool) {
	f.completeFingerprint()
	f.body.begin()
	r, err := ParseRequest(head)
	f.last.IsForwarded = r.IsForwarded
	f.unanswered = append(f.unanswered, r)
	if len(f.unanswered) == 1 {
		f.last.Since = now
	}
	return r, err == nil && len(f.unanswered) <= maxPipelined
}

func (f *flow) addResponse(head []byte, h *history, now time.Time) (bodyLength int64, isInterim, ok bool) {
	if len(f.unanswered) == 0 {
		return 0, false, false
	}
	request := &f.unanswered[0]
	r, err := request.ParseResponse(head)
	switch {
	case r.status == http.StatusContinue:
		request.expectsContinue = false
	case r.IsInterim:
	// A final response has come instead of 100 Continue. The client may now send either its body or its next request,
	// so the proof is lost.
	case request.expectsContinue:
		return 0, false, false
	default:
		f.last.Last, f.last.LastMayWrite, f.last.HasLogin = request.Kind, request.MayWrite, f.last.HasLogin || request.logsIn
		f.answer = r
		h.noteAnswer(*request, r.status, f.last.Since, now)
		f.unanswered = slices.Delete(f.unanswered, 0, 1)
	}
	return r.BodyLength, r.IsInterim, err == nil
}
