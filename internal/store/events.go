package store

import (
	"context"
	"errors"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// KeyedSession is a session's record with its key.
type KeyedSession struct {
	Key      record.SessionKey
	Session  *record.Session // nil: the record was deleted
	Revision int64           // the revision of the change
}

// SessionEvents is a batch of session changes, in the order in which they happened.
type SessionEvents struct {
	// Revision is the etcd revision up to which all changes have been delivered. It can advance even if
	// Changes is empty.
	Revision int64
	Changes  []KeyedSession
	// MayHaveMissedChanges reports that changes up to Revision may be missing.
	MayHaveMissedChanges bool
	// HistoryID is the number of times that etcd had lost data (Store.DataLossCount) when these events were
	// read. Revisions are comparable only between events with the same HistoryID. When it changes,
	// MayHaveMissedChanges is set.
	HistoryID uint32
}

// WatchSessions streams the changes of all sessions, starting at the revision from, or at the next change if
// from is 0. The first value carries no changes, only the revision before from. Values without changes are
// also sent when other records in etcd change, so that a caller can wait until it has caught up with the
// result of FetchRevision. RequestWatchProgress shortens that wait.
//
// A slow reader gets only the latest change of each client. The channel is closed when ctx ends or the store
// is closed.
func (s *Store) WatchSessions(ctx context.Context, from int64) (<-chan SessionEvents, error) {
	if from == 0 {
		now, err := s.FetchRevision(ctx)
		if err != nil {
			return nil, err
		}
		from = now + 1
	}
	queue := newMergingQueue(&sessionEventMerger{})
	f := s.newSessionWatcher(sessionsPrefix, queue.put)
	f.startRevision = from
	f.onEvents(from-1, nil)
	return startWatcher(ctx, s, queue, f), nil
}

// FollowPresence calls f with every change of one Presence's sessions, until ctx or the store ends. The first
// call has MayHaveMissedChanges set. f must not block.
func (s *Store) FollowPresence(ctx context.Context, namespace, presence string, f func(SessionEvents)) {
	ctx, cancel := s.withCancelOnClose(ctx)
	defer cancel()
	s.runWatcher(ctx, s.newSessionWatcher(presencePrefix(namespace, presence), f))
}

func (s *Store) newSessionWatcher(prefix string, send func(SessionEvents)) prefixWatcher {
	historyID := s.DataLossCount()
	var last record.Session
	return prefixWatcher{
		recordKind: kindSession,
		prefix:     prefix,
		resync: func(ctx context.Context) (int64, error) {
			historyID = s.DataLossCount()
			now, err := s.FetchRevision(ctx)
			if err == nil {
				send(SessionEvents{Revision: now, MayHaveMissedChanges: true, HistoryID: historyID})
			}
			return now, err
		},
		onEvents: func(rev int64, events []*clientv3.Event) {
			e := SessionEvents{Revision: rev, HistoryID: historyID}
			if len(events) > 0 {
				e.Changes = make([]KeyedSession, 0, len(events))
			}
			for _, ev := range events {
				if c, ok := s.decodeSessionEvent(ev, &last); ok {
					e.Changes = append(e.Changes, c)
				}
			}
			send(e)
		},
	}
}

// decodeSessionEvent returns the session change that an etcd event describes. last is the session of the
// previous event. Most sessions have the same server and principal, so the new session shares those strings
// with last.
func (s *Store) decodeSessionEvent(e *clientv3.Event, last *record.Session) (KeyedSession, bool) {
	key, ok := parseSessionKey(strings.TrimPrefix(string(e.Kv.Key), sessionsPrefix))
	if !ok {
		s.logUnreadableRecord(kindSession, e.Kv, errors.New("not the key of a session"))
		return KeyedSession{}, false
	}
	c := KeyedSession{Key: key, Revision: e.Kv.ModRevision}
	if e.Type != mvccpb.Event_DELETE {
		c.Session = &record.Session{Server: last.Server, Incarnation: last.Incarnation, Principal: last.Principal}
		if !decodeSessionFast(e.Kv.Value, c.Session) {
			*c.Session, _ = decodeRecord[record.Session](s, kindSession, e.Kv) // an unreadable record yields an empty session, which no server owns
		}
		*last = *c.Session
	}
	return c, true
}

// ListPresence calls fn for every session of a Presence, including tombstones, as of the revision that it
// returns. It stops at the first error of fn. If fn takes so long that etcd has compacted that revision
// (after a minute or more), ListPresence returns an error.
func (s *Store) ListPresence(ctx context.Context, namespace, presence string, fn func(KeyedSession) error) (int64, error) {
	return s.listSessions(ctx, presencePrefix(namespace, presence), func(k KeyedSession, _ clientv3.LeaseID) error { return fn(k) })
}

// listSessions calls fn with every session whose key has the given prefix, and with the session's lease. It
// returns the revision of the list.
func (s *Store) listSessions(ctx context.Context, prefix string, fn func(KeyedSession, clientv3.LeaseID) error) (int64, error) {
	return s.listPrefix(ctx, prefix, func(kv *mvccpb.KeyValue) error {
		key, ok := parseSessionKey(strings.TrimPrefix(string(kv.Key), sessionsPrefix))
		if !ok {
			return nil
		}
		session, ok := decodeRecord[record.Session](s, kindSession, kv)
		if !ok {
			return nil
		}
		return fn(KeyedSession{Key: key, Session: &session, Revision: kv.ModRevision}, clientv3.LeaseID(kv.Lease))
	})
}

// maxPendingSessionChanges limits how many clients' changes wait for a slow reader. Beyond the limit, the
// changes are dropped and the reader gets an event with MayHaveMissedChanges set.
const maxPendingSessionChanges = 1 << 17

// sessionEventMerger merges events for a slow reader: it keeps the latest change of each client.
type sessionEventMerger struct {
	SessionEvents
	indexByKey map[record.SessionKey]int // index into Changes; nil until the first merge
}

func (g *sessionEventMerger) add(e SessionEvents) {
	if e.MayHaveMissedChanges {
		*g = sessionEventMerger{MayHaveMissedChanges: true}
	}
	g.Revision, g.HistoryID = e.Revision, e.HistoryID
	if len(g.Changes) == 0 { // nothing to merge with, which is usual because readers are fast
		g.Changes = e.Changes
		return
	}
	if g.indexByKey == nil {
		g.indexByKey = make(map[record.SessionKey]int, len(g.Changes)+len(e.Changes))
		for i, c := range g.Changes {
			g.indexByKey[c.Key] = i
		}
	}
	for _, c := range e.Changes {
		if i, ok := g.indexByKey[c.Key]; ok {
			g.Changes[i] = c
			continue
		}
		if len(g.Changes) >= maxPendingSessionChanges {
			g.MayHaveMissedChanges, g.Changes, g.indexByKey = true, nil, map[record.SessionKey]int{}
		}
		g.indexByKey[c.Key] = len(g.Changes)
		g.Changes = append(g.Changes, c)
	}
}

func (g *sessionEventMerger) take() SessionEvents {
	e := g.SessionEvents
	*g = sessionEventMerger{}
	return e
}
