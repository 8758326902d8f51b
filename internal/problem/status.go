package problem

import (
	"cmp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// OfCondition returns what a condition of a Presence reports. If status.problems has no entry for the condition, the
// problem comes from OfMessage.
func OfCondition(s *v1alpha1.PresenceStatus, c *metav1.Condition) Problem {
	if i := slices.IndexFunc(s.Problems, func(p v1alpha1.Problem) bool { return p.Condition == c.Type }); i >= 0 {
		return fromAPI(s.Problems[i])
	}
	return OfMessage(c)
}

// OfMessage returns what a condition without an entry in status.problems reports, such as that of a Failover. The fix
// is the usual one for the reason. The cause is the message without that fix.
func OfMessage(c *metav1.Condition) Problem {
	fix := UsualFix(c.Reason)
	return Problem{Reason: c.Reason, Cause: strings.TrimSuffix(c.Message, " "+fix), Fix: fix}
}

// OfReason returns what a Presence reports for a reason, such as its status.reason.
func OfReason(s *v1alpha1.PresenceStatus, reason string) Problem {
	if obstacle := Obstacle(s); obstacle.Reason == reason {
		return obstacle
	}
	if i := slices.IndexFunc(s.Conditions, func(c metav1.Condition) bool { return c.Reason == reason }); i >= 0 {
		return OfCondition(s, &s.Conditions[i])
	}
	usual := Usual(reason)
	usual.Cause = cmp.Or(usual.Cause, "Rollcall reports "+reason+".")
	return usual
}

// Obstacle returns why Rollcall wouldn't handle a hang, unless that is the stop which the condition Frozen reports.
func Obstacle(s *v1alpha1.PresenceStatus) Problem {
	if p := besideFrozen(s); p.Reason != v1alpha1.ReasonRestartDue {
		return p
	}
	return Problem{}
}

// DueRestart returns when Rollcall restarts a hung pod that it can't take out of service.
func DueRestart(s *v1alpha1.PresenceStatus) Problem {
	if p := besideFrozen(s); p.Reason == v1alpha1.ReasonRestartDue {
		return p
	}
	return Problem{}
}

// besideFrozen returns the problem in the message of the condition Frozen, if it has a reason of its own.
func besideFrozen(s *v1alpha1.PresenceStatus) Problem {
	frozen := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionFrozen)
	if frozen == nil {
		return Problem{}
	}
	if p := OfCondition(s, frozen); p.Reason != frozen.Reason {
		return p
	}
	return Problem{}
}

func fromAPI(p v1alpha1.Problem) Problem {
	return Problem{Reason: p.Reason, Cause: p.Cause, Fix: p.Fix}
}
