package presence

import (
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// Package plan has its own constants for the reasons, because it doesn't import the API.
func TestBalancedConditionHasReasonOfPlan(t *testing.T) {
	for reason, want := range map[string]struct {
		api    string
		status string
		column string // status.reason
	}{
		plan.Balanced:                     {v1alpha1.ReasonBalanced, "True", v1alpha1.ReasonModeAdvise},
		plan.Uneven:                       {v1alpha1.ReasonUneven, "False", v1alpha1.ReasonModeAdvise},
		plan.Rebalancing:                  {v1alpha1.ReasonRebalancing, "False", v1alpha1.ReasonModeAdvise},
		plan.RebalanceAdvised:             {v1alpha1.ReasonRebalanceAdvised, "False", v1alpha1.ReasonModeAdvise},
		plan.MovedRecently:                {v1alpha1.ReasonMovedRecently, "False", v1alpha1.ReasonModeAdvise},
		plan.ClientsReturn:                {v1alpha1.ReasonClientsReturn, "False", v1alpha1.ReasonClientsReturn},
		plan.FailoverStopped:              {v1alpha1.ReasonFailoverStopped, "False", v1alpha1.ReasonModeAdvise},
		plan.FailoverRuns:                 {v1alpha1.ReasonFailoverInProgress, "False", v1alpha1.ReasonModeAdvise},
		plan.ServerNotAlive:               {v1alpha1.ReasonServerNotAlive, "False", v1alpha1.ReasonModeAdvise},
		v1alpha1.ReasonSessionAffinity:    {v1alpha1.ReasonSessionAffinity, "False", v1alpha1.ReasonSessionAffinity},
		v1alpha1.ReasonConnectionsUnknown: {v1alpha1.ReasonConnectionsUnknown, "False", v1alpha1.ReasonConnectionsUnknown},
	} {
		p := servers(verdict.Alive, verdict.Alive)
		p.Decision.Balance = plan.Balance{Reason: reason, Message: "why"}
		s := Status(v1alpha1.PresenceStatus{}, judged(world()), p)
		c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionBalanced)
		if c == nil || c.Reason != want.api || string(c.Status) != want.status || c.Message != "why" || s.Reason != want.column {
			t.Errorf("%s: got condition %+v and reason %s", reason, c, s.Reason)
		}
		p.Decision.Balance = plan.Balance{}
		if s = Status(s, judged(world()), p); meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionBalanced) != nil {
			t.Error("the condition Balanced stays after rebalancing was turned off")
		}
	}
}
