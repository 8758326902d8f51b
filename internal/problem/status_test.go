package problem

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestProblemOfAReason(t *testing.T) {
	const reason = v1alpha1.ReasonAnswerTimeTooShort
	calibrating := metav1.Condition{Type: v1alpha1.ConditionCalibrating, Reason: reason, Message: "It is slow. Set 2s."}
	notFrozen := metav1.Condition{Type: v1alpha1.ConditionFrozen, Reason: v1alpha1.ReasonNotFrozen}
	listed := v1alpha1.Problem{Condition: calibrating.Type, Reason: reason, Cause: "It is slow.", Fix: "Set 2s."}
	obstacle := v1alpha1.Problem{Condition: notFrozen.Type, Reason: reason, Cause: "No pod would receive clients.", Fix: "Set 3s."}
	for _, c := range []struct {
		name       string
		conditions []metav1.Condition
		problems   []v1alpha1.Problem
		want       Problem
	}{
		{"the status lists it", []metav1.Condition{calibrating}, []v1alpha1.Problem{listed}, fromAPI(listed)},
		{"an obstacle wins", []metav1.Condition{calibrating, notFrozen}, []v1alpha1.Problem{listed, obstacle}, fromAPI(obstacle)},
		{"the status lists none", []metav1.Condition{calibrating}, nil, Problem{reason, calibrating.Message, UsualFix(reason)}},
		{"the message has the usual fix", []metav1.Condition{{Reason: reason, Message: "It is slow. " + UsualFix(reason)}}, nil, New(reason, "It is slow.")},
		{"no condition has the reason", nil, nil, Problem{reason, "Rollcall reports AnswerTimeTooShort.", UsualFix(reason)}},
	} {
		if got := OfReason(&v1alpha1.PresenceStatus{Conditions: c.conditions, Problems: c.problems}, reason); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestADueRestartIsNoObstacle(t *testing.T) {
	s := &v1alpha1.PresenceStatus{
		Conditions: []metav1.Condition{{Type: v1alpha1.ConditionFrozen, Reason: v1alpha1.ReasonTooFewHealthy}},
		Problems:   []v1alpha1.Problem{{Condition: v1alpha1.ConditionFrozen, Reason: v1alpha1.ReasonRestartDue}},
	}
	if Obstacle(s).Exists() || !DueRestart(s).Exists() {
		t.Errorf("got the obstacle %+v and the restart %+v", Obstacle(s), DueRestart(s))
	}
	s.Problems[0].Reason = v1alpha1.ReasonTooFewHealthy
	if Obstacle(s).Exists() || DueRestart(s).Exists() {
		t.Errorf("the stop itself counts as the obstacle %+v or the restart %+v", Obstacle(s), DueRestart(s))
	}
}
