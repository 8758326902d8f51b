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

// fake is a store with one Presence.
type fake struct {
	mu        sync.Mutex
	revision  int64
	history   uint32
	records   map[string]store.KeyedSession
	followers map[int]func(store.SessionEvents)
	next      int
	lists     int
	reads     int
	away      bool
}

func newFake() *fake {
	return &fake{records: map[string]store.KeyedSession{}, followers: map[int]func(store.SessionEvents){}}
}

var errAway = errors.New("away")

func (f *fake) FollowPresence(ctx context.Context, _, _ string, tell func(store.SessionEvents)) {
	f.mu.Lock()
	n := f.next
	f.next++
	f.followers[n] = tell
	tell(store.SessionEvents{Revision: f.revision, HasGap: true, HistoryID: f.history})
	f.mu.Unlock()
	<-ctx.Done()
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.followers, n)
}

func (f *fake) ListPresence(_ context.Context, _, _ string, each func(store.KeyedSession) error) (int64, error) {
	f.mu.Lock()
	if f.away {
		f.mu.Unlock()
		return 0, errAway
	}
	f.lists++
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

func (f *fake) ReadSessions(_ context.Context, keys []record.SessionKey) ([]store.SessionResult, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.away {
		return nil, errAway
	}
	f.reads++
	var found []store.SessionResult
	for _, key := range keys {
		k := f.records[key.Client]
		found = append(found, store.SessionResult{AsOfRevision: f.revision, Current: k.Session, Revision: k.Revision})
	}
	return found, nil
}

// put writes a record. The watch reports it if told is true.
func (f *fake) put(client string, s record.Session, told bool) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.revision++
	s.Incarnation = "i"
	k := store.KeyedSession{Key: record.SessionKey{Namespace: "im", Presence: "phone", Client: client}, Session: &s, Revision: f.revision}
	f.records[client] = k
	if told {
		for _, tell := range f.followers {
			tell(store.SessionEvents{Revision: f.revision, Changes: []store.KeyedSession{k}, HistoryID: f.history})
		}
	}
	return f.revision
}

func (f *fake) gap(history uint32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.history = history
	for _, tell := range f.followers {
		tell(store.SessionEvents{Revision: f.revision, HasGap: true, HistoryID: history})
	}
}

// sink keeps the messages that it receives. While it is blocked, it accepts none.
type sink struct {
	mu      sync.Mutex
	got     []string
	flushes int
	blocked chan struct{} // nil: it isn't blocked
}

func (s *sink) Send(ctx context.Context, m watch.Message) error {
	if s.blocked != nil {
		select {
		case <-s.blocked:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.Will != 0 {
		s.got = append(s.got, fmt.Sprintf("%s will %s %d", m.Client, m.Payload, m.Will))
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
	word := fmt.Sprintf("%s %s %d", client, p.State, p.Revision)
	if m.Current {
		word += " current"
	}
	s.got = append(s.got, word)
	return nil
}

func (s *sink) Flush(context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flushes++
	return nil
}

// take returns the messages since the last call.
func (s *sink) take() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	got := s.got
	s.got = nil
	return got
}

// follow subscribes a sink to a client until the test ends. ended receives the error if it ends
// before.
func follow(t *testing.T, h *watch.Hub, client string, current bool, s *sink) (ended <-chan error) {
	t.Helper()
	place, err := h.Join(watch.Topic{Namespace: "im", Presence: "phone", Client: client})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	end := make(chan error, 1)
	go func() {
		defer place.Leave()
		end <- place.Follow(ctx, current, s)
	}()
	synctest.Wait()
	return end
}

func newHub(t *testing.T, f *fake, change ...func(*watch.Config)) *watch.Hub {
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

func (s *sink) expect(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	if got := s.take(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSubscribersGetCurrentStateThenChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFake(), &sink{}
		f.put("a", record.Session{}, true)
		f.put("b", record.Session{Offline: true}, true)
		h := newHub(t, f)
		follow(t, h, "", true, s)
		s.expect(t, "a online 1 current", "$current current 2 current")
		f.put("a", record.Session{Server: "elsewhere"}, true)
		f.put("a", record.Session{Offline: true, Will: []byte("farewell")}, true)
		f.put("b", record.Session{}, true)
		s.expect(t, "a online 3", "a offline 4", "a will farewell 4", "b online 5")
		// A later subscriber gets the current state, and not earlier changes.
		late := &sink{}
		follow(t, h, "", true, late)
		late.expect(t, "b online 5 current", "$current current 5 current")
		f.put("b", record.Session{Offline: true}, true)
		late.expect(t, "b offline 6")
		s.expect(t, "b offline 6")
		if len(f.followers) != 1 {
			t.Errorf("got %d watches of the store, want one for all subscribers", len(f.followers))
		}
	})
}

func TestSubscriptionToOneClientListsNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.put("b", record.Session{Offline: true}, true)
		h := newHub(t, f)
		a, b, only := &sink{}, &sink{}, &sink{}
		follow(t, h, "a", true, a)
		follow(t, h, "b", true, b)
		follow(t, h, "a", false, only)
		f.put("a", record.Session{}, true)
		f.put("c", record.Session{}, true)
		a.expect(t, "a offline 1 current", "a online 2")
		b.expect(t, "b offline 1 current")
		only.expect(t, "a online 2")
		if f.lists > 0 {
			t.Error("all clients were listed for a subscription to one")
		}
	})
}

func TestChangesDuringInitialListAreSentOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFake(), &sink{blocked: make(chan struct{})}
		f.put("a", record.Session{}, true)
		h := newHub(t, f)
		follow(t, h, "", true, s) // it sends the current state, and waits for the sink
		f.put("a", record.Session{Offline: true}, true)
		f.put("b", record.Session{}, true)
		close(s.blocked)
		s.expect(t, "a online 1 current", "$current current 1 current", "a offline 2", "b online 3")
	})
}

func TestStateIsSentAgainAfterWatchGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFake(), &sink{}
		h := newHub(t, f)
		follow(t, h, "", true, s)
		s.expect(t, "$current current 0 current")
		f.put("a", record.Session{}, false)
		f.gap(0)
		s.expect(t, "a online 1 current", "$current current 1 current")
		// After a restore, the servers write their sessions again.
		f.revision, f.records = 0, map[string]store.KeyedSession{}
		f.gap(1)
		s.expect(t)
		f.put("a", record.Session{}, true)
		time.Sleep(29 * time.Second)
		s.expect(t)
		time.Sleep(2 * time.Second)
		s.expect(t, "a online 1 current", "$current current 1 current")
	})
}

func TestUnavailableStoreIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFake(), &sink{}
		f.away = true
		h := newHub(t, f)
		follow(t, h, "", true, s)
		s.expect(t)
		f.mu.Lock()
		f.away = false
		f.mu.Unlock()
		time.Sleep(2 * time.Second)
		s.expect(t, "$current current 0 current")
	})
}

func TestSlowSubscriberGetsErrBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFake(), &sink{}
		h := newHub(t, f, func(c *watch.Config) { c.Log = 8 })
		ended := follow(t, h, "", true, s)
		s.blocked = make(chan struct{})
		for range 64 {
			f.put("a", record.Session{}, true)
		}
		close(s.blocked)
		synctest.Wait()
		if err := <-ended; !errors.Is(err, watch.ErrBehind) {
			t.Errorf("the subscription ended with %v, want ErrBehind", err)
		}
	})
}

func TestSubscribersAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub(t, newFake(), func(c *watch.Config) { c.Subscribers, c.Listeners = 3, 1 })
		all, one := watch.Topic{Namespace: "im", Presence: "phone"}, watch.Topic{Namespace: "im", Presence: "phone", Client: "a"}
		var places []*watch.Subscription
		for i, c := range []struct {
			topic watch.Topic
			want  error
		}{{all, nil}, {all, watch.ErrFull}, {one, nil}, {one, nil}, {one, watch.ErrFull}} {
			p, err := h.Join(c.topic)
			if !errors.Is(err, c.want) {
				t.Errorf("join %d: %v", i, err)
			}
			if err == nil {
				places = append(places, p)
			}
		}
		if h.Subscribers() != 3 {
			t.Errorf("got %d subscribers", h.Subscribers())
		}
		for _, p := range places {
			p.Leave()
			p.Leave()
		}
		if h.Subscribers() != 0 {
			t.Errorf("%d subscribers are left", h.Subscribers())
		}
	})
}
