package transport

import (
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/server/refusals"
)

// abortLog records the names of aborted connections.
type abortLog struct{ names []string }

type fakeConn struct {
	name    string
	aborted *abortLog
}

func (f *fakeConn) Finish() {}
func (f *fakeConn) Abort()  { f.aborted.names = append(f.aborted.names, f.name) }

func newTestPendingConns() *pendingConns {
	return &pendingConns{refusals: refusals.New(slog.New(slog.DiscardHandler), nil)}
}

// fillPendingConns adds as many connections as possible. Their addresses take turns.
func fillPendingConns(t *testing.T, p *pendingConns, addresses ...string) (*abortLog, []*fakeConn) {
	t.Helper()
	d, all := &abortLog{}, []*fakeConn(nil)
	for i := range maxPendingConns {
		c := &fakeConn{fmt.Sprintf("%s:%d", addresses[i%len(addresses)], i+1), d}
		if !p.add(c, netip.MustParseAddrPort(c.name)) {
			t.Fatalf("there is no room for %s", c.name)
		}
		all = append(all, c)
	}
	return d, all
}

func TestFullPendingListDropsOldestOfBusiestAddress(t *testing.T) {
	for _, c := range []struct {
		name      string
		addresses []string
		want      string
	}{
		{"all connections are from one address", []string{"192.0.2.1"}, "192.0.2.1:1 192.0.2.1:2"},
		{"one address has the most connections", []string{"192.0.2.7", "192.0.2.1", "192.0.2.1"}, "192.0.2.1:2 192.0.2.1:3"},
		{"two addresses have equally many connections", []string{"192.0.2.1", "192.0.2.2"}, "192.0.2.1:1 192.0.2.2:2"},
		{"an IPv6 network counts as one address", []string{"192.0.2.7", "[2001:db8::1]", "[2001:db8::2]"}, "[2001:db8::1]:2 [2001:db8::2]:3"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newTestPendingConns()
			d, _ := fillPendingConns(t, p, c.addresses...)
			for i := range 2 {
				if !p.add(&fakeConn{fmt.Sprint("new ", i), d}, netip.MustParseAddrPort("198.51.100.1:1")) {
					t.Fatal("there is no room for a new connection")
				}
			}
			if got := strings.Join(d.names, " "); got != c.want {
				t.Errorf("closed %s, want %s", got, c.want)
			}
			if len(p.conns) != maxPendingConns {
				t.Errorf("%d connections are pending", len(p.conns))
			}
		})
	}
}

func TestConnectionIsNotDroppedDuringConnectCheck(t *testing.T) {
	p := newTestPendingConns()
	d, all := fillPendingConns(t, p, "192.0.2.1")
	for _, c := range all {
		p.protectFromEviction(c)
	}
	if p.add(&fakeConn{"new", d}, netip.MustParseAddrPort("192.0.2.2:1")) || len(d.names) != 0 {
		t.Errorf("a connection beyond the limit was accepted, or closed others: %v", d.names)
	}
	if got := p.connectTimeout(); got >= ConnectWithin || got < time.Second {
		t.Errorf("a new connection may take %v for its first packet, want at least 1 s, and less than usual", got)
	}
	for _, c := range all {
		p.remove(c)
		p.remove(c)
	}
	if len(p.conns) != 0 || len(p.silentGroupsBySize) != 0 || len(p.groupsByAddress) != 0 || p.connectTimeout() != ConnectWithin {
		t.Errorf("%d connections are pending at the end", len(p.conns))
	}
}
