package server

import (
	"context"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/server/watch"
)

// maxInFlightMessages is how many QoS 1 messages the server sends to a client before it waits for a PUBACK. A
// client may ask for a lower limit.
const maxInFlightMessages = 128

// sendWindow limits how many QoS 1 messages to a client may be unacknowledged. It also assigns their packet
// identifiers.
type sendWindow struct {
	maxInFlight int
	slotFreed   chan struct{} // signals that a packet identifier was released

	mu           sync.Mutex // guards the fields below
	lastPacketID uint16
	inFlight     map[uint16]struct{}
}

func newSendWindow(size int) sendWindow {
	return sendWindow{maxInFlight: size, slotFreed: make(chan struct{}, 1), inFlight: map[uint16]struct{}{}}
}

// tryAcquire reserves and returns an unused packet identifier. It returns false if the window is full.
func (w *sendWindow) tryAcquire() (id uint16, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.inFlight) >= w.maxInFlight {
		return 0, false
	}
	for {
		w.lastPacketID++
		if _, used := w.inFlight[w.lastPacketID]; w.lastPacketID != 0 && !used {
			w.inFlight[w.lastPacketID] = struct{}{}
			return w.lastPacketID, true
		}
	}
}

// acquire waits until the window has room, and then reserves and returns a packet identifier. It fails if the
// client acknowledges no message within slowSubscriberTimeout.
func (w *sendWindow) acquire(ctx context.Context) (uint16, error) {
	timeout := time.NewTimer(slowSubscriberTimeout)
	defer timeout.Stop()
	for {
		if id, ok := w.tryAcquire(); ok {
			if w.hasRoom() {
				w.wakeWaiter() // there is still room, so wake the next subscription that may be waiting
			}
			return id, nil
		}
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-timeout.C:
			return 0, watch.ErrSubscriberTooSlow
		case <-w.slotFreed:
		}
	}
}

func (w *sendWindow) hasRoom() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.inFlight) < w.maxInFlight
}

// release makes an identifier available again. It returns false if it wasn't in use.
func (w *sendWindow) release(id uint16) bool {
	w.mu.Lock()
	_, wasInFlight := w.inFlight[id]
	delete(w.inFlight, id)
	w.mu.Unlock()
	if wasInFlight {
		w.wakeWaiter()
	}
	return wasInFlight
}

func (w *sendWindow) wakeWaiter() {
	timing.Wake(w.slotFreed)
}
