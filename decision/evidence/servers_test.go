package evidence

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// fakeClock is a time that the test moves.
type fakeClock struct{ now time.Time }

func (c *fakeClock) advance(d time.Duration) { c.now = c.now.Add(d) }

func newTestCache() (*Cache, *fakeClock) {
	c := &fakeClock{now: time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)}
	return New(), c
}

func serverRecord(incarnation string, sessions int, takeovers map[string]record.TakeoverCounts) record.Server {
	return record.Server{Incarnation: incarnation, Sessions: map[string]int{"im/apps": sessions}, Takeovers: takeovers}
}

func updateServers(b *Cache, c *fakeClock, servers map[string]record.Server, deleted ...string) {
	b.UpdateServers(c.now, record.WatchUpdate[string, record.Server]{Put: servers, Deleted: deleted})
}

func TestBaselineIsFromLastTimeServerWasHealthy(t *testing.T) {
	b, c := newTestCache()
	b.UpdateServers(c.now, record.WatchUpdate[string, record.Server]{Reset: true, Put: map[string]record.Server{
		"im/a": serverRecord("a1", 100, nil), "im/b": serverRecord("b1", 50, map[string]record.TakeoverCounts{"a1": {Redirected: 4}}),
	}})
	check := func(name string, clients, taken, left int) {
		t.Helper()
		s := b.Server(c.now, "im/a")
		if s.ClientsWhenLastHealthy.ClientCount != clients || s.ClientsWhenLastHealthy.TakenOverClients.Total() != taken || s.TakeoversSinceRecordWrite != left {
			t.Errorf("%s: got %d clients, %d taken over and %d left, want %d, %d and %d", name,
				s.ClientsWhenLastHealthy.ClientCount, s.ClientsWhenLastHealthy.TakenOverClients.Total(), s.TakeoversSinceRecordWrite, clients, taken, left)
		}
	}
	b.UpdateClientBaseline(c.now, "im/a")
	check("changes before the first snapshot don't count", 100, 4, 0)

	updateServers(b, c, map[string]record.Server{"im/b": serverRecord("b1", 53, map[string]record.TakeoverCounts{"a1": {Redirected: 4, TimedOut: 3}})})
	b.UpdateClientBaseline(c.now, "im/a")
	check("a client that left counts until the server's record is written again", 100, 4, 3)
	c.advance(minTakeoverAgeForBaseline)
	b.UpdateClientBaseline(c.now, "im/a")
	check("a client that left no longer counts if no others follow", 100, 7, 3)

	updateServers(b, c, map[string]record.Server{"im/a": serverRecord("a1", 97, nil)})
	b.UpdateClientBaseline(c.now, "im/a")
	check("clients that left no longer count after the server has written its record", 97, 7, 0)

	// From here on, the server isn't healthy, so the test doesn't call UpdateClientBaseline.
	updateServers(b, c, map[string]record.Server{"im/b": serverRecord("b1", 60, map[string]record.TakeoverCounts{"a1": {Redirected: 4, TimedOut: 10}})})
	c.advance(time.Minute)
	updateServers(b, c, map[string]record.Server{"im/b": serverRecord("b2", 1, map[string]record.TakeoverCounts{"a1": {TimedOut: 1}})}, "im/a")
	check("clients that left still count after the server that took them over restarts", 97, 7, 8)
	if s := b.Server(c.now, "im/a"); s.LeaseState() != verdict.LeaseGone || s.Record.TotalSessions() != 97 {
		t.Errorf("a server without a record: got %+v, want its last record and LeaseGone", s)
	}
}

func TestLeftLateCountsOnlyRecentClients(t *testing.T) {
	b, c := newTestCache()
	b.UpdateServers(c.now, record.WatchUpdate[string, record.Server]{Reset: true, Put: map[string]record.Server{
		"im/a": serverRecord("a1", 100, nil), "im/b": serverRecord("b1", 0, map[string]record.TakeoverCounts{"a1": {TimedOut: 9}}),
	}})
	wantLeftLate := func(want int) {
		t.Helper()
		if got := b.Server(c.now, "im/a").ClientsLeftOnTimeout; got != want {
			t.Errorf("%d clients left because of late answers, want %d", got, want)
		}
	}
	wantLeftLate(0)
	updateServers(b, c, map[string]record.Server{"im/b": serverRecord("b1", 2, map[string]record.TakeoverCounts{"a1": {TimedOut: 11, Redirected: 5}})})
	wantLeftLate(2)
	c.advance(RecentTakeoverWindow / 2)
	updateServers(b, c, map[string]record.Server{"im/b": serverRecord("b1", 3, map[string]record.TakeoverCounts{"a1": {TimedOut: 12, Redirected: 5}})})
	wantLeftLate(3)
	c.advance(RecentTakeoverWindow/2 + time.Millisecond)
	wantLeftLate(1)
	c.advance(RecentTakeoverWindow)
	wantLeftLate(0)
}

