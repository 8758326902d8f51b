package services

import (
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

const slowFrom = 15 * time.Second

// slowPodWorld has 30 clients. A request takes 20 ms, but the first pod needs 1.5 s from slowFrom on.
func slowPodWorld(seed uint64) World {
	return World{
		Seed: seed, Nodes: 3, Pods: 3, ProxyDelay: 100 * time.Millisecond, Presence: probedPresence, OnSlowAnswers: true, HandsOver: true,
		Application: Application{Kind: Goroutines, Workers: 100, Backlog: 4096}, Duration: Forever,
		Clients: []Clients{{Kind: KeptAlive, Count: 30, Every: time.Second, Compute: 20 * time.Millisecond}},
		Fault:   Fault{Kind: Slow, Size: 75, At: slowFrom, Length: Forever},
	}
}

// forSlowPodWorlds runs a test for several seeds. change adapts the slowPodWorld. A failed test prints its timeline.
func forSlowPodWorlds(t *testing.T, change func(*World), test func(*simulation)) {
	t.Helper()
	t.Parallel()
	for seed := range testsize.Choose[uint64](1, 4) {
		w := slowPodWorld(seed)
		change(&w)
		var timeline strings.Builder
		s := withRollcall(t, w)
		s.timeline = &timeline
		test(s)
		if t.Failed() {
			t.Fatalf("seed %d:\n%s", seed, &timeline)
		}
	}
}

// longestWaitSince returns the longest time that a request has taken or still takes, of those sent since then.
func (s *simulation) longestWaitSince(since time.Duration) (longest time.Duration) {
	for _, c := range s.clients {
		for _, r := range c.sent {
			end := r.endedAt
			if r.outcome == unanswered {
				end = s.now
			}
			if r.sentAt >= since && r.kind == usualRequest {
				longest = max(longest, end-r.sentAt)
			}
		}
	}
	return longest
}

func (s *simulation) countFailovers(reason v1alpha1.FailoverReason) int {
	return len(slices.DeleteFunc(s.rollcall.api.failovers(), func(fo *v1alpha1.Failover) bool { return fo.Spec.Reason != reason }))
}

func (s *simulation) isVictimInService() bool { return slices.Contains(s.service.routed, s.victim()) }

func checkNoHarm(t *testing.T, s *simulation) {
	t.Helper()
	if score, resets := s.finish(), s.countResets(func(*conn) bool { return true }); score.Errors()+resets > 0 {
		t.Errorf("%d resets: %s", resets, score)
	}
}

func streamsOnVictim() Clients {
	return Clients{Kind: Stream, Count: 5, Every: time.Second, Compute: quickRequest, StartsOnVictim: true}
}

func TestTheClientsOfASlowPodMove(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*World){
		"kept-alive clients":             func(*World) {},
		"gRPC clients":                   func(w *World) { w.Clients[0].Kind = Channel },
		"new connections without drains": func(w *World) { w.Clients[0].Kind, w.HandsOver = Fresh, false },
		"a quick Service":                func(w *World) { w.Clients[0].Compute = time.Millisecond },
		"two pods":                       func(w *World) { w.Pods = 2 },
		"streams stay past the deadline": func(w *World) { w.Clients, w.SeverAfter = append(w.Clients, streamsOnVictim()), time.Second },
	} {
		t.Run(name, func(t *testing.T) {
			forSlowPodWorlds(t, change, func(s *simulation) {
				s.runUntil(slowFrom + time.Minute)
				if wait := s.longestWaitSince(slowFrom + 32*time.Second); wait > 30*time.Millisecond || s.isVictimInService() {
					t.Errorf("clients wait for up to %v, and the Service routes to %v", wait, s.service.routed)
				}
				checkNoHarm(t, s)
			})
		})
	}
}

