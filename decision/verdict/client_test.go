package verdict_test

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// An orphan only becomes Offline a whole lease after the last of these: the failure of its server, the end of that
// server's Failover, and the time when failover resumed.
func TestClientIsOfflineOnlyAfterFullLease(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		at := func(label string) time.Time {
			if rapid.Bool().Draw(t, label+"Never") {
				return time.Time{}
			}
			return epoch.Add(time.Duration(rapid.IntRange(-60, 60).Draw(t, label)) * time.Second)
		}
		p := verdict.ClientPolicy{
			MissesUntilOffline: rapid.IntRange(0, 3).Draw(t, "offline"),
			GracePeriod:        time.Duration(rapid.IntRange(0, 10).Draw(t, "grace")) * time.Second,
		}
		o := verdict.Orphan{
			HeartbeatInterval: time.Duration(rapid.IntRange(0, 20).Draw(t, "interval")) * time.Second,
			ServerFailedAt:    epoch, InFailover: drawRareBool(t, "failover"), FailoverEndedAt: at("ended"),
		}
		brake := verdict.Brake{FailoverStopped: drawRareBool(t, "frozen"), ChangedAt: at("thawed")}
		offlineAt := p.OfflineAt(o, brake)

		if mustWait := brake.FailoverStopped || o.InFailover || o.HeartbeatInterval == 0; offlineAt.IsZero() != mustWait {
			t.Fatalf("got Offline at %v, want a time unless failover is stopped, the client is moving, or it has no interval", offlineAt)
		}
		lease := time.Duration(max(p.MissesUntilOffline, 1))*o.HeartbeatInterval*3/2 + p.GracePeriod
		for _, start := range []time.Time{o.ServerFailedAt, o.FailoverEndedAt, brake.ChangedAt} {
			if !offlineAt.IsZero() && offlineAt.Sub(start) < lease {
				t.Fatalf("got Offline %v after %v, want at least the lease of %v", offlineAt.Sub(start), start, lease)
			}
		}
	})
}
