package services

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// forLabelledWorlds runs a test on healthy pods with the failover settings of the label, and quick probes. Their work
// takes 200 ms. The test begins at slowFrom.
func forLabelledWorlds(t *testing.T, name string, change func(*World), test func(*testing.T, *simulation)) {
	t.Run(name, func(t *testing.T) {
		forSlowPodWorlds(t, func(w *World) {
			w.Presence = "{probe: {http: {path: /}}, failover: {mode: Automatic, onErrors: true}}"
			w.Fault, w.Clients[0].Kind, w.Clients[0].Compute = Fault{Kind: NoFault}, Pool, 200*time.Millisecond
			change(w)
		}, func(s *simulation) {
			s.runUntil(slowFrom)
			test(t, s)
		})
	})
}

func withPods(n int) func(*World) {
	return func(w *World) { w.Pods, w.Clients[0].Count = n, 15*n }
}

func refuseShare(status int, percent uint64, pods ...*pod) {
	for _, p := range pods {
		p.refuse = func(r *request) int {
			if mix(r.route)%100 < percent {
				return status
			}
			return 0
		}
	}
}

func (s *simulation) startClients(c Clients) {
	for range c.Count {
		s.addClient(c).start()
	}
}

// checkOnlyOut runs the world for d. The given pods must then be out of service, each after a single Failover.
func checkOnlyOut(t *testing.T, s *simulation, d time.Duration, out ...*pod) {
	t.Helper()
	s.runUntil(s.now + d)
	for _, p := range s.pods {
		if slices.Contains(s.service.routed, p) == slices.Contains(out, p) {
			t.Errorf("the Service routes to %v, want all but %v", s.service.routed, out)
		}
	}
	if n := s.rollcall.api.failoversCreated; n != len(out) {
		t.Errorf("got %d Failovers, want %d", n, len(out))
	}
}

func TestAQuickRefusalThatNoStatusShowsMakesNoPodSlow(t *testing.T) {
	t.Parallel()
	refuse := func(pods ...*pod) { refuseShare(http.StatusUnauthorized, 100, pods...) }
	for name, happen := range map[string]func(*simulation){
		"one pod refuses":           func(s *simulation) { refuse(s.victim()) },
		"so do two new pods":        func(s *simulation) { refuse(s.victim(), s.startPod(1), s.startPod(1)) },
		"the other gets more to do": func(s *simulation) { refuse(s.victim()); s.pods[1].slowness = 3 },
		"both refuse, and one recovers": func(s *simulation) {
			s.runUntil(time.Minute)
			refuse(s.pods...)
			s.after(30*time.Second, func() { s.victim().refuse = nil })
		},
	} {
		for _, kind := range []ClientKind{Fresh, Pool} {
			forLabelledWorlds(t, fmt.Sprintf("%s, %s clients", name, kind), func(w *World) {
				w.Pods, w.Application.HidesStatus, w.HandsOver, w.Clients[0].Kind = 2, true, false, kind
			}, func(t *testing.T, s *simulation) {
				happen(s)
				checkOnlyOut(t, s, 3*time.Minute)
			})
		}
	}
}

func TestATrialEndsIfThePeerBeginsToRefuse(t *testing.T) {
	t.Parallel()
	for name, app := range map[string]struct {
		work        time.Duration
		hidesStatus bool
	}{"its status shows that": {2 * time.Millisecond, false}, "its speed shows that": {20 * time.Millisecond, true}} {
		forLabelledWorlds(t, name, func(w *World) {
			w.Pods, w.Application.HidesStatus, w.Clients[0].Kind, w.Clients[0].Compute = 2, app.hidesStatus, Fresh, app.work
		}, func(t *testing.T, s *simulation) {
			s.victim().slowness = 75
			checkOnlyOut(t, s, 20*time.Second, s.victim())
			refuseShare(http.StatusUnauthorized, 100, s.pods[1])
			if s.runUntil(s.now + 20*time.Second); !s.isVictimInService() {
				t.Error("the only pod that works is still out of service")
			}
		})
	}
}

func TestBrokenPodsLeave(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ broken, pods, status int }{{1, 2, 401}, {1, 3, 404}, {2, 6, 500}, {2, 4, 503}, {2, 5, 403}} {
		forLabelledWorlds(t, fmt.Sprintf("%d of %d answer %d", c.broken, c.pods, c.status), withPods(c.pods), func(t *testing.T, s *simulation) {
			refuseShare(c.status, 100, s.pods[:c.broken]...)
			checkOnlyOut(t, s, 50*time.Second, s.pods[:c.broken]...)
			if counts, _ := s.connsByPod(); slices.Max(counts[:c.broken]) > 0 {
				t.Errorf("the pods have %v clients", counts)
			}
		})
	}
}

