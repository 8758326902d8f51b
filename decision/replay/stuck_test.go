package replay

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func stuckFailover() *v1alpha1.Failover {
	return &v1alpha1.Failover{
		Namespace: "shop", Name: "web-1-x", UID: "x",
		Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-1", Reason: v1alpha1.FailoverStuck, Count: new(int32(7))},
	}
}

func TestHungProcessIsAFault(t *testing.T) {
	now, fo := time.Unix(10_000, 0), stuckFailover()
	b := newTimelineBuilder(now)
	r := &assess.Result{Controller: verdict.ControllerState{Now: now}, Failovers: []*v1alpha1.Failover{fo}}
	b.addFailoverChanges(r)
	fo.Status.Moved = 7
	fo.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonMoved}}
	b.addFailoverChanges(r)
	if all := b.faults.faults; len(all) != 1 || all[0].State != "Stuck" || all[0].AffectedClients != 7 || all[0].MovedClients != 7 || all[0].EndedAt.IsZero() {
		t.Errorf("got the faults %+v", all)
	}
	if action, _ := describeEffect(effect.CreateFailover{Failover: fo}); !strings.Contains(action.Description, "hung process") {
		t.Errorf("got the action %+v", action)
	}
}
