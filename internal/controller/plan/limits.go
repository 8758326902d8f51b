package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// These limits protect capacity. A server that answers no client has none, so they apply to it only if its Presence
// sets them.

const defaultMaxOutOfServicePercent = 10

// IsStopped reports whether the brake stops the failover of one of the servers.
func IsStopped(brake verdict.Brake, server string, servers []ServerState) bool {
	return brake.FailoverStopped && !slices.ContainsFunc(servers, func(s ServerState) bool {
		return s.Name == server && !brake.Stops(&s.Verdict)
	})
}

func (p Policy) maxOutOfService(total int) int {
	if p.MaxOutOfService == nil {
		return max(1, total*defaultMaxOutOfServicePercent/100)
	}
	return max(1, p.MaxOutOfService(total))
}

// whyTooManyAreOut explains why Policy.MaxOutOfService keeps a server in service. It returns "" if it doesn't.
func (f *fleetState) whyTooManyAreOut(p Policy, s *ServerState) string {
	allowed := p.maxOutOfService(len(f.servers))
	isExempt := s.Verdict.IsUnresponsive && p.MaxOutOfService == nil
	if isExempt || f.outOfServiceCount < allowed || f.countedFailedNodes[s.FailedNode] {
		return ""
	}
	why := fmt.Sprintf("%d of at most %d servers are out of service already", f.outOfServiceCount, allowed)
	if s.Verdict.IsUnresponsive {
		why += ". " + verdict.LiftLimitsAdvice
	}
	return why
}

// whyOthersAreTooBusy does the same for Policy.MaxLoadPercent. planned are the moves of this decision.
func (f *fleetState) whyOthersAreTooBusy(p Policy, s *ServerState, planned []ClientMove) string {
	isExempt := s.Verdict.IsUnresponsive && p.MaxLoadPercent == 0
	if isExempt || !p.CannotRedirectClients || s.Verdict.State != verdict.Overloaded {
		return ""
	}
	return f.forecastLoad(p.Mode, f.receivingArea(s), planned).overloadMessage(cmp.Or(p.MaxLoadPercent, DefaultMaxLoadPercent))
}
