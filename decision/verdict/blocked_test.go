package verdict_test

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/agent/progress"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

var blockedEpoch = time.Unix(10_000, 0)

// observed returns what a prober reports after the recorded events. With real reports, the tests fail if a
// Detail changes that the verdict relies on.
func observed(record func(e *probe.Evidence, at time.Time)) wire.Observation {
	var e probe.Evidence
	record(&e, blockedEpoch)
	j := e.Judge(probe.Limits{MaxAnswerTime: time.Second, OverloadWindow: time.Second}, probe.Judgement{}, blockedEpoch.Add(5*time.Second))
	return wire.Observation{Result: j.Result, Detail: j.Detail}
}

func afterDial(r probe.DialResult) wire.Observation {
	return observed(func(e *probe.Evidence, at time.Time) { e.RecordDial(1, at, at, r, probe.TCPStats{}) })
}

// blockedService is an application pod with three observers, and its last verdict.
type blockedService struct {
	verdict.PodEvidence
	now  time.Time
	last map[string]verdict.Verdict
}

func newBlockedService() *blockedService {
	s := &blockedService{now: blockedEpoch, Name: "shop/web-0", Incarnation: "uid", Node: "node-0", NodeState: verdict.Alive, IsServicePod: true}
	for _, zone := range []string{"a", "b", "c"} {
		s.AssignedObservers = append(s.AssignedObservers, verdict.Observer{Name: "node-" + zone, Zone: zone})
	}
	return s
}

// judgeFor lets all observers and the severer report the same for a while. It judges only when the last
// judgement asks for it, and fails if the pod is ever in a failed state although mayFail is false.
func (s *blockedService) judgeFor(t *testing.T, d time.Duration, o wire.Observation, kernel wire.ProbeResult, mayFail bool) verdict.Verdict {
	t.Helper()
	s.Observations = nil
	for _, observer := range s.AssignedObservers {
		s.Observations = append(s.Observations, verdict.Observation{
			Observer: observer, Result: string(o.Result), Detail: o.Detail, Progress: o.Progress, FirstSeenAt: s.now, ObserverHealthy: true, ObserverOnline: true,
		})
	}
	s.Kernel = verdict.KernelObservation{Result: string(kernel), ObserverOnline: kernel != "", ObserverHealthy: true}
	for end := s.now.Add(d); ; {
		j := judgeByKind(verdict.ControllerState{Now: s.now, WarmedUp: true}, verdict.PodPolicy{}, []verdict.PodEvidence{s.PodEvidence}, s.last, verdict.Brake{})
		v := j.Verdicts[s.Name]
		if v.State.IsFailed() && !mayFail {
			t.Fatalf("the server is %s: %s", v.State, v.Message)
		}
		if s.last = j.Verdicts; !j.RecheckAt.After(s.now) || j.RecheckAt.After(end) {
			s.now = end
			return v
		}
		s.now = j.RecheckAt
	}
}

