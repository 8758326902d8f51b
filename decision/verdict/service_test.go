package verdict_test

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// The probe of a service can be wrong, so that the service never answers it. So a new leader detects the
// service as Overloaded or Dead only if it has answered an observer before.
func TestServiceThatNeverAnsweredIsOnlySuspect(t *testing.T) {
	now := time.Now()
	judge := func(service, answered bool, result wire.ProbeResult) verdict.Verdict {
		e := verdict.PodEvidence{Name: "im/web-0", Incarnation: "uid", Node: "node-0", IsServicePod: service}
		for _, zone := range []string{"a", "b", "c"} {
			o := verdict.Observer{Name: "node-" + zone, Zone: zone}
			e.AssignedObservers = append(e.AssignedObservers, o)
			e.Observations = append(e.Observations, verdict.Observation{
				Observer: o, Result: string(result), FirstSeenAt: now, ObserverHealthy: true, ObserverOnline: true, PodHasAnswered: answered,
			})
		}
		cold := verdict.ControllerState{Now: now, StartedAt: now}
		return judgeByKind(cold, verdict.PodPolicy{}, []verdict.PodEvidence{e}, nil, verdict.Brake{}).Verdicts[e.Name]
	}
	for _, tt := range []struct {
		name              string
		service, answered bool
		result            wire.ProbeResult
		want              verdict.State
		reason            string
	}{
		{"a slow heartbeat server", false, false, wire.ProbeSlow, verdict.Overloaded, verdict.ReasonAnswersLate},
		{"a slow service that never gave the expected answer", true, false, wire.ProbeSlow, verdict.Suspect, verdict.ReasonNeverAnswered},
		{"a slow service that gave the expected answer before", true, true, wire.ProbeSlow, verdict.Overloaded, verdict.ReasonAnswersLate},
		{"a heartbeat server that refuses connections", false, false, wire.ProbeRefused, verdict.Dead, verdict.ReasonRefused},
		{"a service that refuses connections and never answered", true, false, wire.ProbeRefused, verdict.Suspect, verdict.ReasonNeverAnswered},
		{"a service that refuses connections and answered before", true, true, wire.ProbeRefused, verdict.Dead, verdict.ReasonRefused},
	} {
		if v := judge(tt.service, tt.answered, tt.result); v.State != tt.want || v.Reason != tt.reason {
			t.Errorf("%s: got %s with the reason %s, want %s with %s", tt.name, v.State, v.Reason, tt.want, tt.reason)
		}
	}
}

// Observers can't judge a service if the Secret for its probe is missing. The message names the Secret.
func TestServiceThatCannotBeProbedIsUnknown(t *testing.T) {
	now := time.Now()
	judge := func(bands ...wire.ProbeResult) verdict.Verdict {
		e := verdict.PodEvidence{Name: "im/web-0", Incarnation: "uid", Node: "node-0", IsServicePod: true}
		for i, zone := range []string{"a", "b", "c"} {
			o := verdict.Observer{Name: "node-" + zone, Zone: zone}
			e.AssignedObservers = append(e.AssignedObservers, o)
			e.Observations = append(e.Observations, verdict.Observation{
				Observer: o, Result: string(bands[i]), FirstSeenAt: now, ObserverHealthy: true, ObserverOnline: true, PodHasAnswered: true,
				Detail: "Secret im/web-probe does not exist",
			})
		}
		warm := verdict.ControllerState{Now: now, StartedAt: now.Add(-time.Hour), WarmedUp: true}
		return judgeByKind(warm, verdict.PodPolicy{}, []verdict.PodEvidence{e}, nil, verdict.Brake{}).Verdicts[e.Name]
	}
	for _, tt := range []struct {
		name    string
		bands   []wire.ProbeResult
		want    verdict.State
		message string
	}{
		{"no observer can judge it", []wire.ProbeResult{wire.ProbeMisconfigured, wire.ProbeMisconfigured, wire.ProbeMisconfigured}, verdict.Unknown, "3 of 3 observers can't judge it: Secret im/web-probe does not exist"},
		{"one observer gets answers", []wire.ProbeResult{wire.ProbeMisconfigured, wire.ProbeOK, wire.ProbeMisconfigured}, verdict.Alive, "1 of 3 observers get answers in time"},
		{"one observer gets no answer", []wire.ProbeResult{wire.ProbeMisconfigured, wire.ProbeHung, wire.ProbeMisconfigured}, verdict.Suspect, "that is not enough to act"},
	} {
		if v := judge(tt.bands...); v.State != tt.want || !strings.Contains(v.Message, tt.message) {
			t.Errorf("%s: %s, %q; want %s, %q", tt.name, v.State, v.Message, tt.want, tt.message)
		}
	}
}

// judgeService judges a service by the reports of three observers and its kernel.
func judgeService(kernel verdict.KernelObservation, observations ...verdict.Observation) verdict.Verdict {
	now := time.Now()
	e := verdict.PodEvidence{Name: "im/web-0", Incarnation: "uid", Node: "node-0", IsServicePod: true, Kernel: kernel}
	for i, zone := range []string{"a", "b", "c"} {
		o := observations[i]
		o.Observer, o.FirstSeenAt, o.ObserverHealthy, o.ObserverOnline = verdict.Observer{Name: "node-" + zone, Zone: zone}, now, true, true
		e.AssignedObservers, e.Observations = append(e.AssignedObservers, o.Observer), append(e.Observations, o)
	}
	warm := verdict.ControllerState{Now: now, StartedAt: now.Add(-time.Hour), WarmedUp: true}
	return judgeByKind(warm, verdict.PodPolicy{}, []verdict.PodEvidence{e}, nil, verdict.Brake{}).Verdicts[e.Name]
}

