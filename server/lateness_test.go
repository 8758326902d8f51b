package server

import (
	"log/slog"
	"strconv"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// serverThatKnows returns a Server named im/self that isn't running, and has read the given records.
func serverThatKnows(servers map[string]record.Server) *Server {
	s := &Server{log: slog.New(slog.DiscardHandler), clock: session.NewClock(nil), listeners: transport.New(transport.Config{})}
	s.serverDirectory.localServerName = "im/self"
	s.serverDirectory.updateServers(record.WatchUpdate[string, record.Server]{Put: servers})
	return s
}

func TestLateServersExcuseSilentClients(t *testing.T) {
	const now session.Tick = 1000
	for _, c := range []struct {
		name          string
		sinceLastTick session.Tick
		responseTime  time.Duration
		servers       map[string]record.Server
		want          session.Excuses
	}{
		{name: "small delays excuse nothing", sinceLastTick: 4, responseTime: 400 * time.Millisecond, servers: map[string]record.Server{"im/other": {Incarnation: "other.1", QueueDelayMillis: 256}}},
		{name: "this server answers late", responseTime: 500 * time.Millisecond, want: session.Excuses{LateUntil: now}},
		{name: "this server had no processor for less than a gap", sinceLastTick: 7, want: session.Excuses{LateUntil: now}},
		{name: "another server answers late", servers: map[string]record.Server{"im/other": {Incarnation: "other.1", QueueDelayMillis: 512}}, want: session.Excuses{OthersLateUntil: now}},
		{name: "another server can't record its clients", servers: map[string]record.Server{"im/other": {Incarnation: "other.1", CatchingUpWithEtcd: true}}, want: session.Excuses{OthersLateUntil: now}},
		{name: "new clients wait at another server", servers: map[string]record.Server{"im/other": {Incarnation: "other.1", NewClientsWait: true}}, want: session.Excuses{OthersLateUntil: now}},
		{name: "a late server that is drained excuses nothing", servers: map[string]record.Server{"im/drained": {Incarnation: "drained.1", QueueDelayMillis: 512}}},
		{name: "this server's own record excuses nothing", servers: map[string]record.Server{"im/self": {Incarnation: "self.1", QueueDelayMillis: 512}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := serverThatKnows(c.servers)
			s.serverDirectory.updateDirectives(record.WatchUpdate[string, record.Directive]{Put: map[string]record.Directive{"im/drained": {Drain: true, Incarnation: "drained.1"}}})
			s.responseTimes.Observe(c.responseTime)
			if got := s.excusesAt(now, newLatenessTracker(0, now-c.sinceLastTick)); got != c.want {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
			if s.recentMoves.lateAt != c.want.LateUntil {
				t.Errorf("recentMoves has the server as late at %d, want %d", s.recentMoves.lateAt, c.want.LateUntil)
			}
		})
	}
}

// The number of silent clients is no excuse, because they may all have died with their network or their program.
func TestMostClientsVanishTogether(t *testing.T) {
	const (
		clients, survivors              = 100, 10
		lease                           = 10 * time.Second
		start              session.Tick = 1000
	)
	for _, c := range []struct {
		name  string
		other record.Server
		want  time.Duration
	}{
		{"they go offline after their lease if all servers are healthy", record.Server{Incarnation: "other.1"}, lease},
		{"they get more time while handshakes wait at another server", record.Server{Incarnation: "other.1", NewClientsWait: true}, lease + session.MaxPostponement},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, table := serverThatKnows(map[string]record.Server{"im/other": c.other}), session.NewTable[clientPeer]()
			connect := func(i int, now session.Tick) {
				link := &clientPeer{}
				a, err := table.Attach(session.Arrival[clientPeer]{
					Class: table.Class("im", "phone", false), Client: strconv.Itoa(i), Link: link, Now: now, Lease: session.Lease{Late: lease / 2, Offline: lease}, Excusable: true,
				})
				if err != nil {
					t.Fatal(err)
				}
				if i >= survivors {
					table.Release(a.Session, link)
				}
			}
			for i := range clients {
				connect(i, start)
			}
			now, lateness := start, newLatenessTracker(0, start)
			var expired []session.View[clientPeer]
			for len(expired) == 0 && now < start+session.Ticks(2*c.want) {
				now++
				for i := range survivors {
					connect(i, now)
				}
				expired = table.ExpireSilent(now, s.excusesAt(now, lateness), nil)
			}
			if after := time.Duration(now-start) * session.TickLength; len(expired) != clients-survivors || after != c.want+session.TickLength {
				t.Errorf("%d sessions ended after %v, want %d, a tick after %v", len(expired), after, clients-survivors, c.want)
			}
		})
	}
}
