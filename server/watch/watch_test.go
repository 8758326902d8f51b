package watch_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/watch"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeStore is a store with one Presence.
type fakeStore struct {
	mu            sync.Mutex
	revision      int64
	historyID     uint32
	records       map[string]store.KeyedSession
	watchers      map[int]func(store.SessionEvents)
	nextWatcherID int
	listCalls     int
	readCalls     int
	unavailable   bool
}

func newFakeStore() *fakeStore {
	return &fakeStore{records: map[string]store.KeyedSession{}, watchers: map[int]func(store.SessionEvents){}}
}

var errUnavailable = errors.New("away")

func (f *fakeStore) FollowPresence(ctx context.Context, _, _ string, onEvents func(store.SessionEvents)) {
	f.mu.Lock()
	n := f.nextWatcherID
	f.nextWatcherID++
	f.watchers[n] = onEvents
	onEvents(store.SessionEvents{Revision: f.revision, MayHaveMissedChanges: true, HistoryID: f.historyID})
	f.mu.Unlock()
	<-ctx.Done()
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.watchers, n)
}

func (f *fakeStore) ListPresence(_ context.Context, _, _ string, each func(store.KeyedSession) error) (int64, error) {
	f.mu.Lock()
	if f.unavailable {
		f.mu.Unlock()
		return 0, errUnavailable
	}
	f.listCalls++
	revision := f.revision
	var all []store.KeyedSession
	for _, r := range f.records {
		all = append(all, r)
	}
	f.mu.Unlock()
	for _, r := range all {
		if err := each(r); err != nil {
			return 0, err
		}
	}
	return revision, nil
}

func (f *fakeStore) ReadSessions(_ context.Context, keys []record.SessionKey) ([]store.SessionResult, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unavailable {
		return nil, errUnavailable
	}
	f.readCalls++
	var found []store.SessionResult
	for _, key := range keys {
		k := f.records[key.Client]
		found = append(found, store.SessionResult{ResponseRevision: f.revision, CurrentSession: k.Session, Revision: k.Revision})
	}
	return found, nil
}

func (*fakeStore) ReadUsers(context.Context, string, string, []string) ([]store.UserSessions, error) {
	return nil, errors.New("only a slowUserStore knows users")
}

// putSession writes a record. The watch reports the write only if notify is true.
func (f *fakeStore) putSession(client string, s record.Session, notify bool) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.revision++
	s.Incarnation = "i"
	k := store.KeyedSession{Key: record.SessionKey{Namespace: "im", Presence: "phone", Client: client}, Session: &s, Revision: f.revision}
	f.records[client] = k
	if notify {
		for _, onEvents := range f.watchers {
			onEvents(store.SessionEvents{Revision: f.revision, Changes: []store.KeyedSession{k}, HistoryID: f.historyID})
		}
	}
	return f.revision
}

func (f *fakeStore) sendGap(history uint32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.historyID = history
	for _, onEvents := range f.watchers {
		onEvents(store.SessionEvents{Revision: f.revision, MayHaveMissedChanges: true, HistoryID: history})
	}
}

// fakeSink keeps the messages that it receives. While it is blocked, it accepts none.
type fakeSink struct {
	mu       sync.Mutex
	messages []string
	flushes  int
	blocked  chan struct{} // nil: it isn't blocked
}

func (s *fakeSink) Send(ctx context.Context, m watch.Message) error {
	if s.blocked != nil {
		select {
		case <-s.blocked:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.WillRevision != 0 {
		s.messages = append(s.messages, fmt.Sprintf("%s will %s %d", m.Client, m.Payload, m.WillRevision))
		return nil
	}
	var p wire.PresenceState
	if err := json.Unmarshal(m.Payload, &p); err != nil {
		return err
	}
	client := m.Client
	if client == wire.EndOfClientList {
		client = "$current"
	}
	line := fmt.Sprintf("%s %s %d", client, p.State, p.Revision)
	if m.IsSnapshot {
		line += " current"
	}
	s.messages = append(s.messages, line)
	return nil
}

func (s *fakeSink) Flush(context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flushes++
	return nil
}

// drainMessages returns the messages since the last call.
func (s *fakeSink) drainMessages() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	got := s.messages
	s.messages = nil
	return got
}

// subscribe subscribes a sink to a client until the test ends. ended receives the error if it ends
// before.
func subscribe(t *testing.T, h *watch.Hub, client string, withSnapshot bool, s *fakeSink) (ended <-chan error) {
	t.Helper()
	sub, err := h.Subscribe(watch.Topic{Namespace: "im", Presence: "phone", Client: client})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	end := make(chan error, 1)
	go func() {
		defer sub.Close()
		end <- sub.Stream(ctx, withSnapshot, s)
	}()
	synctest.Wait()
	return end
}

func newHub(t *testing.T, f *fakeStore, change ...func(*watch.Config)) *watch.Hub {
	t.Helper()
	c := watch.Config{Store: f, Logger: slog.New(slog.DiscardHandler)}
	for _, f := range change {
		f(&c)
	}
	h, err := watch.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func (s *fakeSink) expectMessages(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	if got := s.drainMessages(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSubscribersGetCurrentStateThenChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFakeStore(), &fakeSink{}
		f.putSession("a", record.Session{}, true)
		f.putSession("b", record.Session{Offline: true}, true)
		h := newHub(t, f)
		subscribe(t, h, "", true, s)
		s.expectMessages(t, "a online 1 current", "$current current 2 current")
		f.putSession("a", record.Session{Server: "elsewhere"}, true)
		f.putSession("a", record.Session{Offline: true, Will: []byte("farewell")}, true)
		f.putSession("b", record.Session{}, true)
		s.expectMessages(t, "a online 3", "a offline 4", "a will farewell 4", "b online 5")
		// A later subscriber gets the current state, and not earlier changes.
		late := &fakeSink{}
		subscribe(t, h, "", true, late)
		late.expectMessages(t, "b online 5 current", "$current current 5 current")
		f.putSession("b", record.Session{Offline: true}, true)
		late.expectMessages(t, "b offline 6")
		s.expectMessages(t, "b offline 6")
		if len(f.watchers) != 1 {
			t.Errorf("got %d watches of the store, want one for all subscribers", len(f.watchers))
		}
	})
}

func TestSubscriptionToOneClientListsNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeStore()
		f.putSession("b", record.Session{Offline: true}, true)
		h := newHub(t, f)
		a, b, only := &fakeSink{}, &fakeSink{}, &fakeSink{}
		subscribe(t, h, "a", true, a)
		subscribe(t, h, "b", true, b)
		subscribe(t, h, "a", false, only)
		f.putSession("a", record.Session{}, true)
		f.putSession("c", record.Session{}, true)
		a.expectMessages(t, "a offline 1 current", "a online 2")
		b.expectMessages(t, "b offline 1 current")
		only.expectMessages(t, "a online 2")
		if f.listCalls > 0 {
			t.Error("all clients were listed for a subscription to one")
		}
	})
}

func TestChangesDuringInitialListAreSentOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFakeStore(), &fakeSink{blocked: make(chan struct{})}
		f.putSession("a", record.Session{}, true)
		h := newHub(t, f)
		subscribe(t, h, "", true, s) // the subscription blocks while it sends the current state to the sink
		f.putSession("a", record.Session{Offline: true}, true)
		f.putSession("b", record.Session{}, true)
		close(s.blocked)
		s.expectMessages(t, "a online 1 current", "$current current 1 current", "a offline 2", "b online 3")
	})
}

func TestStateIsSentAgainAfterWatchGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFakeStore(), &fakeSink{}
		h := newHub(t, f)
		subscribe(t, h, "", true, s)
		s.expectMessages(t, "$current current 0 current")
		f.putSession("a", record.Session{}, false)
		f.sendGap(0)
		s.expectMessages(t, "a online 1 current", "$current current 1 current")
		// After a restore, the servers write their sessions again.
		f.revision, f.records = 0, map[string]store.KeyedSession{}
		f.sendGap(1)
		s.expectMessages(t)
		f.putSession("a", record.Session{}, true)
		time.Sleep(29 * time.Second)
		s.expectMessages(t)
		time.Sleep(2 * time.Second)
		s.expectMessages(t, "a online 1 current", "$current current 1 current")
	})
}

func TestUnavailableStoreIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFakeStore(), &fakeSink{}
		f.unavailable = true
		h := newHub(t, f)
		subscribe(t, h, "", true, s)
		s.expectMessages(t)
		f.mu.Lock()
		f.unavailable = false
		f.mu.Unlock()
		time.Sleep(2 * time.Second)
		s.expectMessages(t, "$current current 0 current")
	})
}

func TestSlowSubscriberGetsErrSubscriberTooSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFakeStore(), &fakeSink{}
		h := newHub(t, f, func(c *watch.Config) { c.MaxBufferedChanges = 8 })
		ended := subscribe(t, h, "", true, s)
		s.blocked = make(chan struct{})
		for range 64 {
			f.putSession("a", record.Session{}, true)
		}
		close(s.blocked)
		synctest.Wait()
		if err := <-ended; !errors.Is(err, watch.ErrSubscriberTooSlow) {
			t.Errorf("the subscription ended with %v, want ErrSubscriberTooSlow", err)
		}
	})
}

func TestSubscribersAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub(t, newFakeStore(), func(c *watch.Config) { c.MaxSubscribers, c.MaxWildcardSubscribers = 3, 1 })
		all, one := watch.Topic{Namespace: "im", Presence: "phone"}, watch.Topic{Namespace: "im", Presence: "phone", Client: "a"}
		var subs []*watch.Subscription
		for i, c := range []struct {
			topic watch.Topic
			want  error
		}{{all, nil}, {all, watch.ErrTooManySubscribers}, {one, nil}, {one, nil}, {one, watch.ErrTooManySubscribers}} {
			p, err := h.Subscribe(c.topic)
			if !errors.Is(err, c.want) {
				t.Errorf("join %d: %v", i, err)
			}
			if err == nil {
				subs = append(subs, p)
			}
		}
		if h.SubscriberCount() != 3 {
			t.Errorf("got %d subscribers", h.SubscriberCount())
		}
		for _, p := range subs {
			p.Close()
			p.Close()
		}
		if h.SubscriberCount() != 0 {
			t.Errorf("%d subscribers are left", h.SubscriberCount())
		}
	})
}

// breakingStore fails each list after its last entry.
type breakingStore struct{ *fakeStore }

func (b breakingStore) ListPresence(ctx context.Context, namespace, presence string, each func(store.KeyedSession) error) (int64, error) {
	_, err := b.fakeStore.ListPresence(ctx, namespace, presence, each)
	return 0, errors.Join(err, errUnavailable)
}

// If the list began again, a client that left in between would stay online for the subscriber.
func TestListThatBreaksOffEndsSubscription(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeStore()
		f.putSession("a", record.Session{}, true)
		ended := subscribe(t, newHub(t, f, func(c *watch.Config) { c.Store = breakingStore{f} }), "", true, &fakeSink{})
		if len(ended) == 0 || !errors.Is(<-ended, errUnavailable) {
			t.Error("the subscription hasn't ended with the store's error")
		}
	})
}
