package plan

import (
	"fmt"
	"slices"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// The limits in this file protect the capacity of a Service. A pod that serves no client adds no capacity, so they
// apply to such a pod only if its Presence sets them.

const defaultMaxOutOfServicePercent = 10

// IsStopped reports whether the brake stops the failover of the named pod. The brake can exempt an unresponsive
// pod, so IsStopped looks the pod's verdict up in pods.
func IsStopped(brake verdict.Brake, pod string, pods []PodState) bool {
	return brake.FailoverStopped && !slices.ContainsFunc(pods, func(s PodState) bool {
		return s.Name == pod && !brake.Stops(&s.Verdict)
	})
}

func describeStop(brake verdict.Brake) string {
	return fmt.Sprintf("failover is stopped (%s): %s", brake.Reason, brake.Message)
}

func (p Policy) maxOutOfService(total int) int {
	if p.MaxOutOfService == nil {
		return max(1, total*defaultMaxOutOfServicePercent/100)
	}
	return max(1, p.MaxOutOfService(total))
}

// whyTooManyAreOut explains why Policy.MaxOutOfService keeps a pod in service. why is empty if it doesn't.
func (f *fleetState) whyTooManyAreOut(p Policy, s *PodState) (why, fix string) {
	allowed := p.maxOutOfService(len(f.pods))
	if s.Verdict.AddsNoCapacity() && p.MaxOutOfService == nil || f.outOfServiceCount < allowed || f.countedFailedNodes[s.FailedNode] {
		return "", ""
	}
	if s.Verdict.AddsNoCapacity() {
		fix = verdict.LiftLimitsAdvice + "."
	}
	return fmt.Sprintf("%d of at most %d servers are out of service already", f.outOfServiceCount, allowed), fix
}

// byDetection sorts the oldest failure first, so that it gets what the limits allow.
func byDetection(a, b *PodState) int { return a.Verdict.DetectedAt.Compare(b.Verdict.DetectedAt) }
