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
	// connections counts the connections that were opened to etcd. checkedConnections is the value of
	// connections at the last restore check.
	connections, checkedConnections atomic.Uint32
	checkMu                         sync.Mutex // held during a check

	mu        sync.Mutex
	historyID uint32 // the history to which latest and verified belong
	// latest is the newest record seen. verified is the newest record seen before the first unchecked
	// connection. Records seen after that connection may come from a restored backup.
	latest, verified canaryRecord
}

// canaryRecord is a key's value at a revision, which etcd must still have unless it lost data. The zero value
// means no record.
type canaryRecord struct {
	key, value string
	revision   int64
}

// observeRecord remembers a record that etcd has, if it is the newest so far.
func (c *restoreDetector) observeRecord(historyID uint32, key, value []byte, revision int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if historyID > c.historyID {
		c.historyID, c.latest, c.verified = historyID, canaryRecord{}, canaryRecord{}
	}
	if historyID == c.historyID && revision > c.latest.revision {
		c.latest = canaryRecord{string(key), string(value), revision}
		if c.allConnectionsChecked() {
			c.verified = c.latest
		}
	}
}

// recordsToCheck returns the records that etcd must have if the given history is still the current one.
func (c *restoreDetector) recordsToCheck(historyID uint32) (verified, latest canaryRecord) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if historyID != c.historyID {
		return canaryRecord{}, canaryRecord{}
	}
	return c.verified, c.latest
}

// markVerified records that etcd has rec, and that the check covers the given number of connections. If there
// is no newer connection, records that arrived during the check count as verified too.
func (c *restoreDetector) markVerified(historyID uint32, rec canaryRecord, connections uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checkedConnections.Store(connections)
	if historyID != c.historyID {
		return
	}
	c.verified = rec
	if c.allConnectionsChecked() {
		c.verified = c.latest
	}
}

func (c *restoreDetector) allConnectionsChecked() bool {
	return c.connections.Load() == c.checkedConnections.Load()
}

const restoreCheckTimeout = time.Second

// restoreCheckContextKey marks the context of the restore check's own requests, so that they don't start
// another check.
type restoreCheckContextKey struct{}

// checkForRestore verifies after a new connection that etcd still has the canary records. If etcd doesn't
// answer, the next request checks again.
func (s *Store) checkForRestore(ctx context.Context) {
	c := &s.restoreDetector
	if c.allConnectionsChecked() || ctx.Value(restoreCheckContextKey{}) != nil {
		return
	}
	c.checkMu.Lock()
	defer c.checkMu.Unlock()
	connections, historyID := c.connections.Load(), s.DataLossCount()
	if connections == c.checkedConnections.Load() {
		return
	}
	verified, latest := c.recordsToCheck(historyID)
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, restoreCheckContextKey{}, true), restoreCheckTimeout)
	defer cancel()
	found, err := s.hasCanaryRecord(ctx, verified)
	if err == nil && found && latest != verified {
		found, err = s.hasCanaryRecord(ctx, latest)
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
		c.checkedConnections.Store(connections)
	}
}

// hasCanaryRecord reports whether etcd has rec at its revision. If that revision is compacted, a lower
// revision of the key shows that the record is missing. For the zero canaryRecord it still makes a request,
// because the revision in the response may reveal a restore.
func (s *Store) hasCanaryRecord(ctx context.Context, rec canaryRecord) (bool, error) {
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
		c.connections.Add(1)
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
