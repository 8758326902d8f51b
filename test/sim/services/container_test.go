package services

import (
	"slices"
	"testing"
	"time"
)

// livenessWorld has one Node pod with both probes. Its fault begins after 10 s.
func livenessWorld(kind FaultKind, length time.Duration) World {
	w := onePod(nodeJS, Fault{Kind: kind, Size: 1, At: 10 * time.Second, Length: length},
		Clients{Kind: Pool, Count: 10, Every: time.Second, Compute: quickRequest}, 2*time.Minute)
	w.Readiness, w.Liveness = httpProbe, httpProbe
	return w
}

// runUntilTrue returns the time at which a condition first holds.
func (s *simulation) runUntilTrue(t *testing.T, what string, holds func() bool) time.Duration {
	t.Helper()
	for limit := s.now + 10*time.Minute; !holds(); s.runUntil(s.now + 10*time.Millisecond) {
		if s.now > limit {
			t.Fatalf("this doesn't happen: %s", what)
		}
	}
	return s.now
}

func TestAStoppedApplicationIsKilledAfterItsGracePeriodAndThenWorks(t *testing.T) {
	s := newSimulation(livenessWorld(Stop, Forever), nil)
	p := s.victim()
	terminatedAt := s.runUntilTrue(t, "SIGTERM", func() bool { return p.isTerminating })
	exitedAt := s.runUntilTrue(t, "the exit", func() bool { return !p.isRunning })
	if took := terminatedAt - s.world.Fault.At; took < 21*time.Second || took > 31*time.Second || (exitedAt-terminatedAt).Round(time.Second) != gracePeriod {
		t.Errorf("got SIGTERM after %v, and the exit after %v", terminatedAt, exitedAt)
	}
	s.runUntil(s.now + roundTrip)
	for _, c := range s.clients {
		if !slices.ContainsFunc(c.sent, func(r *request) bool { return r.outcome == wasReset }) {
			t.Errorf("client %d got no reset", c.index)
		}
	}
	// The first probe of the new container is too early, and the second passes.
	if took := s.runUntilTrue(t, "readiness", func() bool { return p.isReady }) - exitedAt; took.Round(time.Second) != containerStartTime+httpProbe.Period {
		t.Errorf("the pod is ready %v after the exit", took)
	}
	s.run()
	if score := s.finish(); score.Restarts != 1 || score.StillWaiting > 0 || score.HangEndedAfter < time.Minute || score.HangEndedAfter > 75*time.Second {
		t.Error(score)
	}
}

func TestAnApplicationThatWakesInItsGracePeriodFinishesItsRequests(t *testing.T) {
	w := livenessWorld(Block, 40*time.Second)
	w.Clients = append(w.Clients, Clients{Kind: Stream, Count: 3, Every: time.Second})
	s, score := runTwin(w)
	if exitedAt := s.victim().exitedAt; exitedAt.Round(time.Second) != 50*time.Second || score.Restarts != 1 || score.BrokenStreams != 3 {
		t.Errorf("the server has exited after %v: %s", exitedAt, score)
	}
	for _, c := range s.clients[:10] {
		if !slices.ContainsFunc(c.sent, func(r *request) bool { return r.outcome == answered && r.waited > 35*time.Second }) {
			t.Errorf("client %d got no answer to the request that waited", c.index)
		}
	}
}

func TestWithoutAReadinessProbeARestartedPodRefusesConnections(t *testing.T) {
	w := livenessWorld(Stop, Forever)
	w.Readiness = Probe{}
	s := newSimulation(w, nil)
	p := s.victim()
	s.runUntil(s.runUntilTrue(t, "the restart", func() bool { return p.restarts == 1 }) + podStartTime - time.Second)
	last := s.clients[0].sent[len(s.clients[0].sent)-1]
	if !p.isReady || last.outcome != refused || last.conn == nil {
		t.Errorf("the pod is ready: %t, and a request has the outcome %q", p.isReady, last.outcome)
	}
}

func TestALivenessProbeMissesTheseFaults(t *testing.T) {
	for name, change := range map[string]func(*World){
		"a deadlock beside the health check":   func(w *World) { w.Fault.Kind = Deadlock },
		"a 503 on purpose":                     func(w *World) { w.Fault.Kind = Draining },
		"quick refusals":                       func(w *World) { w.Fault.Kind, w.Fault.Status = Refusals, 401 },
		"a stop that outlasts only two probes": func(w *World) { w.Fault.Length = 20 * time.Second },
		"a stop, if the probe merely connects": func(w *World) { w.Liveness = tcpProbe },
		"a stop of one of several event loops": func(w *World) { w.Application.Workers, w.Fault.HitsOneWorker = 3, true },
	} {
		w := livenessWorld(Stop, Forever)
		change(&w)
		if _, score := runTwin(w); score.Restarts > 0 {
			t.Errorf("%s: %s", name, score)
		}
	}
}

func TestAFaultFromOutsideOutlastsRestartsUntilTheyBackOff(t *testing.T) {
	w := livenessWorld(Slow, Forever)
	w.Fault.Size, w.Clients, w.Duration = 4000, nil, Forever // a health check takes longer than its timeout
	s := newSimulation(w, nil)
	p := s.victim()
	var waits []time.Duration
	for restarts := 1; restarts <= 8; restarts++ {
		s.runUntilTrue(t, "a restart", func() bool { return p.restarts == restarts })
		waits = append(waits, (p.startedAt-p.exitedAt-containerStartTime)/time.Second)
	}
	// Each container runs for about 30 s.
	if want := []time.Duration{0, 0, 0, 0, 40, 80, 160, 300}; !slices.Equal(waits, want) {
		t.Errorf("got back-offs of %d seconds, want %d", waits, want)
	}
}

func TestRollcallSeesARestartThatHappensAsInTheTwin(t *testing.T) {
	t.Parallel()
	w := livenessWorld(Stop, Forever)
	w.Nodes, w.Pods, w.Clients[0].Count = 3, 3, 30
	s := withRollcall(t, w)
	s.run()
	twin, _ := runTwin(w)
	if got, want := s.victim().exitedAt, twin.victim().exitedAt; got != want {
		t.Errorf("the server has exited after %v, and in the twin after %v", got, want)
	}
	group := s.rollcall.controller.core.Decide(s.rollcall.now(), 0).JudgeResult.Group(appNamespace, s.rollcall.api.presence.Name)
	if got := group.Pods[0].Restarts; got != 1 {
		t.Errorf("the controller knows of %d restarts", got)
	}
	if score := s.finish(); score.Errors()+score.StillWaiting > 0 || s.rollcall.api.failoversCreated != 1 || !s.isVictimInService() {
		t.Errorf("after %d Failovers, the Service routes to %v: %s", s.rollcall.api.failoversCreated, s.service.routed, score)
	}
}
