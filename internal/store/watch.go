package store

import (
	"context"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// ObservationKey names an observer and the server that it reports on.
type ObservationKey struct {
	Server   string `json:"Server"`
	Observer string `json:"Observer"`
}

// MarshalText implements encoding.TextMarshaler, for JSON objects with such keys.
func (k ObservationKey) MarshalText() ([]byte, error) {
	return []byte(k.Server + " " + k.Observer), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *ObservationKey) UnmarshalText(text []byte) error {
	k.Server, k.Observer, _ = strings.Cut(string(text), " ")
	return nil
}

// SuspicionKey names a node, and the node whose agent reports on it.
type SuspicionKey struct {
	Node     string `json:"Node"`
	Reporter string `json:"Reporter"`
}

// MarshalText implements encoding.TextMarshaler, for JSON objects with such keys.
func (k SuspicionKey) MarshalText() ([]byte, error) { return []byte(k.Node + " " + k.Reporter), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *SuspicionKey) UnmarshalText(text []byte) error {
	k.Node, k.Reporter, _ = strings.Cut(string(text), " ")
	return nil
}

// PauseKey is the only key of WatchPause.
const PauseKey = "pause"

// The Watch methods first send all records (Reset), and then changes. A slow reader gets several
// changes merged into one update. The channels are closed when ctx or the store ends.

// WatchServers watches heartbeat servers by "namespace/pod".
func (s *Store) WatchServers(ctx context.Context) <-chan Update[string, Server] {
	return watch(ctx, s, view[string, Server]{kindServer, serversRoot, parseServer})
}

// WatchObservations watches what observers report about servers.
func (s *Store) WatchObservations(ctx context.Context) <-chan Update[ObservationKey, Observation] {
	return watch(ctx, s, view[ObservationKey, Observation]{kindObservation, observationsRoot, parseObservation})
}

// WatchSuspicions watches what agents report about other nodes.
func (s *Store) WatchSuspicions(ctx context.Context) <-chan Update[SuspicionKey, Suspicion] {
	return watch(ctx, s, view[SuspicionKey, Suspicion]{kindSuspicion, suspicionsRoot, parseSuspicion})
}

// WatchDirectives watches directives by server.
func (s *Store) WatchDirectives(ctx context.Context) <-chan Update[string, Directive] {
	return watch(ctx, s, view[string, Directive]{kindDirective, directivesRoot, parseServer})
}

// WatchAssignments watches assignments by the server that is observed.
func (s *Store) WatchAssignments(ctx context.Context) <-chan Update[string, Assignment] {
	return watch(ctx, s, view[string, Assignment]{kindAssignment, assignmentsRoot, parseServer})
}

// WatchDue watches which servers get clients back.
func (s *Store) WatchDue(ctx context.Context) <-chan Update[string, Due] {
	return watch(ctx, s, view[string, Due]{kindDue, dueRoot, parseServer})
}

// WatchPenalties watches the penalties of servers.
func (s *Store) WatchPenalties(ctx context.Context) <-chan Update[string, Penalty] {
	return watch(ctx, s, view[string, Penalty]{kindPenalty, penaltiesRoot, parseServer})
}

// WatchPause watches whether Rollcall is paused. The only key is PauseKey.
func (s *Store) WatchPause(ctx context.Context) <-chan Update[string, Pause] {
	return watch(ctx, s, view[string, Pause]{kindPause, pauseKey, func(rest string) (string, bool) { return PauseKey, rest == "" }})
}

// WatchPresence watches the sessions of one Presence, including tombstones.
func (s *Store) WatchPresence(ctx context.Context, namespace, presence string) <-chan Update[SessionKey, Session] {
	return watch(ctx, s, view[SessionKey, Session]{kindSession, presenceRoot(namespace, presence), func(client string) (SessionKey, bool) {
		k := SessionKey{Namespace: namespace, Presence: presence, Client: client}
		return k, k.validate() == nil
	}})
}

// view is one kind of record.
type view[K comparable, V any] struct {
	kind  string
	root  string                 // the beginning of all keys
	parse func(string) (K, bool) // parses the rest of a key
}

func watch[K comparable, V any](ctx context.Context, s *Store, w view[K, V]) <-chan Update[K, V] {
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
