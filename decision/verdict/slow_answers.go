package verdict

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// judgeByWaits sets v.Slowness. A slow pod hasn't failed, so it keeps its state, and counts toward no limit on failures.
func (j *podJudge) judgeByWaits(v *Verdict, e *PodEvidence, last Verdict) {
	v.CalmAnswers = policy.CalmAnswers(last.CalmAnswers, j.pod.Requests.Times)
	v.Load = policy.EstimateLoad(&j.pod.Pod, e.Kernel.ShowsBacklog(), v.CalmAnswers)
	if j.isLoadHeldUp && !last.State.IsFailed() {
		v.Load.AtLeast, v.Load.AtMost = max(v.Load.AtLeast, last.Load.AtLeast), max(v.Load.AtMost, last.Load.AtMost)
	}
	isNew := e.Starting || v.Incarnation != last.Incarnation && j.controller.WarmedUp
	v.Slowness = j.service.NextSlowness(j.controller.Now, last.Slowness, &j.pod.Pod, isNew)
	j.recheckAt = timing.Earliest(j.recheckAt, v.Slowness.RecheckAt())
	v.Slowness.IsSlow = v.Slowness.IsSlow && (!v.Slowness.NeedsExperiment || !j.policy.HasExperimentFailed)
	if !v.Slowness.IsSlow || v.State != Alive || v.LooksBroken() || e.Terminating {
		return
	}
	v.Reason, v.Message = ReasonSlowAnswers, describeWaits(v.Slowness)
	if e.Kernel.showsResourcePressure(j.controller.Now) {
		v.Message += "; " + j.describeSource(sourcePressure, e)
	}
}

// DescribeSlowness returns the evidence that the pod is slow, even if Message is about something else.
func (v *Verdict) DescribeSlowness() string {
	if v.Reason == ReasonSlowAnswers {
		return v.Message
	}
	return describeWaits(v.Slowness)
}

// describeWaits returns a sentence such as "Its clients wait 1.5 s for an answer, and those of its peers 21 ms".
func describeWaits(s policy.Slowness) string {
	peers := "and those of its peers " + describeWait(s.Peers)
	switch {
	case s.ArePeersIdle && s.NeedsExperiment:
		peers = "and used to wait " + describeWait(s.Past.Usual.Typical) + ". Its peers are idle"
	case s.ArePeersIdle:
		peers = "while peers are idle"
	}
	text := fmt.Sprintf("Its clients wait %s for an answer, %s", describeWait(s.Own), peers)
	if s.Load > 0 {
		text += fmt.Sprintf(". It has %.1f times its share of the load", s.Load)
	}
	return text
}

func describeWait(d time.Duration) string {
	switch {
	case d < time.Millisecond:
		return "under 1 ms"
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}

// HasStoppedAnswering reports whether the present evidence proves that the pod is dead or stalls, and isn't only slow.
func (v *Verdict) HasStoppedAnswering() bool {
	return v.FailureProven && (v.State == Dead || v.IsUnresponsive)
}
