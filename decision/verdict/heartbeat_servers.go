package verdict

// JudgeHeartbeatServers judges the heartbeat servers of one Presence. last is the previous result, or the zero value.
//
// A verdict depends on the pod's own evidence and its last verdict. The brake depends on all pods.
func JudgeHeartbeatServers(controller ControllerState, p PodPolicy, all []PodEvidence, last Judgement) Judgement {
	j := heartbeatJudge{newVoteJudge(controller, p, all)}
	return judgeGroup(&j.voteJudge, j.judge, all, last)
}

// heartbeatJudge judges Rollcall's own servers. Their probe is always right, so the votes decide.
type heartbeatJudge struct{ voteJudge }

func (j *heartbeatJudge) judge(e *PodEvidence, last Verdict, isKnown bool) Verdict {
	j.countVotes(e, excuses{})
	v := j.newVerdict(e, last)
	// A controller that has just started can't know which servers have answered, and assumes that all have.
	isPresumed := !isKnown && !j.controller.WarmedUp && !e.Starting
	v.HasAnsweredProbe = len(j.ok) > 0 || isPresumed || last.hasAnswered(v.Incarnation)
	prevState := last.stateToRecoverFrom(e)

	switch {
	case e.LacksProbe && len(j.ok) == 0:
		v.State, v.Reason = Unknown, ReasonCannotProbe
		v.Message = "It isn't one of Rollcall's heartbeat servers, so the probe mqtt can't judge it. Set servers.probe"
	case j.tryProveRefusal(&v, e), j.tryProveOverload(&v, e), j.tryProveUnreachable(&v, e):
	case !prevState.IsFailed() || j.trackRecovery(&v, j.ok, prevState, last):
		j.setNonFailedState(&v, e, "")
	}

	v.applyExemption(e, prevState, last.State)
	if v.State.IsFailed() {
		v.StalledSince = j.stalledSince(last.StalledSince)
	}
	j.trackRestartEvidence(&v, e, last)
	j.updateFlapPenalty(&v, e, last)
	j.setTimes(&v, e, last, isKnown)
	return v
}
