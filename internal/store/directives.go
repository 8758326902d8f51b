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

// PutDirective tells a server what to do. It doesn't write a directive that already exists. It
// doesn't replace the directive of a Failover with a directive that belongs to no Failover.
func (l *Leadership) PutDirective(ctx context.Context, server string, d record.Directive) error {
	if err := validServer(server); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	d.Term = l.term
	value, err := json.Marshal(d)
	if err != nil {
		return fmt.Errorf("store: encode directive: %w", err)
	}
	path := directivesRoot + server
	return l.change(ctx, opDirect, []string{path}, func(found []*mvccpb.KeyValue) ([]clientv3.Op, error) {
		if found[0] != nil {
			now, ok := decode[record.Directive](l.s, kindDirective, found[0])
			if ok && (reflect.DeepEqual(now, d) || d.Failover == "" && now.Failover != "") {
				return nil, nil
			}
		}
		return []clientv3.Op{clientv3.OpPut(path, string(value))}, nil
	})
}

// DeleteDirective deletes a server's directive if it belongs to this Failover. If that was a
// drain, the server gets clients back later: see Due.
func (l *Leadership) DeleteDirective(ctx context.Context, server, failover string) error {
	if err := validServer(server); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	path := directivesRoot + server
	return l.change(ctx, opDirect, []string{path}, func(found []*mvccpb.KeyValue) ([]clientv3.Op, error) {
		if found[0] == nil {
			return nil, nil
		}
		now, _ := decode[record.Directive](l.s, kindDirective, found[0])
		if now.Failover != failover {
			return nil, nil
		}
		ops := []clientv3.Op{clientv3.OpDelete(path)}
		if now.Drain {
			due, err := json.Marshal(record.PendingFailback{Failover: failover, RecoveredAt: l.s.clock()})
			if err != nil {
				return nil, fmt.Errorf("store: encode due: %w", err)
			}
			ops = append(ops, clientv3.OpPut(dueRoot+server, string(due)))
		}
		return ops, nil
	})
}

// Directive returns the current directive of a server, confirmed by etcd's quorum, and whether
// there is one. It tries until etcd answers or ctx ends.
func (s *Store) Directive(ctx context.Context, server string) (record.Directive, bool, error) {
	got, err := s.get(ctx, opRead, directivesRoot+server)
	if err != nil || len(got.Kvs) == 0 {
		return record.Directive{}, false, err
	}
	d, ok := decode[record.Directive](s, kindDirective, got.Kvs[0])
	return d, ok, nil
}

// MarkOffline is WriteSessions for the leader. If the term has ended, it writes nothing and
// returns ErrNotLeader.
func (l *Leadership) MarkOffline(ctx context.Context, writes []SessionWrite) ([]SessionResult, error) {
	results, err := l.s.writeSessions(ctx, opOffline, writes, l.inTerm())
	if errors.Is(err, ErrNotLeader) {
		l.lease.finish()
	}
	return results, err
}
