package watch

import (
	"context"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// userLoadTimeout limits one load of a userTable, and so the events that it holds back.
const userLoadTimeout = 30 * time.Second

// userTable turns the changes of sessions into changes of users, for one changeLog. It knows the online devices of
// the users that have a subscriber, or of all users. All subscribers share it.
//
// A user is loaded from the store once, and then follows the watch. Events wait during a load. So the load includes
// every event that was applied before it, and no later event is lost.
type userTable struct {
	log           *changeLog
	cfg           *Config
	key           logKey
	loadSemaphore chan struct{} // of size 1

	// The fields below are guarded by log.mu.

	// users has the loaded users. In a table of all users, it has only those that are online.
	users map[string]*trackedUser
	// listRevision is the revision up to which a table of all users is complete. It is 0 until they are loaded.
	listRevision int64
	isLoading    bool
	heldEvents   []store.SessionEvents
}

type trackedUser struct {
	record.User
	revision int64 // of the user's load or latest change; earlier events are already included
}

// namedState is the current state of a user.
type namedState struct {
	name  string
	state wire.UserState
}

func newUserTable(log *changeLog, cfg *Config, key logKey) *userTable {
	return &userTable{log: log, cfg: cfg, key: key, loadSemaphore: make(chan struct{}, 1), users: map[string]*trackedUser{}}
}

// handleEvents takes the events of the store's watch.
func (t *userTable) handleEvents(events store.SessionEvents) {
	t.log.mu.Lock()
	defer t.log.mu.Unlock()
	if t.isLoading {
		t.heldEvents = append(t.heldEvents, events)
		return
	}
	t.applyEventsLocked(events)
}

func (t *userTable) applyEventsLocked(events store.SessionEvents) {
	t.log.noteGapLocked(events)
	if events.MayHaveMissedChanges {
		t.users, t.listRevision = map[string]*trackedUser{}, 0 // the subscribers load them again
	}
	for rest := events.Changes; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Revision == rest[0].Revision {
			n++
		}
		t.applyTransactionLocked(rest[:n], rest[0].Revision)
		rest = rest[n:]
	}
}

// applyTransactionLocked applies the changes of one revision. A user gets at most one change from them, because
// subscribers ignore a second one with the same revision.
func (t *userTable) applyTransactionLocked(changes []store.KeyedSession, revision int64) {
	if t.key.kind == allUsersLog {
		if t.listRevision == 0 || revision <= t.listRevision {
			return
		}
		t.listRevision = revision
		for _, c := range changes {
			addUserOf(t.users, c)
		}
	}
	var changed []*trackedUser
	isChanged := map[*trackedUser]bool{}
	for _, c := range changes {
		for name := range wire.PossibleUsers(c.Key.Client) { // the event doesn't say whose device the client was before
			if u := t.users[name]; u != nil && revision > u.revision && u.Apply(c.Key.Client, c.Session) && !isChanged[u] {
				changed, isChanged[u] = append(changed, u), true
			}
		}
	}
	for _, u := range changed {
		u.revision = revision
		t.log.appendLocked(change{name: u.Name, revision: revision, user: new(u.State(revision))})
		if t.key.kind == allUsersLog && !u.IsOnline() {
			delete(t.users, u.Name)
		}
	}
}

// addUserOf returns the user of an online client, after adding it to users if it is new. It returns nil if the
// client is offline or has no user.
func addUserOf(users map[string]*trackedUser, c store.KeyedSession) *trackedUser {
	if c.Session == nil || c.Session.Offline {
		return nil
	}
	name := wire.UserOf(c.Key.Client, c.Session.Principal)
	if name != "" && users[name] == nil {
		name = strings.Clone(name)
		users[name] = &trackedUser{Name: name}
	}
	return users[name]
}

// readUsers returns the current states of single users. It leaves out users that no longer have a subscriber.
func (t *userTable) readUsers(ctx context.Context, names []string) (states []namedState, err error) {
	err = t.withEventsHeld(ctx, func(ctx context.Context) error {
		var missing []string
		t.log.mu.Lock()
		for _, name := range names {
			if t.users[name] == nil {
				missing = append(missing, name)
			}
		}
		t.log.mu.Unlock()
		found, err := t.cfg.Store.ReadUsers(ctx, t.key.namespace, t.key.presence, missing)
		if err != nil {
			return err
		}
		t.log.mu.Lock()
		defer t.log.mu.Unlock()
		for i, name := range missing {
			if len(t.log.subscriptionsByClient[name]) > 0 {
				t.users[name] = &trackedUser{store.SumUpUser(name, found[i]), found[i].Revision}
			}
		}
		for _, name := range names {
			if u := t.users[name]; u != nil {
				states = append(states, namedState{name, u.State(u.revision)})
			}
		}
		return nil
	})
	return states, err
}

// listUsers returns the current states of all online users, and the revision of that list.
func (t *userTable) listUsers(ctx context.Context) (states []namedState, revision int64, err error) {
	err = t.withEventsHeld(ctx, func(ctx context.Context) error {
		if err := t.loadAllUsers(ctx); err != nil {
			return err
		}
		t.log.mu.Lock()
		defer t.log.mu.Unlock()
		states, revision = make([]namedState, 0, len(t.users)), t.listRevision
		for name, u := range t.users {
			states = append(states, namedState{name, u.State(u.revision)})
		}
		return nil
	})
	return states, revision, err
}

// loadAllUsers fills a table of all users, unless that was done before. The caller holds the events back.
func (t *userTable) loadAllUsers(ctx context.Context) error {
	t.log.mu.Lock()
	isLoaded := t.listRevision != 0
	t.log.mu.Unlock()
	if isLoaded {
		return nil
	}
	users := map[string]*trackedUser{}
	revision, err := t.cfg.Store.ListPresence(ctx, t.key.namespace, t.key.presence, func(k store.KeyedSession) error {
		if u := addUserOf(users, k); u != nil {
			u.Apply(strings.Clone(k.Key.Client), k.Session) // the clone doesn't keep the whole key in memory
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, u := range users {
		u.revision = revision
	}
	t.log.mu.Lock()
	defer t.log.mu.Unlock()
	t.users, t.listRevision = users, revision
	return nil
}

// withEventsHeld calls load, while no other load runs and no event is applied.
func (t *userTable) withEventsHeld(ctx context.Context, load func(context.Context) error) error {
	select {
	case t.loadSemaphore <- struct{}{}:
		defer func() { <-t.loadSemaphore }()
	case <-ctx.Done():
		return ctx.Err()
	}
	t.log.mu.Lock()
	t.isLoading = true
	t.log.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, userLoadTimeout)
	defer cancel()
	err := load(ctx)
	t.log.mu.Lock()
	defer t.log.mu.Unlock()
	for _, events := range t.heldEvents {
		t.applyEventsLocked(events)
	}
	t.isLoading, t.heldEvents = false, nil
	return err
}
