package transport

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Faults injects a delay into everything that a server sends, for demonstrations and tests. If Config.Faults
// is nil, none of the code in this file runs.
type Faults struct{ responseDelayNanos atomic.Int64 }

// NewFaults returns Faults without a delay.
func NewFaults() *Faults { return &Faults{} }

// SetAnswerDelay delays everything that the server sends from now on by d, without reordering it. Data from
// clients is still handled at once.
func (f *Faults) SetAnswerDelay(d time.Duration) { f.responseDelayNanos.Store(int64(d)) }

// sendDelayQueue runs send functions in order, each after the configured delay.
type sendDelayQueue struct {
	faults *Faults
	stop   func()

	mu      sync.Mutex
	pending []delayedSend // sorted by sendAt
	wake    chan struct{}
}

type delayedSend struct {
	sendAt time.Time
	send   func()
}

// startDelayQueue returns a running queue. Its stop function ends it.
func (f *Faults) startDelayQueue() *sendDelayQueue {
	d := &sendDelayQueue{faults: f, wake: make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { d.run(ctx) })
	d.stop = func() { cancel(); running.Wait() }
	return d
}

// schedule calls send after the delay, or at once if there is no delay and the queue is empty.
func (d *sendDelayQueue) schedule(send func()) {
	delay := time.Duration(d.faults.responseDelayNanos.Load())
	d.mu.Lock()
	if delay <= 0 && len(d.pending) == 0 {
		d.mu.Unlock()
		send()
		return
	}
	defer d.mu.Unlock()
	due := time.Now().Add(delay)
	if n := len(d.pending); n > 0 && due.Before(d.pending[n-1].sendAt) {
		due = d.pending[n-1].sendAt
	}
	d.pending = append(d.pending, delayedSend{due, send})
	if len(d.pending) == 1 {
		timing.Wake(d.wake)
	}
}

func (d *sendDelayQueue) run(ctx context.Context) {
	for ctx.Err() == nil {
		d.mu.Lock()
		now, n, wait := time.Now(), 0, time.Hour
		for n < len(d.pending) && !d.pending[n].sendAt.After(now) {
			n++
		}
		due := slices.Clone(d.pending[:n])
		if n < len(d.pending) {
			wait = d.pending[n].sendAt.Sub(now)
		}
		d.mu.Unlock()
		for _, l := range due {
			l.send()
		}
		if n > 0 {
			d.mu.Lock()
			d.pending = slices.Delete(d.pending, 0, n) // removed only after sending, so that a new send can't overtake the queued ones
			d.mu.Unlock()
			continue
		}
		timer := time.NewTimer(wait)
		select {
		case <-ctx.Done():
		case <-d.wake:
		case <-timer.C:
		}
		timer.Stop()
	}
}

// wrapAccept returns an acceptFunc whose Links delay their writes.
func (d *sendDelayQueue) wrapAccept(accept acceptFunc, observe func(time.Duration)) acceptFunc {
	return func(l Link) Peer { return accept(&delayedLink{l, d, observe}) }
}

type delayedLink struct {
	Link
	queue               *sendDelayQueue
	observeResponseTime func(time.Duration)
}

func (l *delayedLink) Write(b []byte) error {
	writtenAt, data := time.Now(), slices.Clone(b)
	l.queue.schedule(func() {
		if l.Link.Write(data) != nil {
			l.Link.Abort()
		}
		l.observeResponseTime(time.Since(writtenAt))
	})
	return nil
}

func (l *delayedLink) Finish() { l.queue.schedule(l.Link.Finish) }

// delayedUDPBatch delays the responses to datagrams.
type delayedUDPBatch struct {
	*portableUDPBatch
	queue *sendDelayQueue
}

func (b *delayedUDPBatch) reply(int) {
	data, to := slices.Clone(b.buf[:wire.DatagramSize]), b.remote
	b.queue.schedule(func() { _, _ = b.socket.WriteToUDPAddrPort(data, to) })
}

func (b *delayedUDPBatch) close() error {
	b.queue.stop()
	return b.portableUDPBatch.close()
}
