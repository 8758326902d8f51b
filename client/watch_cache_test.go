package client

import (
	"fmt"
	"maps"
	"testing"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func presenceState(s wire.ClientState, revision int64) stateMessage {
	return stateMessage{State: s, Revision: revision}
}

func TestMissingClientsGoOfflineWhenListIsComplete(t *testing.T) {
	r := newWatchCache()
	r.beginList()
	r.apply("ann", presenceState(wire.StateOnline, 5), true)
	r.apply("bob", presenceState(wire.StateOnline, 6), true)
	r.apply(wire.EndOfClientList, presenceState(wire.StateEndOfList, 6), true)
	r.beginList() // the client has moved to another server
	if c := r.apply("bob", presenceState(wire.StateOnline, 6), true); len(c) != 0 {
		t.Errorf("bob's unchanged state was reported twice: %+v", c)
	}
	c := r.apply(wire.EndOfClientList, presenceState(wire.StateEndOfList, 9), true)
	if len(c) != 2 || c[0].Client != "ann" || c[0].Online || c[0].Revision != 9 || c[1].Client != "" || c[1].Revision != 9 {
		t.Errorf("got %+v, want ann offline, then the end of the list", c)
	}
}

// Clients connect, move and disconnect. Servers report the changes late, twice, or from the beginning. A
// watcher must know the online clients whenever a server's list is complete, and must never get the same
// change twice.
func TestWatchCacheMatchesStoreWithoutDuplicateChanges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		names := []string{"ann", "bob", "cid"}
		store := map[string]stateMessage{}
		var log []string // clients in the order of their changes
		var states []stateMessage
		revision := int64(1)
		r, online, seen := newWatchCache(), map[string]bool{}, map[string]bool{}
		follow := func(changes []Change) {
			for _, c := range changes {
				if c.Client == "" {
					continue
				}
				key := fmt.Sprint(c.Client, c.Revision, c.Online)
				if seen[key] {
					t.Fatalf("the same change was reported twice: %+v", c)
				}
				seen[key] = true
				if c.Online {
					online[c.Client] = true
				} else {
					delete(online, c.Client)
				}
			}
		}
		change := func() {
			revision++
			name := rapid.SampledFrom(names).Draw(t, "who")
			s := presenceState(rapid.SampledFrom([]wire.ClientState{wire.StateOnline, wire.StateOffline}).Draw(t, "what"), revision)
			store[name] = s
			log, states = append(log, name), append(states, s)
		}
		for range rapid.IntRange(1, 10).Draw(t, "connections") {
			for range rapid.IntRange(0, 4).Draw(t, "untold") {
				change()
			}
			r.beginList()
			now := int64(0)
			for name, s := range store {
				if s.State == wire.StateOnline {
					follow(r.apply(name, s, true))
				}
				now = max(now, s.Revision)
			}
			follow(r.apply(wire.EndOfClientList, presenceState(wire.StateEndOfList, now), true))
			want := map[string]bool{}
			for name, s := range store {
				if s.State == wire.StateOnline {
					want[name] = true
				}
			}
			if !maps.Equal(online, want) {
				t.Fatalf("online %v, want %v", online, want)
			}
			from := len(log)
			for range rapid.IntRange(0, 4).Draw(t, "told") {
				change()
			}
			for i := max(0, from-rapid.IntRange(0, 3).Draw(t, "repeated")); i < len(log); i++ {
				follow(r.apply(log[i], states[i], false))
			}
		}
	})
}

func TestWatchCacheForgetsOldOfflineClients(t *testing.T) {
	r := newWatchCache()
	for i := range 3 * maxCachedOfflineClients {
		name := fmt.Sprint("c", i)
		r.apply(name, presenceState(wire.StateOnline, int64(2*i)), false)
		r.apply(name, presenceState(wire.StateOffline, int64(2*i+1)), false)
	}
	if len(r.lastChangeByClient) > maxCachedOfflineClients || r.offlineCount != len(r.lastChangeByClient) {
		t.Errorf("%d clients are remembered, and %d are counted as offline; want the same number, at most maxCachedOfflineClients", len(r.lastChangeByClient), r.offlineCount)
	}
}

func TestOfflineClientComesOnlineAfterRestoreOfStore(t *testing.T) {
	for named, state := range map[string]wire.ClientState{"ann": wire.StateOffline, wire.EndOfClientList: wire.StateEndOfList} {
		r := newWatchCache()
		r.apply("ann", presenceState(wire.StateOffline, 100), false)
		r.apply(named, presenceState(state, 5), true)
		if c := r.apply("ann", presenceState(wire.StateOnline, 6), false); len(c) != 1 {
			t.Errorf("after a current state for %q, got %+v, want ann online", named, c)
		}
	}
}

func TestUserIsReportedAfterMoveOnlyIfItsDevicesDiffer(t *testing.T) {
	r := newWatchCache()
	for i, c := range []struct {
		devices []string
		want    int
	}{{[]string{"ann:1"}, 1}, {[]string{"ann:1"}, 0}, {[]string{"ann:2"}, 1}, {[]string{"ann:1", "ann:2"}, 1}} {
		s := presenceState(wire.StateOnline, int64(i+1))
		s.Devices, s.Clients = len(c.devices), c.devices
		if got := r.apply("ann", s, true); len(got) != c.want {
			t.Errorf("step %d: got %+v, want %d changes", i, got, c.want)
		}
	}
}
