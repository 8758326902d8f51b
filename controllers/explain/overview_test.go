package explain

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestOverviewShowsAnswerTimeOnlyWhilePodAnswers(t *testing.T) {
	const last = 2 * time.Millisecond
	for _, c := range []struct {
		name   string
		state  verdict.State
		result wire.ProbeResult
		want   time.Duration
	}{
		{"a healthy server", verdict.Alive, wire.ProbeOK, last},
		{"a healthy server that one observer can't reach", verdict.Alive, wire.ProbeUnreachable, last},
		{"a slow server", verdict.Overloaded, wire.ProbeSlow, last},
		{"a hung server", verdict.Overloaded, wire.ProbeHung, 0},
		{"a dead server", verdict.Dead, wire.ProbeRefused, 0},
	} {
		pod := plan.PodState{Verdict: verdict.Verdict{State: c.state}, AnswerTime: last}
		evidence := verdict.PodEvidence{Observations: []verdict.Observation{{Result: string(c.result)}}}
		if got := summarizePod("shop/web", pod, evidence).Answer.Duration; got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestOverviewMarksSlowPods(t *testing.T) {
	for reason, want := range map[string]bool{"": false, verdict.ReasonSlowAnswers: true} {
		pod := plan.PodState{Verdict: verdict.Verdict{State: verdict.Alive, Reason: reason}}
		if got := summarizePod("shop/web", pod, verdict.PodEvidence{}); got.Slow != want {
			t.Errorf("with the reason %q: got %+v", reason, got)
		}
	}
}

func TestOverviewHasTheAddressOfEachPod(t *testing.T) {
	group := &assess.MemberGroup{PlanPodStates: []plan.PodState{{Name: "shop/web-0"}, {Name: "shop/web-1"}}}
	group.Pods = []cluster.Pod{{Name: "shop/web-1", IP: "10.0.0.7"}}
	o := OverviewOf(&assess.Result{Inventory: &cluster.Inventory{}, Groups: map[types.NamespacedName]*assess.MemberGroup{{Namespace: "shop", Name: "web"}: group}})
	if o.Pods[0].IP != "" || o.Pods[1].IP != "10.0.0.7" {
		t.Errorf("got %+v", o.Pods)
	}
}
