package presence

import (
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
)

// mergeEvacuations sets status.evacuations from the current and the previous entries. It keeps the newest
// previous entries for nodes that are no longer tainted. It also keeps the recorded duration of a finished
// evacuation, because a new leader can't measure it. blocked, if not empty, explains why dead nodes aren't
// being tainted.
func mergeEvacuations(s *v1alpha1.PresenceStatus, last, current []v1alpha1.Evacuation, blocked string, r *assess.Result) {
	all := slices.Clone(current)
	for _, previous := range last {
		i := slices.IndexFunc(all, func(e v1alpha1.Evacuation) bool { return e.Node == previous.Node })
		switch {
		case i < 0:
			m := r.Inventory.Nodes[previous.Node]
			if stillTainted := m.HasDeadNodeTaint && m.TaintedAt.Unix() == previous.TaintedAt.Unix(); previous.UntaintedAt == nil && !stillTainted {
				previous.UntaintedAt = new(cluster.APIMicroTime(r.Controller.Now))
				previous.Message = ""
			}
			all = append(all, previous)
		case previous.Took != nil && previous.UntaintedAt == nil && previous.TaintedAt.Unix() == all[i].TaintedAt.Unix():
			all[i] = previous
		}
	}
	slices.SortStableFunc(all, func(a, b v1alpha1.Evacuation) int {
		if (a.UntaintedAt == nil) != (b.UntaintedAt == nil) {
			if a.UntaintedAt == nil {
				return -1
			}
			return 1
		}
		return b.TaintedAt.Compare(a.TaintedAt.Time)
	})
	s.Evacuations = all[:min(len(all), v1alpha1.MaxEvacuations)]
	if len(s.Evacuations) == 0 {
		s.Evacuations = nil
	}
	if c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionFrozen); blocked != "" && c != nil && c.Status == metav1.ConditionFalse {
		c.Message += " Not now: " + blocked
	}
}