func TestObserverIsOfflineIfAllItsServersAreLost(t *testing.T) {
	b, c := newTestCache()
	b.UpdateServers(c.now, record.WatchUpdate[string, record.Server]{Reset: true, Put: map[string]record.Server{
		"im/a": serverRecord("a1", 1, nil), "im/b": serverRecord("b1", 1, nil),
	}})
	b.UpdateAgentSessions(c.now, record.WatchUpdate[record.SessionKey, record.Session]{Reset: true, Put: map[record.SessionKey]record.Session{
		{Client: "n1:0"}: {Server: "im/a", Incarnation: "a1"}, {Client: "n1:1"}: {Server: "im/b", Incarnation: "b1"},
	}})
	b.UpdateObservations(c.now, record.WatchUpdate[record.ObservationKey, record.Observation]{Reset: true, Put: map[record.ObservationKey]record.Observation{
		{Pod: "im/c", Observer: "n1"}: {Observation: wire.Observation{Result: wire.ProbeOK}},
	}})
	wantOnline := func(name string, want bool) {
		t.Helper()
		if o := b.Observations(c.now, "im/c", []verdict.Observer{{Name: "n1"}}, assumeServerNotFailing); o[0].ObserverOnline != want {
			t.Errorf("%s: got online %v", name, o[0].ObserverOnline)
		}
	}
	wantOnline("both of the agent's servers are live", true)
	updateServers(b, c, nil, "im/a")
	c.advance(time.Minute)
	wantOnline("one of the agent's servers is live", true)
	updateServers(b, c, map[string]record.Server{"im/b": serverRecord("b2", 0, nil)})
	wantOnline("the other server has just restarted", true)
	c.advance(agentReconnectGrace)
	wantOnline("the agent hasn't reconnected after that", false)
	b.UpdateAgentSessions(c.now, record.WatchUpdate[record.SessionKey, record.Session]{Put: map[record.SessionKey]record.Session{
		{Client: "n1:1"}: {Server: "im/b", Incarnation: "b2"},
	}})
	wantOnline("the agent has reconnected", true)
	b.UpdateAgentSessions(c.now, record.WatchUpdate[record.SessionKey, record.Session]{Put: map[record.SessionKey]record.Session{
		{Client: "n1:1"}: {Server: "im/d", Incarnation: "d1"},
	}})
	wantOnline("the agent is on a server whose record may arrive soon", true)
	c.advance(agentReconnectGrace)
	wantOnline("the record of this server never arrived", false)
}

// If a zone fails, agents there would otherwise seem to report until the records of its servers expire.
func TestObserverIsOfflineIfOnlyFailingServersHaveItsSession(t *testing.T) {
	b, c := newTestCache()
	b.UpdateServers(c.now, record.WatchUpdate[string, record.Server]{Reset: true, Put: map[string]record.Server{"im/a": serverRecord("1", 1, nil), "im/b": serverRecord("1", 1, nil)}})
	online, left := record.Session{Server: "im/b", Incarnation: "1"}, record.Session{Server: "im/b", Incarnation: "1", Offline: true, Since: 9, LastSeen: 9}
	silent := left
	silent.LastSeen = 7
	for _, tc := range []struct {
		what         string
		fails        bool           // what the ServerFailingFunc returns for im/a
		otherSession record.Session // the agent's session on im/b
		wantOnline   bool
	}{
		{"the other server has a session, too", true, online, true},
		{"the other server says that the agent left", true, left, true},
		{"the other server says that the agent is silent", true, silent, false},
		{"the same, but this server works, or only the agent says that it doesn't", false, silent, true},
	} {
		b.UpdateAgentSessions(c.now, record.WatchUpdate[record.SessionKey, record.Session]{Put: map[record.SessionKey]record.Session{
			{Client: "n1:0"}: {Server: "im/a", Incarnation: "1"}, {Client: "n1:1"}: tc.otherSession,
		}})
		got := b.NodeReports(c.now, "n2", []verdict.Observer{{Name: "n1"}}, func(server, agent string) bool {
			return server == "im/a" && agent == "n1" && tc.fails
		})
		if online := len(got) == 0; online != tc.wantOnline { // only an offline observer gets an empty report
			t.Errorf("%s: got online %v", tc.what, online)
		}
	}
}

