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

// hiccups is a store that answers at once, but may refuse batches.
type hiccups struct {
	Store // other methods aren't called

	mu      sync.Mutex
	gaps    uint32 // of this process
	fails   bool
	failed  time.Time // when it last refused a batch
	rev     int64
	batches int
	online  time.Time // when a client was last recorded as online
	offline time.Time // when a client was last recorded as offline
}

func (s *hiccups) Rewinds() uint32              { return 0 }
func (s *hiccups) Away(time.Time) time.Duration { return 0 }
func (s *hiccups) NewBucket(context.Context, string, string) (store.Bucket, error) {
	return store.Bucket{ID: 1}, nil
}

func (s *hiccups) WriteSessions(_ context.Context, writes []store.SessionWrite) ([]store.SessionResult, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fails {
		s.failed = time.Now()
		return nil, errors.New("the outcome is unknown")
	}
	s.batches++
	results := make([]store.SessionResult, len(writes))
	for i, w := range writes {
		s.rev++
		results[i] = store.SessionResult{Won: true, Revision: s.rev, AsOf: s.rev}
		if w.Session.Offline {
			s.offline = time.Now()
		} else {
			s.online = time.Now()
		}
	}
	return results, nil
}

func (s *hiccups) Sync(context.Context) (int64, error) { return 0, nil }

func (s *hiccups) ReadSessions(_ context.Context, keys []record.SessionKey) ([]store.SessionResult, error) {
	return make([]store.SessionResult, len(keys)), nil
}

func (s *hiccups) stopped() uint32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.gaps
}

// resting returns a Recorder that writes only when the test calls it.
func resting(t *testing.T, s *hiccups, lost func(record.SessionKey, uint64, Loss)) *Recorder {
	t.Helper()
	r, err := New(Config{
		Server: "ns/server-0", Incarnation: "server-0.1", Store: s, Gaps: s.stopped,
		Attend: func(record.SessionKey, bool) {}, Lost: lost, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// writing returns a Recorder that writes until the test ends.
func writing(t *testing.T, s *hiccups, lost func(record.SessionKey, uint64, Loss)) *Recorder {
	t.Helper()
	r := resting(t, s, lost)
	for range writers {
		go func() { _ = r.write(t.Context()) }()
	}
	go func() { _ = r.observe(t.Context()) }()
	return r
}

func nobody(record.SessionKey, uint64, Loss) {}

// If a server is suspended between a client's CONNECT and its record, it doesn't know any more
// whether the client is there.
func TestUnprovenClientWithLongIntervalMustReconnect(t *testing.T) {
	for _, c := range []struct {
		name     string
		interval time.Duration
		gap      bool
		want     string
	}{
		{"nothing happened", time.Minute, false, ""},
		{"the next heartbeat is due soon", proveWithin, true, ""},
		{"the next heartbeat is due in a minute", time.Minute, true, "c unproven after 5s"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &hiccups{rev: 10}
				var began time.Time
				var mu sync.Mutex
				given := ""
				r := writing(t, s, func(key record.SessionKey, arrival uint64, why Loss) {
					mu.Lock()
					defer mu.Unlock()
					given += fmt.Sprintf("%s %s after %v", key.Client, why, time.Since(began).Round(time.Second))
				})
				r.Online(Arrival{Key: key("c"), Number: 1, Proof: 10, Session: record.Session{Interval: c.interval.Milliseconds()}})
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
				if written := !s.online.IsZero(); written == c.gap {
					t.Errorf("written: %v", written)
				}
			})
		})
	}
}

func TestResumedServerIsBehindUntilNextWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &hiccups{rev: 10}
		r := writing(t, s, nobody)
		if r.Behind() {
			t.Error("the recorder is behind at the start")
		}
		s.mu.Lock()
		s.gaps++
		s.mu.Unlock()
		if !r.Behind() {
			t.Error("the recorder isn't behind after a gap in the watch")
		}
		r.Online(Arrival{Key: key("c"), Number: 1, Proof: 10, Gaps: 1})
		time.Sleep(time.Second)
		synctest.Wait()
		if r.Behind() || s.online.IsZero() {
			t.Errorf("a second later: behind %v, client written %v; want false and true", r.Behind(), !s.online.IsZero())
		}
	})
}

func TestBurstOfNewClientsIsWrittenInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &hiccups{rev: 10}
		r := writing(t, s, nobody)
		comes := func(client string) {
			r.Online(Arrival{Key: key(client), Number: 1, Proof: 10})
		}
		const clients = 500
		for i := range clients {
			comes(fmt.Sprint("c", i))
			time.Sleep(4 * time.Millisecond)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if s.batches > clients/15 || s.rev != 10+clients {
			t.Errorf("%d clients were written in %d batches, want %d in at most %d", s.rev-10, s.batches, clients, clients/15)
		}
		alone := time.Now()
		comes("alone")
		time.Sleep(time.Second)
		synctest.Wait()
		if took := s.online.Sub(alone); took < 0 || took > 25*time.Millisecond {
			t.Errorf("a single client was written after %v, want within 25 ms", took)
		}
	})
}

