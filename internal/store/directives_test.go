package store

import (
	"testing"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestAnUpdateOnlyReplacesTheDirectiveOfItsFailover(t *testing.T) {
	t.Parallel()
	s := openStore(t, storetest.Start(t).Endpoints())
	leader := must(s.Campaign(s.ctx, "a"))(t)
	rateAfterUpdate := func(failover string, rate float64) float64 {
		t.Helper()
		if err := leader.UpdateDirective(s.ctx, serverA, record.Directive{Failover: failover, ClientsPerSecond: rate}); err != nil {
			t.Fatal(err)
		}
		stored, _, err := s.GetDirective(s.ctx, serverA)
		if err != nil {
			t.Fatal(err)
		}
		return stored.ClientsPerSecond
	}
	if got := rateAfterUpdate("ns/drain", 1); got != 0 {
		t.Errorf("an update has created a directive with the rate %v", got)
	}
	if err := leader.PutDirective(s.ctx, serverA, record.Directive{Failover: "ns/drain", ClientsPerSecond: 2}); err != nil {
		t.Fatal(err)
	}
	if got := rateAfterUpdate("ns/other", 3); got != 2 {
		t.Errorf("another Failover has changed the rate to %v", got)
	}
	if got := rateAfterUpdate("ns/drain", 4); got != 4 {
		t.Errorf("got the rate %v after its own update, want 4", got)
	}
}
