// Package httpflow proves where a request begins on an HTTP/1.x connection. It follows the packets of a
// connection from its handshake, and keeps only offsets.
//
// The kernel's counters can't prove that. A server that answers before it has read the body leaves the same
// counters as one that has finished a request, and the rest of that body can look like a request.
//
// A connection loses its proof for good if a needed packet is missing, or a message is ambiguous. The package does
// no I/O.
package httpflow

import (
	"net/http"
	"slices"
	"time"
)

// maxPipelined limits the requests of one connection that wait for their answers.
const maxPipelined = 16

// Boundary is the point of a connection after its last whole exchange. If the server has read and written exactly
// that much, it owes no answer, and the next byte begins a request.
type Boundary struct {
	Read, Written uint64
	// ClientSeq and ServerSeq are the sequence numbers of the next bytes.
	ClientSeq, ServerSeq uint32
	// Next is the request that follows, or zero until its head has arrived. Since is when that happened, or when the
	// connection began.
	Next  Request
	Since time.Time
	// Last is the kind of the last request with a final response, or zero.
	Last Kind
	// IsAnswering is true while a final response has begun, and not ended.
	IsAnswering bool
	// ReceivedAt is when the client's last data was seen.
	ReceivedAt time.Time
}

// flow follows one connection.
type flow struct {
	in, out stream
	// unanswered are the requests without a final response, oldest first.
	unanswered []Request
	last       Boundary
}

func (f *flow) boundary() Boundary {
	b := f.last
	b.ClientSeq, b.ServerSeq = f.in.firstSeq+uint32(b.Read), f.out.firstSeq+uint32(b.Written)
	if len(f.unanswered) > 0 {
		b.Next = f.unanswered[0]
	}
	b.IsAnswering = len(f.unanswered) == 0 && f.out.next > b.Written
	return b
}

// add adds a segment with data. It returns false if the proof is lost.
func (f *flow) add(s Segment, pod Names, now time.Time) (ok bool) {
	if s.IsOutgoing {
		ok = f.out.add(s.Seq, s.Data, f.addResponse)
	} else {
		f.last.ReceivedAt = now
		ok = f.in.add(s.Seq, s.Data, func(head []byte) (int64, bool, bool) { return f.addRequest(head, pod, now) })
	}
	if n := min(len(f.in.ends), len(f.out.ends)); n > 0 {
		f.last.Read, f.last.Written = f.in.ends[n-1], f.out.ends[n-1]
		f.in.ends, f.out.ends = slices.Delete(f.in.ends, 0, n), slices.Delete(f.out.ends, 0, n)
	}
	return ok
}

func (f *flow) addRequest(head []byte, pod Names, now time.Time) (bodyLength int64, isInterim, ok bool) {
	r, err := ParseRequest(head, pod)
	f.unanswered = append(f.unanswered, r)
	if len(f.unanswered) == 1 {
		f.last.Since = now
	}
	return r.BodyLength, false, err == nil && len(f.unanswered) <= maxPipelined
}

func (f *flow) addResponse(head []byte) (bodyLength int64, isInterim, ok bool) {
	if len(f.unanswered) == 0 {
		return 0, false, false
	}
	request := &f.unanswered[0]
	r, err := request.ParseResponse(head)
	switch {
	case r.status == http.StatusContinue:
		request.expectsContinue = false
	case r.IsInterim:
	case request.expectsContinue: // the client may now send its body, or the next request
		return 0, false, false
	default:
		f.last.Last = request.Kind
		f.unanswered = slices.Delete(f.unanswered, 0, 1)
	}
	return r.BodyLength, r.IsInterim, err == nil
}