func TestRefusalsOnAllPodsHideNoFaultOfOne(t *testing.T) {
	t.Parallel()
	limitTenant := func(s *simulation) {
		tenant := s.addClient(Clients{Kind: Fresh, Every: 30 * time.Millisecond})
		tenant.start()
		for _, p := range s.pods {
			p.refuse = func(r *request) int {
				if r.client == tenant {
					return http.StatusServiceUnavailable
				}
				return 0
			}
		}
	}
	notFound := func(s *simulation) { refuseShare(http.StatusNotFound, 30, s.pods...) }
	breakShare := func(percent uint64) func(*pod) {
		return func(p *pod) { refuseShare(http.StatusBadGateway, percent, p) }
	}
	for name, c := range map[string]struct {
		all func(*simulation)
		one func(*pod)
	}{
		"a tenant is limited, and one pod fails half": {limitTenant, breakShare(50)},
		"all shed a little, and one pod breaks":       {func(s *simulation) { refuseShare(http.StatusServiceUnavailable, 5, s.pods...) }, breakShare(100)},
		"404 is common, and one pod fails half":       {notFound, breakShare(50)},
		"404 is common, and one pod is slow":          {notFound, func(p *pod) { p.slowness = 50 }},
	} {
		forLabelledWorlds(t, name, func(w *World) { w.Clients[0].Count, w.Clients[0].Compute = 45, 20*time.Millisecond }, func(t *testing.T, s *simulation) {
			c.all(s)
			checkOnlyOut(t, s, 30*time.Second)
			c.one(s.victim())
			checkOnlyOut(t, s, 50*time.Second, s.victim())
		})
	}
}

func TestThePresenceSaysWhyABrokenPodStays(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		broken, pods, status int
		want                 string
	}{
		{1, 1, 500, "no other pod"},
		{3, 3, 500, "fail on its peers too. In all, 3 pods"},
		{2, 3, 401, "fail on its peers too. In all, 2 pods"},
		{1, 2, 429, "rate limit"},
	} {
		forLabelledWorlds(t, fmt.Sprintf("%d of %d answer %d", c.broken, c.pods, c.status), withPods(c.pods), func(t *testing.T, s *simulation) {
			refuseShare(c.status, 100, s.pods[:c.broken]...)
			checkOnlyOut(t, s, time.Minute)
			healthy := meta.FindStatusCondition(s.rollcall.api.presence.Status.Conditions, v1alpha1.ConditionHealthy)
			if healthy.Status != "False" || !strings.Contains(healthy.Message, s.victim().String()) || !strings.Contains(healthy.Message, c.want) {
				t.Errorf("got %+v", healthy)
			}
			refuseShare(c.status, 0, s.pods...)
			if checkOnlyOut(t, s, 15*time.Second); s.rollcall.api.presence.Status.Reason == v1alpha1.ReasonRequestsFail {
				t.Error("the Presence still names a pod after its recovery")
			}
		})
	}
}

func TestClientsThatLogInAgainFailNoPod(t *testing.T) {
	t.Parallel()
	forLabelledWorlds(t, "for six seconds", withPods(3), func(t *testing.T, s *simulation) {
		refuseShare(http.StatusUnauthorized, 100, s.victim())
		s.after(6*time.Second, func() { s.victim().refuse = nil })
		checkOnlyOut(t, s, time.Minute)
	})
}

func TestAWaitThatThePeersHaveTooIsNoEvidence(t *testing.T) {
	t.Parallel()
	subscribe := func(s *simulation, timeout time.Duration) {
		for i := range time.Duration(24) {
			s.after(i*400*time.Millisecond, func() {
				s.startClients(Clients{Kind: Fresh, Count: 1, Every: time.Second, Wait: 90 * time.Second, Timeout: timeout})
			})
		}
	}
	for name, timeout := range map[string]time.Duration{"a pod has only subscribers": 0, "they give up": 30 * time.Second} {
		forLabelledWorlds(t, name, func(w *World) { w.Pods, w.Clients[0].Compute = 2, time.Millisecond }, func(t *testing.T, s *simulation) {
			s.startPod(1)
			s.runUntil(3 * time.Minute)
			subscribe(s, timeout)
			checkOnlyOut(t, s, 4*time.Minute)
		})
	}
	forLabelledWorlds(t, "one long request on a peer hides no deadlock", withPods(3), func(t *testing.T, s *simulation) {
		s.startClients(Clients{Kind: Fresh, Count: 1, Every: time.Second, Wait: time.Hour, StartsOnVictim: true})
		s.runUntil(time.Minute)
		s.pods[1].setFault(Fault{Kind: Deadlock}, true)
		checkOnlyOut(t, s, 15*time.Second, s.pods[1])
	})
}
