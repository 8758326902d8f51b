package transport

import (
	"context"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/tls/handshakelimit"
)

// turnWithin is how long a connection waits for its turn in all. A client that waits longer
// has usually given up.
const turnWithin = 15 * time.Second

// newHandshakes limits the TLS handshakes that use the processors at the same time, so that many new
// clients don't delay the answers to others. It leaves one processor for everything else if there are
// several. hack/bench/change.go measures how long the answers take.
func newHandshakes() *handshakelimit.Limiter {
	return handshakelimit.New(max(1, runtime.GOMAXPROCS(0)-1))
}

// handshake is one connection's TLS handshake. It needs a turn from reading the client's
// first message until the answer is written: that is when the keys are made.
type handshake struct {
	all *handshakelimit.Limiter
	// due is when the client must have connected. Waiting for a turn postpones it, because
	// that isn't the client's fault. giveUp is when the connection stops waiting.
	due, giveUp time.Time
	working     atomic.Bool // it has a turn
	done        bool        // it needs none any more
}

func newHandshake(all *handshakelimit.Limiter) handshake {
	now := time.Now()
	return handshake{all: all, due: now.Add(ConnectWithin), giveUp: now.Add(turnWithin)}
}

// work waits for a turn if the handshake needs one. It reports whether due has changed.
func (h *handshake) work() (postponed bool, err error) {
	if h.done {
		return false, nil
	}
	asked := time.Now()
	ctx, cancel := context.WithDeadlineCause(context.Background(), h.giveUp, os.ErrDeadlineExceeded)
	defer cancel()
	if err := h.all.Acquire(ctx); err != nil {
		return false, err
	}
	h.working.Store(true)
	waited := time.Since(asked)
	h.due = h.due.Add(waited)
	return waited > time.Millisecond, nil
}

// rest gives the turn back. It is safe for concurrent use.
func (h *handshake) rest() {
	if h.working.Swap(false) {
		h.all.Release()
	}
}

// answered is called for everything that is written.
func (h *handshake) answered() {
	if !h.done { // once it is set, others read it at the same time
		h.done = true
	}
}

func (h *handshake) end() {
	h.rest()
	h.answered()
}
