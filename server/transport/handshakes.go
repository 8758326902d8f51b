package transport

import (
	"context"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/tls/handshakelimit"
)

// handshakeSlotTimeout is how long a connection waits in total for a slot of the handshake limiter. A client
// that waits longer has usually given up.
const handshakeSlotTimeout = 15 * time.Second

// newHandshakeLimiter limits the TLS handshakes that use the processors at the same time, so that many new
// clients don't delay the responses to others. It leaves one processor for everything else if there are
// several. hack/bench/change.go measures the response times.
func newHandshakeLimiter() *handshakelimit.Limiter {
	return handshakelimit.New(max(1, runtime.GOMAXPROCS(0)-1))
}

// handshakeState tracks one connection's TLS handshake. The handshake needs a slot of the limiter from
// reading the client's first message until writing the response, because the keys are computed in that time.
type handshakeState struct {
	limiter *handshakelimit.Limiter
	// connectDeadline is when the client must have connected. Waiting for a slot postpones it, because the
	// wait isn't the client's fault. slotDeadline is when the connection stops waiting for a slot.
	connectDeadline, slotDeadline time.Time
	holdsSlot                     atomic.Bool
	done                          bool // the handshake needs no slot any more
}

func newHandshakeState(limiter *handshakelimit.Limiter) handshakeState {
	now := time.Now()
	return handshakeState{limiter: limiter, connectDeadline: now.Add(ConnectWithin), slotDeadline: now.Add(handshakeSlotTimeout)}
}

// acquireSlot waits for a slot if the handshake needs one. It reports whether connectDeadline has moved.
func (h *handshakeState) acquireSlot() (postponed bool, err error) {
	if h.done {
		return false, nil
	}
	startedAt := time.Now()
	ctx, cancel := context.WithDeadlineCause(context.Background(), h.slotDeadline, os.ErrDeadlineExceeded)
	defer cancel()
	if err := h.limiter.Acquire(ctx); err != nil {
		return false, err
	}
	h.holdsSlot.Store(true)
	waited := time.Since(startedAt)
	h.connectDeadline = h.connectDeadline.Add(waited)
	return waited > time.Millisecond, nil
}

// releaseSlot frees the slot if the handshake holds one. It is safe for concurrent use.
func (h *handshakeState) releaseSlot() {
	if h.holdsSlot.Swap(false) {
		h.limiter.Release()
	}
}

// markDone records that the handshake needs no more slots. It is called for every write.
func (h *handshakeState) markDone() {
	if !h.done { // set done only once, because other goroutines read it afterwards without a lock
		h.done = true
	}
}

func (h *handshakeState) finish() {
	h.releaseSlot()
	h.markDone()
}
