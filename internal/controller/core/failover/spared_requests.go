package failover

import (
	"fmt"
	"slices"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// sparedRequests has the sorted addresses of those pods of a failed node whose requests still have time. See the fields
// SparesWaiting and SparesDelivered of v1alpha1.SweepOrder.
type sparedRequests struct{ Waiting, Delivered []string }

func (r sparedRequests) isEmpty() bool { return len(r.Waiting)+len(r.Delivered) == 0 }

func (r sparedRequests) equal(other sparedRequests) bool {
	return slices.Equal(r.Waiting, other.Waiting) && slices.Equal(r.Delivered, other.Delivered)
}

// sparedRequests applies the deadlines of the pods' requests, and asks for a decision at the next one.
func (s *nodeStep) sparedRequests(pods []NodePod) (spared sparedRequests) {
	silence := s.Now.Sub(s.Outage.Since)
	for _, p := range pods {
		deadline := policy.Never
		switch d := p.RequestDeadlines; {
		case silence < d.Undelivered:
			spared.Waiting, deadline = append(spared.Waiting, p.Addresses...), d.Undelivered
		case silence < d.Delivered:
			spared.Delivered, deadline = append(spared.Delivered, p.Addresses...), d.Delivered
		}
		if deadline != policy.Never {
			s.requeueAt = timing.Earliest(s.requeueAt, s.Outage.Since.Add(deadline))
		}
	}
	slices.Sort(spared.Waiting)
	slices.Sort(spared.Delivered)
	return sparedRequests{truncateAddresses(slices.Compact(spared.Waiting)), truncateAddresses(slices.Compact(spared.Delivered))}
}

// sparesRequestsOf reports whether some connections of a pod must stay open for now.
func (s *nodeStep) sparesRequestsOf(p NodePod) bool {
	return s.Now.Sub(s.Outage.Since) < max(p.RequestDeadlines.Undelivered, p.RequestDeadlines.Delivered)
}

func (s *nodeStep) describeSparedRequests() string {
	if s.Outage.Cause == verdict.OutageDead {
		return fmt.Sprintf("The node may only be cut off, so requests get %v to finish.", policy.KubeletSilence)
	}
	return fmt.Sprintf("The node is only %s, so its pods could still run requests after a reset. "+
		"To reset these too, set servers.failover.sever.runningRequestsAfter or nodes.failover.severAfter.", s.Outage.Cause)
}
