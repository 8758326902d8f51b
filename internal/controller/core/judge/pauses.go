package judge

import (
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/policy"
)

// stalledServer is an Overloaded server that answers no probes.
type stalledServer struct {
	presence     *v1alpha1.Presence
	stalledSince time.Time
}

// recordStalledServers saves which servers of a Presence have stopped answering probes. The next call of
// Evaluate uses this to detect servers that stall together on one node.
func (r *Result) recordStalledServers(group *MemberGroup) {
	for _, pod := range group.Pods {
		if v := group.Judgement.Verdicts[pod.Name]; v.State == verdict.Overloaded && !v.StalledSince.IsZero() && pod.Node != "" {
			r.stalledServersByNode[pod.Node] = append(r.stalledServersByNode[pod.Node], stalledServer{group.Presence, v.StalledSince})
		}
	}
}

// otherServerStallTimes returns the times at which servers of other Presences on the given node stopped
// answering probes, according to the previous call of Evaluate.
func (j *Judge) otherServerStallTimes(node string, own *v1alpha1.Presence) (all []time.Time) {
	if j.lastResult == nil {
		return nil
	}
	for _, s := range j.lastResult.stalledServersByNode[node] {
		if s.presence.Namespace != own.Namespace || s.presence.Name != own.Name {
			all = append(all, s.stalledSince)
		}
	}
	return all
}

// learnPatience updates the estimate of how long the servers of a Presence can stall and still
// recover on their own. before holds the verdicts from the previous call of Evaluate. The estimate of
// previous controllers is read from the status of the Presence.
func (j *Judge) learnPatience(now time.Time, group *MemberGroup, before map[string]verdict.Verdict) {
	spec := group.Presence.Spec.Servers
	if spec.Probe.Heartbeats() {
		delete(j.patiences, group.Key())
		return
	}
	var stored policy.Patience
	if s := group.Presence.Status.Sever; s != nil && s.LearnedAt != nil {
		stored = policy.Patience{Length: s.After.Duration, LearnedAt: s.LearnedAt.Time}
	}
	expected := j.patiences[group.Key()].Merge(now, stored)
	for _, pod := range group.Pods {
		previous, current := before[pod.Name], group.Judgement.Verdicts[pod.Name]
		restarts, known := j.restartCountWhenLastAlive[pod.Name]
		mayHaveRestarted := current.Incarnation != previous.Incarnation || !known || restarts != pod.Restarts
		if previous.State == verdict.Overloaded && !current.State.IsFailed() && !current.StateWithoutExemption.IsFailed() {
			expected = expected.Learn(now, policy.Recovery{Stall: previous.LongestPause, MayHaveRestarted: mayHaveRestarted, IsCausedByNode: previous.StallCausedByNode})
		}
	}
	j.patiences[group.Key()], group.Patience = expected, expected
}

// SeverAfter returns how long a server may make no progress before its connections are closed.
func (g *MemberGroup) SeverAfter(v verdict.Verdict) time.Duration {
	switch spec := g.Presence.Spec.Servers; {
	case spec.Failover.Sever.After != nil:
		return spec.Failover.Sever.After.Duration
	case spec.Probe.Heartbeats(): // no delay is needed, because closing a heartbeat connection aborts no requests
		return 0
	}
	return g.Patience.CloseAfter(v.StallCausedByNode)
}
