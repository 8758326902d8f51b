package transport

import (
	"context"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/certificate"
)

// handshakeSlotTimeout is how long a connection waits in total for a slot of the handshake limiter. A client
// that waits longer has usually given up.
const handshakeSlotTimeout = 15 * time.Second

// newHandshakeLimiter limits the TLS handshakes that use the processors at the same time, so that many new
// clients don't delay the responses to others. It leaves one processor for everything else if there are
// several. hack/bench/change.go measures the response times.
func newHandshakeLimiter() *certificate.HandshakeLimiter {
	return certificate.NewHandshakeLimiter(max(1, runtime.GOMAXPROCS(0)-1))
}

// handshakeState tracks one connection's TLS handshake. A semaphore limits concurrent handshakes. The
// handshake holds a slot of it from reading the client's first message until writing the response, which is
// when the keys are computed.
type handshakeState struct {
	limiter *certificate.HandshakeLimiter
	// connectDeadline is when the client must have connected. Waiting for a slot postpones it, because the
	// wait isn't the client's fault. slotWaitDeadline is when the connection stops waiting for a slot.
	connectDeadline, slotWaitDeadline time.Time
	holdsLimiterSlot                  atomic.Bool
	needsNoMoreSlots                  bool // the handshake needs no slot any more
}

func newHandshakeState(limiter *certificate.HandshakeLimiter) handshakeState {
	now := time.Now()
	return handshakeState{limiter: limiter, connectDeadline: now.Add(ConnectWithin), slotWaitDeadline: now.Add(handshakeSlotTimeout)}
}

// acquireSlot waits for a slot of the handshake limiter, if the handshake needs one. It reports whether the
// wait has postponed connectDeadline.
func (h *handshakeState) acquireSlot() (postponed bool, err error) {
	if h.needsNoMoreSlots {
		return false, nil
	}
	startedAt := time.Now()
	ctx, cancel := context.WithDeadlineCause(context.Background(), h.slotWaitDeadline, os.ErrDeadlineExceeded)
	defer cancel()
	if err := h.limiter.Acquire(ctx); err != nil {
		return false, err
	}
	h.holdsLimiterSlot.Store(true)
	waited := time.Since(startedAt)
	h.connectDeadline = h.connectDeadline.Add(waited)
	return waited > time.Millisecond, nil
}

// releaseSlot frees the slot if the handshake holds one. It is safe for concurrent use.
func (h *handshakeState) releaseSlot() {
	if h.holdsLimiterSlot.Swap(false) {
		h.limiter.Release()
	}
}

// markNeedsNoMoreSlots records that the handshake needs no more slots. It is called for every write.
func (h *handshakeState) markNeedsNoMoreSlots() {
	if !h.needsNoMoreSlots { // set the field only once, because other goroutines read it afterwards without a lock
		h.needsNoMoreSlots = true
	}
}

func (h *handshakeState) finish() {
	h.releaseSlot()
	h.markNeedsNoMoreSlots()
}
