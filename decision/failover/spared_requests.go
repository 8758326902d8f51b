package failover

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// sparedRequests has the sorted addresses of those pods of a failed node whose requests still have time. See the fields
// SparesWaiting, SparesDelivered and SparesDirect of v1alpha1.SweepOrder.
type sparedRequests struct{ Waiting, Delivered, Direct []string }

func (r sparedRequests) isEmpty() bool { return len(r.Waiting)+len(r.Delivered)+len(r.Direct) == 0 }

func (r sparedRequests) equal(other sparedRequests) bool {
	return slices.Equal(r.Waiting, other.Waiting) && slices.Equal(r.Delivered, other.Delivered) && slices.Equal(r.Direct, other.Direct)
}

// sparedRequests applies the deadlines of the pods' requests, and asks for a decision at the next one.
func (s *nodeStep) sparedRequests(pods []NodePod) (spared sparedRequests) {
	silence := s.Now.Sub(s.Outage.Since)
	spareUntil := func(deadline time.Duration, list *[]string, p NodePod) {
		*list = append(*list, p.Addresses...)
		if deadline != policy.Never {
			s.requeueAt = timing.Earliest(s.requeueAt, s.Outage.Since.Add(deadline))
		}
	}
	for _, p := range pods {
		switch d := p.RequestDeadlines; {
		case silence < d.Undelivered:
			spareUntil(d.Undelivered, &spared.Waiting, p)
		case silence < d.Delivered:
			spareUntil(d.Delivered, &spared.Delivered, p)
		}
		if silence < p.DirectDeadline {
			spareUntil(p.DirectDeadline, &spared.Direct, p)
		}
	}
	for _, list := range []*[]string{&spared.Waiting, &spared.Delivered, &spared.Direct} {
		slices.Sort(*list)
		*list = truncateAddresses(slices.Compact(*list))
	}
	return spared
}

// sparesRequestsOf reports whether some connections of a pod must stay open for now.
func (s *nodeStep) sparesRequestsOf(p NodePod) bool {
	return s.Now.Sub(s.Outage.Since) < max(p.RequestDeadlines.Undelivered, p.RequestDeadlines.Delivered, p.DirectDeadline)
}

func (s *nodeStep) describeSparedRequests(spared sparedRequests) string {
	if s.Outage.Cause == verdict.OutageDead {
		return fmt.Sprintf("The node may only be cut off, so requests get %v to finish.", policy.KubeletSilence)
	}
	text := fmt.Sprintf("The node is only %s.", s.Outage.Cause)
	if len(spared.Waiting)+len(spared.Delivered) > 0 {
		text = fmt.Sprintf("The node is only %s, so its pods could still run requests after a reset. "+
			"To reset these too, set servers.failover.sever.runningRequestsAfter or nodes.failover.severAfter.", s.Outage.Cause)
	}
	if len(spared.Direct) > 0 {
		text += " A caller that has picked a pod with an identity keeps its connections, unless you set servers.interchangeable."
	}
	return text
}
