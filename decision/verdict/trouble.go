package verdict

import (
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// This file describes a pod for the tracing of calls in assess/blame.go, and applies the findings.

// Symptom says what the clients of a pod get. The API has the same values.
type Symptom string

// The symptoms. A pod whose clients are fine has the empty one.
const (
	SymptomDead         Symptom = "Dead"
	SymptomHangs        Symptom = "Hangs"
	SymptomRequestsFail Symptom = "RequestsFail"
	SymptomSlow         Symptom = "Slow"
)

// Trouble sums up how a pod serves its clients.
type Trouble struct {
	Symptom Symptom
	// StandsOut is true if the pod looks worse than its peers, or broken. IsConfirmed is true once that is certain.
	StandsOut, IsConfirmed bool
	// HasOwnCause is true if no other pod can explain the symptom.
	HasOwnCause bool
	// ServesNobody is true if the pod hangs, or fails nearly all requests.
	ServesNobody bool
}

// Callee is a troubled pod that explains the trouble of the pod that calls it.
type Callee struct {
	// Description names it as far as the caller's owner may know it. It is empty if there is no such pod.
	Description string
	// The caller can't fail or count as slow before ExcusesUntil.
	ExcusesUntil time.Time
}

// TroubleOf describes the pod of a Service.
func TroubleOf(now time.Time, v *Verdict, e *PodEvidence) Trouble {
	k := &e.Kernel
	t := Trouble{Symptom: confirmedSymptom(now, v, k), StandsOut: true, IsConfirmed: true, HasOwnCause: hasOwnCause(now, v, e)}
	if t.Symptom == "" {
		t.Symptom, t.IsConfirmed = suspectedSymptom(now, v, k), v.Reason == ReasonWaitsForCallee
	}
	switch {
	case e.Starting || e.Terminating && !v.State.IsFailed():
		return Trouble{}
	case t.Symptom != "":
		t.ServesNobody = t.Symptom == SymptomHangs || k.Requests.FailsNearlyAll
		return t
	case !k.MeasuresWaits() || !policy.DoClientsSuffer(&k.Requests, k.WaitingConnections):
		return Trouble{}
	case policy.Tally{Ended: k.Requests.Ended, Failed: k.Requests.Failed()}.HasManyFailures():
		return Trouble{Symptom: SymptomRequestsFail}
	}
	return Trouble{Symptom: SymptomSlow}
}

// SymptomOfFailure returns the symptom of a pod that has failed, even if it is paused. Otherwise it returns "".
func (v *Verdict) SymptomOfFailure() Symptom {
	switch {
	case v.Reason == ReasonExempt:
		return v.SymptomWhilePaused
	case v.State == Dead:
		return SymptomDead
	case v.State != Overloaded:
		return ""
	case v.Reason == ReasonRequestsFail, v.Reason == ReasonAnswersErrors:
		return SymptomRequestsFail
	case v.Reason == ReasonAnswersLate:
		return SymptomSlow
	}
	return SymptomHangs
}

func confirmedSymptom(now time.Time, v *Verdict, k *KernelObservation) Symptom {
	switch {
	case v.State.IsFailed():
		return v.SymptomOfFailure()
	case v.Reason == ReasonRequestsFail:
		return SymptomRequestsFail
	case k.StuckConnections(now).Count > 0:
		return SymptomHangs
	case v.Slowness.IsSlow, v.HasBadRevision():
		return SymptomSlow
	}
	return ""
}

// suspectedSymptom needs evidence about the pod's clients, because a late probe alone is common.
func suspectedSymptom(now time.Time, v *Verdict, k *KernelObservation) Symptom {
	switch {
	case k.MeasuresWaits() && k.Waits.Unanswered >= policy.MinUnanswered:
		return SymptomHangs
	case !v.Outlier.StandsOutSince.IsZero() || v.LooksBrokenSinceMillis != 0:
		return SymptomRequestsFail
	case !v.Slowness.StandsOutSince.IsZero() || v.Slowness.IsCold:
		return SymptomSlow
	case v.State == Suspect && (v.Reason == ReasonWaitsForCallee || k.showsHang(now) || k.WaitingConnections > 0):
		return SymptomHangs
	}
	return ""
}

// hasOwnCause is true for a pod that is dead, computes, or is at a limit. An idle pod may well wait for a callee, unless it
// has stopped reading too.
func hasOwnCause(now time.Time, v *Verdict, e *PodEvidence) bool {
	switch e.Kernel.Hang.Reason {
	case "BurnsCPU", "Throttled", "MemoryLimit":
		return true
	case "Idle":
		if e.Kernel.showsHang(now) {
			return true
		}
	}
	return v.State == Dead || e.NodeFailed
}

// blameCallee takes back a new failure, and slowness, that a callee explains. The pod then counts toward no limit, and
// gets no Failover. Its evidence stays, so that it fails at once if the excuse ends first.
func (j *podJudge) blameCallee(v *Verdict, e *PodEvidence, last Verdict) {
	now, hasJustFailed := j.controller.Now, v.State == Overloaded && !last.State.IsFailed()
	isSlow := v.Slowness.IsSlow && !v.State.IsFailed() && !e.IsOutOfService
	if !now.Before(e.Callee.ExcusesUntil) || !hasJustFailed && !isSlow || hasOwnCause(now, v, e) {
		return
	}
	if hasJustFailed {
		v.State, v.FailureProven = Suspect, false
		v.Outlier.IsProven, v.Outlier.ReturnAt, v.Outlier.Delay = false, last.Outlier.ReturnAt, last.Outlier.Delay
	} else {
		v.Message = v.DescribeSlowness()
	}
	v.Reason, v.Slowness.IsSlow = ReasonWaitsForCallee, false
	v.Message += ". It stays in service, because it waits for " + e.Callee.Description
}

// DescribeSlowdown is for a pod with policy.WaitHistory.HasSlowedDown.
func (k *KernelObservation) DescribeSlowdown(h *policy.WaitHistory) string {
	return "Its clients wait " + describeWait(k.Requests.Times.Typical) + " for an answer, and used to wait " + describeWait(h.Usual.Longest) +
		". No other pod of its Service is known to be quicker"
}

// DescribeClients says what the clients of a pod get, without a comparison.
func (k *KernelObservation) DescribeClients() string {
	var parts []string
	if r := k.Requests; r.Failed() > 0 {
		parts = append(parts, describeRequests(policy.Comparison{Own: r}))
	}
	if times := &k.Requests.Times; times.Typical >= policy.MinSlowWait {
		parts = append(parts, "Its clients wait "+describeWait(times.Typical)+" for an answer")
	}
	if k.WaitingConnections > 0 {
		parts = append(parts, "Its oldest request has waited for "+describeWait(k.Waits.Longest))
	}
	if len(parts) == 0 {
		return "Some of its answers are late"
	}
	return strings.Join(parts, ". ")
}
