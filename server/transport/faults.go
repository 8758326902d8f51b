package transport

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/server/datagram"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Faults delay what a server sends, for demonstrations and tests. Without Faults, no
// connection passes through this file.
type Faults struct{ delay atomic.Int64 }

// NewFaults returns Faults without a delay.
func NewFaults() *Faults { return &Faults{} }

// SetAnswerDelay delays everything that is sent from now on, in order. What clients send is
// handled without delay.
func (f *Faults) SetAnswerDelay(d time.Duration) { f.delay.Store(int64(d)) }

// delayed sends late what is due.
type delayed struct {
	faults *Faults
	stop   func()

	mu    sync.Mutex
	queue []late // in the order of due
	wake  chan struct{}
}

type late struct {
	due  time.Time
	send func()
}

// queue returns a running queue. stop ends it.
func (f *Faults) queue() *delayed {
	d := &delayed{faults: f, wake: make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { d.run(ctx) })
	d.stop = func() { cancel(); running.Wait() }
	return d
}

// do calls send after the delay, or at once if there is none and nothing waits.
func (d *delayed) do(send func()) {
	delay := time.Duration(d.faults.delay.Load())
	d.mu.Lock()
	if delay <= 0 && len(d.queue) == 0 {
		d.mu.Unlock()
		send()
		return
	}
	defer d.mu.Unlock()
	due := time.Now().Add(delay)
	if n := len(d.queue); n > 0 && due.Before(d.queue[n-1].due) {
		due = d.queue[n-1].due
	}
	d.queue = append(d.queue, late{due, send})
	if len(d.queue) == 1 {
		timing.Wake(d.wake)
	}
}

func (d *delayed) run(ctx context.Context) {
	for ctx.Err() == nil {
		d.mu.Lock()
		now, n, wait := time.Now(), 0, time.Hour
		for n < len(d.queue) && !d.queue[n].due.After(now) {
			n++
		}
		due := slices.Clone(d.queue[:n])
		if n < len(d.queue) {
			wait = d.queue[n].due.Sub(now)
		}
		d.mu.Unlock()
		for _, l := range due {
			l.send()
		}
		if n > 0 {
			d.mu.Lock()
			d.queue = slices.Delete(d.queue, 0, n) // only now, so that nothing overtakes it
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

// slow makes accept use links that send late.
func (d *delayed) slow(accept accept, observe func(time.Duration)) accept {
	return func(l Link) Peer { return accept(&slowLink{l, d, observe}) }
}

type slowLink struct {
	Link
	late    *delayed
	observe func(time.Duration)
}

func (l *slowLink) Write(b []byte) error {
	asked, kept := time.Now(), slices.Clone(b)
	l.late.do(func() {
		if l.Link.Write(kept) != nil {
			l.Link.Abort()
		}
		l.observe(time.Since(asked))
	})
	return nil
}

func (l *slowLink) Finish() { l.late.do(l.Link.Finish) }

// slowBatch answers datagrams late.
type slowBatch struct {
	*single
	late *delayed
}

func (b *slowBatch) answer(int) {
	kept, to := slices.Clone(b.buf[:datagram.Size]), b.remote
	b.late.do(func() { _, _ = b.socket.WriteToUDPAddrPort(kept, to) })
}

func (b *slowBatch) close() error {
	b.late.stop()
	return b.single.close()
}
