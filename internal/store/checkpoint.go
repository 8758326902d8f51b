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
	return l.putPodRecord(ctx, fallbackAssignmentsPrefix, server, a)
}

// DeleteFallbackAssignment removes a server's fallback observers, so that only agents observe the server.
func (l *Leadership) DeleteFallbackAssignment(ctx context.Context, server string) error {
	return l.deletePodRecord(ctx, fallbackAssignmentsPrefix, server)
}

// PutFlapPenalty stores the penalty that a pod has accumulated by flapping.
func (l *Leadership) PutFlapPenalty(ctx context.Context, podName string, p record.FlapPenalty) error {
	return l.putPodRecord(ctx, flapPenaltiesPrefix, podName, p)
}

// DeleteFlapPenalty deletes the flap penalty of a pod.
func (l *Leadership) DeleteFlapPenalty(ctx context.Context, podName string) error {
	return l.deletePodRecord(ctx, flapPenaltiesPrefix, podName)
}

// DeletePendingFailback deletes the record that a drained server is waiting to get clients back. Call it once
// the server has its share of the clients again.
func (l *Leadership) DeletePendingFailback(ctx context.Context, server string) error {
	return l.deletePodRecord(ctx, pendingFailbacksPrefix, server)
}

func (l *Leadership) putPodRecord(ctx context.Context, prefix, podName string, record any) error {
	value, err := json.Marshal(record)
	if err != nil {
		return fmt.Errorf("store: encode %T: %w", record, err)
	}
	return l.writePodRecord(ctx, podName, clientv3.OpPut(prefix+podName, string(value)))
}

func (l *Leadership) deletePodRecord(ctx context.Context, prefix, podName string) error {
	return l.writePodRecord(ctx, podName, clientv3.OpDelete(prefix+podName))
}

func (l *Leadership) writePodRecord(ctx context.Context, podName string, op clientv3.Op) error {
	if err := validatePodName(podName); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	return l.store.retryRequest(ctx, opWriteCheckpoint, func(ctx context.Context) error {
		_, err := l.commitIfStillLeader(ctx, op)
		return err
	})
}
