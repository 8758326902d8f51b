package transport

import (
	"net/netip"
	"testing"

	"github.com/rollcall-dev/rollcall/server/session"
)

func TestResetConnectionIsNotCounted(t *testing.T) {
	l := New(testConfig(session.NewClock(nil)))
	l.limits.maxPerAddress = 1
	for _, o := range []Options{{Connections: 1}, {Proxied: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}} {
		at := &tcpListener{Listeners: l, options: o}
		if e, ok := at.admit(netip.AddrPort{}); e != nil || ok || at.openCount.Load() != 0 || l.Connections() != 0 || l.Addresses() != 0 {
			t.Errorf("%+v: admitted %v, with %d connections from %d addresses counted; want false and none", o, ok, l.Connections(), l.Addresses())
		}
	}
}
