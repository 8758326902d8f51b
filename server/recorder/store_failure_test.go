package recorder

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// flakyStore is a store that responds at once, but can fail batches of writes.
type flakyStore struct {
	Store // other methods aren't called

	mu                 sync.Mutex
	gaps               uint32 // the result of Config.GapCount
	failsWrites        bool
	lastFailedAt       time.Time
	rev                int64
	batchCount         int
	lastOnlineWriteAt  time.Time
	lastOfflineWriteAt time.Time
}

func (s *flakyStore) DataLossCount() uint32                  { return 0 }
func (s *flakyStore) UnavailableFor(time.Time) time.Duration { return 0 }
func (s *flakyStore) NewLeaseBucket(context.Context, string, string) (store.Bucket, error) {
	return store.Bucket{ID: 1}, nil
}

func (s *flakyStore) WriteSessions(_ context.Context, writes []store.SessionWrite) ([]store.SessionResult, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failsWrites {
		s.lastFailedAt = time.Now()
		return nil, errors.New("the outcome is unknown")
	}
	s.batchCount++
	results := make([]store.SessionResult, len(writes))
	for i, w := range writes {
		s.rev++
		results[i] = store.SessionResult{Written: true, Revision: s.rev, ResponseRevision: s.rev}
		if w.Session.Offline {
			s.lastOfflineWriteAt = time.Now()
		} else {
			s.lastOnlineWriteAt = time.Now()
		}
	}
	return results, nil
}

func (s *flakyStore) FetchRevision(context.Context) (int64, error) { return 0, nil }

func (s *flakyStore) ReadSessions(_ context.Context, keys []record.SessionKey) ([]store.SessionResult, error) {
	return make([]store.SessionResult, len(keys)), nil
}

func (s *flakyStore) gapCount() uint32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.gaps
}

// newIdleRecorder returns a Recorder that writes only when the test calls it.
func newIdleRecorder(t *testing.T, s *flakyStore, lost func(record.SessionKey, uint64, LossReason)) *Recorder {
	t.Helper()
	r, err := New(Config{
		Server: "ns/server-0", Incarnation: "server-0.1", Store: s, GapCount: s.gapCount,
		SetPacketForwarding: func(record.SessionKey, bool) {}, OnSessionLost: lost, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// startRecorder returns a Recorder that writes until the test ends.
func startRecorder(t *testing.T, s *flakyStore, lost func(record.SessionKey, uint64, LossReason)) *Recorder {
	t.Helper()
	r := newIdleRecorder(t, s, lost)
	for range writerGoroutines {
		go func() { _ = r.runWriter(t.Context()) }()
	}
	go func() { _ = r.monitorStallsAndStore(t.Context()) }()
	return r
}

func ignoreLoss(record.SessionKey, uint64, LossReason) {}

// If a server stalls between a client's CONNECT and the write of its record, the server no longer knows
// whether the client is connected.
func TestUnprovenClientWithLongIntervalMustReconnect(t *testing.T) {
	for _, c := range []struct {
		name     string
		interval time.Duration
		gap      bool
		want     string
	}{
		{"nothing happened", time.Minute, false, ""},
		{"the next heartbeat is due soon", clientPacketTimeout, true, ""},
		{"the next heartbeat is due in a minute", time.Minute, true, "c unproven after 5s"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &flakyStore{rev: 10}
				var began time.Time
				var mu sync.Mutex
				given := ""
				r := startRecorder(t, s, func(key record.SessionKey, arrival uint64, reason LossReason) {
					mu.Lock()
					defer mu.Unlock()
					given += fmt.Sprintf("%s %s after %v", key.Client, reason, time.Since(began).Round(time.Second))
				})
				r.RecordOnline(ConnectEvent{Key: sessionKey("c"), ArrivalNumber: 1, ProvenRevision: 10, Session: record.Session{HeartbeatIntervalMillis: c.interval.Milliseconds()}})
				began = time.Now()
				if c.gap {
					s.mu.Lock()
					s.gaps++
					s.mu.Unlock()
				}
				time.Sleep(time.Minute)
				synctest.Wait()
				mu.Lock()
				defer mu.Unlock()
				if given != c.want {
					t.Errorf("sessions given up: %q, want %q", given, c.want)
				}
				if written := !s.lastOnlineWriteAt.IsZero(); written == c.gap {
					t.Errorf("written: %v", written)
				}
			})
		})
	}
}