func TestUrgentBatchesDoNotWaitForThePace(t *testing.T) {
	for name, happen := range map[string]func(*Recorder){
		"an agent is offline": func(r *Recorder) { r.Offline(key("agent"), 1, time.Now(), time.Now().Add(-time.Second)) },
		"the batch is full": func(r *Recorder) {
			for i := range store.MaxBatch - 1 {
				r.Online(Arrival{Key: key(fmt.Sprint("c", i)), Number: 1, Proof: 10})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := writing(t, &hiccups{rev: 10}, nobody)
				waitingSoon := func() int {
					time.Sleep(linger)
					synctest.Wait()
					return r.Waiting()
				}
				r.Online(Arrival{Key: key("agent"), Number: 1, Proof: 10, Witness: true})
				for i := 0; waitingSoon() == 0; i++ {
					if i > 2*smallBurst {
						t.Fatal("small batches never wait")
					}
					r.Online(Arrival{Key: key(fmt.Sprint("early", i)), Number: 1, Proof: 10})
				}
				happen(r)
				if n := waitingSoon(); n != 0 {
					t.Errorf("%d clients still wait after %v, want none", n, linger)
				}
			})
		})
	}
}

// When a node fails, its agent goes offline at the moment when all its clients reconnect
// elsewhere.
func TestOfflineAgentIsWrittenBeforeNewClients(t *testing.T) {
	r := resting(t, &hiccups{rev: 10}, nobody)
	now := time.Now()
	r.Online(Arrival{Key: key("agent"), Number: 1, Proof: 10, Witness: true})
	if err := r.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := range 2 * store.MaxBatch {
		r.Online(Arrival{Key: key(fmt.Sprint("c", i)), Number: uint64(i + 2), Proof: 100})
	}
	r.Offline(key("agent"), 1, now, now.Add(-time.Second))
	var b batch
	if r.take(&b, now); len(b.writes) != store.MaxBatch || b.writes[0].Key != key("agent") || !b.writes[0].Session.Offline {
		t.Errorf("the first batch has %d writes and starts with %+v, want a full batch with the offline agent first", len(b.writes), b.writes[0])
	}
}

// While batches fail, the server that a client has moved to can't record it either.
func TestFailedBatchDelaysOfflineRecords(t *testing.T) {
	const interval = 2 * time.Second
	// After a failed batch, a writer tries again within 1.5 s. It looks every lookEvery.
	const longestPause = 1500*time.Millisecond + 2*lookEvery
	for _, c := range []struct {
		name   string
		failed bool
		silent bool // it was silent for its whole lease; otherwise it has left
		agent  bool
		wait   time.Duration
	}{
		{"no batch has failed", false, true, false, 0},
		{"a batch has failed, and the client was silent", true, true, false, goneAfter + interval*3/2 + beatSlack},
		{"a batch has failed, and the client has left", true, false, false, goneAfter},
		{"a batch has failed, and an agent was silent", true, true, true, 0},
		{"a batch has failed, and an agent has left", true, false, true, goneAfter},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &hiccups{rev: 10}
				r := writing(t, s, nobody)
				comes := func(client string) {
					r.Online(Arrival{Key: key(client), Number: 1, Proof: 10, Session: record.Session{Interval: interval.Milliseconds()}, Witness: c.agent})
					time.Sleep(time.Second)
				}
				comes("goes")
				s.mu.Lock()
				s.fails = c.failed
				s.mu.Unlock()
				comes("another")
				s.mu.Lock()
				s.fails = false
				s.mu.Unlock()
				now, seen := time.Now(), time.Now()
				if c.silent {
					seen = seen.Add(-5 * time.Second)
				}
				r.Offline(key("goes"), 1, now, seen)
				time.Sleep(time.Minute)
				s.mu.Lock()
				defer s.mu.Unlock()
				if s.offline.IsZero() || c.failed == s.failed.IsZero() {
					t.Fatalf("the client is offline since %v, and a batch failed at %v, which isn't what this case needs", s.offline, s.failed)
				}
				since := now
				if c.failed {
					since = s.failed
				}
				if took := s.offline.Sub(since); took < c.wait || took > c.wait+longestPause {
					t.Errorf("the client is written offline after %v, want %v", took, c.wait)
				}
			})
		})
	}
}
