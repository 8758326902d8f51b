package verdict

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// judgeByRequests fails a pod if its requests fail clearly more often than those of its peers. If other evidence has
// already proven a failure, that verdict stays. Such evidence can also show when a stall began and when it ends, which
// the counts of requests can't.
func (j *podJudge) judgeByRequests(v *Verdict, e *PodEvidence, last Verdict) {
	now := j.controller.Now
	if v.Incarnation != last.Incarnation {
		last.Outlier, last.LooksBrokenSinceMillis = policy.Outlier{}, 0
	}
	if v.FailureProven {
		v.Outlier = last.Outlier.YieldToOtherProof(now, j.pod.Requests)
		return
	}
	v.Outlier = j.service.NextOutlier(now, last.Outlier, j.pod.Pod, j.policy.ActsOnErrors)
	// A pod that gets clients, as after an undone move, needn't wait to show that it works.
	if j.pod.IsInService && !e.ClientsMoved && !v.Outlier.IsProven && now.Before(v.Outlier.ReturnAt) {
		v.Outlier.ReturnAt = now
	}
	j.recheckAt = timing.Earliest(j.recheckAt, v.Outlier.RecheckAt(now))
	if !v.Outlier.HasFailed(now) {
		v.IgnoredErrors = j.describeIgnoredErrors()
		j.explainHoldingBack(v, last)
		return
	}
	v.State, v.Reason, v.RecoveringSince = Overloaded, ReasonRequestsFail, time.Time{}
	v.FailureProven = v.Outlier.IsProven && j.pod.Kernel.IsCurrent
	v.EvidenceSources, v.Message = []string{sourceKernel}, describeRequests(v.Outlier.Proof)
	if !v.Outlier.IsProven {
		v.Message += ". It counts as failed until " + v.Outlier.ReturnAt.UTC().Format("15:04:05 MST")
	}
}

// explainHoldingBack gives a pod that looks broken the reason why it hasn't failed. The pod keeps its state.
func (j *podJudge) explainHoldingBack(v *Verdict, last Verdict) {
	h := j.service.ExplainHoldingBack(last.LooksBrokenSinceMillis, v.Outlier, j.pod.Pod, j.policy.ActsOnErrors)
	v.LooksBrokenSinceMillis = h.SinceMillis
	if h.Obstacle == policy.NoObstacle || v.State != Alive {
		return
	}
	v.Reason, v.Message, v.Obstacle = ReasonRequestsFail, describeRequests(h.Evidence), h.Obstacle
}

// LooksBroken reports whether the pod fails its clients, although it hasn't failed.
func (v *Verdict) LooksBroken() bool { return v.State == Alive && v.Reason == ReasonRequestsFail }

// describeIgnoredErrors describes the errors that would fail the pod with PodPolicy.ActsOnErrors. It returns
// "" if that setting is on, or wouldn't change the result.
func (j *podJudge) describeIgnoredErrors() string {
	if j.policy.ActsOnErrors {
		return ""
	}
	c := j.service.CompareRequests(j.pod.Pod, true)
	if !c.AreMostFailuresErrors() || !c.IsClearlyWorse() {
		return ""
	}
	return describeRequests(c)
}

// describeRequests returns a sentence such as "41 of 60 requests were abandoned after 5 s; its peers: 0 of 230".
func describeRequests(c policy.Comparison) string {
	var parts []string
	add := func(count int, outcome string) {
		switch {
		case count == 0:
		case len(parts) == 0:
			parts = append(parts, fmt.Sprintf("%d of %d requests %s", count, c.Own.Ended, outcome))
		default:
			parts = append(parts, fmt.Sprintf("%d %s", count, outcome))
		}
	}
	add(c.Own.Abandoned, fmt.Sprintf("were abandoned after %g s", c.Own.AbandonedAfter.Seconds()))
	add(c.Own.Dropped, "were dropped without an answer")
	add(c.Own.Errors+c.Own.Shed, "got a server error")
	add(c.Own.Rejections.Count, "were refused with a 4xx status")
	if c.Peers.Ended == 0 {
		return strings.Join(parts, ", ")
	}
	return fmt.Sprintf("%s; its peers: %d of %d", strings.Join(parts, ", "), c.Peers.Failed, c.Peers.Ended)
}