func TestServiceStateFollowsItsAnswers(t *testing.T) {
	said := func(result wire.ProbeResult, detail string) verdict.Observation {
		return verdict.Observation{Result: string(result), Detail: detail, PodHasAnswered: true}
	}
	ok, hung, refuses := said(wire.ProbeOK, ""), said(wire.ProbeHung, "no answer"), said(wire.ProbeMisconfigured, "it answers 401")
	fails, late := said(wire.ProbeSlow, wire.ErrorAnswerPrefix+"503"), said(wire.ProbeSlow, "every answer took longer than 500ms")
	neverAnswered, broken := hung, fails
	neverAnswered.PodHasAnswered, broken.PodHasAnswered = false, false
	busy := verdict.KernelObservation{Result: string(wire.ProbeWorkersBusy), ObserverOnline: true, ObserverHealthy: true, Detail: "it answers the 1 connection"}
	busy.Waits.IsMeasured = true
	for _, tt := range []struct {
		name    string
		kernel  verdict.KernelObservation
		said    []verdict.Observation
		want    verdict.State
		reason  string
		message string
	}{
		{"errors are quoted", verdict.KernelObservation{}, []verdict.Observation{fails, fails, ok}, verdict.Overloaded, verdict.ReasonAnswersErrors, "it answers 503 to 2 of 3 observers"},
		{"late answers are called late", verdict.KernelObservation{}, []verdict.Observation{late, late, ok}, verdict.Overloaded, verdict.ReasonAnswersLate, "later than 500ms"},
		{"missing answers count if the other observers can't judge", verdict.KernelObservation{}, []verdict.Observation{hung, hung, refuses}, verdict.Overloaded, verdict.ReasonNotAnswering, "wait more than 1.4s"},
		{"observers that never got an answer don't count", verdict.KernelObservation{}, []verdict.Observation{neverAnswered, neverAnswered, ok}, verdict.Alive, verdict.ReasonAnswering, ""},
		{"two observers that never got an answer don't support a third", verdict.KernelObservation{}, []verdict.Observation{neverAnswered, neverAnswered, hung}, verdict.Suspect, verdict.ReasonInsufficientEvidence, ""},
		{"no observer ever got an answer", verdict.KernelObservation{}, []verdict.Observation{neverAnswered, neverAnswered, neverAnswered}, verdict.Suspect, verdict.ReasonNeverAnswered, "check servers.port and servers.probe"},
		{"errors from the first moment on are quoted", verdict.KernelObservation{}, []verdict.Observation{broken, broken, broken}, verdict.Suspect, verdict.ReasonNeverAnswered, "it answers 503 to 3 of 3 observers"},
		{"a single worker that is busy with a client", busy, []verdict.Observation{hung, hung, hung}, verdict.Alive, verdict.ReasonAnswering, "wait until a worker is free"},
		{"a single busy worker with a full queue", busy, []verdict.Observation{hung, said(wire.ProbeUnreachable, ""), hung}, verdict.Alive, verdict.ReasonAnswering, ""},
		{"errors count even if the single worker is busy", busy, []verdict.Observation{fails, fails, fails}, verdict.Overloaded, verdict.ReasonAnswersErrors, "it answers 503"},
	} {
		if v := judgeService(tt.kernel, tt.said...); v.State != tt.want || v.Reason != tt.reason || !strings.Contains(v.Message, tt.message) {
			t.Errorf("%s: got %s with the reason %s, %q; want %s with %s, %q", tt.name, v.State, v.Reason, v.Message, tt.want, tt.reason, tt.message)
		}
	}
}

// A service that was hung and then answers 401 doesn't stay Overloaded forever.
func TestAServiceThatRefusesTheProbeRecovers(t *testing.T) {
	now := time.Now()
	who := verdict.Observer{Name: "node-a", Zone: "a"}
	e := verdict.PodEvidence{Name: "im/web-0", IsServicePod: true, AssignedObservers: []verdict.Observer{who}, Observations: []verdict.Observation{{
		Observer: who, Result: string(wire.ProbeMisconfigured), Detail: "it answers 401", FirstSeenAt: now, ObserverHealthy: true, ObserverOnline: true, PodHasAnswered: true,
	}}}
	prev := map[string]verdict.Verdict{e.Name: {State: verdict.Overloaded, HasAnsweredProbe: true, Since: now.Add(-time.Minute), DetectedAt: now.Add(-time.Minute)}}
	for _, after := range []time.Duration{0, verdict.DefaultRecoveryPeriod} {
		w := verdict.ControllerState{Now: now.Add(after), WarmedUp: true}
		prev = judgeByKind(w, verdict.PodPolicy{}, []verdict.PodEvidence{e}, prev, verdict.Brake{}).Verdicts
	}
	if v := prev[e.Name]; v.State != verdict.Unknown || v.Reason != verdict.ReasonCannotProbe {
		t.Errorf("got %s with the reason %s: %s", v.State, v.Reason, v.Message)
	}
}

// judgeByKind calls the judge for the kind of the first pod.
func judgeByKind(controller verdict.ControllerState, p verdict.PodPolicy, all []verdict.PodEvidence, last map[string]verdict.Verdict, brake verdict.Brake) verdict.Judgement {
	judge := verdict.JudgeHeartbeatServers
	if len(all) > 0 && all[0].IsServicePod {
		judge = verdict.JudgeServicePods
	}
	return judge(controller, p, all, verdict.Judgement{Verdicts: last, Brake: brake})
}
