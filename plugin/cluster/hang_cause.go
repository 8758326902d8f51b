package cluster

import (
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