func TestPolicyIsBlamedOnlyIfThePodRuns(t *testing.T) {
	ok, dropped, rejected := wire.Observation{Result: wire.ProbeOK}, afterDial(probe.DialFailed), afterDial(probe.DialRefused)
	onlyNew := wire.Observation{Result: wire.ProbeUnreachable, Detail: "new connections get no answer, although an existing one still works"}
	closing := wire.Observation{Result: wire.ProbeRefused, Detail: "it closes connections before it answers"}
	const certain, possible = "a NetworkPolicy probably", "or a NetworkPolicy"
	for _, tt := range []struct {
		name        string
		hasAnswered bool
		report      wire.Observation
		kernel      wire.ProbeResult // empty: no severer
		change      func(*blockedService)
		want        verdict.State
		wantBlocked bool
		wantMessage string // empty: the message doesn't name a NetworkPolicy
	}{
		{"packets are dropped from the start", false, dropped, wire.ProbeOK, nil, verdict.Suspect, true, certain},
		{"packets are dropped later", true, dropped, wire.ProbeOK, nil, verdict.Suspect, true, certain},
		{"only new connections are dropped", true, onlyNew, wire.ProbeOK, nil, verdict.Suspect, true, certain},
		{"packets are dropped, and no severer runs", true, dropped, "", nil, verdict.Suspect, true, certain},
		{"only new connections are dropped, and no severer runs", true, onlyNew, "", nil, verdict.Suspect, false, possible},
		{"connections are rejected from the start", false, rejected, wire.ProbeOK, nil, verdict.Suspect, true, certain},
		{"connections are rejected later", true, rejected, wire.ProbeOK, nil, verdict.Suspect, true, certain},
		{"connections are rejected while all workers are busy", true, rejected, wire.ProbeWorkersBusy, nil, verdict.Suspect, true, certain},
		{"connections are rejected from the start, and no severer runs", false, rejected, "", nil, verdict.Suspect, false, possible},
		{"connections are rejected later, and no severer runs", true, rejected, "", nil, verdict.Dead, false, possible},
		{"the port of the probe refuses, and that of the clients listens", true, rejected, wire.ProbeOK, func(s *blockedService) { s.ProbesOtherPort = true }, verdict.Suspect, false, possible},
		{"only the metrics are dropped", true, progress.Merge(ok, dropped, progress.WorkStatus{}, blockedEpoch), wire.ProbeOK, nil, verdict.Alive, true, ""},
		{"the metrics are dropped, and there is no health check", false, progress.ObservationFromScrapes(dropped), wire.ProbeOK, nil, verdict.Unknown, true, certain},
		{"the process has crashed", true, rejected, wire.ProbePortClosed, nil, verdict.Dead, false, ""},
		{"the process accepts connections and closes them", true, closing, wire.ProbeOK, nil, verdict.Dead, false, ""},
		{"nothing listens", false, dropped, wire.ProbePortClosed, nil, verdict.Suspect, false, ""},
		{"the accept queue is full", true, dropped, wire.ProbeAcceptQueueFull, nil, verdict.Overloaded, false, ""},
		{"the pod is starting", false, dropped, wire.ProbeOK, func(s *blockedService) { s.Starting = true }, verdict.Suspect, false, ""},
		{"the pod is being deleted", true, dropped, "", func(s *blockedService) { s.Terminating = true }, verdict.Suspect, false, ""},
		{"the node is dead", true, dropped, "", func(s *blockedService) { s.NodeState = verdict.Dead }, verdict.Dead, false, ""},
		{"the node is suspect", true, dropped, "", func(s *blockedService) { s.NodeState = verdict.Suspect }, verdict.Suspect, false, ""},
		{"the node is frozen", true, dropped, wire.ProbeOK, func(s *blockedService) { s.NodeFailed = true }, verdict.Suspect, false, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newBlockedService()
			if tt.hasAnswered {
				s.judgeFor(t, time.Second, ok, wire.ProbeOK, false)
			}
			if tt.change != nil {
				tt.change(s)
			}
			v := s.judgeFor(t, verdict.BlockedAfter, tt.report, tt.kernel, tt.want.IsFailed())
			if v.State != tt.want || v.IsProbeBlocked(s.now) != tt.wantBlocked || !strings.Contains(v.Message, tt.wantMessage) || tt.wantMessage == "" && strings.Contains(v.Message, "NetworkPolicy") {
				t.Errorf("got %s, blocked: %v, %q; want %s, %v, %q", v.State, v.IsProbeBlocked(s.now), v.Message, tt.want, tt.wantBlocked, tt.wantMessage)
			}
		})
	}
}

func TestRejectedPodFailsOnlyWhileItsPortIsClosed(t *testing.T) {
	s, ok, rejected := newBlockedService(), wire.Observation{Result: wire.ProbeOK}, afterDial(probe.DialRefused)
	for _, step := range []struct {
		name        string
		lasts       time.Duration
		report      wire.Observation
		kernel      wire.ProbeResult
		mayFail     bool
		want        verdict.State
		wantBlocked bool
	}{
		{"the server answers", time.Second, ok, wire.ProbeOK, false, verdict.Alive, false},
		{"a policy has just been added", time.Second, rejected, wire.ProbeOK, false, verdict.Suspect, false},
		{"the policy stays", time.Minute, rejected, wire.ProbeOK, false, verdict.Suspect, true},
		{"the severer restarts", time.Minute, rejected, "", false, verdict.Suspect, true},
		{"the process crashes", time.Second, rejected, wire.ProbePortClosed, true, verdict.Dead, false},
		{"the process listens again", time.Minute, rejected, wire.ProbeOK, true, verdict.Suspect, true},
		{"the agents are let in", time.Minute, ok, wire.ProbeOK, false, verdict.Alive, false},
	} {
		if v := s.judgeFor(t, step.lasts, step.report, step.kernel, step.mayFail); v.State != step.want || v.IsProbeBlocked(s.now) != step.wantBlocked {
			t.Fatalf("%s: got %s, blocked: %v, %q; want %s, %v", step.name, v.State, v.IsProbeBlocked(s.now), v.Message, step.want, step.wantBlocked)
		}
	}
}

func TestPodWithoutProbeIsUnknown(t *testing.T) {
	s := newBlockedService()
	s.IsServicePod, s.LacksProbe = false, true
	if v := s.judgeFor(t, time.Minute, afterDial(probe.DialRefused), "", false); v.State != verdict.Unknown || !strings.Contains(v.Message, "Set servers.probe") {
		t.Errorf("got %s: %s", v.State, v.Message)
	}
}

func TestRefusedMetricsAreRecognized(t *testing.T) {
	merged := progress.Merge(wire.Observation{Result: wire.ProbeOK}, afterDial(probe.DialRefused), progress.WorkStatus{}, blockedEpoch)
	if o := (verdict.Observation{Result: string(merged.Result), Progress: merged.Progress}); !o.AreMetricsRefused() {
		t.Errorf("%+v isn't recognized", merged)
	}
}
