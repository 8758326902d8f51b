package assess

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// After a Failover with the reason Stuck has ended, the next one for the same pod waits for stuckRetryDelay. It
// waits for failedStuckRetryDelay if the last one could close no connection, and for advisedStuckRetryDelay if the
// last one only advised.
const stuckRetryDelay, failedStuckRetryDelay, advisedStuckRetryDelay = 2 * time.Second, 5 * time.Minute, 10 * time.Minute

// StuckServer is a working server in which one process hangs.
type StuckServer struct {
	Name string
	wire.StuckConnections
}

// Describe explains the server's state to users.
func (s StuckServer) Describe() string {
	return fmt.Sprintf("In %s, %s. Connections that wait for it: %d.", s.Name, s.Process, s.Count)
}

// planStuckFailovers finds the servers with a hung process, and adds a move for each to the plan. failovers
// are the Presence's Failovers with the reason Stuck.
func (g *MemberGroup) planStuckFailovers(r *Result, failovers []*v1alpha1.Failover) {
	policy, closable := g.Presence.Spec.Servers.Failover, 0
	for _, pod := range g.Pods {
		stuck := g.Evidence[pod.Name].Kernel.StuckConnections(r.Controller.Now)
		if stuck.Process != "" && !pod.Terminating && !g.Judgement.Verdicts[pod.Name].State.IsFailed() {
			g.StuckServers = append(g.StuckServers, StuckServer{pod.Name, stuck})
			if stuck.CanClose {
				closable++
			}
		}
	}
	if len(g.StuckServers) == 0 {
		return
	}
	slices.SortStableFunc(g.StuckServers, func(a, b StuckServer) int { return b.Count - a.Count })
	switch brake, limit := g.FailoverBrake(r), g.maxStuckServers(); {
	case brake.FailoverStopped:
		g.StuckBlockedReason = failover.StoppedProblem(brake).Cause
	case closable > limit:
		g.StuckBlockedReason = fmt.Sprintf("Processes hang in %d of %d pods, and the limit is %d (servers.failover.maxFailed). "+
			"They probably have a common cause, such as a database.", closable, len(g.Pods), limit)
	}
	if g.StuckBlockedReason != "" || policy.Mode == v1alpha1.ModeOff || !policy.Sever.Severs() {
		return
	}
	for _, s := range g.StuckServers {
		e := g.Evidence[s.Name]
		isHandled := slices.ContainsFunc(failovers, func(fo *v1alpha1.Failover) bool {
			return fo.Spec.Incarnation == e.Incarnation && delaysNextStuckFailover(fo, policy.Mode, r.Controller.Now)
		})
		if s.CanClose && !isHandled && !g.Hangs[s.Name].IsDependencyShared && !e.ExemptFromFailover && !e.Kernel.CannotCloseConnections {
			g.PlanDecision.Moves = append(g.PlanDecision.Moves, plan.ClientMove{
				Server: s.Name, Incarnation: e.Incarnation, Reason: string(v1alpha1.FailoverStuck), Evidence: s.Describe(),
				ClientsToMove: max(1, s.Count), DetectedAt: r.Controller.Now, AdviseOnly: policy.Mode == v1alpha1.ModeAdvise,
			})
		}
	}
}

// maxStuckServers returns how many servers may have a hung process at once before Rollcall stops closing their
// connections. The limit is servers.failover.maxFailed, or half of the pods if that isn't set. The default can be
// this high because a hung process, like a hung pod, does no work: Rollcall takes no capacity away.
func (g *MemberGroup) maxStuckServers() int {
	if g.Policy.MaxFailed == nil {
		return max(1, len(g.Pods)/2)
	}
	return g.Policy.FailureLimit(len(g.Pods))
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

// stuckConnections returns the input for a server's Failover with the reason Stuck.
func (g *MemberGroup) stuckConnections(r *Result, server string) failover.StuckConnections {
	in := failover.StuckConnections{Count: -1, BlockedReason: g.StuckBlockedReason}
	if k := g.Evidence[server].Kernel; hasKernelReport(k) {
		in.Count = k.Stuck.Count
	}
	if brake := g.FailoverBrake(r); brake.FailoverStopped {
		in.BlockedReason = failover.StoppedProblem(brake).Cause
	}
	return in
}

// splitStuckFailovers separates the Failovers with the reason Stuck from the others. They take no server out
// of service, so package plan ignores them.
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
