package store

import (
	"context"
	"encoding/json"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// SetPause stops Rollcall from moving clients until ClearPause is called.
func (s *Store) SetPause(ctx context.Context, p record.FailoverPause) error {
	value, err := json.Marshal(p)
	if err != nil {
		return fmt.Errorf("store: encode pause: %w", err)
	}
	return s.retryRequest(ctx, opWritePause, func(ctx context.Context) error {
		_, err := s.client.Put(ctx, pauseKey, string(value))
		return err
	})
}

// ClearPause ends the pause. It does nothing if there is none.
func (s *Store) ClearPause(ctx context.Context) error {
	return s.retryRequest(ctx, opWritePause, func(ctx context.Context) error {
		_, err := s.client.Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(pauseKey), ">", 0)).
			Then(clientv3.OpDelete(pauseKey)).
			Commit()
		return err
	})
}

// PauseState is the failover pause as stored in etcd, with an ID that reveals whether etcd has lost it.
type PauseState struct {
	// EtcdDataID is a random ID for the data in etcd. The leader changes it with every pause, and keeps a copy in
	// Kubernetes. If the two differ, etcd was wiped or restored from a backup.
	EtcdDataID string
	// Pause is nil if Rollcall isn't paused.
	Pause *record.FailoverPause
}

// UpdatePauseState reads the pause state, passes it to update, and writes and returns the result. If another
// writer changes the pause in the meantime, it starts again. It writes only while this term lasts.
func (l *Leadership) UpdatePauseState(ctx context.Context, update func(PauseState) PauseState) (PauseState, error) {
	var updated PauseState
	err := l.readModifyWrite(ctx, opWritePause, []string{pauseKey, etcdDataIDKey}, func(kvs []*mvccpb.KeyValue) ([]clientv3.Op, error) {
		var current PauseState
		if kvs[0] != nil {
			if p, ok := decodeRecord[record.FailoverPause](l.store, kindPause, kvs[0]); ok {
				current.Pause = &p
			}
		}
		if kvs[1] != nil {
			current.EtcdDataID = string(kvs[1].Value)
		}
		updated = update(current)
		if updated == current {
			return nil, nil
		}
		ops := []clientv3.Op{clientv3.OpPut(etcdDataIDKey, updated.EtcdDataID)}
		if updated.Pause == nil {
			return append(ops, clientv3.OpDelete(pauseKey)), nil
		}
		if updated.Pause != current.Pause {
			value, err := json.Marshal(updated.Pause)
			if err != nil {
				return nil, fmt.Errorf("store: encode pause: %w", err)
			}
			ops = append(ops, clientv3.OpPut(pauseKey, string(value)))
		}
		return ops, nil
	})
	return updated, err
}
