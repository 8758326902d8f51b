package failover

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

func TestFailoverPaceFollowsStateOfReceivers(t *testing.T) {
	fo := &v1alpha1.Failover{
		Namespace: "im", Name: "fo",
		Spec: v1alpha1.FailoverSpec{Presence: "servers", Server: "a", Incarnation: "now", Clients: 1000, Reason: v1alpha1.FailoverOverloaded},
	}
	receiver := func(name string) plan.PodState {
		return plan.PodState{Name: name, Address: name + ":1", Sessions: 100, AnswerTime: time.Millisecond, Verdict: verdict.Verdict{State: verdict.Alive}}
	}
	pods := []plan.PodState{{Name: "im/a", Sessions: 1000, OutOfService: true, Verdict: verdict.Verdict{State: verdict.Overloaded}}, receiver("im/b"), receiver("im/c")}
	f := StepInput{
		Now: start, FailoverMode: v1alpha1.ModeAutomatic, ClientsPerSecond: 400, PodState: verdict.Overloaded,
		Source: heartbeatServer(evidence.ServerInfo{RecordEverSeen: true, HasLiveRecord: true, Record: record.Server{
			Incarnation: "now", Sessions: map[string]int{"im/apps": 1000}, Drain: &record.DrainProgress{Failover: "im/fo"},
		}}),
		Receivers: ReceiverChoice{ClientsPerSecond: 400, FirstWaveSize: 50, Targets: []plan.MoveTarget{
			{Pod: "im/b", Address: "im/b:1", Weight: 500}, {Pod: "im/c", Address: "im/c:1", Weight: 500},
		}},
		Plan: PlanInput{Policy: plan.Policy{Rate: 400}, Pods: pods, ActiveFailovers: []plan.ActiveFailover{{Pod: "im/a", Reason: string(verdict.Overloaded)}}},
	}
	progress := Progress{Incarnation: "now", ClientsToMove: 1000, RemainingSessions: -1}
	step := func(after time.Duration) Step {
		t.Helper()
		f.Now = f.Now.Add(after)
		s := stepWithRuling(fo, progress, f)
		fo.Status, progress = s.Status, s.Progress
		if s.PutDirective != nil {
			f.Directive = s.PutDirective
		}
		if IsFinished(fo) {
			t.Fatalf("the failover has ended: %s", ProcessingReason(fo))
		}
		return s
	}
	message := func() string {
		return meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing).Message
	}

	if s := step(0); s.PutDirective == nil || s.OnlyRateOrTargetsChanged || s.PutDirective.ClientsPerSecond != 400 {
		t.Fatalf("the first directive is %+v, want 400 clients a second", s.PutDirective)
	}
	if s := step(900 * time.Millisecond); s.PutDirective != nil || s.RequeueAfter > 100*time.Millisecond {
		t.Errorf("within the first second: got directive %+v and the next step after %v, want none and the rest of the second", s.PutDirective, s.RequeueAfter)
	}
	step(100 * time.Millisecond)
	if s := step(time.Second); s.PutDirective == nil || !s.OnlyRateOrTargetsChanged || s.PutDirective.ClientsPerSecond != 480 || s.PutDirective.Failover != "im/fo" || !s.PutDirective.Drain || s.PutDirective.FirstWaveSize != 50 {
		t.Errorf("fast receivers: got directive %+v, want 480 clients a second", s.PutDirective)
	}
	pods[1].QueueDelay = 512 * time.Millisecond
	if s := step(time.Second); s.PutDirective == nil || s.PutDirective.ClientsPerSecond != 0 || len(s.PutDirective.Targets) != 2 {
		t.Errorf("a slow receiver: got directive %+v, want a rate of 0", s.PutDirective)
	}
	if got := message(); got != "Paused: another server answers later than 250ms." {
		t.Errorf("got message %q", got)
	}
	for range 2 * MinMoveTimeout / time.Second {
		step(time.Second) // a Failover doesn't end while it is held
	}
	pods[1].QueueDelay = 0

	// Another leader continues from the directive.
	progress = RestoreProgress(fo, f)
	if s := step(time.Second); s.PutDirective != nil {
		t.Errorf("a new leader's first directive is %+v, want none", s.PutDirective)
	}
	if s := step(time.Second); s.PutDirective == nil || s.PutDirective.ClientsPerSecond != 200 || message() != "Clients are being moved." {
		t.Errorf("got directive %+v with message %q, want 200 clients a second", s.PutDirective, message())
	}
	pods[1].Verdict.State = verdict.Dead
	if s := step(time.Second); s.PutDirective == nil || len(s.PutDirective.Targets) != 1 || s.PutDirective.Targets[0].Address != "im/c:1" || s.Status.Receivers != 1 {
		t.Errorf("after a receiver failed: got directive %+v, want only the other one as the target", s.PutDirective)
	}
}
