package replay

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// falseAlarmWindow is how soon after its detection a failed pod must answer again for the failure to count
// as a false alarm.
const falseAlarmWindow = 5 * time.Second

// faultSubject is a pod or a node.
type faultSubject struct {
	name   string
	isNode bool
}

// faultTracker collects all detected failures of pods and nodes. The indexes are those of faults.
type faultTracker struct {
	startedAt                  time.Time // the start of the timeline; Failovers that ended before aren't its faults
	faults                     []Fault
	ongoingFaultIndexBySubject map[faultSubject]int
	faultIndexByFailover       map[string]int
	// earlyFailovers has the last Failover of each pod that had no fault at the time. A standby can see a
	// Failover before the status that shows its fault.
	earlyFailovers map[string]earlyFailover
}

type earlyFailover struct {
	progress FailoverProgress
	seenAt   time.Time
}

// observeVerdict starts, updates or ends the Fault of a pod or a node, according to its latest verdict.
func (f *faultTracker) observeVerdict(subj faultSubject, now time.Time, v memberVerdict) {
	i, open := f.ongoingFaultIndexBySubject[subj]
	switch {
	case v.State.IsFailed() && !open:
		if v.DetectedAt.IsZero() { // the verdict on a node may lack DetectedAt
			v.DetectedAt = v.Since
		}
		f.ongoingFaultIndexBySubject[subj] = len(f.faults)
		f.faults = append(f.faults, Fault{
			Subject: subj.name, IsNode: subj.isNode, BeganAt: v.DetectedAt, DetectedAt: v.Since, State: string(v.State), Reason: v.Reason, Message: v.Message,
			ByTodaysRules: v.byTodaysRules, incarnation: v.Incarnation,
		})
		if early, ok := f.earlyFailovers[subj.name]; ok && !subj.isNode && !early.seenAt.Before(v.Since) {
			f.countMovedClients(now, early.progress, FailoverProgress{})
		}
	case !open:
	case !v.State.IsFailed():
		f.endFault(subj, now)
	case !v.RecoveringSince.IsZero() && f.faults[i].FalseAlarmReason == "":
		f.faults[i].checkFalseAlarm(v.Verdict)
	}
}

// checkFalseAlarm marks the fault as a false alarm if the same pod process answers again within
// falseAlarmWindow. It doesn't do so for a slow pod whose clients were moved, because moving them may be
// the reason why it recovered.
func (f *Fault) checkFalseAlarm(v verdict.Verdict) {
	took := v.RecoveringSince.Sub(f.DetectedAt)
	if took < falseAlarmWindow && v.Incarnation == f.incarnation && (f.Reason != verdict.ReasonAnswersLate || !f.clientsWereMoved) {
		f.FalseAlarmReason = fmt.Sprintf("it answered again after %.1fs", took.Seconds())
	}
}

// endFault notes that a pod or a node has recovered, or is gone.
func (f *faultTracker) endFault(subj faultSubject, now time.Time) {
	if i, open := f.ongoingFaultIndexBySubject[subj]; open {
		f.faults[i].EndedAt = now
		delete(f.ongoingFaultIndexBySubject, subj)
	}
}

// observeStuckConnections starts or ends the Fault of a hung process. Only its Failover shows such a fault,
// because the pod stays Alive.
func (f *faultTracker) observeStuckConnections(now time.Time, fo *v1alpha1.Failover) {
	name := fo.Namespace + "/" + fo.Name
	i, known := f.faultIndexByFailover[name]
	if !known {
		if failover.IsFinished(fo) && fo.Status.CompletedAt != nil && fo.Status.CompletedAt.Time.Before(f.startedAt) {
			return
		}
		fault := Fault{Subject: failoverSubject(fo), BeganAt: now, DetectedAt: now, State: string(fo.Spec.Reason), Reason: v1alpha1.ReasonStuckConnections, Message: fo.Spec.Evidence}
		if at := fo.Spec.DetectedAt; at != nil {
			fault.BeganAt = timing.Earliest(now, at.Time)
		}
		if fo.Spec.Count != nil {
			fault.AffectedClients = int(*fo.Spec.Count)
		}
		i = len(f.faults)
		f.faults, f.faultIndexByFailover[name] = append(f.faults, fault), i
	}
	if failover.IsFinished(fo) && f.faults[i].EndedAt.IsZero() {
		f.faults[i].EndedAt = now
	}
}

// countMovedClients counts the clients that a Failover has moved. before is the previous version of the Failover.
func (f *faultTracker) countMovedClients(now time.Time, fo, before FailoverProgress) {
	i, known := f.faultIndexByFailover[fo.Name]
	if !known {
		i, known = f.ongoingFaultIndexBySubject[faultSubject{fo.Server, false}]
		if !known {
			f.earlyFailovers[fo.Server] = earlyFailover{fo, now}
			return
		}
		f.faultIndexByFailover[fo.Name] = i
		f.faults[i].AffectedClients += fo.ClientsToMove
	}
	f.faults[i].MovedClients += fo.ArrivedClients - before.ArrivedClients
	f.faults[i].clientsWereMoved = f.faults[i].clientsWereMoved || fo.DepartedClients > 0
}

// backdateFaultStart moves the start of a pod's ongoing fault back to the given time, because a failure
// begins before it is first reported.
func (f *faultTracker) backdateFaultStart(pod string, at time.Time) {
	if i, open := f.ongoingFaultIndexBySubject[faultSubject{pod, false}]; open && !at.IsZero() && at.Before(f.faults[i].BeganAt) {
		f.faults[i].BeganAt = at
	}
}

// estimateFailureStart returns when a pod began to fail, according to its observers. They report a pod that is silent or
// slow only after some time.
func estimateFailureStart(e *verdict.PodEvidence, limits v1alpha1.OverloadSpec) (first time.Time) {
	for i := range e.Observations {
		o := &e.Observations[i]
		at := o.FirstSeenAt
		switch wire.ProbeResult(o.Result) {
		case wire.ProbeHung:
			at = at.Add(-wire.HangTimeout(limits.AnswerTime.Duration))
		case wire.ProbeUnreachable:
			at = at.Add(-wire.MinHangTimeout)
		case wire.ProbeSlow:
			at = at.Add(-limits.Window.Duration)
		case wire.ProbeRefused:
		default:
			continue
		}
		first = timing.Earliest(first, at)
	}
	return first
}
