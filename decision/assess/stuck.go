package assess

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// After a Failover with the reason Stuck has ended, the next one for the same pod waits for stuckRetryDelay. It
// waits for failedStuckRetryDelay if the last one could close no connection, and for advisedStuckRetryDelay if the
// last one only advised.
const stuckRetryDelay, failedStuckRetryDelay, advisedStuckRetryDelay = 2 * time.Second, 5 * time.Minute, 10 * time.Minute

// StuckPod is a working pod in which one process hangs.
type StuckPod struct {
	Name string
	wire.StuckConnections
}

// Describe explains the pod's state to users.
func (s StuckPod) Describe() string {
	return fmt.Sprintf("In %s, %s. Connections that wait for it: %d.", s.Name, s.Process, s.Count)
}

// findHungProcesses sets StuckPods, and the HungProcess of their PlanPodStates. failovers are the Presence's
// Failovers with the reason Stuck.
func (g *MemberGroup) findHungProcesses(now time.Time, failovers []*v1alpha1.Failover) {
	for i := range g.PlanPodStates {
		pod := &g.PlanPodStates[i]
		e := g.Evidence[pod.Name]
		stuck := StuckPod{pod.Name, e.Kernel.StuckConnections(now)}
		if stuck.Process == "" || pod.Terminating || pod.Verdict.State.IsFailed() {
			continue
		}
		isHandled := slices.ContainsFunc(failovers, func(fo *v1alpha1.Failover) bool {
			return fo.Spec.Incarnation == pod.Incarnation && delaysNextStuckFailover(fo, g.Presence.Spec.Servers.Failover.Mode, now)
		})
		g.StuckPods = append(g.StuckPods, stuck)
		pod.HungProcess = plan.HungProcess{
			Evidence: stuck.Describe(), Connections: stuck.Count, CanClose: stuck.CanClose,
			MustWait: isHandled || e.ExemptFromFailover || e.Kernel.CannotCloseConnections,
		}
	}
	slices.SortStableFunc(g.StuckPods, func(a, b StuckPod) int { return b.Count - a.Count })
}

func (g *MemberGroup) hungProcessPolicy() plan.HungProcessPolicy {
	p := plan.HungProcessPolicy{MayClose: g.Presence.Spec.Servers.Failover.Sever.Severs()}
	if g.Policy.MaxFailed != nil {
		p.MaxPods = g.Policy.FailureLimit(len(g.Pods))
	}
	return p
}

func (g *MemberGroup) explainHungProcesses(r *Result) {
	g.StuckBlockedReason = g.PlanDecision.HungProcessObstacle
	if brake := g.FailoverBrake(r); brake.FailoverStopped && len(g.StuckPods) > 0 {
		g.StuckBlockedReason = failover.StoppedProblem(brake).Cause
	}
}

// delaysNextStuckFailover reports whether a Failover with the reason Stuck runs, or has ended too recently for
// another one.
func delaysNextStuckFailover(fo *v1alpha1.Failover, mode v1alpha1.FailoverMode, now time.Time) bool {
	if !failover.IsFinished(fo) || fo.Status.CompletedAt == nil {
		return !failover.IsFinished(fo)
	}
	delay := stuckRetryDelay
	switch reason := failover.ProcessingReason(fo); {
	case reason == v1alpha1.ReasonAdvised && mode == v1alpha1.ModeAdvise:
		delay = advisedStuckRetryDelay
	case (reason == v1alpha1.ReasonTimedOut || reason == v1alpha1.ReasonNotCounted) && fo.Status.Moved == 0:
		delay = failedStuckRetryDelay
	}
	return now.Sub(fo.Status.CompletedAt.Time) < delay
}

// stuckConnections returns the input for a pod's Failover with the reason Stuck.
func (g *MemberGroup) stuckConnections(r *Result, pod string) failover.StuckConnections {
	in := failover.StuckConnections{Count: -1, BlockedReason: g.StuckBlockedReason}
	if k := g.Evidence[pod].Kernel; hasKernelReport(k) {
		in.Count = k.Stuck.Count
	}
	if brake := g.FailoverBrake(r); brake.FailoverStopped {
		in.BlockedReason = failover.StoppedProblem(brake).Cause
	}
	return in
}

// splitStuckFailovers separates the Failovers with the reason Stuck from the others. They take no pod out
// of service, so they are no plan.ActiveFailover.
func splitStuckFailovers(all []*v1alpha1.Failover) (stuck, others []*v1alpha1.Failover) {
	for _, fo := range all {
		if fo.ClosesStuckConnections() {
			stuck = append(stuck, fo)
		} else {
			others = append(others, fo)
		}
	}
	return stuck, others
}
