package judge

import (
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// stall is an Overloaded server that answers no probes.
type stall struct {
	presence *v1alpha1.Presence `snapshot:"presence"`
	since    time.Time          `snapshot:"since"`
}

// noteStalls adds the stalled servers of a Presence to the result, for the next judgement.
func (r *Result) noteStalls(pop *Population) {
	for _, pod := range pop.Pods {
		if v := pop.Judgement.Verdicts[pod.Name]; v.State == verdict.Overloaded && !v.StalledSince.IsZero() && pod.Node != "" {
			r.stalls[pod.Node] = append(r.stalls[pod.Node], stall{pop.Presence, v.StalledSince})
		}
	}
}

// nodeStalls returns when the servers of other Presences on a node stalled, by the last judgement.
func (j *Judge) nodeStalls(node string, own *v1alpha1.Presence) (all []time.Time) {
	if j.last == nil {
		return nil
	}
	for _, s := range j.last.stalls[node] {
		if s.presence.Namespace != own.Namespace || s.presence.Name != own.Name {
			all = append(all, s.since)
		}
	}
	return all
}

// learnPauses updates how long the servers of a Presence may pause. before are the verdicts of the last
// judgement. The status of the Presence has what earlier controllers have learned.
func (j *Judge) learnPauses(now time.Time, pop *Population, before map[string]verdict.Verdict) {
	spec := pop.Presence.Spec.Servers
	if spec.Probe.Heartbeats() || spec.Failover.Sever.After != nil {
		delete(j.pauses, pop.Key())
		return
	}
	var stored verdict.ExpectedPause
	if s := pop.Presence.Status.Sever; s != nil && s.LearnedAt != nil {
		stored = verdict.ExpectedPause{Length: s.After.Duration, LearnedAt: s.LearnedAt.Time}
	}
	expected := j.pauses[pop.Key()].Merge(now, stored)
	for _, pod := range pop.Pods {
		was, is := before[pod.Name], pop.Judgement.Verdicts[pod.Name]
		restarts, known := j.runs[pod.Name]
		byItself := is.Incarnation == was.Incarnation && known && restarts == pod.Restarts
		if was.State == verdict.Overloaded && !is.State.IsFailed() && !is.ExemptedState.IsFailed() && byItself && !was.StalledWithNode {
			expected = expected.Learn(now, was.LongestPause)
		}
	}
	j.pauses[pop.Key()], pop.ExpectedPause = expected, expected
}

// SeverAfter returns how long a server may make no progress before its connections are closed.
func (p *Population) SeverAfter(v verdict.Verdict) time.Duration {
	switch spec := p.Presence.Spec.Servers; {
	case spec.Failover.Sever.After != nil:
		return spec.Failover.Sever.After.Duration
	case spec.Probe.Heartbeats(): // their clients lose no requests
		return 0
	}
	return p.ExpectedPause.StallTimeout(v)
}
