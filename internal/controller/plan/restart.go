package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// RestartWindow is how long a restart counts toward Policy.MaxRestarts.
	RestartWindow = time.Hour
	// DefaultMaxRestarts is the default of Policy.MaxRestarts.
	DefaultMaxRestarts = 3
)

// InServiceRestart is the next restart of a hung server that can't be taken out of service. The zero value
// means that there is none.
type InServiceRestart struct {
	Server string
	// DueAt is when the server will have hung for Policy.RestartOverloadedAfter.
	DueAt time.Time
	// WaitsFor is a server that must finish starting or ending first. Empty: none.
	WaitsFor string
}

// planRestart chooses a server to restart, because it has hung for Policy.RestartOverloadedAfter. Only one
// server restarts at a time, so it chooses none while another one is being replaced.
func (d *Decision) planRestart(now time.Time, p Policy, brake verdict.Brake, f *fleetState) {
	if p.Mode != ModeAutomatic || p.RestartOverloadedAfter <= 0 || brake.FailoverStopped && !f.isStoppedByOnlyServer(p, brake) {
		return
	}
	replaced := ""
	if i := slices.IndexFunc(f.servers, func(s *ServerState) bool { return s.BeingReplaced }); i >= 0 {
		replaced = f.servers[i].Name
	}
	var first time.Time
	for _, s := range f.servers {
		evidence := &s.Verdict.RestartEvidence
		if !hangs(s) || s.ExemptFromFailover || s.Drained || !evidence.AllowsRestart() {
			continue
		}
		if until := p.restartsUsedUpUntil(now); !until.IsZero() {
			d.recheckAt(until)
			return
		}
		at := evidence.DelayStartsAt(s.Verdict.Since).Add(p.RestartOverloadedAfter)
		if d.dependsOnTrial(s) {
			// Without clients, only its probes judge a slow server. They must go unanswered for the whole time.
			if s.Verdict.StalledSince.IsZero() {
				continue
			}
			at = timing.Latest(at, s.Verdict.StalledSince.Add(p.RestartOverloadedAfter))
		}
		switch {
		case p.CannotRedirectClients && f.cannotLeaveServiceNow(s):
			uselessSince := evidence.UselessSince(s.Verdict.StalledSince)
			if uselessSince.IsZero() || s.MayRejectOnlyProbes || s.WhyNotReplaced != "" || s.FailedNode != "" || s.Terminating {
				continue
			}
			at = timing.Latest(at, uselessSince.Add(p.RestartOverloadedAfter), brake.DelayFailoverUntil)
			if next := d.InServiceRestart; next.Server == "" || at.Before(next.DueAt) {
				d.InServiceRestart = InServiceRestart{Server: s.Name, DueAt: at, WaitsFor: replaced}
			}
		case !d.isRestartableAfterFailover(f, s):
			continue
		}
		switch {
		case replaced != "":
		case now.Before(at):
			d.recheckAt(at)
		case first.IsZero() || at.Before(first):
			d.ServerToRestart, first = s.Name, at
		}
	}
}

// hangs reports whether the evidence proves that a server is Overloaded, or that its process runs but doesn't listen
// any more. A process that has ended doesn't count, because Kubernetes restarts it. Nor does a server that only fails
// some requests, or is known to be slow for its clients. A restart would fail the requests that it answers.
func hangs(s *ServerState) bool {
	v := &s.Verdict
	if v.Reason == verdict.ReasonRequestsFail || v.Reason == verdict.ReasonAnswersLate && s.Relief.Requests.Times.Count > 0 {
		return false
	}
	return v.FailureProven && (v.State == verdict.Overloaded || v.State == verdict.Dead && v.Reason == verdict.ReasonRefused && s.ProcessNotRestarted)
}

// isRestartableAfterFailover reports whether failover has done all it can for the clients of a hung server. Either the
// server is out of service, or it has stalled and stays in service because the others can't carry its load. If its
// Failover still runs, each remaining connection must have a request that the server has already read.
func (d *Decision) isRestartableAfterFailover(f *fleetState, s *ServerState) bool {
	needed := slices.Contains(f.overloadedKeptInService, s) && !s.Verdict.StalledSince.IsZero()
	out := s.OutOfService && !slices.Contains(d.FailedServersToKeepServing, s.Name)
	return (out || needed) && (!f.leavingService[s.Name] || slices.Contains(f.withOnlyBegunRequests, s.Name))
}

// isStoppedByOnlyServer reports whether failover is stopped just because the Presence has one server, and that server
// isn't healthy. A restart is allowed then: the stop exists to protect the remaining servers, and there are none.
func (f *fleetState) isStoppedByOnlyServer(p Policy, brake verdict.Brake) bool {
	return p.CannotRedirectClients && brake.Reason == verdict.BrakeTooFewHealthy && !p.NodesStopFailover && f.count(isRunning) == 1
}

// cannotLeaveServiceNow reports whether Rollcall can't take a failed server out of service now. Unlike
// mustStayInService, it is also true while no other server is able to receive the clients.
func (f *fleetState) cannotLeaveServiceNow(s *ServerState) bool {
	return f.mustStayInService(s) || !s.OutOfService && !f.leavingService[s.Name] && f.receiverCount == 0
}

// mustStayInService reports whether a server can't be taken out of service, however healthy the others are.
func (f *fleetState) mustStayInService(s *ServerState) bool {
	return s.ServiceLacksAcceptingLabel || s.IsLastEndpoint || f.reachableCount == 0 || f.reachableCount == 1 && isPotentialReceiver(s)
}

// isPotentialReceiver reports whether a server could take clients if it were healthy.
func isPotentialReceiver(s *ServerState) bool { return isManaged(s) && s.Address != "" }

// isRunning reports whether a server has started, and isn't about to end.
func isRunning(s *ServerState) bool { return !s.BeingReplaced && !s.Terminating }

// isManaged reports whether a server runs, and no operator has exempted or drained it.
func isManaged(s *ServerState) bool { return isRunning(s) && !s.ExemptFromFailover && !s.Drained }

func (f *fleetState) count(matches func(*ServerState) bool) (n int) {
	for _, s := range f.servers {
		if matches(s) {
			n++
		}
	}
	return n
}

// restartsUsedUpUntil returns when Policy.MaxRestarts allows the next restart, or zero if it does now.
func (p Policy) restartsUsedUpUntil(now time.Time) time.Time {
	if i := len(p.RecentRestarts) - p.maxRestarts(); i >= 0 {
		if until := p.RecentRestarts[i].Add(RestartWindow); now.Before(until) {
			return until
		}
	}
	return time.Time{}
}

func (p Policy) maxRestarts() int { return cmp.Or(p.MaxRestarts, DefaultMaxRestarts) }
