package server

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/server/session"
)

func TestTCPKeepAliveEndsIfClientFollowsServerKeepAlive(t *testing.T) {
	for _, c := range []struct {
		name    string
		pings   []int // seconds after CONNECT
		follows bool
	}{
		{"at the server's interval", []int{10}, true},
		{"more often than the server's interval", []int{3, 6, 9}, true},
		{"at once, then at its own interval", []int{0, 60, 120, 180}, false},
		{"at its own interval first, then at the server's", []int{60, 70}, true},
		{"never", nil, false},
	} {
		l := tcpKeepAliveTracker{grantedIntervalTicks: 100, pingingRegularlySince: 5, lastPingAt: 5}
		follows := false
		for _, at := range c.pings {
			follows = l.notePacket(5+session.Tick(10*at), true)
		}
		if follows != c.follows {
			t.Errorf("%s: follows the server's interval %v, want %v", c.name, follows, c.follows)
		}
	}
}

func TestConnectionKeepsSessionForClientsOwnKeepAlive(t *testing.T) {
	second := session.Ticks(time.Second)
	for _, c := range []struct {
		name                             string
		granted, clientKeepAlive, silent session.Tick
		want                             bool
	}{
		{"a client without a keep-alive", 10 * second, 0, 1000 * second, true},
		{"a longer keep-alive, and half of it has passed", 10 * second, 60 * second, 30 * second, true},
		{"a longer keep-alive, and the lease hasn't ended", 10 * second, 60 * second, 76 * second, false},
		{"a keep-alive that is shorter than connections are probed", 3 * second, 2 * second, second, false},
	} {
		if got := (&tcpKeepAliveTracker{grantedIntervalTicks: c.granted, clientKeepAlive: c.clientKeepAlive}).mayExtendLease(c.silent); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}
