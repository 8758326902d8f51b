package judge

import (
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// stalledServer is an Overloaded server that answers no probes.
type stalledServer struct {
	presence     *v1alpha1.Presence `snapshot:"presence"`
	stalledSince time.Time          `snapshot:"since"`
}

// recordStalledServers adds the stalled servers of a Presence to the result, for the next judgement.
func (r *Result) recordStalledServers(group *MemberGroup) {
	for _, pod := range group.Pods {
		if v := group.Judgement.Verdicts[pod.Name]; v.State == verdict.Overloaded && !v.StalledSince.IsZero() && pod.Node != "" {
			r.stalledServersByNode[pod.Node] = append(r.stalledServersByNode[pod.Node], stalledServer{group.Presence, v.StalledSince})
		}
	}
}

// otherServerStallTimes returns when the servers of other Presences on a node stalled, by the last judgement.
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

// updateExpectedServerPause updates how long the servers of a Presence are expected to pause. before are the verdicts of
// the last judgement. The pause that earlier controllers have learned comes from the status of the Presence.
func (j *Judge) updateExpectedServerPause(now time.Time, group *MemberGroup, before map[string]verdict.Verdict) {
	spec := group.Presence.Spec.Servers
	if spec.Probe.Heartbeats() || spec.Failover.Sever.After != nil {
		delete(j.expectedServerPauses, group.Key())
		return
	}
	var stored verdict.ExpectedPause
	if s := group.Presence.Status.Sever; s != nil && s.LearnedAt != nil {
		stored = verdict.ExpectedPause{Length: s.After.Duration, LastObservedAt: s.LearnedAt.Time}
	}
	expected := j.expectedServerPauses[group.Key()].Merge(now, stored)
	for _, pod := range group.Pods {
		previous, current := before[pod.Name], group.Judgement.Verdicts[pod.Name]
		restarts, known := j.restartCountWhenLastAlive[pod.Name]
		notRestarted := current.Incarnation == previous.Incarnation && known && restarts == pod.Restarts
		if previous.State == verdict.Overloaded && !current.State.IsFailed() && !current.StateWithoutExemption.IsFailed() && notRestarted && !previous.StallCausedByNode {
			expected = expected.Learn(now, previous.LongestPause)
		}
	}
	j.expectedServerPauses[group.Key()], group.ExpectedServerPause = expected, expected
}

// SeverAfter returns how long a server may make no progress before its connections are closed.
func (g *MemberGroup) SeverAfter(v verdict.Verdict) time.Duration {
	switch spec := g.Presence.Spec.Servers; {
	case spec.Failover.Sever.After != nil:
		return spec.Failover.Sever.After.Duration
	case spec.Probe.Heartbeats(): // the clients of heartbeat servers lose no requests
		return 0
	}
	return g.ExpectedServerPause.StallTimeout(v)
}
