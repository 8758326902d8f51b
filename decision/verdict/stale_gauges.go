package verdict

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// trackGaugeOnlyStall handles a stall that only the gauges in the pod's metrics show. Such gauges may still count
// requests that were aborted, so the pod may really be idle. v.DoubtfulStall keeps the history that decides this. If
// the pod counts as idle, the votes that are based only on these gauges move from j.hung to j.ok.
func (j *podJudge) trackGaugeOnlyStall(v *Verdict, e *PodEvidence, last Verdict) {
	s, now := &v.DoubtfulStall, j.controller.Now
	if v.Incarnation == last.Incarnation {
		*s = last.DoubtfulStall
	}
	first := slices.IndexFunc(j.hung, e.isBasedOnlyOnGauges)
	if first < 0 || !e.IsBehindService {
		if len(j.ok) >= j.quorum() {
			*s = policy.DoubtfulStall{}
		}
		return
	}
	gauges := policy.GaugeEvidence{
		StalledAfter: time.Duration(usableObservation(j.hung[first].Name, e).Progress.StalledAfterMillis) * time.Millisecond,
		Connections:  e.Kernel.connectionsIfReading(now), MayWorkWithoutClients: e.MayWorkWithoutClients,
		HasFailed: last.State.IsFailed(), ClientsMoved: e.ClientsMoved,
	}
	j.recheckAt = timing.Earliest(j.recheckAt, s.Follow(now, gauges))
	if !s.IsIgnored {
		return
	}
	for _, h := range j.hung {
		if e.isBasedOnlyOnGauges(h) {
			j.ok = append(j.ok, h)
		}
	}
	j.hung = slices.DeleteFunc(j.hung, e.isBasedOnlyOnGauges)
}

// isBasedOnlyOnGauges reports whether a vote for a hang rests only on gauges that may be stale.
func (e *PodEvidence) isBasedOnlyOnGauges(h vote) bool {
	o := usableObservation(h.Name, e) // nil for the kernel's vote, which comes from no observer
	return o != nil && o.Progress.GaugesMayBeStale
}

// explainDoubtfulStall adds to the message why a stall doesn't count.
func (v *Verdict) explainDoubtfulStall() {
	switch s := v.DoubtfulStall; {
	case !s.IsIgnored:
	case s.ProbationCount > 0:
		v.Message += fmt.Sprintf(". Its metrics still show a stall, but may count requests that were aborted. "+
			"This is probation %d, to see if it serves clients", s.ProbationCount)
	default:
		v.Message += ". Its metrics show a stall, but it had no client, so they may count requests that were aborted"
	}
}
