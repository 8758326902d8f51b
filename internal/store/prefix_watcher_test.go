package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// eventCollector collects the events of FollowPresence.
type eventCollector struct {
	mu     sync.Mutex
	events []SessionEvents
}

func (f *eventCollector) add(c SessionEvents) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.events = append(f.events, c)
}

// revisionsAndGaps returns the revisions of a client's changes, and the number of gaps.
func (f *eventCollector) revisionsAndGaps(name string) (revisions []int64, gaps int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, t := range f.events {
		if t.MayHaveMissedChanges {
			gaps++
		}
		for _, c := range t.Changes {
			if c.Key == clientKey(name) {
				revisions = append(revisions, c.Revision)
			}
		}
	}
	return revisions, gaps
}

func TestFollowPresenceTellsEveryChangeInOrder(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	proxy := etcd.NewProxy()
	s, other := openStore(t, proxy.Endpoints()), openStore(t, etcd.Endpoints())
	bucket := other.mustCreateBucket(t, serverB, "1")
	put := func(name string, rev int64) int64 {
		t.Helper()
		r := other.mustWrite(t, SessionWrite{Key: clientKey(name), Session: onlineSession(serverB), Bucket: bucket, Revision: rev})
		expectWritten(t, r, true)
		return r[0].Revision
	}
	var f eventCollector
	ctx, cancel := context.WithCancel(s.ctx)
	ended := make(chan struct{})
	key := clientKey("a")
	go func() {
		defer close(ended)
		s.FollowPresence(ctx, key.Namespace, key.Presence, f.add)
	}()
	waitUntil(t, "the list is complete", func() bool { _, gaps := f.revisionsAndGaps("a"); return gaps == 1 })

	var want []int64
	rev := int64(0)
	for range 50 {
		rev = put("a", rev)
		want = append(want, rev)
	}
	waitUntil(t, "all changes have arrived", func() bool { got, _ := f.revisionsAndGaps("a"); return len(got) == len(want) })
	if got, _ := f.revisionsAndGaps("a"); !slices.Equal(got, want) {
		t.Errorf("got changes at revisions %v, want %v", got, want)
	}
	// After a broken connection, no change is missing.
	proxy.Disconnect()
	rev = put("a", rev)
	proxy.Heal()
	want = append(want, rev)
	waitUntil(t, "the change during the outage has arrived", func() bool { got, _ := f.revisionsAndGaps("a"); return slices.Equal(got, want) })
	if _, gaps := f.revisionsAndGaps("a"); gaps != 1 {
		t.Errorf("got %d gaps, want only the one at the start", gaps)
	}
	// If etcd has compacted the missed changes, there is a gap.
	proxy.Disconnect()
	put("a", put("a", rev))
	etcd.Compact()
	proxy.Heal()
	waitUntil(t, "a gap is reported", func() bool { _, gaps := f.revisionsAndGaps("a"); return gaps == 2 })
	cancel()
	waitForClose(t, "FollowPresence returns", ended)
}

func TestListPresenceReturnsAllClients(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	s := openStore(t, etcd.Endpoints())
	bucket := s.mustCreateBucket(t, serverB, "1")
	const n = 2*listPageSize + 5
	var last int64
	for i := 0; i < n; i += MaxBatchSize {
		var writes []SessionWrite
		for j := i; j < min(i+MaxBatchSize, n); j++ {
			writes = append(writes, SessionWrite{Key: clientKey(fmt.Sprint("c", j)), Session: onlineSession(serverB), Bucket: bucket})
		}
		last = s.mustWrite(t, writes...)[0].Revision
	}
	key := clientKey("c0")
	seen := map[string]bool{}
	rev, err := s.ListPresence(s.ctx, key.Namespace, key.Presence, func(k KeyedSession) error {
		seen[k.Key.Client] = k.Session.Server == serverB && k.Revision > 0
		return nil
	})
	if err != nil || len(seen) != n || rev < last || !seen["c0"] || !seen[fmt.Sprint("c", n-1)] {
		t.Errorf("listed %d clients at revision %d with error %v, want %d clients", len(seen), rev, err, n)
	}
	if _, err := s.ListPresence(s.ctx, key.Namespace, "another", func(KeyedSession) error { return errors.New("one") }); err != nil {
		t.Errorf("the list of another Presence isn't empty: %v", err)
	}
	enough, calls := errors.New("enough"), 0
	if _, err := s.ListPresence(s.ctx, key.Namespace, key.Presence, func(KeyedSession) error { calls++; return enough }); !errors.Is(err, enough) || calls != 1 {
		t.Errorf("got error %v after %d calls, want the caller's error after 1", err, calls)
	}
}
