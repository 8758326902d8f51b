package explain

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// evidenceChange is one hypothetical change of the evidence, for example that an observer gets answers again.
type evidenceChange struct {
	kind evidenceChangeKind
	// observer is the name of the observer whose report changes. It is empty for other evidence.
	observer string
	// apply modifies the evidence in place.
	apply func(*verdict.PodEvidence)
}

// evidenceChangeKind classifies an evidenceChange. evidenceChangeFormatter.formatChange has a phrase for each kind.
type evidenceChangeKind int

const (
	observerReportsHung evidenceChangeKind = iota
	observerReportsRefused
	observerReportsOK
	queueDelayTooLong
	clientsLeaveServer
	serverRecordExpires
	serverRecordRenewed
	queueDelayOK
	clientsStopLeaving
	podBecomesReady
	podExemptionRemoved
)

// describeWhatWouldChangeState returns sentences about which new evidence would change the pod's state. It
// finds them by modifying the evidence and running decision/verdict again, so they always match
// the real rules.
func describeWhatWouldChangeState(x Explanation) []string {
	var sentences []string
	f := evidenceChangeFormatter{x}
	if !x.Verdict.RecoveringSince.IsZero() {
		at := x.Verdict.RecoveringSince.Add(x.Policy.RecoveryPeriod)
		sentences = append(sentences, f.describeStateAfterRecovery(at, x.simulateVerdict(x.Evidence, at, x.Verdict).State))
	}
	for _, target := range []verdict.State{verdict.Overloaded, verdict.Dead} {
		if target == x.Verdict.State || x.Verdict.State == verdict.Dead {
			continue
		}
		reachesGoal := func(all []evidenceChange) bool {
			return x.simulateVerdict(x.evidenceWithChanges(all), x.World.Now, x.Verdict).State == target
		}
		if alternatives := individuallySufficientChanges(x.changesTowardFailure(target), reachesGoal); len(alternatives) > 0 {
			sentences = append(sentences, f.describeAlternativeChanges(target, alternatives))
		} else if set := minimalChangeSet(x.changesTowardFailure(target), reachesGoal); len(set) > 0 {
			sentences = append(sentences, f.describeCombinedChanges(target, set))
		}
	}
	if x.Verdict.State != verdict.Alive && x.Verdict.RecoveringSince.IsZero() {
		at := x.World.Now.Add(x.Policy.RecoveryPeriod)
		statesAfter := func(all []evidenceChange) (now, later verdict.State) {
			e := x.evidenceWithChanges(all)
			first := x.simulateVerdict(e, x.World.Now, x.Verdict)
			return first.State, x.simulateVerdict(e, at, first).State
		}
		set := minimalChangeSet(x.changesTowardAlive(), func(all []evidenceChange) bool { _, s := statesAfter(all); return s == verdict.Alive })
		if len(set) > 0 {
			now, _ := statesAfter(set)
			sentences = append(sentences, f.describeRecovery(set, now != verdict.Alive))
		}
	}
	return append(sentences, f.describeRestrictions()...)
}

// simulateVerdict returns what decision/verdict would decide about this pod, for the given evidence,
// time and previous verdict.
func (x Explanation) simulateVerdict(e verdict.PodEvidence, at time.Time, previous verdict.Verdict) verdict.Verdict {
	w := x.World
	w.Now = at
	judge := verdict.JudgeHeartbeatServers
	if e.IsServicePod {
		judge = verdict.JudgeServicePods
	}
	last := verdict.Judgement{Verdicts: map[string]verdict.Verdict{e.Name: previous}, Brake: x.Brake}
	return judge(w, x.Policy, []verdict.PodEvidence{e}, last).Verdicts[e.Name]
}

// evidenceWithChanges returns a copy of the evidence with the changes applied.
func (x Explanation) evidenceWithChanges(changes []evidenceChange) verdict.PodEvidence {
	e := x.Evidence
	e.Observations = slices.Clone(e.Observations)
	for _, c := range changes {
		c.apply(&e)
	}
	return e
}

