package cluster

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// OpenHang returns the hang of a pod that hasn't ended, or nil.
func OpenHang(p *v1alpha1.Presence, pod string) *v1alpha1.Hang {
	for i, h := range slices.Backward(p.Status.Hangs) {
		if h.Server == pod && h.EndedAt == nil {
			return &p.Status.Hangs[i]
		}
	}
	return nil
}

// NamesCallee reports whether a cause blames another troubled pod. A stored cause never changes, so only
// TroubledPod.WaitsFor says whether that still holds.
func NamesCallee(c *v1alpha1.HangCause) bool { return c != nil && c.Callee != (v1alpha1.Callee{}) }

// FailoverOfTrouble returns the newest Failover that concerns the present trouble of a pod, or nil.
func FailoverOfTrouble(p *v1alpha1.Presence, t *v1alpha1.TroubledPod, failovers []v1alpha1.Failover) *v1alpha1.Failover {
	fo := newestFailover(p, t.Name, failovers)
	if fo == nil || t.OutOfService || IsFailoverInProgress(fo) || !t.Since.IsZero() && !fo.CreationTimestamp.Time.Before(t.Since.Truncate(time.Second)) {
		return fo
	}
	return nil
}

func newestFailover(p *v1alpha1.Presence, pod string, failovers []v1alpha1.Failover) *v1alpha1.Failover {
	return NewestFailover(failovers, func(fo *v1alpha1.Failover) bool {
		return fo.Namespace == p.Namespace && fo.Spec.Presence == p.Name && fo.Spec.Server == pod && !OnlyEvensLoad(fo)
	})
}

// NewestFailover returns the newest Failover that matches, or nil.
func NewestFailover(failovers []v1alpha1.Failover, matches func(*v1alpha1.Failover) bool) (newest *v1alpha1.Failover) {
	for i := range failovers {
		if fo := &failovers[i]; matches(fo) && (newest == nil || newest.CreationTimestamp.Before(&fo.CreationTimestamp)) {
			newest = fo
		}
	}
	return newest
}

// OnlyEvensLoad reports whether a Failover moves clients between healthy pods.
func OnlyEvensLoad(fo *v1alpha1.Failover) bool {
	return fo.Spec.Reason == v1alpha1.FailoverReturned || fo.Spec.Reason == v1alpha1.FailoverRebalance
}
