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
	return watchRecords(ctx, s, recordType[string, record.Server]{kindServer, serversPrefix, parsePodKey})
}

// WatchObservations watches what observers report about pods.
func (s *Store) WatchObservations(ctx context.Context) <-chan record.WatchUpdate[record.ObservationKey, record.Observation] {
	return watchRecords(ctx, s, recordType[record.ObservationKey, record.Observation]{kindObservation, observationsPrefix, parseObservationKey})
}

// WatchSuspicions watches what agents report about other nodes.
func (s *Store) WatchSuspicions(ctx context.Context) <-chan record.WatchUpdate[record.SuspicionKey, record.Suspicion] {
	return watchRecords(ctx, s, recordType[record.SuspicionKey, record.Suspicion]{kindSuspicion, suspicionsPrefix, parseSuspicionKey})
}

// WatchDirectives watches directives by server.
func (s *Store) WatchDirectives(ctx context.Context) <-chan record.WatchUpdate[string, record.Directive] {
	return watchRecords(ctx, s, recordType[string, record.Directive]{kindDirective, directivesPrefix, parsePodKey})
}

// WatchFallbackAssignments watches which fallback observers are assigned to each server. The key is the
// observed server.
func (s *Store) WatchFallbackAssignments(ctx context.Context) <-chan record.WatchUpdate[string, record.FallbackProbeAssignment] {
	return watchRecords(ctx, s, recordType[string, record.FallbackProbeAssignment]{kindFallbackAssignment, fallbackAssignmentsPrefix, parsePodKey})
}

// WatchPendingFailbacks watches which servers are waiting to get their clients back.
func (s *Store) WatchPendingFailbacks(ctx context.Context) <-chan record.WatchUpdate[string, record.PendingFailback] {
	return watchRecords(ctx, s, recordType[string, record.PendingFailback]{kindPendingFailback, pendingFailbacksPrefix, parsePodKey})
}

// WatchFlapPenalties watches the penalties of pods.
func (s *Store) WatchFlapPenalties(ctx context.Context) <-chan record.WatchUpdate[string, record.FlapPenalty] {
	return watchRecords(ctx, s, recordType[string, record.FlapPenalty]{kindFlapPenalty, flapPenaltiesPrefix, parsePodKey})
}

// WatchPause watches whether Rollcall is paused. The updates have only one key.
func (s *Store) WatchPause(ctx context.Context) <-chan record.WatchUpdate[string, record.FailoverPause] {
	return watchRecords(ctx, s, recordType[string, record.FailoverPause]{kindPause, pauseKey, func(rest string) (string, bool) { return record.PauseKey, rest == "" }})
}

// WatchPresence watches the sessions of one Presence, including tombstones.
func (s *Store) WatchPresence(ctx context.Context, namespace, presence string) <-chan record.WatchUpdate[record.SessionKey, record.Session] {
	return watchRecords(ctx, s, recordType[record.SessionKey, record.Session]{kindSession, presencePrefix(namespace, presence), func(client string) (record.SessionKey, bool) {
		return parseSessionKey(namespace + "/" + presence + "/" + client)
	}})
}

// recordType describes where the records of one kind are stored, and how to parse their keys.
type recordType[K comparable, V any] struct {
	kind     string
	prefix   string
	parseKey func(string) (K, bool) // parses a key whose prefix has been removed
}

func watchRecords[K comparable, V any](ctx context.Context, s *Store, w recordType[K, V]) <-chan record.WatchUpdate[K, V] {
	queue := newMergingQueue(&watchUpdateMerger[K, V]{})
	return startWatcher(ctx, s, queue, prefixWatcher{
		recordKind: w.kind,
		prefix:     w.prefix,
		resync: func(ctx context.Context) (int64, error) {
			all := watchUpdateMerger[K, V]{isReset: true}
			rev, err := s.listPrefix(ctx, w.prefix, func(kv *mvccpb.KeyValue) error {
				w.addToUpdate(s, &all, kv, false)
				return nil
			})
			if err == nil {
				all.revision = rev
				queue.put(all.take())
			}
			return rev, err
		},
		onEvents: func(rev int64, events []*clientv3.Event) {
			batch := watchUpdateMerger[K, V]{revision: rev}
			for _, e := range events {
				w.addToUpdate(s, &batch, e.Kv, e.Type == mvccpb.Event_DELETE)
			}
			if len(events) > 0 {
				queue.put(batch.take())
			}
		},
	})
}

// addToUpdate adds a record to an update. A record that can't be read counts as deleted.
func (w recordType[K, V]) addToUpdate(s *Store, u *watchUpdateMerger[K, V], kv *mvccpb.KeyValue, deleted bool) {
	k, ok := w.parseKey(strings.TrimPrefix(string(kv.Key), w.prefix))
	if !ok {
		s.logUnreadableRecord(w.kind, kv, fmt.Errorf("not the key of a %s", w.kind))
		return
	}
	if !deleted {
		if v, ok := decodeRecord[V](s, w.kind, kv); ok {
			u.set(k, v)
			return
		}
	}
	u.remove(k)
}

// startWatcher runs f until ctx or the store ends. The returned channel receives the values that f puts into
// the queue.
func startWatcher[T any](ctx context.Context, s *Store, queue *mergingQueue[T], f prefixWatcher) <-chan T {
	ctx, cancel := s.withCancelOnClose(ctx)
	s.startGoroutine(func() { s.runWatcher(ctx, f) })
	send := func() {
		defer cancel()
		queue.run(ctx)
	}
	if !s.startGoroutine(send) {
		send() // the store is closed, so ctx has ended and this only closes the channel
	}
	return queue.out
}