func TestHotPodsGiveUpTheirSurplusAndStayInService(t *testing.T) {
	t.Parallel()
	for name, pods := range map[string]int{"one becomes three": 1, "two become six": 2} {
		t.Run(name, func(t *testing.T) {
			forSlowPodWorlds(t, func(w *World) {
				w.Pods, w.Application.Workers, w.Fault = pods, 1, Fault{Kind: NoFault}
				w.Clients[0].Count, w.Clients[0].Compute = 45*pods, 40*time.Millisecond
				w.Clients = append(w.Clients, streamsOnVictim())
			}, func(s *simulation) {
				s.runUntil(slowFrom)
				for range 2 * pods {
					s.startPod(1)
				}
				s.runUntil(slowFrom + time.Minute)
				if wait := s.longestWaitSince(s.now - 10*time.Second); wait > 700*time.Millisecond || s.countFailovers(v1alpha1.FailoverSlow) > 0 {
					t.Errorf("clients wait for up to %v, after %d trials", wait, s.countFailovers(v1alpha1.FailoverSlow))
				}
				checkNoHarm(t, s)
			})
		})
	}
}

func TestTheseAreNotSlowPods(t *testing.T) {
	t.Parallel()
	addClients := func(c Clients) func(*simulation) {
		c.StartsOnVictim = true
		return func(s *simulation) {
			for range c.Count {
				s.addClient(c).start()
			}
		}
	}
	for name, happen := range map[string]func(*simulation){
		"a dependency of all is slow for a while": func(s *simulation) {
			for _, p := range s.pods {
				p.slowness = 75
				s.after(30*time.Second, func() { p.slowness = 1 })
			}
		},
		"one client sends expensive requests": addClients(Clients{Kind: KeptAlive, Count: 1, Every: 100 * time.Millisecond, Wait: 100 * time.Millisecond}),
		"long polls":                          addClients(Clients{Kind: KeptAlive, Count: 15, Every: time.Second, Wait: 10 * time.Second}),
		"a pod is slow for two seconds": func(s *simulation) {
			s.victim().slowness = 50
			s.after(2*time.Second, func() { s.victim().slowness = 1 })
		},
		"a new pod warms up": func(s *simulation) { s.startPod(1).slowness = 20 },
	} {
		t.Run(name, func(t *testing.T) {
			forSlowPodWorlds(t, func(w *World) { w.Fault, w.Clients[0].MaxConnAge = Fault{Kind: NoFault}, 20*time.Second }, func(s *simulation) {
				s.runUntil(slowFrom)
				happen(s)
				s.runUntil(slowFrom + 80*time.Second)
				if n := s.rollcall.api.failoversCreated; n > 0 {
					t.Errorf("got %d Failovers", n)
				}
			})
		})
	}
}

func TestANewPodThatStaysSlowLeavesAfterItsWarmUp(t *testing.T) {
	forSlowPodWorlds(t, func(w *World) { w.Fault, w.Clients[0].Kind = Fault{Kind: NoFault}, Fresh }, func(s *simulation) {
		s.runUntil(slowFrom)
		p := s.startPod(1)
		p.slowness = 20
		if s.runUntil(slowFrom + 150*time.Second); slices.Contains(s.service.routed, p) {
			t.Error("the pod is still in service")
		}
	})
}

func TestWithoutTheSettingASlowPodIsOnlyReported(t *testing.T) {
	forSlowPodWorlds(t, func(w *World) { w.OnSlowAnswers, w.Fault.Length = false, 30*time.Second }, func(s *simulation) {
		s.runUntil(slowFrom + 30*time.Second)
		status := s.rollcall.api.presence.Status
		namesSetting := slices.ContainsFunc(status.Problems, func(p v1alpha1.Problem) bool { return strings.Contains(p.Fix, "onSlowAnswers") })
		isHealthy := meta.IsStatusConditionTrue(status.Conditions, v1alpha1.ConditionHealthy)
		if status.Reason != v1alpha1.ReasonSlowAnswers || !isHealthy || !namesSetting || s.rollcall.api.failoversCreated > 0 {
			t.Errorf("got %d Failovers, and %+v", s.rollcall.api.failoversCreated, status)
		}
		if s.runUntil(s.now + 15*time.Second); s.rollcall.api.presence.Status.Reason != "" {
			t.Error("the Presence still has a reason after the pod has recovered")
		}
	})
}