// A server that stalls again and again can't record a client that reconnects either. The handshakes would only
// make it later.
func TestServerThatKeepsStallingForcesNoReconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &flakyStore{rev: 10}
		lostAt := make(chan time.Time, 1)
		r := startRecorder(t, s, func(record.SessionKey, uint64, LossReason) { lostAt <- time.Now() })
		r.RecordOnline(ConnectEvent{Key: sessionKey("c"), ArrivalNumber: 1, Session: record.Session{HeartbeatIntervalMillis: time.Minute.Milliseconds()}})
		for range 10 {
			time.Sleep(2 * time.Second)
			s.mu.Lock()
			s.gaps++
			s.mu.Unlock()
		}
		lastStall := time.Now()
		if got := (<-lostAt).Sub(lastStall).Round(time.Second); got != clientPacketTimeout {
			t.Errorf("the client had to reconnect %v after the last stall, want %v", got, clientPacketTimeout)
		}
	})
}

func TestResumedServerIsBehindUntilNextWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &flakyStore{rev: 10}
		r := startRecorder(t, s, ignoreLoss)
		if r.IsCatchingUp() {
			t.Error("the recorder is behind at the start")
		}
		s.mu.Lock()
		s.gaps++
		s.mu.Unlock()
		if !r.IsCatchingUp() {
			t.Error("the recorder isn't behind after a gap in the watch")
		}
		r.RecordOnline(ConnectEvent{Key: sessionKey("c"), ArrivalNumber: 1, ProvenRevision: 10, GapCount: 1})
		time.Sleep(time.Second)
		synctest.Wait()
		if r.IsCatchingUp() || s.lastOnlineWriteAt.IsZero() {
			t.Errorf("a second later: behind %v, client written %v; want false and true", r.IsCatchingUp(), !s.lastOnlineWriteAt.IsZero())
		}
	})
}

func TestBurstOfNewClientsIsWrittenInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &flakyStore{rev: 10}
		r := startRecorder(t, s, ignoreLoss)
		connect := func(client string) {
			r.RecordOnline(ConnectEvent{Key: sessionKey(client), ArrivalNumber: 1, ProvenRevision: 10})
		}
		const clients = 500
		for i := range clients {
			connect(fmt.Sprint("c", i))
			time.Sleep(4 * time.Millisecond)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if s.batchCount > clients/15 || s.rev != 10+clients {
			t.Errorf("%d clients were written in %d batches, want %d in at most %d", s.rev-10, s.batchCount, clients, clients/15)
		}
		alone := time.Now()
		connect("alone")
		time.Sleep(time.Second)
		synctest.Wait()
		if took := s.lastOnlineWriteAt.Sub(alone); took < 0 || took > 25*time.Millisecond {
			t.Errorf("a single client was written after %v, want within 25 ms", took)
		}
	})
}

func TestUrgentBatchesDoNotWaitForThePace(t *testing.T) {
	for name, happen := range map[string]func(*Recorder){
		"an agent is offline": func(r *Recorder) { r.RecordOffline(sessionKey("agent"), 1, time.Now(), time.Now().Add(-time.Second)) },
		"the batch is full": func(r *Recorder) {
			for i := range store.MaxBatchSize - 1 {
				r.RecordOnline(ConnectEvent{Key: sessionKey(fmt.Sprint("c", i)), ArrivalNumber: 1, ProvenRevision: 10})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := startRecorder(t, &flakyStore{rev: 10}, ignoreLoss)
				waitingSoon := func() int {
					time.Sleep(batchFillDelay)
					synctest.Wait()
					return r.PendingWrites()
				}
				r.RecordOnline(ConnectEvent{Key: sessionKey("agent"), ArrivalNumber: 1, ProvenRevision: 10, IsAgent: true})
				for i := 0; waitingSoon() == 0; i++ {
					if i > 2*partialBatchBurst {
						t.Fatal("small batches never wait")
					}
					r.RecordOnline(ConnectEvent{Key: sessionKey(fmt.Sprint("early", i)), ArrivalNumber: 1, ProvenRevision: 10})
				}
				happen(r)
				if n := waitingSoon(); n != 0 {
					t.Errorf("%d clients still wait after %v, want none", n, batchFillDelay)
				}
			})
		})
	}
}

// When a node fails, its agent goes offline at the moment when all its clients reconnect
// elsewhere.
func TestOfflineAgentIsWrittenBeforeNewClients(t *testing.T) {
	r := newIdleRecorder(t, &flakyStore{rev: 10}, ignoreLoss)
	now := time.Now()
	r.RecordOnline(ConnectEvent{Key: sessionKey("agent"), ArrivalNumber: 1, ProvenRevision: 10, IsAgent: true})
	if err := r.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := range 2 * store.MaxBatchSize {
		r.RecordOnline(ConnectEvent{Key: sessionKey(fmt.Sprint("c", i)), ArrivalNumber: uint64(i + 2), ProvenRevision: 100})
	}
	r.RecordOffline(sessionKey("agent"), 1, now, now.Add(-time.Second))
	var b storeBatch
	if r.fillBatch(&b, now); len(b.writes) != store.MaxBatchSize || b.writes[0].Key != sessionKey("agent") || !b.writes[0].Session.Offline {
		t.Errorf("the first batch has %d writes and starts with %+v, want a full batch with the offline agent first", len(b.writes), b.writes[0])
	}
}