func TestSessionIsDesertedIfItsServerIsGone(t *testing.T) {
	b, c := newTestCache()
	serverOn := func(node string) record.Server { r := serverRecord("1", 1, nil); r.Node = node; return r }
	b.UpdateServers(c.now, record.WatchUpdate[string, record.Server]{Reset: true, Put: map[string]record.Server{"im/a": serverOn("n1"), "im/b": serverOn("n2")}})
	b.UpdateAgentSessions(c.now, record.WatchUpdate[record.SessionKey, record.Session]{Reset: true, Put: map[record.SessionKey]record.Session{
		{Client: "n1:0"}: {Server: "im/a", Incarnation: "1"}, {Client: "n3:0"}: {Server: "im/a", Incarnation: "1"},
	}})
	states := map[string]verdict.State{"im/a": verdict.Alive}
	expect := func(name string, wantSameNode, wantOtherNode bool) {
		t.Helper()
		for node, want := range map[string]bool{"n1": wantSameNode, "n3": wantOtherNode} {
			got := b.AgentSessions(c.now, node, func(server string) verdict.State { return states[server] })
			if len(got) != 1 || got[0].PresumedEnded != want {
				t.Errorf("%s: the session of %s is %+v, want deserted: %v", name, node, got, want)
			}
		}
	}
	expect("the server answers", false, false)
	states["im/a"] = verdict.Suspect
	expect("the server doesn't answer, and one agent runs on the same node", true, false)
	states["im/a"] = verdict.Dead
	updateServers(b, c, nil, "im/a")
	expect("the server's record has just expired", true, false)
	c.advance(agentReconnectGrace)
	expect("the agents had time to connect to another server", true, true)
	b.UpdateAgentSessions(c.now, record.WatchUpdate[record.SessionKey, record.Session]{Put: map[record.SessionKey]record.Session{
		{Client: "n1:0"}: {Server: "im/a", Incarnation: "1", Offline: true}, {Client: "n3:0"}: {Server: "im/b", Incarnation: "1"},
	}})
	states["im/b"] = verdict.Alive
	expect("one agent has connected to another server", true, false)
}

func TestKernelReportMustMatchNodeAndPod(t *testing.T) {
	b, c := newTestCache()
	b.UpdateServers(c.now, record.WatchUpdate[string, record.Server]{Reset: true, Put: map[string]record.Server{"im/a": serverRecord("a1", 1, nil)}})
	three := 3
	putReport := func(node, pod string, result wire.ProbeResult, connections *int) {
		b.UpdateObservations(c.now, record.WatchUpdate[record.ObservationKey, record.Observation]{Put: map[record.ObservationKey]record.Observation{
			{Pod: "shop/web-0", Observer: wire.KernelObserverName(node)}: {
				Observation: wire.Observation{Result: result, Incarnation: pod, Connections: connections, Detail: "why"}, ObserverBootTime: 1,
			},
		}})
	}
	if k := b.KernelReport(c.now, "shop/web-0", "n1", "u"); k.Result != "" || k.Connections >= 0 {
		t.Errorf("without a report: got %+v, want no band", k)
	}
	putReport("n1", "u", wire.ProbeInputUnread, &three)
	seen := c.now
	if k := b.KernelReport(c.now, "shop/web-0", "n1", "u"); k.Result != string(wire.ProbeInputUnread) || k.Connections != 3 || k.ObserverOnline || k.Detail != "why" || !k.ObserverStartedAt.Equal(seen) {
		t.Errorf("from a severer without a session: got %+v, want the report, offline", k)
	}
	b.UpdateAgentSessions(c.now, record.WatchUpdate[record.SessionKey, record.Session]{Reset: true, Put: map[record.SessionKey]record.Session{
		{Client: "kernel:n1:1"}: {Server: "im/a", Incarnation: "a1"},
	}})
	c.advance(time.Second)
	putReport("n1", "u", wire.ProbeInputUnread, nil)
	if k := b.KernelReport(c.now, "shop/web-0", "n1", "u"); !k.ObserverOnline || !k.FirstSeenAt.Equal(seen) || k.Connections >= 0 {
		t.Errorf("from a severer with a session, without a number of connections: got %+v, want it online", k)
	}
	for _, other := range [][3]string{{"shop/web-1", "n1", "u"}, {"shop/web-0", "n2", "u"}, {"shop/web-0", "n1", "v"}} {
		if k := b.KernelReport(c.now, other[0], other[1], other[2]); k.Result != "" {
			t.Errorf("another server, node or pod, %v: got %+v, want no report", other, k)
		}
	}
	if all := b.Observations(c.now, "shop/web-0", []verdict.Observer{{Name: "n1"}}, assumeServerNotFailing); len(all) != 0 {
		t.Errorf("a severer's report counts as an observation: %+v", all)
	}
}

