package watch

import (
	"context"
	"sync"

	"github.com/rollcall-dev/rollcall/internal/store"
)

// changeLog holds the latest session changes of one Presence, for all its subscribers.
type changeLog struct {
	maxChanges        int
	reader            *sessionBatchReader
	cancel            context.CancelFunc
	runningGoroutines sync.WaitGroup

	// The two subscriber counts below are guarded by Hub.mu.

	subscriberCount, wildcardSubscriberCount int

	mu sync.Mutex
	// changes has consecutive sequence numbers, from firstSeq on. Its length is at most 1.25 times
	// maxChanges.
	changes  []store.KeyedSession
	firstSeq uint64
	// watchGeneration increases each time the etcd watch may have missed changes, after which subscribers
	// must read the current state again. It is 0 until the watch has started.
	watchGeneration uint64
	historyID       uint32
	// signalsByClient maps a client ID (Topic.Client) to the signal that its subscribers wait on, so that a
	// change wakes only the subscribers of that client.
	signalsByClient map[string]*changeSignal
}

// changeSignal wakes the subscribers of one topic when the topic changes, or when the etcd watch may have
// missed changes.
type changeSignal struct {
	fired       chan struct{}
	changeSeq   uint64 // the sequence number of the change that fired the signal; set before fired is closed
	waiterCount int    // guarded by changeLog.mu
}

func newChangeLog(maxChanges int, s Store) *changeLog {
	return &changeLog{maxChanges: maxChanges, reader: newBatchReader(s), signalsByClient: map[string]*changeSignal{}}
}

// nextSeq returns the sequence number that the next change gets. The caller holds f.mu.
func (f *changeLog) nextSeq() uint64 { return f.firstSeq + uint64(len(f.changes)) }

// appendEvents adds the store's events to the log, and wakes the subscribers that they concern.
func (f *changeLog) appendEvents(events store.SessionEvents) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if events.MayHaveMissedChanges {
		f.watchGeneration++
		f.firstSeq, f.changes = f.nextSeq(), nil
		for client := range f.signalsByClient {
			f.wakeSubscribers(client)
		}
	}
	f.historyID = events.HistoryID
	for _, change := range events.Changes {
		f.wakeSubscribers("")
		f.wakeSubscribers(change.Key.Client)
		f.changes = append(f.changes, change)
	}
	if excess := len(f.changes) - f.maxChanges; excess > f.maxChanges/4 { // trim rarely, because trimming copies the log
		f.firstSeq += uint64(excess)
		f.changes = append([]store.KeyedSession(nil), f.changes[excess:]...)
	}
}

// wakeSubscribers wakes the subscribers of a topic for the change that is added next. The caller holds f.mu.
func (f *changeLog) wakeSubscribers(client string) {
	if a := f.signalsByClient[client]; a != nil {
		delete(f.signalsByClient, client)
		a.changeSeq = f.nextSeq()
		close(a.fired)
	}
}

// logPosition is how far a subscriber has read a changeLog.
type logPosition struct {
	watchGeneration uint64
	historyID       uint32
	nextSeq         uint64 // the next change to read
}

// endPosition waits until the watch has begun, and returns the end of the log. A read from the store after
// this call includes all earlier changes.
func (f *changeLog) endPosition(ctx context.Context) (logPosition, error) {
	for {
		f.mu.Lock()
		p := logPosition{f.watchGeneration, f.historyID, f.nextSeq()}
		f.mu.Unlock()
		if p.watchGeneration > 0 {
			return p, nil
		}
		if _, err := f.waitForChange(ctx, p, ""); err != nil {
			return logPosition{}, err
		}
	}
}

// waitForChange blocks until the log has a change after position p for the given client, or for any client if
// client is empty. It also returns if the etcd watch may have missed changes. The result is the position to
// continue reading from, which may skip changes of other clients.
func (f *changeLog) waitForChange(ctx context.Context, p logPosition, client string) (logPosition, error) {
	f.mu.Lock()
	if p.watchGeneration != f.watchGeneration || p.nextSeq != f.nextSeq() {
		f.mu.Unlock()
		return p, ctx.Err()
	}
	a := f.signalsByClient[client]
	if a == nil {
		a = &changeSignal{fired: make(chan struct{})}
		f.signalsByClient[client] = a
	}
	a.waiterCount++
	f.mu.Unlock()

	select {
	case <-a.fired:
		p.nextSeq = a.changeSeq
		return p, nil
	case <-ctx.Done():
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	a.waiterCount--
	if a.waiterCount == 0 && f.signalsByClient[client] == a {
		delete(f.signalsByClient, client)
	}
	return p, ctx.Err()
}

const maxChangesPerRead = 256

// changesAfter returns the changes after p, and the position behind them. The error is errWatchGap if changes
// may be missing, and ErrSubscriberTooSlow if the log no longer has them.
func (f *changeLog) changesAfter(p logPosition) (changes []store.KeyedSession, to logPosition, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case p.watchGeneration != f.watchGeneration:
		return nil, p, errWatchGap
	case p.nextSeq < f.firstSeq:
		return nil, p, ErrSubscriberTooSlow
	}
	// The caller may read this part of the log without a lock: it is only appended to, and
	// copied when it is shortened.
	changes = f.changes[p.nextSeq-f.firstSeq:]
	changes = changes[:min(len(changes), maxChangesPerRead):min(len(changes), maxChangesPerRead)]
	p.nextSeq += uint64(len(changes))
	return changes, p, nil
}
