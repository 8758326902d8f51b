package presence

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestAHangShowsThatItsMoveWasUndone(t *testing.T) {
	const moved, undone = v1alpha1.ReasonMoved, v1alpha1.ReasonUndone
	ended := func(pod, reason string, ago time.Duration) *v1alpha1.Failover {
		return &v1alpha1.Failover{
			Namespace: "im", Spec: v1alpha1.FailoverSpec{Server: pod},
			Status: v1alpha1.FailoverStatus{
				CompletedAt: new(metav1.NewMicroTime(hangTime.Add(-ago))),
				Conditions:  []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionFalse, Reason: reason}},
			},
		}
	}
	undo, running := ended("server-0", undone, 30*time.Second), ended("server-0", v1alpha1.ReasonMoving, 0)
	running.Status.CompletedAt, running.Status.Moved = nil, 1
	for _, c := range []struct {
		name, last     string
		verdict        verdict.Verdict
		failovers      []*v1alpha1.Failover
		isOutOfService bool
		want           string
	}{
		{"the move is undone", moved, overloaded, []*v1alpha1.Failover{undo}, false, undone},
		{"the hang ends with the undo", moved, verdict.Verdict{State: verdict.Alive}, []*v1alpha1.Failover{undo}, false, undone},
		{"the Failover is deleted", undone, overloaded, nil, false, undone},
		{"a second move runs", undone, overloaded, []*v1alpha1.Failover{undo, running}, true, moved},
		{"a second move has ended", moved, overloaded, []*v1alpha1.Failover{ended("server-0", moved, time.Second), undo}, true, moved},
		{"the undo was before the hang", moved, overloaded, []*v1alpha1.Failover{ended("server-0", undone, time.Hour)}, false, moved},
		{"the undo was of another pod", moved, overloaded, []*v1alpha1.Failover{ended("server-1", undone, time.Second)}, true, moved},
	} {
		t.Run(c.name, func(t *testing.T) {
			in := heartbeatServer(c.verdict, v1alpha1.Hang{Server: "server-0", StartedAt: metav1.NewMicroTime(hangTime.Add(-time.Minute)), Outcome: c.last})
			in.Result.Failovers, in.Group.PlanPodStates[0].OutOfService = c.failovers, c.isOutOfService
			if all := new(hangLog).update(in); len(all) != 1 || all[0].Outcome != c.want {
				t.Errorf("got %+v, want the outcome %s", all, c.want)
			}
		})
	}
}
