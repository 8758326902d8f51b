package verdict_test

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// reportStep changes the evidence, and then lets time pass.
type reportStep struct {
	change  func(e *verdict.PodEvidence, now time.Time)
	lasts   time.Duration
	state   verdict.State
	message string // a part of the message
}

// runReportSteps judges only after a change, and when the last judgement asks for it.
func runReportSteps(t *testing.T, e verdict.PodEvidence, steps []reportStep) {
	t.Helper()
	now, j := blockedEpoch, verdict.Judgement{}
	judge := func(at time.Time) {
		j = judgeByKind(verdict.ControllerState{Now: at, WarmedUp: true}, verdict.PodPolicy{}, []verdict.PodEvidence{e}, j.Verdicts, j.Brake)
	}
	for i, s := range steps {
		if s.change != nil {
			s.change(&e, now)
			judge(now)
		}
		for now = now.Add(s.lasts); !j.RecheckAt.IsZero() && !j.RecheckAt.After(now); {
			judge(j.RecheckAt)
		}
		if v := j.Verdicts[e.Name]; v.State != s.state || !strings.Contains(v.Message, s.message) {
			t.Fatalf("step %d: got %s (%s), want %s (%s)", i, v.State, v.Message, s.state, s.message)
		}
		if e.IsKernelOnly && len(j.PodsLackingObservers) > 0 {
			t.Fatalf("step %d: a server without probes lacks observers", i)
		}
	}
}

func kernelReports(result wire.ProbeResult) func(*verdict.PodEvidence, time.Time) {
	return func(e *verdict.PodEvidence, now time.Time) {
		e.Kernel = verdict.KernelObservation{Result: string(result), FirstSeenAt: now, ObserverOnline: result != "", ObserverHealthy: true, Detail: "it is so"}
	}
}

func TestKernelAloneDecidesWithoutProbes(t *testing.T) {
	ok, unread := kernelReports(wire.ProbeOK), kernelReports(wire.ProbeInputUnread)
	heldUp := func(e *verdict.PodEvidence, _ time.Time) { e.Kernel.ObserverHealthy = false }
	hangs := reportStep{unread, policy.KernelConfirmationTime, verdict.Overloaded, "kernel says that it is so"}
	for name, steps := range map[string][]reportStep{
		"a hang and a recovery":               {{ok, 0, verdict.Alive, ""}, hangs, {ok, 4 * time.Second, verdict.Overloaded, "no longer"}, {nil, time.Second, verdict.Alive, ""}},
		"a stall is only a suspicion":         {{unread, time.Second, verdict.Suspect, ""}, {ok, 0, verdict.Alive, ""}},
		"a relapse ends the recovery":         {hangs, {ok, 4 * time.Second, verdict.Overloaded, ""}, {unread, time.Second, verdict.Overloaded, ""}, {ok, 4 * time.Second, verdict.Overloaded, ""}},
		"busy workers are no hang":            {{kernelReports(wire.ProbeWorkersBusy), time.Minute, verdict.Alive, ""}},
		"a closed port is no hang":            {{ok, 0, verdict.Alive, ""}, {kernelReports(wire.ProbePortClosed), time.Minute, verdict.Unknown, "Nothing listens"}},
		"there is no severer":                 {{ok, 0, verdict.Alive, ""}, {kernelReports(""), 0, verdict.Unknown, "no severer"}},
		"the severer is blind":                {{kernelReports(wire.ProbeSocketsUnreadable), 0, verdict.Unknown, "it is so"}},
		"no severer is no recovery":           {hangs, {kernelReports(""), time.Minute, verdict.Overloaded, "no new action"}},
		"a late severer proves nothing":       {{unread, 0, verdict.Suspect, ""}, {heldUp, time.Minute, verdict.Unknown, "held up"}},
		"a late severer leaves the pod Alive": {{ok, 0, verdict.Alive, ""}, {heldUp, time.Second, verdict.Alive, ""}},
		"a starting pod is exempt": {
			{func(e *verdict.PodEvidence, _ time.Time) { e.Starting = true }, 0, verdict.Unknown, ""}, {unread, time.Minute, verdict.Suspect, "hasn't been ready"},
		},
		"a pod that drains for long is exempt": {
			{func(e *verdict.PodEvidence, _ time.Time) { e.Terminating, e.HasLongTerminationGrace = true, true }, 0, verdict.Unknown, ""}, {unread, time.Minute, verdict.Suspect, "being deleted"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			runReportSteps(t, verdict.PodEvidence{Name: "shop/db-0", Incarnation: "uid", Node: "node-0", IsServicePod: true, IsKernelOnly: true}, steps)
		})
	}
}

func TestRareProbesAreNotTakenAsCurrent(t *testing.T) {
	report := func(result wire.ProbeResult, detail string, observers ...int) func(*verdict.PodEvidence, time.Time) {
		return func(e *verdict.PodEvidence, now time.Time) {
			for _, i := range observers {
				e.Observations[i] = verdict.Observation{
					Observer: e.AssignedObservers[i], Result: string(result), Detail: detail, FirstSeenAt: now, ObserverHealthy: true, ObserverOnline: true,
					PodHasAnswered: e.Observations[i].PodHasAnswered || result == wire.ProbeOK,
				}
			}
		}
	}
	answers, unread := reportStep{report(wire.ProbeOK, "", 0, 1, 2), time.Minute, verdict.Alive, ""}, kernelReports(wire.ProbeInputUnread)
	unready := report(wire.ProbeSlow, wire.ErrorAnswerPrefix+"503", 0, 1, 2)
	for name, steps := range map[string][]reportStep{
		"the kernel raises a suspicion, and probes confirm it": {answers, {unread, 2 * time.Second, verdict.Suspect, "kernel"}, {report(wire.ProbeHung, "", 0, 1), 0, verdict.Overloaded, ""}},
		"new answers end the kernel's suspicion":               {answers, {unread, 5 * time.Second, verdict.Alive, ""}},
		"refusals from the start don't prove a death": {
			{report(wire.ProbeRefused, "", 0, 1, 2), time.Minute, verdict.Suspect, ""}, {report(wire.ProbeOK, "", 0), 15 * time.Second, verdict.Alive, ""},
		},
		"new refusals prove a death":          {answers, {report(wire.ProbeRefused, "", 0, 1), 0, verdict.Dead, ""}},
		"a pod that isn't ready doesn't hang": {answers, {unready, time.Minute, verdict.Unknown, "503 to its readiness probe"}},
		"a hang ends with the pod's errors":   {answers, {report(wire.ProbeHung, "", 0, 1, 2), time.Second, verdict.Overloaded, ""}, {unready, 5 * time.Second, verdict.Unknown, ""}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newBlockedService().PodEvidence
			e.ProbeInterval, e.UsesReadinessProbe, e.Observations = 5*time.Second, true, make([]verdict.Observation, len(e.AssignedObservers))
			runReportSteps(t, e, steps)
		})
	}
}