// While batches fail, the server that a client has moved to can't record it either.
func TestFailedBatchDelaysOfflineRecords(t *testing.T) {
	const interval = 2 * time.Second
	// After a failed batch, a writer tries again within 1.5 s. The monitor wakes it every stallCheckInterval.
	const longestDelay = 1500*time.Millisecond + 2*stallCheckInterval
	for _, c := range []struct {
		name   string
		failed bool
		silent bool // the client was silent for its whole lease; otherwise it has left
		agent  bool
		wait   time.Duration
	}{
		{"no batch has failed", false, true, false, 0},
		{"a batch has failed, and the client was silent", true, true, false, offlineDelayAfterOutage + interval*3/2 + heartbeatWaitMargin},
		{"a batch has failed, and the client has left", true, false, false, offlineDelayAfterOutage},
		{"a batch has failed, and an agent was silent", true, true, true, 0},
		{"a batch has failed, and an agent has left", true, false, true, offlineDelayAfterOutage},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &flakyStore{rev: 10}
				r := startRecorder(t, s, ignoreLoss)
				connect := func(client string) {
					r.RecordOnline(ConnectEvent{Key: sessionKey(client), ArrivalNumber: 1, ProvenRevision: 10, Session: record.Session{HeartbeatIntervalMillis: interval.Milliseconds()}, IsAgent: c.agent})
					time.Sleep(time.Second)
				}
				connect("goes")
				s.mu.Lock()
				s.failsWrites = c.failed
				s.mu.Unlock()
				connect("another")
				s.mu.Lock()
				s.failsWrites = false
				s.mu.Unlock()
				now, seen := time.Now(), time.Now()
				if c.silent {
					seen = seen.Add(-5 * time.Second)
				}
				r.RecordOffline(sessionKey("goes"), 1, now, seen)
				time.Sleep(time.Minute)
				s.mu.Lock()
				defer s.mu.Unlock()
				if s.lastOfflineWriteAt.IsZero() || c.failed == s.lastFailedAt.IsZero() {
					t.Fatalf("the client is offline since %v, and a batch failed at %v, which isn't what this case needs", s.lastOfflineWriteAt, s.lastFailedAt)
				}
				since := now
				if c.failed {
					since = s.lastFailedAt
				}
				if took := s.lastOfflineWriteAt.Sub(since); took < c.wait || took > c.wait+longestDelay {
					t.Errorf("the client is written offline after %v, want %v", took, c.wait)
				}
			})
		})
	}
}

func TestRecorderSaysWhileItsWritesFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &flakyStore{rev: 10, failsWrites: true}
		r := startRecorder(t, s, ignoreLoss)
		if r.DoWritesFail(time.Now()) {
			t.Error("writes fail before the first one")
		}
		r.RecordOnline(ConnectEvent{Key: sessionKey("moved"), ArrivalNumber: 1, ProvenRevision: 10, Session: record.Session{HeartbeatIntervalMillis: 60_000}})
		for range 20 {
			if time.Sleep(time.Second); !r.DoWritesFail(time.Now()) {
				t.Fatal("the Recorder doesn't say that its writes fail")
			}
		}
		s.mu.Lock()
		s.failsWrites = false
		s.mu.Unlock()
		if time.Sleep(10 * time.Second); r.DoWritesFail(time.Now()) {
			t.Error("the Recorder still says that its writes fail")
		}
	})
}

func TestOnlyAnOutageDelaysOfflineSleeperByItsInterval(t *testing.T) {
	const interval = 12 * time.Hour
	const fullWait = interval*3/2 + offlineDelayAfterOutage + heartbeatWaitMargin
	for _, c := range []struct {
		maySleep      bool
		between, want time.Duration
	}{{true, time.Hour, wakeUpRetryTime}, {true, time.Second, fullWait}, {false, time.Hour, fullWait}} {
		r, now := &Recorder{cfg: Config{MaySleep: func(record.SessionKey) bool { return c.maySleep }}}, time.Unix(1000, 0)
		for range 10 {
			now = now.Add(c.between)
			r.noteBatchFailure(now)
		}
		e := &clientEntry{presence: &presenceRef{}, hasSessionExpired: true, intervalMillis: uint32(interval.Milliseconds())}
		if !r.mustDelayOfflineWrite(e, now.Add(c.want-1)) || r.mustDelayOfflineWrite(e, now.Add(c.want)) {
			t.Errorf("may sleep: %t, a failure every %v: the delay isn't %v", c.maySleep, c.between, c.want)
		}
	}
}
