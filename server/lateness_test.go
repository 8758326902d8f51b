package server

import (
	"log/slog"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
)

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
		{name: "a late server that is drained excuses nothing", servers: map[string]record.Server{"im/drained": {Incarnation: "drained.1", QueueDelayMillis: 512}}},
		{name: "this server's own record excuses nothing", servers: map[string]record.Server{"im/self": {Incarnation: "self.1", QueueDelayMillis: 512}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := &Server{log: slog.New(slog.DiscardHandler), clock: session.NewClock(nil), listeners: transport.New(transport.Config{})}
			s.serverDirectory.localServerName = "im/self"
			s.serverDirectory.updateServers(record.WatchUpdate[string, record.Server]{Put: c.servers})
			s.serverDirectory.updateDirectives(record.WatchUpdate[string, record.Directive]{Put: map[string]record.Directive{"im/drained": {Drain: true, Incarnation: "drained.1"}}})
			s.responseTimes.Observe(c.responseTime)
			if got := s.excusesAt(now, newLatenessTracker(0, now-c.sinceLastTick)); got != c.want {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}
