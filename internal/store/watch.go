package store

import (
	"context"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// The Watch methods first send all records (Reset), and then changes. A slow reader gets several
// changes merged into one update. The channels are closed when ctx or the store ends.

// WatchServers watches heartbeat servers by "namespace/pod".
func (s *Store) WatchServers(ctx context.Context) <-chan record.WatchUpdate[string, record.Server] {
	return watch(ctx, s, view[string, record.Server]{kindServer, serversRoot, parseServer})
}

// WatchObservations watches what observers report about servers.
func (s *Store) WatchObservations(ctx context.Context) <-chan record.WatchUpdate[record.ObservationKey, record.Observation] {
	return watch(ctx, s, view[record.ObservationKey, record.Observation]{kindObservation, observationsRoot, parseObservation})
}

// WatchSuspicions watches what agents report about other nodes.
func (s *Store) WatchSuspicions(ctx context.Context) <-chan record.WatchUpdate[record.SuspicionKey, record.Suspicion] {
	return watch(ctx, s, view[record.SuspicionKey, record.Suspicion]{kindSuspicion, suspicionsRoot, parseSuspicion})
}

// WatchDirectives watches directives by server.
func (s *Store) WatchDirectives(ctx context.Context) <-chan record.WatchUpdate[string, record.Directive] {
	return watch(ctx, s, view[string, record.Directive]{kindDirective, directivesRoot, parseServer})
}

// WatchAssignments watches assignments by the server that is observed.
func (s *Store) WatchAssignments(ctx context.Context) <-chan record.WatchUpdate[string, record.FallbackAssignment] {
	return watch(ctx, s, view[string, record.FallbackAssignment]{kindAssignment, assignmentsRoot, parseServer})
}

// WatchDue watches which servers get clients back.
func (s *Store) WatchDue(ctx context.Context) <-chan record.WatchUpdate[string, record.PendingFailback] {
	return watch(ctx, s, view[string, record.PendingFailback]{kindDue, dueRoot, parseServer})
}

// WatchPenalties watches the penalties of servers.
func (s *Store) WatchPenalties(ctx context.Context) <-chan record.WatchUpdate[string, record.FlapPenalty] {
	return watch(ctx, s, view[string, record.FlapPenalty]{kindPenalty, penaltiesRoot, parseServer})
}

// WatchPause watches whether Rollcall is paused. The only key is PauseKey.
func (s *Store) WatchPause(ctx context.Context) <-chan record.WatchUpdate[string, record.FailoverPause] {
	return watch(ctx, s, view[string, record.FailoverPause]{kindPause, pauseKey, func(rest string) (string, bool) { return record.PauseKey, rest == "" }})
}

// WatchPresence watches the sessions of one Presence, including tombstones.
func (s *Store) WatchPresence(ctx context.Context, namespace, presence string) <-chan record.WatchUpdate[record.SessionKey, record.Session] {
	return watch(ctx, s, view[record.SessionKey, record.Session]{kindSession, presenceRoot(namespace, presence), func(client string) (record.SessionKey, bool) {
		k := record.SessionKey{Namespace: namespace, Presence: presence, Client: client}
		return k, validateSessionKey(k) == nil
	}})
}

// view is one kind of record.
type view[K comparable, V any] struct {
	kind  string
	root  string                 // the beginning of all keys
	parse func(string) (K, bool) // parses the rest of a key
}

func watch[K comparable, V any](ctx context.Context, s *Store, w view[K, V]) <-chan record.WatchUpdate[K, V] {
	box := newMailbox(&updates[K, V]{})
	return deliver(ctx, s, box, follower{
		kind: w.kind,
		root: w.root,
		begin: func(ctx context.Context) (int64, error) {
			all := updates[K, V]{reset: true}
			rev, err := s.list(ctx, w.root, func(kv *mvccpb.KeyValue) error {
				w.add(s, &all, kv, false)
				return nil
			})
			if err == nil {
				all.revision = rev
				box.put(all.take())
			}
			return rev, err
		},
		changes: func(rev int64, events []*clientv3.Event) {
			some := updates[K, V]{revision: rev}
			for _, e := range events {
				w.add(s, &some, e.Kv, e.Type == mvccpb.Event_DELETE)
			}
			if len(events) > 0 {
				box.put(some.take())
			}
		},
	})
}

// add adds a record to an update. A record that can't be read counts as deleted.
func (w view[K, V]) add(s *Store, u *updates[K, V], kv *mvccpb.KeyValue, deleted bool) {
	k, ok := w.parse(strings.TrimPrefix(string(kv.Key), w.root))
	if !ok {
		s.unreadable(w.kind, kv, fmt.Errorf("not the key of a %s", w.kind))
		return
	}
	if !deleted {
		if v, ok := decode[V](s, w.kind, kv); ok {
			u.set(k, v)
			return
		}
	}
	u.remove(k)
}

// deliver follows keys until ctx or the store ends, and sends what the follower puts into the
// mailbox to the returned channel.
func deliver[T any](ctx context.Context, s *Store, box *mailbox[T], f follower) <-chan T {
	ctx, cancel := s.bound(ctx)
	s.spawn(func() { s.follow(ctx, f) })
	send := func() {
		defer cancel()
		box.run(ctx)
	}
	if !s.spawn(send) {
		send() // the store is closed, so ctx has ended and this only closes the channel
	}
	return box.out
}
