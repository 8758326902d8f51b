package store

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/stats"
)

// restoreDetector detects that etcd was restored from a backup, even if etcd's revision is already higher
// than before. The store remembers the most recently written record that it has seen. After each new
// connection it reads that key at that revision. A restored etcd returns a different record, or none.
type restoreDetector struct {
	// openedConnCount is the number of connections that were opened to etcd so far. connCountAtLastCheck is
	// its value when the store last checked whether etcd was restored from a backup.
	openedConnCount, connCountAtLastCheck atomic.Uint32
	checkMu                               sync.Mutex // held during a check

	mu        sync.Mutex
	historyID uint32 // the data loss count when the canaries were recorded
	// latestCanary is the newest record seen in etcd. verifiedCanary is the newest record that is known not
	// to come from a restored backup, because it was seen while all connections had passed the restore check.
	latestCanary, verifiedCanary restoreCanary
}

// restoreCanary is a key's value at a revision, which etcd must still have unless it lost data. The zero value
// means no record.
type restoreCanary struct {
	key, value string
	revision   int64
}

// observeRecord remembers a record that etcd has, if it is the newest so far.
func (c *restoreDetector) observeRecord(historyID uint32, key, value []byte, revision int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if historyID > c.historyID {
		c.historyID, c.latestCanary, c.verifiedCanary = historyID, restoreCanary{}, restoreCanary{}
	}
	if historyID == c.historyID && revision > c.latestCanary.revision {
		c.latestCanary = restoreCanary{string(key), string(value), revision}
		if c.allConnectionsChecked() {
			c.verifiedCanary = c.latestCanary
		}
	}
}

// recordsToCheck returns the records that etcd must still have if it wasn't restored from a backup. It
// returns zero values if they were recorded under another historyID.
func (c *restoreDetector) recordsToCheck(historyID uint32) (verified, latest restoreCanary) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if historyID != c.historyID {
		return restoreCanary{}, restoreCanary{}
	}
	return c.verifiedCanary, c.latestCanary
}

// markVerified records a successful restore check: etcd still has rec. connections is the number of
// connections that had been opened when the check began. If none was opened since, the records seen during
// the check count as verified too.
func (c *restoreDetector) markVerified(historyID uint32, rec restoreCanary, connections uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.connCountAtLastCheck.Store(connections)
	if historyID != c.historyID {
		return
	}
	c.verifiedCanary = rec
	if c.allConnectionsChecked() {
		c.verifiedCanary = c.latestCanary
	}
}

func (c *restoreDetector) allConnectionsChecked() bool {
	return c.openedConnCount.Load() == c.connCountAtLastCheck.Load()
}

const restoreCheckTimeout = time.Second

// restoreCheckContextKey marks the context of the restore check's own requests, so that they don't start
// another check.
type restoreCheckContextKey struct{}

// checkForRestore checks, after each new connection, whether etcd was restored from a backup, by reading back
// records that the store has seen before. If etcd doesn't respond, the next request repeats the check.
func (s *Store) checkForRestore(ctx context.Context) {
	c := &s.restoreDetector
	if c.allConnectionsChecked() || ctx.Value(restoreCheckContextKey{}) != nil {
		return
	}
	c.checkMu.Lock()
	defer c.checkMu.Unlock()
	connections, historyID := c.openedConnCount.Load(), s.DataLossCount()
	if connections == c.connCountAtLastCheck.Load() {
		return
	}
	verified, latest := c.recordsToCheck(historyID)
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, restoreCheckContextKey{}, true), restoreCheckTimeout)
	defer cancel()
	found, err := s.hasRestoreCanary(ctx, verified)
	if err == nil && found && latest != verified {
		found, err = s.hasRestoreCanary(ctx, latest)
	}
	switch {
	case err != nil:
	case found:
		c.markVerified(historyID, latest, connections)
	default:
		got, err := s.client.Get(ctx, healthCheckKey, clientv3.WithCountOnly())
		if err != nil {
			return
		}
		s.handleDataLoss(latest.revision, got.Header.Revision, got.Header.ClusterId, historyID)
		c.connCountAtLastCheck.Store(connections)
	}
}

// hasRestoreCanary reports whether etcd still has rec at rec's revision. If that revision was compacted, rec
// counts as missing only if the key now has a lower revision. If rec is zero, hasRestoreCanary still sends a
// request, because the revision in the response may reveal a restore.
func (s *Store) hasRestoreCanary(ctx context.Context, rec restoreCanary) (bool, error) {
	if rec.key == "" {
		_, err := s.client.Get(ctx, healthCheckKey, clientv3.WithCountOnly())
		return err == nil, err
	}
	got, err := s.client.Get(ctx, rec.key, clientv3.WithRev(rec.revision))
	switch {
	case errors.Is(err, rpctypes.ErrFutureRev):
		return false, nil
	case errors.Is(err, rpctypes.ErrCompacted):
		got, err = s.client.Get(ctx, rec.key)
		return err != nil || len(got.Kvs) == 0 || got.Kvs[0].ModRevision >= rec.revision, err
	case err != nil:
		return false, err
	}
	return len(got.Kvs) == 1 && got.Kvs[0].ModRevision == rec.revision && string(got.Kvs[0].Value) == rec.value, nil
}

// HandleConn counts connections. restoreDetector implements gRPC's stats.Handler only for this purpose.
func (c *restoreDetector) HandleConn(_ context.Context, s stats.ConnStats) {
	if _, isNew := s.(*stats.ConnBegin); isNew {
		c.openedConnCount.Add(1)
	}
}

// TagConn does nothing.
func (c *restoreDetector) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	return ctx
}

// TagRPC does nothing.
func (c *restoreDetector) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context {
	return ctx
}

// HandleRPC does nothing.
func (c *restoreDetector) HandleRPC(context.Context, stats.RPCStats) {}
