package cluster

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// DescribeCause returns the sentence of a cause, followed by its fix.
func DescribeCause(c *v1alpha1.HangCause) string {
	return output.SingleLine(problem.OfHang(c).Message())
}

// NewestWithCause returns the newest Failover that has a cause and matches, or nil.
func NewestWithCause(failovers []v1alpha1.Failover, matches func(*v1alpha1.Failover) bool) *v1alpha1.Failover {
	return NewestFailover(failovers, func(fo *v1alpha1.Failover) bool { return fo.Status.Cause != nil && matches(fo) })
}

// CauseOfFailure explains why one of the failed pods of a Presence hangs now. It returns "" if no Failover says so.
func CauseOfFailure(p *v1alpha1.Presence, failed []v1alpha1.MemberStatus, failovers []v1alpha1.Failover) string {
	fo := NewestWithCause(failovers, func(fo *v1alpha1.Failover) bool {
		return fo.Namespace == p.Namespace && fo.Spec.Presence == p.Name && !fo.ClosesStuckConnections() && slices.ContainsFunc(failed, func(m v1alpha1.MemberStatus) bool {
			return m.Name == fo.Spec.Server && (IsFailoverInProgress(fo) || !fo.CreationTimestamp.Time.Before(m.Since.Truncate(time.Second)))
		})
	})
	switch {
	case fo == nil:
		return ""
	case len(failed) > 1:
		return fo.Spec.Server + ": " + DescribeCause(fo.Status.Cause)
	}
	return DescribeCause(fo.Status.Cause)
}

// CauseOfStuckProcess explains why a process of one of the pods hangs now, or returns "".
func CauseOfStuckProcess(p *v1alpha1.Presence) string {
	for _, h := range slices.Backward(p.Status.Hangs) {
		if h.EndedAt == nil && h.Cause != nil {
			return h.Server + ": " + DescribeCause(h.Cause)
		}
	}
	return ""
}
