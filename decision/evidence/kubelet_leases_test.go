package evidence

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// A kubelet renews its Lease every 10 s, by the clock of another machine.
func TestLeaseRenewalShowsIfNodeIsAlive(t *testing.T) {
	began := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	at := func(s int) time.Time { return began.Add(time.Duration(s) * time.Second) }
	b := New()
	pollLease := func(node string, from, to, stopsAt int) {
		for s := from; s <= to; s += 2 {
			b.UpdateKubeletLease(KubeletLease{Node: node, RenewTime: at(min(s, stopsAt) / 10 * 10).Add(-time.Hour), Duration: 40 * time.Second, ReadStartedAt: at(s)})
		}
	}
	reportedState := func(node string, s int) string { w, _ := b.KubeletReport(at(s), node); return w.State }

	pollLease("a", 2, 8, 1000)
	pollLease("b", 2, 8, 5)
	if reportedState("a", 8) != "" {
		t.Error("a Lease counts before it was renewed after the first read")
	}
	pollLease("a", 10, 16, 1000)
	pollLease("b", 10, 16, 5)
	if w, _ := b.KubeletReport(at(16), "a"); w.State != verdict.SignalAlive || !w.FirstSeenAt.After(began) {
		t.Errorf("after a renewed its Lease: got %+v, want SaysLives", w)
	}
	if reportedState("b", 16) != "" {
		t.Errorf("got %q for b before its Lease has expired, want nothing", reportedState("b", 16))
	}
	pollLease("a", 18, 46, 1000)
	pollLease("b", 18, 46, 5)
	if reportedState("b", 46) != verdict.SignalGone || reportedState("a", 46) != verdict.SignalAlive {
		t.Errorf("after 46 s: got %q for a and %q for b, want SaysLives and SaysGone", reportedState("a", 46), reportedState("b", 46))
	}
	if reportedState("a", 70) != "" || reportedState("b", 70) != "" {
		t.Error("an old read still counts")
	}
	// The controller reads the Lease again after a long break. A renewal during the break doesn't
	// prove that the node is alive now.
	pollLease("a", 102, 106, 1000)
	if reportedState("a", 106) != "" {
		t.Error("a renewal from before the new failure counts")
	}
}
