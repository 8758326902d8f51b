package failover

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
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

func TestANewPaceDoesNotCancelTheWriteOfAnOrder(t *testing.T) {
	for name, c := range map[string]struct {
		pending   Step
		wantWrite bool
	}{
		"a new pace":        {Step{PutDirective: &record.Directive{}, OnlyRateOrTargetsChanged: true}, true},
		"the Failover ends": {Step{DeleteDirective: true}, false},
	} {
		fo, tracker := &v1alpha1.Failover{Namespace: "im", Name: "fo"}, New(v1alpha1.Installation{}, nil)
		tracker.Put(start, fo)
		run := &tracker.entries[cluster.KeyOf(fo)].runState
		run.leaderTerm, run.status.Sever = 1, &v1alpha1.SeverOrder{ClientsPerSecond: 500}
		write, _ := run.statusWriteEffect(fo, start)
		run.pendingStep, run.stepPendingSince = &c.pending, start

		effects, _ := tracker.Step(fo, 1, StepInput{Now: start})
		if got := slices.ContainsFunc(effects, func(e effect.Effect) bool { return reflect.DeepEqual(e, *write) }); got != c.wantWrite {
			t.Errorf("%s: the write goes on: %t, want %t", name, got, c.wantWrite)
		}
	}
}
