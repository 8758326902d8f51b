package sever

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

func TestSeveringKeepsOrderedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 500)
		s.shows()
		began := time.Now()
		s.goes(100, 25, 3*time.Second)
		for i, at := range s.ended {
			if most := 25 + 100*at.Sub(began).Seconds(); float64(i+1) > most+1 {
				t.Fatalf("%d connections were closed after %v, which is too fast", i+1, at.Sub(began))
			}
		}
		if n := s.count(); n < 25+100*2 || n > 25+100*3 {
			t.Errorf("%d connections were closed after 3 s, want 225 to 325", n)
		}
		if first := s.ended[24].Sub(began); first > time.Second {
			t.Errorf("the first wave took %v, want at most 1 s", first)
		}
		s.goes(100, 25, 4*time.Second)
		if n := s.count(); n != 500 || s.last().reason != v1alpha1.ReasonNoneLeft {
			t.Errorf("in the end, %d connections were closed with condition %+v, want 500 and NoneLeft", n, s.last())
		}
		s.mu.Lock()
		if s.severed.Connections != 500 || s.severed.Remaining != 0 || s.severed.Port != 1883 || s.severed.Node != "here" || s.severed.FirstAt == nil {
			t.Errorf("got status %+v", s.severed)
		}
		s.mu.Unlock()
		s.process(metav1.ConditionFalse)
		s.shows()
		synctest.Wait()
		if s.told != 500 || s.last() != (saying{metav1.ConditionFalse, v1alpha1.ReasonSeveringEnded, s.last().message}) {
			t.Errorf("after the Failover: counted %d connections with condition %+v, want 500 and SeveringEnded", s.told, s.last())
		}
		if s.opened == 0 || s.opened != s.closed {
			t.Errorf("%d network namespaces were entered and %d left, want the same number", s.opened, s.closed)
		}
	})
}

// These clients were already disconnected once, and would get no answer here.
func TestReturningClientsAreDisconnectedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 500)
		s.shows()
		s.goes(1, 25, 3*time.Second)
		s.mu.Lock()
		before := len(s.ended)
		for i := range 500 {
			remote := fmt.Sprintf("10.1.%d.%d:40000", i/250, i%250)
			if !slices.ContainsFunc(s.clients, func(c sockets.Socket) bool { return c.Remote.String() == remote }) {
				s.connect("10.0.0.1:1883", remote)
			}
		}
		s.mu.Unlock()
		s.goes(1, 25, 2*time.Second)
		if n := s.count() - before; n < before || n > before+2 {
			t.Errorf("%d clients came back, and %d connections were closed within 2 s, want all of these at once", before, n)
		}
	})
}

// The kubelet keeps probing a server that hangs, and gives up each time. Such short connections
// must not count as clients that are left.
func TestKubeletProbesAreNotCountedAsClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 10)
		s.shows()
		s.goes(100, 25, 2*time.Second)
		for range 20 {
			s.mu.Lock()
			s.connect("10.0.0.1:1883", "10.0.0.98:50000")
			s.mu.Unlock()
			s.goes(100, 25, time.Second)
			s.mu.Lock()
			if s.most > 0 {
				t.Fatalf("%d connections are reported as remaining, want none", s.most)
			}
			s.mu.Unlock()
		}
		if n := s.count(); n != 30 {
			t.Errorf("%d connections were closed", n)
		}
	})
}

func TestSeveringStopsWhenOrderOrFailoverEnds(t *testing.T) {
	for name, stop := range map[string]func(*scene){
		"the order is withdrawn":        func(s *scene) { s.fo.Status.Sever = nil; s.shows() },
		"the Failover has ended":        func(s *scene) { s.process(metav1.ConditionFalse); s.shows() },
		"the Failover is deleted":       func(s *scene) { s.severer.gone(s.fo) },
		"the order is for another node": func(s *scene) { s.fo.Status.Sever.Node = "there"; s.shows() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newScene(t, 500)
				s.shows()
				s.goes(50, 0, 2*time.Second)
				stop(s)
				synctest.Wait()
				n := s.count()
				time.Sleep(20 * time.Second)
				synctest.Wait()
				if n == 0 || n > 100 || s.count() != n {
					t.Errorf("%d connections were closed when the order ended, and %d after 20 s; want no more, and at most 100", n, s.count())
				}
				if s.last().reason != v1alpha1.ReasonSeveringEnded {
					t.Errorf("got condition %+v, want SeveringEnded", s.last())
				}
			})
		})
	}
}

func TestSeveringContinuesInNewPodSandbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 500)
		s.shows()
		s.goes(10, 0, 5*time.Second)
		if s.opened != 1 {
			t.Errorf("%d network namespaces were entered for one pod, want 1", s.opened)
		}
		s.mu.Lock()
		s.address = netip.MustParseAddr("10.0.0.2")
		s.mu.Unlock()
		s.goes(10, 0, 5*time.Second)
		if s.opened != 2 || s.closed != 1 || s.entered[0] != s.address {
			t.Errorf("after the pod got a new sandbox: %d network namespaces entered, %d left, at %v; want 2 and 1", s.opened, s.closed, s.entered)
		}
	})
}

func TestWithdrawnOrderIsNotCarriedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 500)
		s.slow = 4 * time.Second
		s.shows()
		s.asks(100, 25)
		time.Sleep(s.slow / 2)
		s.fo.Status.Sever = nil
		s.shows()
		time.Sleep(time.Minute)
		synctest.Wait()
		if n := s.count(); n != 0 {
			t.Errorf("%d connections were closed", n)
		}
	})
}

func TestSeveringContinuesWithSlowAPIServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 100)
		s.slow = 4 * time.Second
		s.shows()
		s.goes(100, 25, time.Minute)
		if n := s.count(); n != 100 {
			t.Errorf("%d of 100 connections were closed, condition %+v", n, s.last())
		}
	})
}

func TestSeveringStopsSoonAfterAPIServerFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 5000)
		s.shows()
		s.goes(100, 0, 2*time.Second)
		before := s.count()
		s.mu.Lock()
		s.refuses = errors.New("no answer")
		s.mu.Unlock()
		s.goes(100, 0, time.Minute)
		most := 100*int(lookedGood.Seconds()) + 20
		if n := s.count() - before; n < most/2 || n > most {
			t.Errorf("%d connections were closed after the API server failed, want at most %d", n, most)
		}
		if s.last().reason != v1alpha1.ReasonSeveringFailed {
			t.Errorf("in the end: got condition %+v, want SeveringFailed", s.last())
		}
	})
}

func TestSeveringStopsWithoutController(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 5000)
		s.shows()
		s.asks(100, 0)
		time.Sleep(time.Minute)
		synctest.Wait()
		if n := s.count(); n < 300 || n > 100*int(v1alpha1.SeverOrderGood.Seconds())+20 {
			t.Errorf("an order that isn't renewed closed %d connections", n)
		}
		n := s.count()
		s.goes(100, 0, 2*time.Second)
		if s.count() <= n {
			t.Error("after the order was renewed again, no connections were closed")
		}
	})
}

func TestRestartedSevererDoesNotRepeatFirstWave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 500)
		s.fo.Status.Severed = &v1alpha1.Severed{Node: "here", Connections: 40}
		s.fo.Status.Sever = &v1alpha1.SeverOrder{
			Installation: "rollcall", Node: "here", PodUID: "pod-1", Port: intstr.FromInt32(1883),
			ClientsPerSecond: 10, FirstWave: 300, RenewedAt: metav1.NowMicro(),
		}
		s.shows()
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if n := s.count(); n != 0 {
			t.Errorf("an order that wasn't renewed since the restart closed %d connections, want none", n)
		}
		s.goes(10, 300, 2*time.Second)
		if n := s.count(); n == 0 || n > 25 {
			t.Errorf("%d connections were closed", n)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if int(s.severed.Connections) != 40+len(s.ended) {
			t.Errorf("got status %+v", s.severed)
		}
	})
}

func TestRestartedSevererKeepsConnectionCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 500)
		s.shows()
		s.goes(50, 0, 2*time.Second)
		s.stop()
		before := s.count()
		if s.last().reason != v1alpha1.ReasonSevering || s.told != 0 || before == 0 || int(s.severed.Connections) != before {
			t.Errorf("before the restart: %d connections closed, condition %+v, status %+v, counted %d", before, s.last(), s.severed, s.told)
		}
		s.fo.Status.Severed = s.severed.DeepCopy()
		meta.SetStatusCondition(&s.fo.Status.Conditions, metav1.Condition{Type: v1alpha1.ConditionSevering, Status: s.last().status, Reason: s.last().reason})
		s.begins()
		s.shows()
		s.goes(50, 0, 2*time.Second)
		s.process(metav1.ConditionFalse)
		s.shows()
		synctest.Wait()
		if all := s.count(); s.last().reason != v1alpha1.ReasonSeveringEnded || all <= before || s.told != all {
			t.Errorf("in the end: %d connections closed, %d of them before the restart; condition %+v, counted %d", all, before, s.last(), s.told)
		}
	})
}

func TestAbandonedOrderIsReportedAsEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 5)
		s.fo.Status.Severed = &v1alpha1.Severed{Node: "here", Connections: 40}
		meta.SetStatusCondition(&s.fo.Status.Conditions, metav1.Condition{Type: v1alpha1.ConditionSevering, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonSevering})
		s.process(metav1.ConditionFalse)
		s.shows()
		synctest.Wait()
		if s.last().reason != v1alpha1.ReasonSeveringEnded || s.severed.Connections != 40 || s.count() != 0 {
			t.Errorf("got condition %+v and status %+v, want SeveringEnded and 40 connections", s.last(), s.severed)
		}
	})
}

func TestOnlyClientsOfOrderedPortAreDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 3)
		for _, c := range [][2]string{
			{"127.0.0.1:1883", "127.0.0.1:50000"}, {"[::1]:1883", "[::1]:50000"},
			{"10.0.0.1:1883", "10.0.0.1:50001"},  // from the pod to itself
			{"10.0.0.1:1883", "10.0.0.99:50002"}, // from an observer
			{"10.0.0.1:8080", "10.1.0.1:50003"},  // another port, as if the kernel didn't filter
		} {
			s.connect(c[0], c[1])
		}
		s.shows()
		s.goes(1000, 100, 3*time.Second)
		s.mu.Lock()
		defer s.mu.Unlock()
		if len(s.ended) != 3 || len(s.clients) != 5 || s.severed.Connections != 3 || s.severed.Remaining != 0 {
			t.Errorf("%d connections were closed and %+v are left, status %+v; want 3 closed and 5 left", len(s.ended), s.clients, s.severed)
		}
		last := s.said[len(s.said)-1]
		if last.reason != v1alpha1.ReasonNoneLeft || !strings.Contains(last.message, "from addresses of observers: 1.") {
			t.Errorf("got condition %+v, want NoneLeft with the observer's connection counted", last)
		}
	})
}

func TestFailedSeveringIsReportedAndRetried(t *testing.T) {
	for reason, c := range map[string]struct{ refuses, destroys error }{
		v1alpha1.ReasonHostNetwork:    {refuses: refusal{v1alpha1.ReasonHostNetwork, "it shares its node's network"}},
		v1alpha1.ReasonNotDiverted:    {refuses: refusal{v1alpha1.ReasonNotDiverted, "a Service still leads there"}},
		v1alpha1.ReasonNoNamespace:    {refuses: fmt.Errorf("looking: %w", sockets.ErrNoNamespace)},
		v1alpha1.ReasonNotPermitted:   {destroys: fmt.Errorf("ending: %w", sockets.ErrNotPermitted)},
		v1alpha1.ReasonNotSupported:   {destroys: sockets.ErrUnsupported},
		v1alpha1.ReasonSeveringFailed: {destroys: errors.New("the kernel is in a bad mood")},
	} {
		t.Run(reason, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newScene(t, 10)
				s.refuses, s.destroys = c.refuses, c.destroys
				s.shows()
				s.goes(100, 5, 3*time.Second)
				if s.count() != 0 || s.last().reason != reason || s.last().status != metav1.ConditionFalse || s.last().message == "" {
					t.Errorf("%d connections were closed with condition %+v, want none, and the reason of the failure", s.count(), s.last())
				}
				s.mu.Lock()
				s.refuses, s.destroys = nil, nil
				s.mu.Unlock()
				s.goes(100, 5, refusedAgain+3*time.Second)
				if s.count() != 10 {
					t.Errorf("after the failure ended: %d connections were closed with condition %+v, want 10", s.count(), s.last())
				}
			})
		})
	}
}
