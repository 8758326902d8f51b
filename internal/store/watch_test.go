package store

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// watchedServers applies updates like every reader of a watch.
type watchedServers struct {
	resets  int
	servers map[string]record.Server
}

func (w *watchedServers) applyUpdate(u record.WatchUpdate[string, record.Server]) {
	if u.Reset {
		w.resets++
		w.servers = make(map[string]record.Server)
	}
	maps.Copy(w.servers, u.Put)
	for _, k := range u.Deleted {
		delete(w.servers, k)
	}
}

// waitForServers reads updates until the watch has exactly these servers.
func (w *watchedServers) waitForServers(t *testing.T, c <-chan record.WatchUpdate[string, record.Server], want ...string) {
	t.Helper()
	for {
		w.applyUpdate(receive(t, c))
		if slices.Equal(slices.Sorted(maps.Keys(w.servers)), want) {
			return
		}
	}
}

func putServers(t *testing.T, raw *clientv3.Client, names ...string) {
	t.Helper()
	for _, n := range names {
		must(raw.Put(context.Background(), serversPrefix+n, `{"incarnation":"1"}`))(t)
	}
}

func TestWatchContinuesAfterEtcdOutages(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		// disrupt runs after the watch has started
		disrupt func(t *testing.T, etcd *storetest.Server, proxy *storetest.Proxy)
		want    []string
		resets  int
	}{
		{
			"a watch continues after a lost connection",
			func(t *testing.T, etcd *storetest.Server, proxy *storetest.Proxy) {
				proxy.Disconnect()
				raw := etcd.Client()
				putServers(t, raw, "ns/c")
				must(raw.Delete(context.Background(), serversPrefix+"ns/a"))(t)
				proxy.Heal()
			},
			[]string{"ns/b", "ns/c"}, 1,
		},
		{
			"a watch starts again if etcd was compacted while the connection was lost",
			func(t *testing.T, etcd *storetest.Server, proxy *storetest.Proxy) {
				proxy.Disconnect()
				raw := etcd.Client()
				putServers(t, raw, "ns/c")
				must(raw.Delete(context.Background(), serversPrefix+"ns/a"))(t)
				putServers(t, raw, "ns/c")
				etcd.Compact()
				proxy.Heal()
			},
			[]string{"ns/b", "ns/c"}, 2,
		},
		{
			"a watch continues after etcd restarts",
			func(t *testing.T, etcd *storetest.Server, _ *storetest.Proxy) {
				etcd.Stop()
				etcd.Restart()
				putServers(t, etcd.Client(), "ns/c")
			},
			[]string{"ns/a", "ns/b", "ns/c"}, 1,
		},
		{
			"a watch starts again after etcd was compacted and restarted",
			func(t *testing.T, etcd *storetest.Server, proxy *storetest.Proxy) {
				proxy.Disconnect()
				putServers(t, etcd.Client(), "ns/c", "ns/d")
				etcd.Compact()
				etcd.Stop()
				proxy.Heal()
				etcd.Restart()
			},
			[]string{"ns/a", "ns/b", "ns/c", "ns/d"}, 2,
		},
		{
			"a watch starts again after etcd lost all data",
			func(t *testing.T, etcd *storetest.Server, _ *storetest.Proxy) {
				etcd.Wipe()
				putServers(t, etcd.Client(), "ns/z")
			},
			[]string{"ns/z"}, 3,
		},
		{
			"records that can't be read are counted and left out",
			func(t *testing.T, etcd *storetest.Server, _ *storetest.Proxy) {
				raw := etcd.Client()
				must(raw.Put(context.Background(), serversPrefix+"ns/b", "not ours"))(t)
				must(raw.Put(context.Background(), serversPrefix+"a/b/c", "{}"))(t)
				putServers(t, raw, "ns/c")
			},
			[]string{"ns/a", "ns/c"}, 1,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			etcd := storetest.Start(t)
			proxy := etcd.NewProxy()
			s := openStore(t, proxy.Endpoints())
			putServers(t, etcd.Client(), "ns/a", "ns/b")
			watch := s.WatchServers(s.ctx)
			var w watchedServers
			w.waitForServers(t, watch, "ns/a", "ns/b")
			c.disrupt(t, etcd, proxy)
			w.waitForServers(t, watch, c.want...)
			// The watch may see the wiped etcd while it is still empty, and then start twice.
			if w.resets > c.resets || w.resets < min(c.resets, 2) {
				t.Errorf("%d resets, want %d", w.resets, c.resets)
			}
		})
	}
}

