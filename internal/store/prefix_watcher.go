package store

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

const listPageSize = 1000

// prefixWatcher holds the callbacks that receive all changes below a key prefix.
type prefixWatcher struct {
	recordKind string
	prefix     string
	// startRevision is the first revision to watch. If it is 0, resync is called first.
	startRevision int64
	// resync reads the current state and returns its revision. It is called at the start (unless
	// startRevision is set), and whenever changes were missed.
	resync func(context.Context) (int64, error)
	// onEvents receives all events up to a revision, in order. It is called without events if nothing below
	// the prefix has changed up to that revision.
	onEvents func(rev int64, events []*clientv3.Event)
}

// errWatchGap means that etcd no longer has the changes that a watch needs next.
var errWatchGap = errors.New("some changes are no longer available")

// runWatcher watches w's prefix until ctx ends, and restarts the watch whenever it breaks.
func (s *Store) runWatcher(ctx context.Context, w prefixWatcher) {
	s.activeWatches.Add(1)
	defer s.activeWatches.Add(-1)
	next := w.startRevision
	var wait retryBackoff
	for ctx.Err() == nil {
		dataLost := s.revisionHistory.dataLostSignal() // read before resync, so that a data loss during resync is noticed
		if next > s.Revision()+1 {
			next = 0 // etcd has lost data, so the old revision is meaningless
		}
		if next == 0 {
			rev, err := w.resync(ctx)
			if err != nil {
				if wait.sleep(ctx) == nil {
					s.metrics.requestRetries.WithLabelValues(opList).Inc()
				}
				continue
			}
			next = rev + 1
		}
		startRevision := next
		err := s.watchOnce(ctx, w, dataLost, &next)
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, errWatchGap):
			s.metrics.watchResets.WithLabelValues(w.recordKind).Inc()
			s.log.Info("A watch has missed changes; starting it again", "kind", w.recordKind, "revision", next)
			next = 0
		default:
			s.log.Debug("A watch was interrupted; continuing", "kind", w.recordKind, "revision", next, "error", err)
		}
		if next > startRevision {
			wait = retryBackoff{} // the watch has delivered something, so reset the backoff
		}
		_ = wait.sleep(ctx)
	}
}

// watchOnce watches from the revision *next until the watch breaks, and keeps *next up to date.
func (s *Store) watchOnce(ctx context.Context, w prefixWatcher, dataLost <-chan struct{}, next *int64) error {
	ctx, cancel := context.WithCancel(s.contextForWatches(ctx))
	defer cancel()
	historyID := s.DataLossCount()
	responses := s.client.Watch(ctx, w.prefix, clientv3.WithPrefix(), clientv3.WithRev(*next), clientv3.WithProgressNotify())
	for {
		var resp clientv3.WatchResponse
		var open bool
		select {
		case <-dataLost:
			return errWatchGap
		case resp, open = <-responses:
		}
		if !open {
			return errors.New("the watch was closed")
		}
		if err := resp.Err(); err != nil {
			// The etcd client resumes a broken watch from its last event, and ignores progress notifications.
			// So ErrCompacted is a real gap only if the next revision that we need was compacted.
			if errors.Is(err, rpctypes.ErrCompacted) && *next < resp.CompactRevision {
				return errWatchGap
			}
			return err
		}
		rev := resp.Header.Revision
		if n := len(resp.Events); n > 0 {
			rev = resp.Events[n-1].Kv.ModRevision // later events may follow in another response
			s.feedRestoreDetector(historyID, resp.Events)
		} else if !resp.IsProgressNotify() {
			continue
		}
		if rev < *next && len(resp.Events) == 0 {
			continue
		}
		w.onEvents(rev, resp.Events)
		*next = rev + 1
	}
}

// feedRestoreDetector passes the last written record among the events to the restore detector.
func (s *Store) feedRestoreDetector(historyID uint32, events []*clientv3.Event) {
	for _, e := range slices.Backward(events) {
		if e.Type == mvccpb.Event_PUT {
			s.restoreDetector.observeRecord(historyID, e.Kv.Key, e.Kv.Value, e.Kv.ModRevision)
			return
		}
	}
}

// RequestWatchProgress asks etcd to send its current revision to every watch. WatchSessions passes that
// revision to its reader after all earlier changes. etcd ignores the request while a watch lags behind, so
// the caller may have to repeat it.
func (s *Store) RequestWatchProgress(ctx context.Context) error {
	if s.activeWatches.Load() == 0 {
		return nil
	}
	return s.client.RequestProgress(s.contextForWatches(ctx))
}

// contextForWatches returns the context for watches and their progress requests. The etcd client shares one gRPC
// stream among all watches with the same metadata. The metadata changes after each data loss in etcd, so that
// late responses from before the loss aren't mistaken for new ones.
func (s *Store) contextForWatches(ctx context.Context) context.Context {
	historyID := strconv.FormatUint(uint64(s.DataLossCount()), 10)
	return metadata.AppendToOutgoingContext(clientv3.WithRequireLeader(ctx), "rollcall-history", historyID)
}

// listPrefix calls fn for all records below prefix, as of the revision that it returns. It stops at the first
// error of fn.
func (s *Store) listPrefix(ctx context.Context, prefix string, fn func(*mvccpb.KeyValue) error) (int64, error) {
	var rev int64
	historyID := s.DataLossCount()
	end := clientv3.GetPrefixRangeEnd(prefix)
	for from := prefix; ; {
		got, err := s.getWithRetry(ctx, opList, from, clientv3.WithRange(end), clientv3.WithLimit(listPageSize), clientv3.WithRev(rev))
		if err != nil {
			return 0, err
		}
		if rev == 0 {
			rev = got.Header.Revision
		}
		for _, kv := range got.Kvs {
			s.restoreDetector.observeRecord(historyID, kv.Key, kv.Value, kv.ModRevision)
			if err := fn(kv); err != nil {
				return 0, err
			}
		}
		if !got.More || len(got.Kvs) == 0 {
			return rev, nil
		}
		from = string(got.Kvs[len(got.Kvs)-1].Key) + "\x00"
	}
}