func TestAPodThatStaysSlowStaysOutLongerEachTime(t *testing.T) {
	forSlowPodWorlds(t, func(w *World) { w.Clients[0].Kind = Fresh }, func(s *simulation) {
		if s.runUntil(7 * time.Minute); s.countFailovers(v1alpha1.FailoverSlow) != 3 {
			t.Errorf("got %d trials, want those of 1, 2 and 4 minutes", s.countFailovers(v1alpha1.FailoverSlow))
		}
	})
}

func TestAPodWhoseClientsCannotMoveReturnsWhenTheyShowItsRecovery(t *testing.T) {
	forSlowPodWorlds(t, func(w *World) { w.HandsOver, w.Fault.Size, w.Fault.Length = false, 150, 2*time.Minute }, func(s *simulation) {
		if s.runUntil(slowFrom + 2*time.Minute); s.isVictimInService() {
			t.Error("the slow pod gets new clients")
		}
		if s.runUntil(s.now + 20*time.Second); s.countFailovers(v1alpha1.FailoverSlow) != 1 || !s.isVictimInService() {
			t.Errorf("after %d trials, the Service routes to %v", s.countFailovers(v1alpha1.FailoverSlow), s.service.routed)
		}
		checkNoHarm(t, s)
	})
}

func TestATrialDoesNotKeepRollcallFromHandlingAHang(t *testing.T) {
	t.Parallel()
	for name, hung := range map[string]int{"the slow pod hangs": 0, "a peer hangs": 1} {
		t.Run(name, func(t *testing.T) {
			forSlowPodWorlds(t, func(w *World) { w.Clients, w.SeverAfter = append(w.Clients, streamsOnVictim()), 4*time.Second }, func(s *simulation) {
				if s.runUntil(slowFrom + 35*time.Second); s.isVictimInService() {
					t.Error("no trial has begun")
				}
				s.pods[hung].setFault(Fault{Kind: Stop}, true)
				s.runUntil(s.now + 70*time.Second)
				if counts, _ := s.connsByPod(); counts[hung] > 0 || len(s.service.routed) != 2 || slices.Contains(s.service.routed, s.pods[hung]) {
					t.Errorf("the pods have %v clients, and the Service routes to %v", counts, s.service.routed)
				}
			})
		})
	}
}

func TestAClientThatSlowsEachPodIsNotChased(t *testing.T) {
	forSlowPodWorlds(t, func(w *World) {
		w.Application.Workers, w.Fault, w.Clients[0].Compute = 1, Fault{Kind: NoFault}, 5*time.Millisecond
		w.Clients = append(w.Clients, Clients{Kind: KeptAlive, Count: 1, Every: 500 * time.Millisecond, Compute: 800 * time.Millisecond})
	}, func(s *simulation) {
		if s.runUntil(5 * time.Minute); s.rollcall.api.failoversCreated > 3 {
			t.Errorf("got %d Failovers", s.rollcall.api.failoversCreated)
		}
		checkNoHarm(t, s)
	})
}

func TestTheLateAnswersAfterAStallMakeNoSlowPod(t *testing.T) {
	forSlowPodWorlds(t, func(w *World) {
		w.Clients[0].Kind, w.HandsOver, w.Fault = Fresh, false, Fault{Kind: Stop, At: slowFrom, Length: 12 * time.Second}
	}, func(s *simulation) {
		if s.runUntil(time.Minute); s.countFailovers(v1alpha1.FailoverSlow) > 0 || !s.isVictimInService() {
			t.Errorf("the Service routes to %v", s.service.routed)
		}
	})
}