func TestAWatchListsMoreThanOnePageAtOneRevision(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	s := openStore(t, etcd.Endpoints())
	bucket := s.mustCreateBucket(t, serverA, "1")
	const n = listPageSize + 3*MaxBatchSize
	writeNumberedSessions(t, s, bucket, n)
	other := record.SessionKey{Namespace: "im", Presence: "android2", Client: "x"}
	s.mustWrite(t, SessionWrite{Key: other, Session: onlineSession(serverA), Bucket: bucket})
	got := receive(t, s.WatchPresence(s.ctx, "im", "android"))
	if !got.Reset || len(got.Put) != n {
		t.Errorf("the first update has %d clients, want %d", len(got.Put), n)
	}
	if _, there := got.Put[other]; there {
		t.Error("another Presence's client is among them")
	}
}

func TestWatchPresenceUnescapesClientIDs(t *testing.T) {
	t.Parallel()
	s := openStore(t, storetest.StartEtcd(t))
	key := record.SessionKey{Namespace: "im", Presence: "android", Client: "a/b ü%"}
	s.mustWrite(t, SessionWrite{Key: key, Session: onlineSession(serverA), Bucket: s.mustCreateBucket(t, serverA, "1")})
	if got := receive(t, s.WatchPresence(s.ctx, "im", "android")); got.Put[key].Server != serverA {
		t.Errorf("got %v, want the session of %q", got.Put, key.Client)
	}
}

func TestPauseIsSetSeenAndCleared(t *testing.T) {
	t.Parallel()
	s := openStore(t, storetest.StartEtcd(t))
	watch := s.WatchPause(s.ctx)
	if got := receive(t, watch); !got.Reset || len(got.Put) > 0 {
		t.Fatalf("the first update is %+v, want an empty reset", got)
	}
	if err := s.SetPause(s.ctx, record.FailoverPause{PausedBy: "me", Reason: "maintenance"}); err != nil {
		t.Fatal(err)
	}
	if got := receive(t, watch); got.Put[record.PauseKey].PausedBy != "me" {
		t.Errorf("got the unexpected update %+v", got)
	}
	if err := s.ClearPause(s.ctx); err != nil {
		t.Fatal(err)
	}
	if got := receive(t, watch); !slices.Equal(got.Deleted, []string{record.PauseKey}) {
		t.Errorf("got the unexpected update %+v", got)
	}
}

func TestAWatchEndsWithItsContextAndWithTheStore(t *testing.T) {
	t.Parallel()
	s := openStore(t, storetest.StartEtcd(t))
	ctx, cancel := context.WithCancel(s.ctx)
	byContext, byStore := s.WatchServers(ctx), s.WatchServers(s.ctx)
	sessions := must(s.WatchSessions(s.ctx, 0))(t)
	cancel()
	drainUntilClosed(t, byContext)
	receive(t, byStore)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	drainUntilClosed(t, byStore)
	drainUntilClosed(t, sessions)
	drainUntilClosed(t, s.WatchServers(context.Background())) // a watch on a closed store
}

func drainUntilClosed[T any](t *testing.T, c <-chan T) {
	t.Helper()
	waitUntil(t, "the channel is closed", func() bool {
		select {
		case _, open := <-c:
			return !open
		default:
			return false
		}
	})
}

func TestMergedUpdatesEqualSingleUpdates(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		type state = map[int]int
		apply := func(s state, u record.WatchUpdate[int, int]) state {
			if u.Reset {
				s = state{}
			}
			s = maps.Clone(s)
			maps.Copy(s, u.Put)
			for _, k := range u.Deleted {
				delete(s, k)
			}
			return s
		}
		one, merged := state{1: 1, 2: 2, 3: 3}, state{1: 1, 2: 2, 3: 3}
		var g watchUpdateMerger[int, int]
		key := rapid.IntRange(1, 5)
		for i := range rapid.IntRange(1, 12).Draw(t, "updates") {
			u := record.WatchUpdate[int, int]{
				Reset:    rapid.IntRange(0, 5).Draw(t, "reset") == 0,
				Revision: int64(i),
				Put:      rapid.MapOf(key, rapid.Int()).Draw(t, "put"),
			}
			if !u.Reset {
				for _, k := range rapid.SliceOf(key).Draw(t, "deleted") {
					if _, put := u.Put[k]; !put {
						u.Deleted = append(u.Deleted, k)
					}
				}
			}
			one = apply(one, u)
			g.add(u)
			if rapid.Bool().Draw(t, "taken") {
				merged = apply(merged, g.take())
			}
		}
		merged = apply(merged, g.take())
		if !maps.Equal(one, merged) {
			t.Fatalf("single updates give %v, the merged one %v", one, merged)
		}
	})
}

func writeNumberedSessions(t testing.TB, s *testStore, bucket BucketID, n int) {
	t.Helper()
	for i := 0; i < n; i += MaxBatchSize {
		var writes []SessionWrite
		for j := i; j < min(n, i+MaxBatchSize); j++ {
			writes = append(writes, SessionWrite{Key: numberedClientKey(j), Session: onlineSession(serverA), Bucket: bucket})
		}
		for _, r := range s.mustWrite(t, writes...) {
			if !r.Written {
				t.Fatal(fmt.Errorf("lost: %+v", r))
			}
		}
	}
}
