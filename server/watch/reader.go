package watch

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// A reader makes readBurst requests without delay, and then one in readEvery.
const (
	readBurst = 5
	readEvery = 100 * time.Millisecond
)

// reader reads the records of single clients for new subscribers. When a server fails, all its clients
// subscribe again at once. etcd confirms each request with its quorum, so the subscribers share requests.
type reader struct {
	store Store
	asked chan *question
}

// question asks for one record. found and err are set before answered is closed.
type question struct {
	key      record.SessionKey
	answered chan struct{}
	found    store.SessionResult
	err      error
}

func newReader(s Store) *reader { return &reader{store: s, asked: make(chan *question)} }

// read returns a record with all changes from before the call. The key must be valid, or the whole
// request fails.
func (r *reader) read(ctx context.Context, key record.SessionKey) (store.SessionResult, error) {
	q := &question{key: key, answered: make(chan struct{})}
	select {
	case <-ctx.Done():
		return store.SessionResult{}, ctx.Err()
	case r.asked <- q:
	}
	select {
	case <-ctx.Done():
		return store.SessionResult{}, ctx.Err()
	case <-q.answered:
		return q.found, q.err
	}
}

// run answers questions until the context ends.
func (r *reader) run(ctx context.Context) {
	requests := rate.NewLimiter(rate.Every(readEvery), readBurst)
	for {
		select {
		case <-ctx.Done():
			return
		case q := <-r.asked:
			if requests.Wait(ctx) == nil {
				r.answer(ctx, append(r.waiting(), q))
			}
		}
	}
}

// waiting takes the questions that subscribers have asked by now.
func (r *reader) waiting() (all []*question) {
	for {
		select {
		case q := <-r.asked:
			all = append(all, q)
		default:
			return all
		}
	}
}

func (r *reader) answer(ctx context.Context, questions []*question) {
	keys := make([]record.SessionKey, len(questions))
	for i, q := range questions {
		keys[i] = q.key
	}
	found, err := r.store.ReadSessions(ctx, keys)
	for i, q := range questions {
		if q.err = err; err == nil {
			q.found = found[i]
		}
		close(q.answered)
	}
}
