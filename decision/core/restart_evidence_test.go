package core_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

var doubtfulStall = wire.Observation{Result: wire.ProbeHung, Progress: wire.WorkProgress{State: wire.ProgressStalled, GaugesMayBeStale: true, StalledAfterMillis: 60_000}}

// wantEvictionsAfter lets time pass, and checks the number of evictions so far.
func (w *restartCluster) wantEvictionsAfter(d time.Duration, want int) {
	w.t.Helper()
	if w.runFor(d); w.evictions != want {
		w.t.Fatalf("got %d evictions at %v, want %d", w.evictions, w.now.Format(time.TimeOnly), want)
	}
}

// reportSockets connects the severer on a pod's node, and sets what it sees.
func (w *restartCluster) reportSockets(p *corev1.Pod, result wire.ProbeResult, connections int) {
	session := record.SessionKey{Namespace: "system", Presence: "nodes", Client: wire.KernelObserverName(p.Spec.NodeName) + ":0"}
	w.apply(core.AgentSessionUpdate{Put: map[record.SessionKey]record.Session{session: {Server: "system/server", Incarnation: "1"}}})
	w.reportKernel(p, wire.Observation{Result: result, Connections: &connections})
}

func probeRedis(s *v1alpha1.ServersSpec) {
	s.Probe, s.Failover.Divert = v1alpha1.ProbeSpec{TCP: &v1alpha1.TCPProbe{Preset: v1alpha1.TCPRedis}}, v1alpha1.DivertEndpointSlice
}

func TestStalledWorkerWithAServiceForItsMetricsIsRestarted(t *testing.T) {
	for name, health := range map[string]*v1alpha1.HTTPProbe{"with a health check": {}, "without a health check": nil} {
		t.Run(name, func(t *testing.T) {
			w := newRestartCluster(t, restartSetup{pods: 1, changeSpec: func(s *v1alpha1.ServersSpec) {
				s.Probe = v1alpha1.ProbeSpec{HTTP: health, Progress: &v1alpha1.ProgressProbe{Waiting: []string{"jobs"}, Done: []string{"jobs_total"}}}
			}})
			w.reportSockets(w.running[0], wire.ProbeOK, 0)
			w.runFor(time.Minute)
			w.reportFrom(w.running[0], doubtfulStall, restartNodes...)
			w.wantEvictionsAfter(15*time.Second, 1)
		})
	}
}

func TestEngineWithStaleGaugesIsRestartedOnlyIfClientsWait(t *testing.T) {
	for _, divert := range []v1alpha1.DivertMode{v1alpha1.DivertEndpointSlice, v1alpha1.DivertNone} {
		t.Run(string(divert), func(t *testing.T) {
			w := newRestartCluster(t, restartSetup{pods: 1, changeSpec: func(s *v1alpha1.ServersSpec) {
				s.Probe.Progress, s.Failover.Divert = &v1alpha1.ProgressProbe{Preset: "vllm"}, divert
			}})
			w.reportSockets(w.running[0], wire.ProbeOK, 2)
			w.runFor(time.Minute)
			w.reportFrom(w.running[0], doubtfulStall, restartNodes...)
			w.wantEvictionsAfter(15*time.Minute, 0)
			w.reportSockets(w.running[0], wire.ProbeOK, 3)
			w.wantEvictionsAfter(9*time.Second, 0)
			w.wantEvictionsAfter(2*time.Second, 1)
		})
	}
}

func TestDatabaseThatRecoversIsRestartedOnlyAfterAHangOfItsOwn(t *testing.T) {
	for _, result := range []wire.ProbeResult{wire.ProbeHung, wire.ProbeSlow} {
		t.Run(string(result), func(t *testing.T) {
			w := newRestartCluster(t, restartSetup{pods: 3, changeSpec: probeRedis})
			w.reportWithDetail(w.running[0], wire.ProbeSlow, wire.ErrorAnswerPrefix+"LOADING")
			w.runFor(time.Second)
			w.createService("app", map[string]string{"app": "app"}, w.running[1:]) // admission has taken the pod out
			w.wantEvictionsAfter(time.Minute, 0)
			w.reportFrom(w.running[0], wire.Observation{Result: result}, "node-1")
			w.wantEvictionsAfter(time.Minute, 0)
			w.report(w.running[0], result)
			w.wantEvictionsAfter(9*time.Second, 0)
			w.wantEvictionsAfter(2*time.Second, 1)
		})
	}
}

func TestOnlyRedisIsRestartedForAnEndlessScript(t *testing.T) {
	for answer, want := range map[string]int{"LOADING": 0, wire.RedisBusyError: 1} {
		t.Run(answer, func(t *testing.T) {
			w := newRestartCluster(t, restartSetup{pods: 1, changeSpec: probeRedis})
			w.reportWithDetail(w.running[0], wire.ProbeSlow, wire.ErrorAnswerPrefix+answer)
			w.wantEvictionsAfter(9*time.Second, 0)
			w.wantEvictionsAfter(time.Minute, want)
		})
	}
}

func TestOnlyPodThatRefusesTheAgentsIsRestartedOnlyWithMoreEvidence(t *testing.T) {
	for _, c := range []struct {
		name   string
		kernel wire.ProbeResult // empty: there is no severer
		ready  corev1.ConditionStatus
		want   int
	}{
		{"there is no severer", "", corev1.ConditionTrue, 0},
		{"the severer can't see the sockets", wire.ProbeSocketsUnreadable, corev1.ConditionTrue, 0},
		{"the port is closed", wire.ProbePortClosed, corev1.ConditionTrue, 1},
		{"the pod isn't ready", "", corev1.ConditionFalse, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newRestartCluster(t, restartSetup{pods: 1})
			p := w.running[0].DeepCopy()
			p.Status.Conditions[0].Status = c.ready
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
			w.apply(core.ObjectUpdate{Pod: p})
			if c.kernel != "" {
				w.reportSockets(p, c.kernel, 0)
			}
			w.report(p, wire.ProbeRefused)
			w.wantEvictionsAfter(time.Minute, c.want)
		})
	}
}

func TestReasonNamesSlowAnswersThatLast(t *testing.T) {
	w := newRestartCluster(t, restartSetup{pods: 3, changeSpec: func(s *v1alpha1.ServersSpec) { s.Overload.AnswerTime.Duration = 500 * time.Millisecond }})
	for _, micros := range []int64{200_000, 260_000} { // too similar for the condition Calibrating to change
		for _, p := range w.running {
			w.reportFrom(p, wire.Observation{Result: wire.ProbeOK, AnswerTimeMicros: micros}, restartNodes...)
		}
		w.runFor(25 * time.Second)
		w.want(0, "", "")
		w.runFor(10 * time.Second)
	}
	w.want(0, v1alpha1.ReasonAnswerTimeTooShort, "answerTime")
}
