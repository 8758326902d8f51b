package sever

import (
	"net/netip"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/handover"
)

func TestAClientThatComesBackAfterItsReset(t *testing.T) {
	const always = 100
	for name, c := range map[string]struct {
		closeAfter time.Duration
		// The client reaches the pod again that many times, each time some seconds after its reset.
		returns, seconds int
		keepsPort        bool
		wantResets       int
	}{
		"through a slow proxy gets another":                     {closeAfter: 3 * time.Second, returns: 1, wantResets: 2},
		"again and again gets only one more":                    {closeAfter: 3 * time.Second, returns: always, wantResets: 2},
		"from a new port gets none once proxies have followed":  {closeAfter: 10 * time.Second, returns: always, wantResets: 1},
		"through its old conntrack entry gets another":          {closeAfter: 20 * time.Second, returns: 1, seconds: 9, keepsPort: true, wantResets: 2},
		"from its old port gets none once that entry has ended": {closeAfter: 20 * time.Second, returns: 1, seconds: 15, keepsPort: true, wantResets: 1},
		"from a fixed port gets only a few":                     {closeAfter: 20 * time.Second, returns: always, keepsPort: true, wantResets: 4},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFollowFixture(t, handover.Other)
			f.Presence.Spec.Servers.FollowEndpoints.CloseAfter.Duration, f.clients = c.closeAfter, f.clients[:1]
			conn, returns := f.clients[0], 0
			f.leave()
			for range 60 {
				if f.pass(1); f.closedCount() == returns || returns == c.returns {
					continue
				}
				f.pass(c.seconds)
				returns++
				conn.Cookie++
				if !c.keepsPort {
					conn.Remote = netip.AddrPortFrom(conn.Remote.Addr(), conn.Remote.Port()+1)
				}
				f.clients = append(f.clients, conn)
			}
			if f.expect(0, 0, c.wantResets); f.follower.nextStepIn(f.now) != untilWoken {
				t.Error("the follower still scans")
			}
		})
	}
}
