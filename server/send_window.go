package server

import (
	"context"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/server/watch"
)

// maxInFlightMessages is how many messages of QoS 1 may wait for their PUBACK. It is less if the client
// accepts fewer.
const maxInFlightMessages = 128

// sendWindow limits how many QoS 1 messages to a client may be unacknowledged. It also assigns their packet
// identifiers.
type sendWindow struct {
	size      int
	slotFreed chan struct{} // signals that a packet identifier was released

	mu           sync.Mutex // guards the fields below
	lastPacketID uint16
	inFlight     map[uint16]struct{}
}

func newSendWindow(size int) sendWindow {
	return sendWindow{size: size, slotFreed: make(chan struct{}, 1), inFlight: map[uint16]struct{}{}}
}

// tryAcquire returns a packet identifier if there is room.
func (w *sendWindow) tryAcquire() (id uint16, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.inFlight) >= w.size {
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

// acquire returns a packet identifier once there is room. It fails if the client acknowledges
// nothing for slowSubscriberTimeout.
func (w *sendWindow) acquire(ctx context.Context) (uint16, error) {
	timeout := time.NewTimer(slowSubscriberTimeout)
	defer timeout.Stop()
	for {
		if id, ok := w.tryAcquire(); ok {
			if w.hasRoom() {
				w.wakeWaiter() // pass the signal on, because another subscription of the client may be waiting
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
	return len(w.inFlight) < w.size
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
