package presence

import (
	"fmt"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestStatusSortsAdvisedIntervalsByNetwork(t *testing.T) {
	p := &assess.MemberGroup{Presence: &v1alpha1.Presence{}, MemberKind: v1alpha1.SubjectClients, AdvisedHeartbeatIntervals: map[string]time.Duration{
		"wifi": 10 * time.Minute, "cell": 270 * time.Second,
	}}
	s := BuildStatus(v1alpha1.PresenceStatus{}, resultIn(warmWorld()), p)
	if fmt.Sprint(s.AdvisedIntervals) != "[{cell {4m30s}} {wifi {10m0s}}]" {
		t.Errorf("got advised intervals %v", s.AdvisedIntervals)
	}
	if again := BuildStatus(s, resultIn(warmWorld()), p); fmt.Sprint(again.AdvisedIntervals) != fmt.Sprint(s.AdvisedIntervals) {
		t.Errorf("the second time: got advised intervals %v, want the same", again.AdvisedIntervals)
	}
	storeDown := warmWorld()
	storeDown.StoreUnavailableFor = verdict.StoreOutageLimit
	p.AdvisedHeartbeatIntervals = nil
	if status := BuildStatus(s, resultIn(storeDown), p); len(status.AdvisedIntervals) != 2 {
		t.Errorf("while etcd is away: got advised intervals %v, want the last ones", status.AdvisedIntervals)
	}
	p.AdvisedHeartbeatIntervals = map[string]time.Duration{}
	for i := range 2 * v1alpha1.MaxAdvised {
		p.AdvisedHeartbeatIntervals[fmt.Sprintf("n%03d", i)] = time.Minute
	}
	if s := BuildStatus(s, resultIn(warmWorld()), p); len(s.AdvisedIntervals) != v1alpha1.MaxAdvised {
		t.Errorf("got %d advised intervals, want MaxAdvised", len(s.AdvisedIntervals))
	}
}

func TestChangedAdviceIsWrittenWithDelay(t *testing.T) {
	old := v1alpha1.PresenceStatus{Subject: v1alpha1.SubjectClients}
	now := old
	now.AdvisedIntervals = heartbeatIntervalsForStatus(map[string]time.Duration{"cell": time.Minute})
	if after, unchanged := writeDelay(old, now); unchanged || after != slowStatusWriteInterval {
		t.Errorf("got due after %v, never %v; want lazily", after, unchanged)
	}
	if _, unchanged := writeDelay(now, now); !unchanged {
		t.Error("an unchanged status is written")
	}
}
