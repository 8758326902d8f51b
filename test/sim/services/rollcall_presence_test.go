package services

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
)

// labelledWorld has three healthy pods with the label, and Kubernetes' readiness probe.
func labelledWorld(fault Fault) World {
	return World{
		Seed: 1, Nodes: 4, Pods: 3, Application: goApplication, Readiness: httpProbe, ProxyDelay: 100 * time.Millisecond, Fault: fault, Duration: Forever,
		Clients: []Clients{{Kind: KeptAlive, Count: 30, Every: time.Second, Compute: quickRequest}},
	}
}

// countProbes returns how often the agents have connected to a pod since a time.
func (s *simulation) countProbes(p *pod, since time.Duration) (probes int) {
	for _, c := range s.conns {
		if _, isAgent := c.caller.(*probeConn); isAgent && c.pod == p && c.dialedAt >= since {
			probes++
		}
	}
	return probes
}

func TestTheLabelGivesTheRecommendedSettings(t *testing.T) {
	// If the values change, check that the simulator models the new settings. Then measure sim-services again.
	want, err := readServersSpec([]byte("{service: web, followEndpoints: {}, " +
		"failover: {mode: Automatic, handover: HTTP, handoverToLastPod: true, moveSessions: true, onErrors: true, onSlowAnswers: true}}"))
	if err != nil {
		t.Fatal(err)
	}
	for _, readiness := range []Probe{httpProbe, tcpProbe, {}} {
		w := labelledWorld(Fault{Kind: NoFault})
		w.Readiness = readiness
		p := withRollcall(t, w).rollcall.api.presence
		if !p.IsDerived() || !equality.Semantic.DeepEqual(p.Spec.Servers, want) || w.IsProbed() != (p.Resolved().Spec.Servers.Probe.Kernel == nil) {
			t.Errorf("with the readiness probe %+v, got %+v and %+v", readiness, p.Spec.Servers, p.Status.FromService)
		}
	}
}

func TestAgentsProbeRarelyUnlessTheControllerSuspectsThePod(t *testing.T) {
	t.Parallel()
	// The pod's health check works during a deadlock, so only the controller can make the agents hurry.
	s := withRollcall(t, labelledWorld(Fault{Kind: Deadlock, At: time.Minute, Length: 20 * time.Second}))
	countIn := func(d time.Duration) int {
		s.runUntil(s.now + d)
		return s.countProbes(s.victim(), s.now-d)
	}
	checkTurns := func(when string) {
		for range 4 {
			if got := countIn(httpProbe.Period); got != 1 {
				t.Errorf("%s: got %d probes in the period of the readiness probe", when, got)
			}
		}
	}
	checkTurns("at first")
	s.runUntilTrue(t, "a suspicion", func() bool { return len(s.rollcall.api.presence.Status.NotAlive) > 0 })
	if got := countIn(5 * time.Second); got < 27 || got > 33 {
		t.Errorf("got %d probes in 5 s of suspicion, want six a second", got)
	}
	s.runUntil(3 * time.Minute)
	checkTurns("after the recovery")
}

func TestClientsFollowAPodThatSays503WithoutAFailover(t *testing.T) {
	t.Parallel()
	for _, kind := range []ClientKind{KeptAlive, Channel} {
		w := labelledWorld(Fault{Kind: Draining, At: 10 * time.Second, Length: Forever})
		w.Clients[0].Kind = kind
		s := withRollcall(t, w)
		s.runUntilTrue(t, "the pod is unready", func() bool { return !s.victim().isReady })
		s.runUntil(s.now + httpProbe.Period) // the clients wait for one more round of probes
		before, _ := s.connsByPod()
		s.runUntil(s.now + 6*time.Second)
		after, _ := s.connsByPod()
		if before[0] == 0 || after[0] > 0 || s.rollcall.api.failoversCreated > 0 {
			t.Errorf("%s clients: the pods had %v and have %v connections, after %d Failovers", kind, before, after, s.rollcall.api.failoversCreated)
		}
		checkNoHarm(t, s)
	}
}

func TestTheLabelTakesOutThePodsOfANodeThatRefuse(t *testing.T) {
	t.Parallel()
	w := labelledWorld(Fault{Kind: Refusals, Status: 500, HitsNode: true, At: 15 * time.Second, Length: Forever})
	w.Nodes, w.Pods, w.Clients[0].Count = 3, 6, 90
	s := withRollcall(t, w)
	checkOnlyOut(t, s, time.Minute, s.pods[0], s.pods[3])
}
