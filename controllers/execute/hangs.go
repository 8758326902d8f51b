package execute

import (
	ac "github.com/rollcall-dev/rollcall/api/applyconfiguration/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func hangApplyConfigs(list []v1alpha1.Hang) []*ac.HangApplyConfiguration {
	all := make([]*ac.HangApplyConfiguration, 0, len(list))
	for _, h := range list {
		a := ac.Hang().WithServer(h.Server).WithStartedAt(h.StartedAt).WithOutcome(h.Outcome)
		a.EndedAt, a.WaitingClients = h.EndedAt, h.WaitingClients
		if h.Cause != nil {
			a.WithCause(ac.HangCause().WithReason(h.Cause.Reason).WithMessage(h.Cause.Message))
		}
		all = append(all, a)
	}
	return all
}
