package verdict_test

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// A client only becomes Offline a whole lease after the last of these: its last heartbeat, the failure of
// its server, the end of that server's Failover, and the time when failover resumed.
func TestClientIsOfflineOnlyAfterFullLease(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		at := func(label string) time.Time {
			if rapid.Bool().Draw(t, label+"Never") {
				return time.Time{}
			}
			return epoch.Add(time.Duration(rapid.IntRange(-60, 60).Draw(t, label)) * time.Second)
		}
		p := verdict.ClientPolicy{
			MissesUntilLate: rapid.IntRange(0, 3).Draw(t, "late"), MissesUntilOffline: rapid.IntRange(0, 3).Draw(t, "offline"),
			GracePeriod: time.Duration(rapid.IntRange(0, 10).Draw(t, "grace")) * time.Second,
		}
		s := verdict.ClientEvidence{
			LastHeartbeatAt:   epoch.Add(-time.Duration(rapid.IntRange(0, 60).Draw(t, "beat")) * time.Second),
			HeartbeatInterval: time.Duration(rapid.IntRange(0, 20).Draw(t, "interval")) * time.Second,
			ClosedGracefully:  drawRareBool(t, "goodbye"), ServerFailedAt: at("lost"), InFailover: drawRareBool(t, "failover"), FailoverEndedAt: at("ended"),
		}
		brake := verdict.Brake{FailoverStopped: drawRareBool(t, "frozen"), ChangedAt: at("thawed")}
		now := epoch
		v, next := verdict.JudgeClient(now, p, s, brake)

		if v.State == verdict.Offline && !s.ClosedGracefully {
			fair := []time.Time{s.LastHeartbeatAt}
			if !s.ServerFailedAt.IsZero() {
				fair = []time.Time{s.ServerFailedAt, s.FailoverEndedAt, brake.ChangedAt}
				if brake.FailoverStopped || s.InFailover {
					t.Fatalf("got Offline while failover is stopped, or the client is moving: %+v", v)
				}
			}
			for _, f := range fair {
				if now.Sub(f) < p.LeaseDuration(s.HeartbeatInterval) {
					t.Fatalf("got Offline %v after %v, want at least the lease of %v", now.Sub(f), f, p.LeaseDuration(s.HeartbeatInterval))
				}
			}
		}
		if next.IsZero() {
			if later, _ := verdict.JudgeClient(now.Add(24*time.Hour), p, s, brake); later.State != v.State {
				t.Fatalf("%s becomes %s within a day, but RecheckAt is zero", v.State, later.State)
			}
			return
		}
		if !next.After(now) {
			t.Fatalf("RecheckAt is %v, want later than now, %v", next, now)
		}
		if before, _ := verdict.JudgeClient(next.Add(-1), p, s, brake); before.State != v.State {
			t.Fatalf("%s becomes %s before RecheckAt", v.State, before.State)
		}
		if after, _ := verdict.JudgeClient(next, p, s, brake); after.State == v.State {
			t.Fatalf("the state is still %s at RecheckAt", v.State)
		}
	})
}
