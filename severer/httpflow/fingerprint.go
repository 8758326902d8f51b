package httpflow

import (
	"hash/maphash"
	"net/http"
	"time"
)

// maxHashedBody is how much of a body a Fingerprint covers. The first packets of a request carry that much, also if the
// application reads nothing.
const maxHashedBody = 4 << 10

// hashKey is random for each process, so a hash can't be compared with that of a guessed request elsewhere.
var hashKey = maphash.MakeSeed()

// Fingerprint identifies the work that a request asks for. It leaves the headers out, because a retry often has a new
// request ID or trace.
type Fingerprint struct {
	// route is a hash of the method and the path, without the query.
	route uint64
	// head is a hash of the method, the target and the length of the body.
	head uint64
	// body is a hash of the body's beginning. It is zero until all of that has been seen.
	body uint64
}

func fingerprintOfHead(r *http.Request) Fingerprint {
	method := maphash.String(hashKey, r.Method)
	return Fingerprint{
		route: maphash.Comparable(hashKey, [...]uint64{method, maphash.String(hashKey, r.URL.Path)}),
		head:  maphash.Comparable(hashKey, [...]uint64{method, maphash.String(hashKey, r.RequestURI), uint64(r.ContentLength)}),
	}
}

// FingerprintOf returns the Fingerprint of the request with which data begins. It is zero without a whole head.
func FingerprintOf(data []byte) Fingerprint {
	f := newFlow(0, 0, time.Time{})
	f.addFromClient(Segment{Data: data}, nil, time.Time{}) // what follows the first request doesn't matter
	return f.boundary().Next.Fingerprint
}

// bodyHasher hashes the beginning of a request's body, however packets and chunks divide it. A nil bodyHasher does
// nothing.
type bodyHasher struct {
	hash maphash.Hash
	// The hash waits for the stream's bytes between the offsets from and to. room is how many more it takes after those.
	from, to, room uint64
	hasGap         bool
}

// begin starts with the next body.
func (h *bodyHasher) begin() {
	h.hash.SetSeed(hashKey)
	h.from, h.to, h.room, h.hasGap = 0, 0, maxHashedBody, false
}

// expect announces a piece of the body at an offset of the stream.
func (h *bodyHasher) expect(offset, length uint64, isLast bool) {
	if h == nil {
		return
	}
	length = min(length, h.room)
	h.hasGap = h.hasGap || h.from < h.to
	h.from, h.to, h.room = offset, offset+length, h.room-length
	if isLast {
		h.room = 0
	}
}

// add takes the expected bytes from data, which begins at an offset of the stream.
func (h *bodyHasher) add(offset uint64, data []byte) {
	if h == nil {
		return
	}
	if end := min(h.to, offset+uint64(len(data))); offset <= h.from && h.from < end {
		_, _ = h.hash.Write(data[h.from-offset : end-offset]) // it never fails
		h.from = end
	}
}

// sum returns zero while bytes are missing.
func (h *bodyHasher) sum() uint64 {
	if h.hasGap || h.from < h.to || h.room > 0 {
		return 0
	}
	return h.hash.Sum64() | 1
}
