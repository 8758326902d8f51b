package watch

import (
	"context"
	"sync"

	"github.com/rollcall-dev/rollcall/internal/store"
)

// feed has the latest changes of one Presence.
type feed struct {
	keep   int
	reader *reader
	end    context.CancelFunc
	done   sync.WaitGroup

	// What follows is guarded by Hub.mu.

	subscribers, listeners int

	mu sync.Mutex
	// log contains the changes with the numbers from base on. Its length is at most 1.25 times
	// keep.
	log  []store.KeyedSession
	base uint64
	// round grows with each gap, after which subscribers must read the current state again; 0:
	// the watch hasn't begun.
	round   uint64
	history uint32
	// alarms are those that subscribers wait for, by Topic.Client. So a change wakes only the
	// subscribers that it concerns.
	alarms map[string]*alarm
}

// alarm wakes the subscribers of one topic at its next change, or at a gap.
type alarm struct {
	rung    chan struct{}
	change  uint64 // the number of that change; set before rung is closed
	waiting int    // subscribers; guarded by feed.mu
}

func newFeed(keep int, s Store) *feed {
	return &feed{keep: keep, reader: newReader(s), alarms: map[string]*alarm{}}
}

// next returns the number that the next change gets. The caller holds f.mu.
func (f *feed) next() uint64 { return f.base + uint64(len(f.log)) }

// take takes changes from the store.
func (f *feed) take(c store.SessionEvents) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.HasGap {
		f.round++
		f.base, f.log = f.next(), nil
		for client := range f.alarms {
			f.ring(client)
		}
	}
	f.history = c.HistoryID
	for _, change := range c.Changes {
		f.ring("")
		f.ring(change.Key.Client)
		f.log = append(f.log, change)
	}
	if over := len(f.log) - f.keep; over > f.keep/4 { // rarely, because the log is copied
		f.base += uint64(over)
		f.log = append([]store.KeyedSession(nil), f.log[over:]...)
	}
}

// ring wakes the subscribers of a topic for the change that is added next. The caller holds f.mu.
func (f *feed) ring(client string) {
	if a := f.alarms[client]; a != nil {
		delete(f.alarms, client)
		a.change = f.next()
		close(a.rung)
	}
}

// position is a subscriber's position in a feed.
type position struct {
	round   uint64
	history uint32
	next    uint64 // the number of the next change
}

// now returns the end of the log, once the watch has begun. Whatever is read from the store
// after this call includes all earlier changes.
func (f *feed) now(ctx context.Context) (position, error) {
	for {
		f.mu.Lock()
		p := position{f.round, f.history, f.next()}
		f.mu.Unlock()
		if p.round > 0 {
			return p, nil
		}
		if _, err := f.await(ctx, p, ""); err != nil {
			return position{}, err
		}
	}
}

// await waits for a change of a client after p, or of any client if client is empty. It returns the
// position to go on from, which may skip changes of other clients. A gap also ends the wait.
func (f *feed) await(ctx context.Context, p position, client string) (position, error) {
	f.mu.Lock()
	if p.round != f.round || p.next != f.next() {
		f.mu.Unlock()
		return p, ctx.Err()
	}
	a := f.alarms[client]
	if a == nil {
		a = &alarm{rung: make(chan struct{})}
		f.alarms[client] = a
	}
	a.waiting++
	f.mu.Unlock()

	select {
	case <-a.rung:
		p.next = a.change
		return p, nil
	case <-ctx.Done():
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if a.waiting--; a.waiting == 0 && f.alarms[client] == a {
		delete(f.alarms, client)
	}
	return p, ctx.Err()
}

// takeAtOnce is how many changes a subscriber takes at once.
const takeAtOnce = 256

// after returns the changes after p, and the position behind them. The error is errGap if changes
// may be missing, and ErrBehind if the subscriber was too slow.
func (f *feed) after(p position) (changes []store.KeyedSession, to position, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case p.round != f.round:
		return nil, p, errGap
	case p.next < f.base:
		return nil, p, ErrBehind
	}
	// The caller may read this part of the log without a lock: it is only appended to, and
	// copied when it is shortened.
	changes = f.log[p.next-f.base:]
	changes = changes[:min(len(changes), takeAtOnce):min(len(changes), takeAtOnce)]
	p.next += uint64(len(changes))
	return changes, p, nil
}