func TestLoadAndWaitsOfTheKernelAreEvidence(t *testing.T) {
	b, c := newTestCache()
	b.UpdateObservations(c.now, record.WatchUpdate[record.ObservationKey, record.Observation]{Put: map[record.ObservationKey]record.Observation{
		{Pod: "shop/web-0", Observer: wire.KernelObserverName("n1")}: {Observation: wire.Observation{Result: wire.ProbeOK, Incarnation: "u", Load: 40, Connections: new(9), Waits: wire.ClientWaits{Unanswered: 4}}},
	}})
	if k := b.KernelReport(c.now, "shop/web-0", "n1", "u"); k.CPULoadPercent != 40 || k.Waits.Unanswered != 4 {
		t.Errorf("got %+v, want a load of 40 and 4 unanswered requests", k)
	}
}

func TestSeenIsTimeOfLastProbeResultChange(t *testing.T) {
	b, c := newTestCache()
	key := record.ObservationKey{Pod: "im/a", Observer: "n1"}
	bootTime := int64(1)
	putReport := func(result wire.ProbeResult, health int) {
		b.UpdateObservations(c.now, record.WatchUpdate[record.ObservationKey, record.Observation]{Put: map[record.ObservationKey]record.Observation{
			key: {Observation: wire.Observation{Result: result, Incarnation: "a1", Since: c.now.Add(-time.Hour)}, ObserverUnhealthyScore: health, ObserverBootTime: bootTime},
		}})
	}
	report := func() verdict.Observation {
		t.Helper()
		all := b.Observations(c.now, "im/a", []verdict.Observer{{Name: "n1"}, {Name: "n2"}}, assumeServerNotFailing)
		if len(all) != 1 {
			t.Fatalf("got %d observations, want only that of the agent that has reported", len(all))
		}
		return all[0]
	}
	putReport(wire.ProbeOK, 0)
	isInitialSync := c.now
	c.advance(time.Second)
	putReport(wire.ProbeOK, 0)
	if o := report(); !o.FirstSeenAt.Equal(isInitialSync) || !o.ObserverHealthy || o.ObserverOnline {
		t.Errorf("the same band again: got %+v, want the first time", o)
	}
	putReport(wire.ProbeHung, 2)
	b.UpdateAgentSessions(c.now, record.WatchUpdate[record.SessionKey, record.Session]{Put: map[record.SessionKey]record.Session{{Client: "n1:1"}: {}}})
	if o := report(); !o.FirstSeenAt.Equal(c.now) || o.ObserverHealthy || !o.ObserverOnline {
		t.Errorf("another band from an unhealthy agent that is online: got %+v", o)
	}
	bootTime = 2
	c.advance(time.Second)
	putReport(wire.ProbeHung, 0)
	restarted := c.now
	c.advance(time.Second)
	putReport(wire.ProbeSlow, 0)
	if o := report(); !o.ObserverStartedAt.Equal(restarted) {
		t.Errorf("an agent that was restarted at %v: got %+v", restarted, o)
	}
	b.UpdateObservations(c.now, record.WatchUpdate[record.ObservationKey, record.Observation]{Reset: true})
	if all := b.Observations(c.now, "im/a", []verdict.Observer{{Name: "n1"}}, assumeServerNotFailing); len(all) != 0 {
		t.Errorf("after an empty snapshot: got observations %v, want none", all)
	}
}
