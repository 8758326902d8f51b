package evidence

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// A kubelet renews its Lease every 10 s, by the clock of another machine.
func TestLeaseRenewalShowsIfNodeIsAlive(t *testing.T) {
	began := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	at := func(s int) time.Time { return began.Add(time.Duration(s) * time.Second) }
	b := New()
	read := func(node string, from, to, off int) {
		for s := from; s <= to; s += 2 {
			b.UpdateLease(KubeletLease{Node: node, RenewTime: at(min(s, off) / 10 * 10).Add(-time.Hour), Duration: 40 * time.Second, ReadStartedAt: at(s)})
		}
	}
	says := func(node string, s int) string { w, _ := b.KubeletReport(at(s), node); return w.State }

	read("a", 2, 8, 1000)
	read("b", 2, 8, 5)
	if says("a", 8) != "" {
		t.Error("a Lease counts before it was renewed after the first read")
	}
	read("a", 10, 16, 1000)
	read("b", 10, 16, 5)
	if w, _ := b.KubeletReport(at(16), "a"); w.State != verdict.SignalAlive || !w.FirstSeenAt.After(began) {
		t.Errorf("after a renewed its Lease: got %+v, want SaysLives", w)
	}
	if says("b", 16) != "" {
		t.Errorf("got %q for b before its Lease has expired, want nothing", says("b", 16))
	}
	read("a", 18, 46, 1000)
	read("b", 18, 46, 5)
	if says("b", 46) != verdict.SignalGone || says("a", 46) != verdict.SignalAlive {
		t.Errorf("after 46 s: got %q for a and %q for b, want SaysLives and SaysGone", says("a", 46), says("b", 46))
	}
	if says("a", 70) != "" || says("b", 70) != "" {
		t.Error("an old read still counts")
	}
	// The controller reads the Lease again after a long break. A renewal during the break doesn't
	// prove that the node is alive now.
	read("a", 102, 106, 1000)
	if says("a", 106) != "" {
		t.Error("a renewal from before the new failure counts")
	}
}
