package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// PutDirective writes the directive for a server, unless an equal one is stored already. If the stored
// directive belongs to a Failover, only a directive that also belongs to a Failover can replace it.
func (l *Leadership) PutDirective(ctx context.Context, server string, d record.Directive) error {
	return l.writeDirective(ctx, server, d, func(stored record.Directive) bool { return d.Failover != "" || stored.Failover == "" })
}

// UpdateDirective is PutDirective, but only replaces a directive of the same Failover.
func (l *Leadership) UpdateDirective(ctx context.Context, server string, d record.Directive) error {
	return l.writeDirective(ctx, server, d, func(stored record.Directive) bool { return stored.Failover == d.Failover })
}

// writeDirective passes the zero value to mayReplace if no readable directive is stored.
func (l *Leadership) writeDirective(ctx context.Context, server string, d record.Directive, mayReplace func(stored record.Directive) bool) error {
	if err := validatePodName(server); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	d.LeaderTerm = l.term
	value, err := json.Marshal(d)
	if err != nil {
		return fmt.Errorf("store: encode directive: %w", err)
	}
	path := directivesPrefix + server
	return l.readModifyWrite(ctx, opWriteDirective, []string{path}, func(found []*mvccpb.KeyValue) ([]clientv3.Op, error) {
		var stored record.Directive
		if found[0] != nil {
			if decoded, ok := decodeRecord[record.Directive](l.store, kindDirective, found[0]); ok {
				stored = decoded
			}
		}
		if reflect.DeepEqual(stored, d) || !mayReplace(stored) {
			return nil, nil
		}
		return []clientv3.Op{clientv3.OpPut(path, string(value))}, nil
	})
}

// DeleteDirective deletes a server's directive if it belongs to the given Failover. If the directive was a
// drain, DeleteDirective also records a pending failback, so that the server gets clients back later.
func (l *Leadership) DeleteDirective(ctx context.Context, server, failover string) error {
	if err := validatePodName(server); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	path := directivesPrefix + server
	return l.readModifyWrite(ctx, opWriteDirective, []string{path}, func(found []*mvccpb.KeyValue) ([]clientv3.Op, error) {
		if found[0] == nil {
			return nil, nil
		}
		current, _ := decodeRecord[record.Directive](l.store, kindDirective, found[0])
		if current.Failover != failover {
			return nil, nil
		}
		ops := []clientv3.Op{clientv3.OpDelete(path)}
		if current.Drain {
			failback, err := json.Marshal(record.PendingFailback{Failover: failover, RecoveredAt: l.store.clock()})
			if err != nil {
				return nil, fmt.Errorf("store: encode due: %w", err)
			}
			ops = append(ops, clientv3.OpPut(pendingFailbacksPrefix+server, string(failback)))
		}
		return ops, nil
	})
}

// GetDirective returns the current directive of a server, confirmed by etcd's quorum, and whether
// there is one. It tries until etcd answers or ctx ends.
func (s *Store) GetDirective(ctx context.Context, server string) (record.Directive, bool, error) {
	got, err := s.getWithRetry(ctx, opRead, directivesPrefix+server)
	if err != nil || len(got.Kvs) == 0 {
		return record.Directive{}, false, err
	}
	d, ok := decodeRecord[record.Directive](s, kindDirective, got.Kvs[0])
	return d, ok, nil
}

// MarkOffline is WriteSessions, fenced by the leader's term. If the term has ended, it writes nothing and
// returns ErrNotLeader.
func (l *Leadership) MarkOffline(ctx context.Context, writes []SessionWrite) ([]SessionResult, error) {
	results, err := l.store.writeSessions(ctx, opMarkOffline, writes, l.stillLeaderCondition())
	if errors.Is(err, ErrNotLeader) {
		l.lease.markLost()
	}
	return results, err
}
