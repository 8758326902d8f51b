package store

import (
	"fmt"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// receiveUntilRevision reads events up to a revision, and returns the last change of each client.
func receiveUntilRevision(t *testing.T, c <-chan SessionEvents, rev int64) (last map[record.SessionKey]KeyedSession, gap bool) {
	t.Helper()
	last = make(map[record.SessionKey]KeyedSession)
	for {
		e := receive(t, c)
		gap = gap || e.MayHaveMissedChanges
		for _, ch := range e.Changes {
			last[ch.Key] = ch
		}
		if e.Revision >= rev {
			return last, gap
		}
	}
}

func TestWatchSessionsReportsChangesAndGaps(t *testing.T) {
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
	before := put("before", 0)
	events := must(s.WatchSessions(s.ctx, 0))(t)
	if first := receive(t, events); first.Revision < before || len(first.Changes) > 0 || first.MayHaveMissedChanges {
		t.Fatalf("the first event is %+v, want no changes and no gap, at revision %d or later", first, before)
	}

	a := put("a", 0)
	got, gap := receiveUntilRevision(t, events, a)
	if c := got[clientKey("a")]; gap || len(got) != 1 || c.Session.Server != serverB || c.Revision != a {
		t.Errorf("got %+v, want client a at revision %d, and no gap", got, a)
	}

	r := other.mustWrite(t, SessionWrite{Key: clientKey("a"), Revision: a, Delete: true})
	got, _ = receiveUntilRevision(t, events, r[0].Revision)
	if c, found := got[clientKey("a")]; !found || c.Session != nil {
		t.Errorf("after a deletion: got %+v, want client a without a session", got)
	}

	// Other records raise etcd's revision too. Progress reports say that no session has changed.
	if err := other.SetPause(s.ctx, record.FailoverPause{PausedBy: "me"}); err != nil {
		t.Fatal(err)
	}
	now := must(s.FetchRevision(s.ctx))(t)
	if err := s.RequestWatchProgress(s.ctx); err != nil {
		t.Fatal(err)
	}
	if got, gap := receiveUntilRevision(t, events, now); gap || len(got) > 0 {
		t.Errorf("after a progress request: got %+v, want no changes", got)
	}

	// A watch can start at an earlier revision.
	again := must(s.WatchSessions(s.ctx, a))(t)
	got, gap = receiveUntilRevision(t, again, r[0].Revision)
	if _, found := got[clientKey("a")]; !found || gap || len(got) != 1 {
		t.Errorf("from revision %d on: got %+v, want only client a, and no gap", a, got)
	}

	// A compaction is no gap if the watch had seen everything.
	proxy.Disconnect()
	etcd.Compact()
	proxy.Heal()
	b := put("b", 0)
	if got, gap := receiveUntilRevision(t, events, b); gap || len(got) != 1 {
		t.Errorf("after a compaction: got %+v, gap %v, want one change and no gap", got, gap)
	}
	// A compaction is a gap if the watch had missed a change.
	proxy.Disconnect()
	put("c", put("c", 0))
	etcd.Compact()
	proxy.Heal()
	now = must(s.FetchRevision(s.ctx))(t)
	if _, gap := receiveUntilRevision(t, events, now); !gap {
		t.Error("got no gap after a compaction with a missed change")
	}
	d := put("d", 0)
	if got, gap := receiveUntilRevision(t, events, d); gap || len(got) != 1 {
		t.Errorf("after the gap: got %+v, gap %v, want one change and no gap", got, gap)
	}
}

func TestSlowReaderGetsLatestSessionOfEachClient(t *testing.T) {
	var g sessionEventMerger
	for rev := range int64(10) {
		g.add(SessionEvents{Revision: rev, Changes: []KeyedSession{
			{Key: clientKey("a"), Revision: rev}, {Key: clientKey(fmt.Sprint(rev)), Revision: rev},
		}})
	}
	e := g.take()
	if e.Revision != 9 || len(e.Changes) != 11 || e.Changes[0].Revision != 9 || e.MayHaveMissedChanges {
		t.Errorf("got %+v, want the latest change of each of 11 clients", e)
	}
	if e := g.take(); len(e.Changes) > 0 {
		t.Errorf("got %+v again, want no changes", e)
	}
}

func TestReaderThatIsTooSlowGetsGap(t *testing.T) {
	var g sessionEventMerger
	for i := range maxPendingSessionChanges + 1 {
		g.add(SessionEvents{Revision: int64(i), Changes: []KeyedSession{{Key: numberedClientKey(i)}}})
	}
	if e := g.take(); !e.MayHaveMissedChanges || len(e.Changes) != 1 || e.Revision != maxPendingSessionChanges {
		t.Errorf("got %d changes up to revision %d, gap %v; want only the last change, after a gap", len(e.Changes), e.Revision, e.MayHaveMissedChanges)
	}
}
