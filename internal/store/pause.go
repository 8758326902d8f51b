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
	return s.retry(ctx, opPause, func(ctx context.Context) error {
		_, err := s.client.Put(ctx, pauseKey, string(value))
		return err
	})
}

// ClearPause ends the pause. It does nothing if there is none.
func (s *Store) ClearPause(ctx context.Context) error {
	return s.retry(ctx, opPause, func(ctx context.Context) error {
		_, err := s.client.Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(pauseKey), ">", 0)).
			Then(clientv3.OpDelete(pauseKey)).
			Commit()
		return err
	})
}

// Switch is the pause, together with the name of the data that it belongs to.
type Switch struct {
	// Data is a random name for the data in etcd. The leader changes it with every pause, and keeps a copy
	// in Kubernetes. If the two differ, etcd was wiped or restored from a backup.
	Data string
	// Pause is nil if Rollcall isn't paused.
	Pause *record.FailoverPause
}

// ChangeSwitch reads the switch and passes it to change. It writes and returns the switch that
// change returns. If somebody else changes the switch in the meantime, it starts again. It writes
// only while this term lasts.
func (l *Leadership) ChangeSwitch(ctx context.Context, change func(Switch) Switch) (Switch, error) {
	var now Switch
	err := l.change(ctx, opPause, []string{pauseKey, dataKey}, func(kvs []*mvccpb.KeyValue) ([]clientv3.Op, error) {
		var found Switch
		if kvs[0] != nil {
			if p, ok := decode[record.FailoverPause](l.s, kindPause, kvs[0]); ok {
				found.Pause = &p
			}
		}
		if kvs[1] != nil {
			found.Data = string(kvs[1].Value)
		}
		if now = change(found); now == found {
			return nil, nil
		}
		ops := []clientv3.Op{clientv3.OpPut(dataKey, now.Data)}
		if now.Pause == nil {
			return append(ops, clientv3.OpDelete(pauseKey)), nil
		}
		if now.Pause != found.Pause {
			value, err := json.Marshal(now.Pause)
			if err != nil {
				return nil, fmt.Errorf("store: encode pause: %w", err)
			}
			ops = append(ops, clientv3.OpPut(pauseKey, string(value)))
		}
		return ops, nil
	})
	return now, err
}
