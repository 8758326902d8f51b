package watch

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// A batchReader makes readBurst requests to the store without delay, and then one per readInterval.
const (
	readBurst    = 5
	readInterval = 100 * time.Millisecond
)

// batchReader reads the records of single clients for new subscribers. When a server fails, all its clients
// subscribe again at once. etcd confirms each request with its quorum, so the reads of many subscribers are
// batched into one request.
type batchReader struct {
	store    Store
	requests chan *readRequest
}

// readRequest asks for one record. result and err are set before done is closed.
type readRequest struct {
	key    record.SessionKey
	done   chan struct{}
	result store.SessionResult
	err    error
}

func newBatchReader(s Store) *batchReader {
	return &batchReader{store: s, requests: make(chan *readRequest)}
}

// readSession returns a record with all changes from before the call. The key must be valid, or the whole
// request fails.
func (r *batchReader) readSession(ctx context.Context, key record.SessionKey) (store.SessionResult, error) {
	q := &readRequest{key: key, done: make(chan struct{})}
	select {
	case <-ctx.Done():
		return store.SessionResult{}, ctx.Err()
	case r.requests <- q:
	}
	select {
	case <-ctx.Done():
		return store.SessionResult{}, ctx.Err()
	case <-q.done:
		return q.result, q.err
	}
}

// run serves read requests until ctx ends.
func (r *batchReader) run(ctx context.Context) {
	limiter := rate.NewLimiter(rate.Every(readInterval), readBurst)
	for {
		select {
		case <-ctx.Done():
			return
		case q := <-r.requests:
			if limiter.Wait(ctx) == nil {
				r.serveBatch(ctx, append(r.drainRequests(), q))
			}
		}
	}
}

// drainRequests returns the requests that are waiting, without blocking.
func (r *batchReader) drainRequests() (all []*readRequest) {
	for {
		select {
		case q := <-r.requests:
			all = append(all, q)
		default:
			return all
		}
	}
}

func (r *batchReader) serveBatch(ctx context.Context, requests []*readRequest) {
	keys := make([]record.SessionKey, len(requests))
	for i, q := range requests {
		keys[i] = q.key
	}
	found, err := r.store.ReadSessions(ctx, keys)
	for i, q := range requests {
		if q.err = err; err == nil {
			q.result = found[i]
		}
		close(q.done)
	}
}
