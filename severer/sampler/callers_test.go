package sampler

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestOnlyAddressesInTheClusterAreCallers(t *testing.T) {
	for _, c := range []struct {
		client, own string
		want        bool
	}{
		{"10.1.2.3", "10.0.0.1", true},
		{"100.64.2.3", "10.0.0.1", true},
		{"240.11.2.3", "240.10.0.1", true},
		{"fd00::7", "fd00:1::1", true},
		{"2001:db8:1:2::7", "2001:db8:1:3::1", true},
		{"2001:db8:2::7", "2001:db8:1::1", false},
		{"203.0.113.7", "10.0.0.1", false},
		{"127.0.0.1", "127.0.0.1", false},
	} {
		if got := mayBePod(netip.MustParseAddr(c.client), netip.MustParseAddr(c.own)); got != c.want {
			t.Errorf("%s at %s: got %v", c.client, c.own, got)
		}
	}
}

func (l *callerList) scan(now time.Time, clients ...netip.Addr) []netip.Addr {
	l.startScan(now)
	for _, client := range clients {
		l.add(now, client, netip.MustParseAddr("10.0.0.1"))
	}
	return l.finishScan(wire.RequestCounts{})
}

func TestOnlyThePageRemembersACallerThatHasLeft(t *testing.T) {
	var l callerList
	now, a, b := time.Unix(1000, 0), netip.MustParseAddr("10.0.0.7"), netip.MustParseAddr("10.0.0.8")
	if l.scan(now, a, b, b); l.current != "10.0.0.8 10.0.0.7" {
		t.Errorf("got %q, want the caller with more connections first", l.current)
	}
	if recent := l.scan(now.Add(time.Second), a); l.current != "10.0.0.7" || len(recent) != 2 {
		t.Errorf("got %q and %v", l.current, recent)
	}
	if recent := l.scan(now.Add(callerMemory), a); len(recent) != 1 {
		t.Errorf("after a minute, got %v", recent)
	}
}

func TestManyCallersKeepToTheLimits(t *testing.T) {
	var (
		l       callerList
		clients []netip.Addr
	)
	for a := netip.MustParseAddr("10.100.100.100"); len(clients) < 5000; a = a.Next() {
		clients = append(clients, a)
	}
	recent, reported := l.scan(time.Unix(1000, 0), clients...), slices.Collect(l.current.All())
	if len(recent) != maxCallers || len(reported) < 30 || len(l.current) > 512 || reported[len(reported)-1] != clients[len(reported)-1].String() {
		t.Errorf("got %d recent callers, and %q", len(recent), l.current)
	}
}

func TestOnlyATroubledPodReportsManyCallers(t *testing.T) {
	p := newModelPod(kernelOnly)
	p.run(t, time.Minute, p.keepAlive(p.connect(10)))
	w := p.watcher
	if got := (*p.reported)[len(*p.reported)-1].Callers; got != "10.0.0.7" {
		t.Errorf("a pod with one caller reports %q", got)
	}
	var many []netip.Addr
	for a := netip.MustParseAddr("10.0.1.1"); len(many) <= fewCallers; a = a.Next() {
		many = append(many, a)
	}
	if w.callers.scan(p.now, many...); w.callersToReport() != "" {
		t.Errorf("a healthy pod reports %q", w.callersToReport())
	}
	if w.requests.reported.Times.Typical = time.Second; w.callersToReport() == "" {
		t.Error("a slow pod reports no callers")
	}
}
