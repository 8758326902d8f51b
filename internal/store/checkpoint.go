package store

import (
	"context"
	"encoding/json"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// PutFallbackAssignment sets which servers and controllers observe a server ("namespace/pod") in addition
// to the agents.
func (l *Leadership) PutFallbackAssignment(ctx context.Context, server string, a record.FallbackProbeAssignment) error {
	a.LeaderTerm = l.term
	return l.putServerRecord(ctx, fallbackAssignmentsPrefix, server, a)
}

// DeleteFallbackAssignment removes a server's fallback observers, so that only agents observe the server.
func (l *Leadership) DeleteFallbackAssignment(ctx context.Context, server string) error {
	return l.deleteServerRecord(ctx, fallbackAssignmentsPrefix, server)
}

// PutFlapPenalty stores the penalty that a server has accumulated by flapping.
func (l *Leadership) PutFlapPenalty(ctx context.Context, server string, p record.FlapPenalty) error {
	return l.putServerRecord(ctx, flapPenaltiesPrefix, server, p)
}

// DeleteFlapPenalty deletes the flap penalty of a server.
func (l *Leadership) DeleteFlapPenalty(ctx context.Context, server string) error {
	return l.deleteServerRecord(ctx, flapPenaltiesPrefix, server)
}

// DeletePendingFailback deletes the record that a drained server is waiting to get clients back. Call it once
// the server has its share of the clients again.
func (l *Leadership) DeletePendingFailback(ctx context.Context, server string) error {
	return l.deleteServerRecord(ctx, pendingFailbacksPrefix, server)
}

func (l *Leadership) putServerRecord(ctx context.Context, prefix, server string, record any) error {
	value, err := json.Marshal(record)
	if err != nil {
		return fmt.Errorf("store: encode %T: %w", record, err)
	}
	return l.writeServerRecord(ctx, server, clientv3.OpPut(prefix+server, string(value)))
}

func (l *Leadership) deleteServerRecord(ctx context.Context, prefix, server string) error {
	return l.writeServerRecord(ctx, server, clientv3.OpDelete(prefix+server))
}

func (l *Leadership) writeServerRecord(ctx context.Context, server string, op clientv3.Op) error {
	if err := validateServerName(server); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	return l.store.retryRequest(ctx, opWriteCheckpoint, func(ctx context.Context) error {
		_, err := l.commitIfStillLeader(ctx, op)
		return err
	})
}