// changesTowardFailure returns the changes of the evidence that could put the pod in the state target,
// which is Overloaded or Dead.
func (x Explanation) changesTowardFailure(target verdict.State) []evidenceChange {
	var changes []evidenceChange
	kind, result := observerReportsHung, wire.ProbeHung
	if target == verdict.Dead {
		kind, result = observerReportsRefused, wire.ProbeRefused
	}
	for _, o := range x.Evidence.AssignedObservers {
		changes = append(changes, x.observerReportChange(o, kind, result))
	}
	if x.Evidence.IsServicePod {
		return changes // Only a heartbeat server has the remaining evidence.
	}
	if target == verdict.Overloaded {
		changes = append(changes,
			evidenceChange{kind: queueDelayTooLong, apply: func(e *verdict.PodEvidence) { e.QueueDelay = x.Policy.MaxAnswerTime + time.Millisecond }},
			evidenceChange{kind: clientsLeaveServer, apply: func(e *verdict.PodEvidence) { e.TimedOutClients = leavingClientsThreshold(e) }},
		)
	}
	return append(changes, evidenceChange{kind: serverRecordExpires, apply: func(e *verdict.PodEvidence) { e.Lease = verdict.LeaseGone }})
}

// changesTowardAlive returns all changes of the evidence that could make the pod Alive.
func (x Explanation) changesTowardAlive() []evidenceChange {
	changes := []evidenceChange{
		{kind: serverRecordRenewed, apply: func(e *verdict.PodEvidence) { e.Lease = verdict.LeaseLive }},
		{kind: queueDelayOK, apply: func(e *verdict.PodEvidence) {
			e.QueueDelay = 0
			for i := range e.Observations {
				e.Observations[i].QueueDelay = 0
			}
		}},
		{kind: clientsStopLeaving, apply: func(e *verdict.PodEvidence) { e.TimedOutClients = 0 }},
		{kind: podBecomesReady, apply: func(e *verdict.PodEvidence) { e.Starting = false }},
		{kind: podExemptionRemoved, apply: func(e *verdict.PodEvidence) { e.ExemptFromFailover = false }},
	}
	for _, o := range x.Evidence.AssignedObservers {
		changes = append(changes, x.observerReportChange(o, observerReportsOK, wire.ProbeOK))
	}
	return changes
}

// observerReportChange returns a change in which a healthy observer reports the given probe result.
func (x Explanation) observerReportChange(observer verdict.Observer, kind evidenceChangeKind, result wire.ProbeResult) evidenceChange {
	return evidenceChange{kind: kind, observer: observer.Name, apply: func(e *verdict.PodEvidence) {
		observation := verdict.Observation{
			Observer: observer, Result: string(result), FirstSeenAt: x.World.Now, Incarnation: e.Incarnation, ObserverHealthy: true, ObserverOnline: true,
			PodHasAnswered: result == wire.ProbeOK,
		}
		for i := range e.Observations {
			if e.Observations[i].Observer.Name != observer.Name {
				continue
			}
			if o := &e.Observations[i]; observationIgnoreReason(o, e, x.Verdict.State) == "" && o.Result == string(result) {
				return // The observer already reports this result. Keep the old report, because the verdict depends on its age.
			}
			observation.PodHasAnswered = observation.PodHasAnswered || e.Observations[i].PodHasAnswered
			e.Observations[i] = observation
			return
		}
		e.Observations = append(e.Observations, observation)
	}}
}

// individuallySufficientChanges returns each change that satisfies reachesGoal on its own.
func individuallySufficientChanges(all []evidenceChange, reachesGoal func([]evidenceChange) bool) []evidenceChange {
	if reachesGoal(nil) {
		return nil
	}
	var sufficient []evidenceChange
	for _, c := range all {
		if reachesGoal([]evidenceChange{c}) {
			sufficient = append(sufficient, c)
		}
	}
	return sufficient
}

// minimalChangeSet returns a set of changes that together reach the goal and are all necessary. Other
// such sets may exist. It returns nothing if the goal can't be reached, or needs no change.
func minimalChangeSet(all []evidenceChange, reachesGoal func([]evidenceChange) bool) []evidenceChange {
	if !reachesGoal(all) {
		return nil
	}
	set := slices.Clone(all)
	for i := range slices.Backward(set) {
		if reduced := slices.Delete(slices.Clone(set), i, i+1); reachesGoal(reduced) {
			set = reduced
		}
	}
	return set
}
