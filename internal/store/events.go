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
	Revision int64           // of the change
}

// SessionEvents are changes of sessions, in their order.
type SessionEvents struct {
	// Revision is the revision up to which all changes have been sent. Changes may be empty.
	Revision int64
	Changes  []KeyedSession
	// Gap means that changes up to Revision may be missing.
	Gap bool
	// History is the value of Rewinds for these revisions. If it has changed, Gap is set, and
	// revisions from before can't be compared with later ones.
	History uint32
}

// WatchSessions sends the changes of all sessions, beginning with the revision in from. If from
// is 0, it begins with the next change. The first value has no changes, only the revision before
// from. When other records in etcd change, WatchSessions also sends values without changes. So a
// caller can wait until it has seen everything up to the revision that Sync returned
// (RequestProgress speeds this up).
//
// A slow reader gets only the latest change of each client. The channel is closed when ctx or the
// store ends.
func (s *Store) WatchSessions(ctx context.Context, from int64) (<-chan SessionEvents, error) {
	if from == 0 {
		now, err := s.Sync(ctx)
		if err != nil {
			return nil, err
		}
		from = now + 1
	}
	box := newMailbox(&sessionEvents{})
	f := s.sessionFollower(sessionsRoot, box.put)
	f.from = from
	f.changes(from-1, nil)
	return deliver(ctx, s, box, f), nil
}

// FollowPresence calls f with every change of one Presence's sessions, until ctx or the store
// ends. The first call has Gap set. f must not block.
func (s *Store) FollowPresence(ctx context.Context, namespace, presence string, f func(SessionEvents)) {
	ctx, cancel := s.bound(ctx)
	defer cancel()
	s.follow(ctx, s.sessionFollower(presenceRoot(namespace, presence), f))
}

func (s *Store) sessionFollower(root string, send func(SessionEvents)) follower {
	history := s.Rewinds()
	var last record.Session
	return follower{
		kind: kindSession,
		root: root,
		begin: func(ctx context.Context) (int64, error) {
			history = s.Rewinds()
			now, err := s.Sync(ctx)
			if err == nil {
				send(SessionEvents{Revision: now, Gap: true, History: history})
			}
			return now, err
		},
		changes: func(rev int64, events []*clientv3.Event) {
			e := SessionEvents{Revision: rev, History: history}
			if len(events) > 0 {
				e.Changes = make([]KeyedSession, 0, len(events))
			}
			for _, ev := range events {
				if c, ok := s.sessionChange(ev, &last); ok {
					e.Changes = append(e.Changes, c)
				}
			}
			send(e)
		},
	}
}

// sessionChange returns the change that an event describes. last is the session of the previous event.
// Most sessions have the same server and principal, so both sessions share these texts in memory.
func (s *Store) sessionChange(e *clientv3.Event, last *record.Session) (KeyedSession, bool) {
	key, ok := parseSession(strings.TrimPrefix(string(e.Kv.Key), sessionsRoot))
	if !ok {
		s.unreadable(kindSession, e.Kv, errors.New("not the key of a session"))
		return KeyedSession{}, false
	}
	c := KeyedSession{Key: key, Revision: e.Kv.ModRevision}
	if e.Type != mvccpb.Event_DELETE {
		c.Session = &record.Session{Server: last.Server, Incarnation: last.Incarnation, Principal: last.Principal}
		if !readSession(e.Kv.Value, c.Session) {
			*c.Session, _ = decode[record.Session](s, kindSession, e.Kv) // empty if it can't be read, so no server holds it
		}
		*last = *c.Session
	}
	return c, true
}

// ListPresence calls each for every session of a Presence, including tombstones, as of the
// revision that it returns. It stops at the first error of each. If each takes so long that
// etcd has deleted that revision (after a minute or more), ListPresence returns an error.
func (s *Store) ListPresence(ctx context.Context, namespace, presence string, each func(KeyedSession) error) (int64, error) {
	return s.listSessions(ctx, presenceRoot(namespace, presence), func(k KeyedSession, _ clientv3.LeaseID) error { return each(k) })
}

// listSessions is ListPresence for all keys below root. It also passes the lease of each session.
func (s *Store) listSessions(ctx context.Context, root string, each func(KeyedSession, clientv3.LeaseID) error) (int64, error) {
	return s.list(ctx, root, func(kv *mvccpb.KeyValue) error {
		key, ok := parseSession(strings.TrimPrefix(string(kv.Key), sessionsRoot))
		if !ok {
			return nil
		}
		session, ok := decode[record.Session](s, kindSession, kv)
		if !ok {
			return nil
		}
		return each(KeyedSession{Key: key, Session: &session, Revision: kv.ModRevision}, clientv3.LeaseID(kv.Lease))
	})
}

// maxWaiting limits how many clients' changes wait for a slow reader. Beyond it, the changes are
// dropped and the reader gets a Gap.
const maxWaiting = 1 << 17

// sessionEvents merges events for a slow reader: it keeps the latest change of each client.
type sessionEvents struct {
	SessionEvents
	latest map[record.SessionKey]int // the client's index in Changes; nil: nothing was merged yet
}

func (g *sessionEvents) add(e SessionEvents) {
	if e.Gap {
		*g = sessionEvents{SessionEvents: SessionEvents{Gap: true}}
	}
	g.Revision, g.History = e.Revision, e.History
	if len(g.Changes) == 0 { // usually, because readers are fast
		g.Changes = e.Changes
		return
	}
	if g.latest == nil {
		g.latest = make(map[record.SessionKey]int, len(g.Changes)+len(e.Changes))
		for i, c := range g.Changes {
			g.latest[c.Key] = i
		}
	}
	for _, c := range e.Changes {
		if i, ok := g.latest[c.Key]; ok {
			g.Changes[i] = c
			continue
		}
		if len(g.Changes) >= maxWaiting {
			g.Gap, g.Changes, g.latest = true, nil, map[record.SessionKey]int{}
		}
		g.latest[c.Key] = len(g.Changes)
		g.Changes = append(g.Changes, c)
	}
}

func (g *sessionEvents) take() SessionEvents {
	e := g.SessionEvents
	*g = sessionEvents{}
	return e
}
