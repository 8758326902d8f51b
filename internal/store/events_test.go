package store

import (
	"fmt"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// upTo reads events up to a revision, and returns the last change of each client.
func upTo(t *testing.T, c <-chan SessionEvents, rev int64) (last map[record.SessionKey]KeyedSession, gap bool) {
	t.Helper()
	last = make(map[record.SessionKey]KeyedSession)
	for {
		e := next(t, c)
		gap = gap || e.Gap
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
	way := etcd.NewProxy()
	s, other := openStore(t, way.Endpoints()), openStore(t, etcd.Endpoints())
	bucket := other.bucket(t, serverB, "1")
	put := func(name string, rev int64) int64 {
		t.Helper()
		r := other.write(t, SessionWrite{Key: client(name), Session: session(serverB), Bucket: bucket, Revision: rev})
		expectWins(t, r, true)
		return r[0].Revision
	}
	before := put("before", 0)
	events := must(s.WatchSessions(s.ctx, 0))(t)
	if first := next(t, events); first.Revision < before || len(first.Changes) > 0 || first.Gap {
		t.Fatalf("the first event is %+v, want no changes and no gap, at revision %d or later", first, before)
	}

	a := put("a", 0)
	got, gap := upTo(t, events, a)
	if c := got[client("a")]; gap || len(got) != 1 || c.Session.Server != serverB || c.Revision != a {
		t.Errorf("got %+v, want client a at revision %d, and no gap", got, a)
	}

	r := other.write(t, SessionWrite{Key: client("a"), Revision: a, Delete: true})
	got, _ = upTo(t, events, r[0].Revision)
	if c, told := got[client("a")]; !told || c.Session != nil {
		t.Errorf("after a deletion: got %+v, want client a without a session", got)
	}

	// Other records raise etcd's revision too. Progress reports say that no session has changed.
	if err := other.SetPause(s.ctx, record.FailoverPause{PausedBy: "me"}); err != nil {
		t.Fatal(err)
	}
	now := must(s.Sync(s.ctx))(t)
	if err := s.RequestProgress(s.ctx); err != nil {
		t.Fatal(err)
	}
	if got, gap := upTo(t, events, now); gap || len(got) > 0 {
		t.Errorf("after a progress request: got %+v, want no changes", got)
	}

	// A watch can start at an earlier revision.
	again := must(s.WatchSessions(s.ctx, a))(t)
	got, gap = upTo(t, again, r[0].Revision)
	if _, told := got[client("a")]; !told || gap || len(got) != 1 {
		t.Errorf("from revision %d on: got %+v, want only client a, and no gap", a, got)
	}

	// A compaction is no gap if the watch had seen everything...
	way.Disconnect()
	etcd.Compact()
	way.Heal()
	b := put("b", 0)
	if got, gap := upTo(t, events, b); gap || len(got) != 1 {
		t.Errorf("after a compaction: got %+v, gap %v, want one change and no gap", got, gap)
	}
	// ...and it is one if the watch had missed a change.
	way.Disconnect()
	put("c", put("c", 0))
	etcd.Compact()
	way.Heal()
	now = must(s.Sync(s.ctx))(t)
	if _, gap := upTo(t, events, now); !gap {
		t.Error("got no gap after a compaction with a missed change")
	}
	d := put("d", 0)
	if got, gap := upTo(t, events, d); gap || len(got) != 1 {
		t.Errorf("after the gap: got %+v, gap %v, want one change and no gap", got, gap)
	}
}

func TestSlowReaderGetsLatestSessionOfEachClient(t *testing.T) {
	var g sessionEvents
	for rev := range int64(10) {
		g.add(SessionEvents{Revision: rev, Changes: []KeyedSession{
			{Key: client("a"), Revision: rev}, {Key: client(fmt.Sprint(rev)), Revision: rev},
		}})
	}
	e := g.take()
	if e.Revision != 9 || len(e.Changes) != 11 || e.Changes[0].Revision != 9 || e.Gap {
		t.Errorf("got %+v, want the latest change of each of 11 clients", e)
	}
	if e := g.take(); len(e.Changes) > 0 {
		t.Errorf("got %+v again, want no changes", e)
	}
}

func TestReaderThatIsTooSlowGetsGap(t *testing.T) {
	var g sessionEvents
	for i := range maxWaiting + 1 {
		g.add(SessionEvents{Revision: int64(i), Changes: []KeyedSession{{Key: numbered(i)}}})
	}
	if e := g.take(); !e.Gap || len(e.Changes) != 1 || e.Revision != maxWaiting {
		t.Errorf("got %d changes up to revision %d, gap %v; want only the last change, after a gap", len(e.Changes), e.Revision, e.Gap)
	}
}
