package failover

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// impactDelay is how long clients need to move, and the counts to forget the time before.
const impactDelay = 2 * wire.RequestWindow

// IsChecked reports whether the planner checks what a Failover does for the clients: see plan.Move.
func IsChecked(fo *v1alpha1.Failover) bool { return isForFailedPod(fo) || IsRelief(fo) }

// ClientsBefore returns what the clients of the Presence got when a move began.
func ClientsBefore(fo *v1alpha1.Failover) (_ policy.Experience, isKnown bool) {
	if fo.Status.Impact == nil {
		return policy.Experience{}, false
	}
	e := &fo.Status.Impact.Before
	return policy.Experience{Requests: policy.Tally{Ended: int(e.Requests), Failed: int(e.Failed)}, Wait: e.Wait.Duration, Waiting: int(e.Waiting)}, true
}

func toAPI(e policy.Experience) v1alpha1.ClientExperience {
	return v1alpha1.ClientExperience{
		Requests: int32(e.Requests.Ended), Failed: int32(e.Requests.Failed), Wait: metav1.Duration{Duration: e.Wait.Round(time.Millisecond)}, Waiting: int32(e.Waiting),
	}
}

// ImpactDueAt returns when a Failover gets status.impact.after, even if it has finished. It returns zero if it has that,
// or if the time for it is long over.
func ImpactDueAt(now time.Time, impact *v1alpha1.FailoverImpact) time.Time {
	if impact == nil || impact.After != nil || now.Sub(impact.StartedAt.Time) > LateCauseWindow {
		return time.Time{}
	}
	return impact.StartedAt.Add(impactDelay)
}

// beginImpact records what clients get when a move begins. It leaves out the pods of a failed node, because the failure
// of a zone would cause thousands of further writes at one moment.
func (s *Step) beginImpact(in StepInput) {
	if in.Clients != nil && s.Status.Impact == nil && !in.Sever.NodeFailed {
		s.Status.Impact = &v1alpha1.FailoverImpact{StartedAt: cluster.APITime(in.Now), Before: toAPI(*in.Clients)}
	}
}

// completeImpact records what clients get afterwards, if that is due.
func (s *Step) completeImpact(fo *v1alpha1.Failover, in StepInput) {
	switch dueAt := ImpactDueAt(in.Now, s.Status.Impact); {
	case s.Status.Impact != nil && mustUndo(fo, in):
		s.Status.Impact.After, s.Status.Impact.TroubleFollowed = new(toAPI(in.Check.After)), in.Check.HasTroubleFollowed
	case in.Clients != nil && !dueAt.IsZero() && !in.Now.Before(dueAt):
		s.Status.Impact.After = new(toAPI(*in.Clients))
	}
}

func mustUndo(fo *v1alpha1.Failover, in StepInput) bool {
	return in.Check.WhyUndone != "" && ProcessingReason(fo) != v1alpha1.ReasonUndone
}
