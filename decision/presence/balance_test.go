package presence

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// Package plan has its own constants for the reasons, because it doesn't import the API.
func TestBalancedConditionHasReasonOfPlan(t *testing.T) {
	for reason, want := range map[string]struct {
		api    string
		status string
		column string // status.reason
	}{
		plan.ReasonBalanced:               {v1alpha1.ReasonBalanced, "True", v1alpha1.ReasonModeAdvise},
		plan.ReasonUneven:                 {v1alpha1.ReasonUneven, "False", v1alpha1.ReasonModeAdvise},
		plan.ReasonRebalancing:            {v1alpha1.ReasonRebalancing, "False", v1alpha1.ReasonModeAdvise},
		plan.ReasonRebalanceAdvised:       {v1alpha1.ReasonRebalanceAdvised, "False", v1alpha1.ReasonModeAdvise},
		plan.ReasonMovedRecently:          {v1alpha1.ReasonMovedRecently, "False", v1alpha1.ReasonModeAdvise},
		plan.ReasonRebalanceIneffective:   {v1alpha1.ReasonClientsReturn, "False", v1alpha1.ReasonClientsReturn},
		plan.ReasonFailoverStopped:        {v1alpha1.ReasonFailoverStopped, "False", v1alpha1.ReasonModeAdvise},
		plan.ReasonFailoverInProgress:     {v1alpha1.ReasonFailoverInProgress, "False", v1alpha1.ReasonModeAdvise},
		plan.ReasonServerNotAlive:         {v1alpha1.ReasonServerNotAlive, "False", v1alpha1.ReasonModeAdvise},
		v1alpha1.ReasonSessionAffinity:    {v1alpha1.ReasonSessionAffinity, "False", v1alpha1.ReasonSessionAffinity},
		v1alpha1.ReasonConnectionsUnknown: {v1alpha1.ReasonConnectionsUnknown, "False", v1alpha1.ReasonConnectionsUnknown},
	} {
		p := podGroup(verdict.Alive, verdict.Alive)
		p.PlanDecision.Balance = plan.BalanceStatus{Reason: reason, Message: "Why."}
		s := BuildStatus(v1alpha1.PresenceStatus{}, resultIn(warmWorld()), p)
		c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionBalanced)
		if c == nil || c.Reason != want.api || string(c.Status) != want.status || !strings.HasPrefix(c.Message, "Why.") || s.Reason != want.column {
			t.Errorf("%s: got condition %+v and reason %s", reason, c, s.Reason)
		}
		p.PlanDecision.Balance = plan.BalanceStatus{}
		if s = BuildStatus(s, resultIn(warmWorld()), p); meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionBalanced) != nil {
			t.Error("the condition Balanced stays after rebalancing was turned off")
		}
	}
}
