package failover

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestOnlyUrgentChangesOfStatusAreWrittenAtOnce(t *testing.T) {
	lastWriteAt := time.Unix(1000, 0)
	severing := func(moved, pace int32) v1alpha1.FailoverStatus {
		return v1alpha1.FailoverStatus{Moved: moved, Sever: &v1alpha1.SeverOrder{ClientsPerSecond: pace}}
	}
	for _, c := range []struct {
		name   string
		status v1alpha1.FailoverStatus
		atOnce bool
	}{
		{"more clients have moved", severing(20, 500), false},
		{"the severer may go faster", severing(10, 550), false},
		{"the severer must slow down", severing(10, 250), true},
		{"the severer must stop", v1alpha1.FailoverStatus{Moved: 10}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := failoverRunState{writtenStatus: severing(10, 500), lastStatusWriteAt: lastWriteAt, status: c.status}
			write, writeAt := l.statusWriteEffect(&v1alpha1.Failover{}, lastWriteAt.Add(time.Millisecond))
			if atOnce := write != nil; atOnce != c.atOnce {
				t.Fatalf("written at once: %t, want %t", atOnce, c.atOnce)
			}
			if c.atOnce {
				return
			}
			if write, _ = l.statusWriteEffect(&v1alpha1.Failover{}, writeAt); write == nil || writeAt.Sub(lastWriteAt) != time.Second {
				t.Errorf("written after %v: %t, want that after a second", writeAt.Sub(lastWriteAt), write != nil)
			}
		})
	}
}
