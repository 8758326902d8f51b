package plan

import (
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/policy"
)

// undoTrialIfPeersWorsen updates the trial, which watches how the peers do while a failed server is out of service. If
// they have become worse, it undoes the trial: the failed servers that still answer return to service. See
// policy.Trial.
func (d *Decision) undoTrialIfPeersWorsen(now time.Time, p Policy, f *fleetState) {
	trial, e := p.History.Trial, policy.TrialEvidence{}
	var answering []string
	for _, s := range f.servers {
		switch v := &s.Verdict; {
		case s.ExemptFromFailover || s.Drained:
		case !s.OutOfService && !f.leavingService[s.Name]:
			e.Waiting += s.WaitingClients
			e.HasRoom = e.HasRoom || !v.State.IsFailed() && !s.HasBacklog
		// Peers with a backlog are still better for clients than a server that is clearly slower. followSlowTrials
		// decides when a server on trial returns.
		case d.IsOnTrial(s.Incarnation), p.Relief.IsEnabled && v.Slowness.CanPeersTakeAll:
			e.HasDiverted = true
		// A server that has recovered is still OutOfService for a moment, until its directive in etcd is removed. While
		// the trial is undone, such a server gets clients only because it is in FailedServersToKeepServing. So keep it
		// in that list. Otherwise its recovery would take it out of service again.
		case s.OutOfService && (stillAnswers(v) || v.State == verdict.Alive && !isFlapping(s) && trial.IsUndone(now)):
			e.HasDiverted, e.CanUndo, answering = true, true, append(answering, s.Name)
		default:
			e.HasDiverted = true
		}
	}
	d.History.Trial = trial.Next(now, e)
	if e.CanUndo && d.History.Trial.IsUndone(now) {
		d.FailedServersToKeepServing, d.BlockedByCapacity = answering, true
		d.addBlockedReason("%s is back in service, because the other servers became worse without it", strings.Join(answering, ", "))
		d.recheckAt(d.History.Trial.UndoneUntil)
	}
}

// stillAnswers reports whether the reports show that a failed server answers, even late or with errors.
func stillAnswers(v *verdict.Verdict) bool {
	switch v.Reason {
	case verdict.ReasonAnswersLate, verdict.ReasonRecovering:
		return v.State == verdict.Overloaded
	// With these reasons, the server may have stalled, so check StalledSince too. The errors may come from a proxy in
	// front of the server, and ReasonNotRecovered doesn't say which failure the observers report.
	case verdict.ReasonAnswersErrors, verdict.ReasonRequestsFail, verdict.ReasonNotRecovered:
		return v.State == verdict.Overloaded && v.StalledSince.IsZero()
	}
	return false
}
