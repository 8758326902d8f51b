package verdict

import (
	"cmp"
	"slices"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// BadRevision is set for a pod that keeps its clients, because its revision may be the cause of its trouble.
type BadRevision struct {
	// Description completes "the pods". It is empty for any other pod.
	Description string
	// WouldHaveFailed is true if only its revision keeps the pod from counting as failed. Other pods aren't compared with
	// such a pod, because its errors would hide theirs.
	WouldHaveFailed bool
}

// HasBadRevision reports whether Rollcall only reports the pod's trouble, because its revision may be the cause.
func (v *Verdict) HasBadRevision() bool { return v.BadRevision.Description != "" }

// FailsWithItsRevision reports whether a pod of a bad revision fails its requests. Such a pod is Alive, but adds no
// capacity, so no other pod may leave in its favour.
func (v *Verdict) FailsWithItsRevision() bool { return v.HasBadRevision() && v.LooksBroken() }

// blameRevision takes back the failure of a pod that still answers, if its revision is to blame. The pod then doesn't count
// as failed, and gets no Failover. Its evidence stays, so that it fails at once if another pod clears the revision.
func (j *podJudge) blameRevision(v *Verdict, e *PodEvidence, last Verdict) {
	// A failed pod would stay failed for a while, even if it no longer stands out because a peer fails too.
	stillFails := last.BadRevision.WouldHaveFailed && v.State == Alive && policy.HasManyFailures(&e.Kernel.Requests)
	if !j.isRevisionToBlame(v, e, stillFails, last.HasBadRevision()) {
		return
	}
	v.BadRevision = BadRevision{Description: e.Revision.Describe(), WouldHaveFailed: v.State.IsFailed() || stillFails}
	switch {
	case v.Reason == ReasonAnswersLate:
		v.Reason = ReasonSlowAnswers
	case v.BadRevision.WouldHaveFailed:
		if stillFails {
			v.Message = describeRequests(j.service.CompareRequests(j.pod.Pod, true))
		}
		v.Reason, v.LooksBrokenSinceMillis = ReasonRequestsFail, cmp.Or(last.LooksBrokenSinceMillis, j.controller.Now.UnixMilli())
		v.Outlier.IsProven, v.Outlier.ReturnAt, v.Outlier.Delay = false, last.Outlier.ReturnAt, last.Outlier.Delay
	}
	v.State, v.FailureProven, v.EvidenceSources = Alive, false, nil
	v.Message += ". It stays in service, because its revision is new, and no pod of that revision does better"
}

// isRevisionToBlame reports whether a pod of a new revision serves its clients badly, and no pod of that revision does
// better. It is false for a pod that hangs.
func (j *podJudge) isRevisionToBlame(v *Verdict, e *PodEvidence, stillFails, wasBlamed bool) bool {
	var isBetter func(other, own *wire.RequestCounts) bool
	// standsOut is true if the pod is already known to be worse than its peers, which can only be the older pods then.
	var standsOut bool
	switch {
	case e.IsOutOfService || e.Terminating:
		return false
	case v.Reason == ReasonRequestsFail && v.Outlier.IsProven:
		isBetter, standsOut = policy.FailsClearlyLess, true
	case stillFails, v.LooksBroken():
		// An older pod that stalls shows no good answers, but that doesn't clear the new revision.
		isBetter, standsOut = policy.FailsClearlyLess, wasBlamed && !j.doesAnotherRevisionFail(e.Revision)
	case v.Reason == ReasonSlowAnswers:
		isBetter, standsOut = policy.IsClearlyQuicker, true
	case failsOnlyProbes(v, e):
		isBetter, standsOut = func(_, _ *wire.RequestCounts) bool { return true }, wasBlamed
	default:
		return false
	}
	revisions := j.sortedByRevision()
	if !revisions.IsNew(j.controller.Now, e.Revision) {
		return false
	}
	inSame, inOlder := revisions.FindBetter(e.Revision, func(other *wire.RequestCounts) bool { return isBetter(other, &e.Kernel.Requests) })
	return !inSame && (inOlder || standsOut)
}

// doesAnotherRevisionFail reports whether a pod of another revision fails many requests. It ignores a pod whose clients
// mostly give up, because that pod may only stall briefly.
func (j *podJudge) doesAnotherRevisionFail(own policy.Revision) bool {
	for i := range j.all {
		e := &j.all[i]
		if r := &e.Kernel.Requests; e.Revision != own && !e.Terminating && 2*r.Abandoned < r.Failed() && policy.HasManyFailures(r) {
			return true
		}
	}
	return false
}

// failsOnlyProbes reports whether a pod has failed because it answers probes late or with errors. The errors of a
// database don't count, because it also sends them while a script blocks it.
func failsOnlyProbes(v *Verdict, e *PodEvidence) bool {
	return v.State == Overloaded && v.StalledSince.IsZero() && (v.Reason == ReasonAnswersLate || v.Reason == ReasonAnswersErrors && !e.IsDatabase)
}

// sortedByRevision does its work on first use, because most judgements find no troubled pod.
func (j *podJudge) sortedByRevision() policy.Revisions {
	if j.revisions != nil {
		return j.revisions
	}
	j.revisions = policy.Revisions{}
	for i := range j.all {
		e, last := &j.all[i], j.lastVerdicts[j.all[i].Name]
		if e.Terminating {
			continue
		}
		standsOut := !last.Outlier.StandsOutSince.IsZero() || !last.Slowness.StandsOutSince.IsZero() || last.Slowness.IsCold || last.HasBadRevision()
		looksFine := podOf(e, last).IsPeer && !e.IsOutOfService && !standsOut && !slices.ContainsFunc(e.Observations, isBadAnswer)
		j.revisions.Add(e.Revision, e.CreatedUnix, looksFine, &e.Kernel.Requests)
	}
	return j.revisions
}

func isBadAnswer(o Observation) bool {
	return o.ObserverOnline && (o.Result == string(wire.ProbeSlow) || o.Result == string(wire.ProbeHung))
}
