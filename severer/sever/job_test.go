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
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

func TestSeveringKeepsOrderedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 500)
		s.deliverFailover()
		began := time.Now()
		s.renewOrderFor(100, 25, 3*time.Second)
		for i, at := range s.closeTimes {
			if maxAllowed := 25 + 100*at.Sub(began).Seconds(); float64(i+1) > maxAllowed+1 {
				t.Fatalf("%d connections were closed after %v, which is too fast", i+1, at.Sub(began))
			}
		}
		if n := s.closedCount(); n < 25+100*2 || n > 25+100*3 {
			t.Errorf("%d connections were closed after 3 s, want 225 to 325", n)
		}
		if first := s.closeTimes[24].Sub(began); first > time.Second {
			t.Errorf("the first wave took %v, want at most 1 s", first)
		}
		s.renewOrderFor(100, 25, 4*time.Second)
		if n := s.closedCount(); n != 500 || s.lastCondition().reason != v1alpha1.ReasonNoneLeft {
			t.Errorf("in the end, %d connections were closed with condition %+v, want 500 and NoneLeft", n, s.lastCondition())
		}
		s.mu.Lock()
		if s.severed.Connections != 500 || s.severed.Remaining != 0 || s.severed.Port != 1883 || s.severed.Node != "here" || s.severed.FirstAt == nil {
			t.Errorf("got status %+v", s.severed)
		}
		s.mu.Unlock()
		s.setProcessing(metav1.ConditionFalse)
		s.deliverFailover()
		synctest.Wait()
		if s.eventConnections != 500 || s.lastCondition() != (severCondition{metav1.ConditionFalse, v1alpha1.ReasonSeveringEnded, s.lastCondition().message}) {
			t.Errorf("after the Failover: counted %d connections with condition %+v, want 500 and SeveringEnded", s.eventConnections, s.lastCondition())
		}
		if s.namespacesOpened == 0 || s.namespacesOpened != s.namespacesClosed {
			t.Errorf("%d network namespaces were entered and %d left, want the same number", s.namespacesOpened, s.namespacesClosed)
		}
	})
}

// A client that was disconnected and lands on the hung pod again would get no answer, so the rate limit
// doesn't apply to it.
func TestReturningClientsAreDisconnectedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 500)
		s.deliverFailover()
		s.renewOrderFor(1, 25, 3*time.Second)
		s.mu.Lock()
		before := len(s.closeTimes)
		for i := range 500 {
			remote := fmt.Sprintf("10.1.%d.%d:40000", i/250, i%250)
			if !slices.ContainsFunc(s.clients, func(c sockets.Socket) bool { return c.Remote.String() == remote }) {
				s.addClient("10.0.0.1:1883", remote)
			}
		}
		s.mu.Unlock()
		s.renewOrderFor(1, 25, 2*time.Second)
		if n := s.closedCount() - before; n < before || n > before+2 {
			t.Errorf("%d clients came back, and %d connections were closed within 2 s, want all of these at once", before, n)
		}
	})
}

// The kubelet keeps probing a pod that hangs, and gives up each time. Such short connections
// must not count as clients that are left.
func TestKubeletProbesAreNotCountedAsClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 10)
		s.deliverFailover()
		s.renewOrderFor(100, 25, 2*time.Second)
		for range 20 {
			s.mu.Lock()
			s.addClient("10.0.0.1:1883", "10.0.0.98:50000")
			s.mu.Unlock()
			s.renewOrderFor(100, 25, time.Second)
			s.mu.Lock()
			if s.maxRemaining > 0 {
				t.Fatalf("%d connections are reported as remaining, want none", s.maxRemaining)
			}
			s.mu.Unlock()
		}
		if n := s.closedCount(); n != 30 {
			t.Errorf("%d connections were closed", n)
		}
	})
}

func TestSeveringStopsWhenOrderOrFailoverEnds(t *testing.T) {
	for name, stop := range map[string]func(*severFixture){
		"the order is withdrawn":        func(s *severFixture) { s.failover.Status.Sever = nil; s.deliverFailover() },
		"the Failover has ended":        func(s *severFixture) { s.setProcessing(metav1.ConditionFalse); s.deliverFailover() },
		"the Failover is deleted":       func(s *severFixture) { s.severer.onFailoverDeleted(s.failover) },
		"the order is for another node": func(s *severFixture) { s.failover.Status.Sever.Node = "there"; s.deliverFailover() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSeverFixture(t, 500)
				s.deliverFailover()
				s.renewOrderFor(50, 0, 2*time.Second)
				stop(s)
				synctest.Wait()
				n := s.closedCount()
				time.Sleep(20 * time.Second)
				synctest.Wait()
				if n == 0 || n > 100 || s.closedCount() != n {
					t.Errorf("%d connections were closed when the order ended, and %d after 20 s; want no more, and at most 100", n, s.closedCount())
				}
				if s.lastCondition().reason != v1alpha1.ReasonSeveringEnded {
					t.Errorf("got condition %+v, want SeveringEnded", s.lastCondition())
				}
			})
		})
	}
}

func TestSeveringContinuesInNewPodSandbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 500)
		s.deliverFailover()
		s.renewOrderFor(10, 0, 5*time.Second)
		if s.namespacesOpened != 1 {
			t.Errorf("%d network namespaces were entered for one pod, want 1", s.namespacesOpened)
		}
		s.mu.Lock()
		s.podAddress = netip.MustParseAddr("10.0.0.2")
		s.mu.Unlock()
		s.renewOrderFor(10, 0, 5*time.Second)
		if s.namespacesOpened != 2 || s.namespacesClosed != 1 || s.enteredAddresses[0] != s.podAddress {
			t.Errorf("after the pod got a new sandbox: %d network namespaces entered, %d left, at %v; want 2 and 1", s.namespacesOpened, s.namespacesClosed, s.enteredAddresses)
		}
	})
}

func TestWithdrawnOrderIsNotCarriedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 500)
		s.checkDelay = 4 * time.Second
		s.deliverFailover()
		s.renewOrder(v1alpha1.SeverOrder{ClientsPerSecond: 100, FirstWave: 25})
		time.Sleep(s.checkDelay / 2)
		s.failover.Status.Sever = nil
		s.deliverFailover()
		time.Sleep(time.Minute)
		synctest.Wait()
		if n := s.closedCount(); n != 0 {
			t.Errorf("%d connections were closed", n)
		}
	})
}

func TestSeveringContinuesWithSlowAPIServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 100)
		s.checkDelay = 4 * time.Second
		s.deliverFailover()
		s.renewOrderFor(100, 25, time.Minute)
		if n := s.closedCount(); n != 100 {
			t.Errorf("%d of 100 connections were closed, condition %+v", n, s.lastCondition())
		}
	})
}

func TestSeveringStopsSoonAfterAPIServerFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 5000)
		s.deliverFailover()
		s.renewOrderFor(100, 0, 2*time.Second)
		before := s.closedCount()
		s.mu.Lock()
		s.targetErr = errors.New("no answer")
		s.mu.Unlock()
		s.renewOrderFor(100, 0, time.Minute)
		maxAllowed := 100*int(podCheckResultTTL.Seconds()) + 20
		if n := s.closedCount() - before; n < maxAllowed/2 || n > maxAllowed {
			t.Errorf("%d connections were closed after the API server failed, want at most %d", n, maxAllowed)
		}
		if s.lastCondition().reason != v1alpha1.ReasonSeveringFailed {
			t.Errorf("in the end: got condition %+v, want SeveringFailed", s.lastCondition())
		}
	})
}

func TestSeveringStopsWithoutController(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 5000)
		s.deliverFailover()
		s.renewOrder(v1alpha1.SeverOrder{ClientsPerSecond: 100})
		time.Sleep(time.Minute)
		synctest.Wait()
		if n := s.closedCount(); n < 300 || n > 100*int(v1alpha1.SeverOrderGood.Seconds())+20 {
			t.Errorf("an order that isn't renewed closed %d connections", n)
		}
		n := s.closedCount()
		s.renewOrderFor(100, 0, 2*time.Second)
		if s.closedCount() <= n {
			t.Error("after the order was renewed again, no connections were closed")
		}
	})
}

func TestRestartedSevererDoesNotRepeatFirstWave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 500)
		s.failover.Status.Severed = &v1alpha1.Severed{Node: "here", Connections: 40}
		s.failover.Status.Sever = &v1alpha1.SeverOrder{
			Installation: "rollcall", Node: "here", PodUID: "pod-1", Port: intstr.FromInt32(1883),
			ClientsPerSecond: 10, FirstWave: 300, RenewedAt: metav1.NowMicro(),
		}
		s.deliverFailover()
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if n := s.closedCount(); n != 0 {
			t.Errorf("an order that wasn't renewed since the restart closed %d connections, want none", n)
		}
		s.renewOrderFor(10, 300, 2*time.Second)
		if n := s.closedCount(); n == 0 || n > 25 {
			t.Errorf("%d connections were closed", n)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if int(s.severed.Connections) != 40+len(s.closeTimes) {
			t.Errorf("got status %+v", s.severed)
		}
	})
}

func TestRestartedSevererKeepsConnectionCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 500)
		s.deliverFailover()
		s.renewOrderFor(50, 0, 2*time.Second)
		s.stop()
		before := s.closedCount()
		if s.lastCondition().reason != v1alpha1.ReasonSevering || s.eventConnections != 0 || before == 0 || int(s.severed.Connections) != before {
			t.Errorf("before the restart: %d connections closed, condition %+v, status %+v, counted %d", before, s.lastCondition(), s.severed, s.eventConnections)
		}
		s.failover.Status.Severed = s.severed.DeepCopy()
		meta.SetStatusCondition(&s.failover.Status.Conditions, metav1.Condition{Type: v1alpha1.ConditionSevering, Status: s.lastCondition().status, Reason: s.lastCondition().reason})
		s.startSeverer()
		s.deliverFailover()
		s.renewOrderFor(50, 0, 2*time.Second)
		s.setProcessing(metav1.ConditionFalse)
		s.deliverFailover()
		synctest.Wait()
		if all := s.closedCount(); s.lastCondition().reason != v1alpha1.ReasonSeveringEnded || all <= before || s.eventConnections != all {
			t.Errorf("in the end: %d connections closed, %d of them before the restart; condition %+v, counted %d", all, before, s.lastCondition(), s.eventConnections)
		}
	})
}

func TestAbandonedOrderIsReportedAsEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 5)
		s.failover.Status.Severed = &v1alpha1.Severed{Node: "here", Connections: 40}
		meta.SetStatusCondition(&s.failover.Status.Conditions, metav1.Condition{Type: v1alpha1.ConditionSevering, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonSevering})
		s.setProcessing(metav1.ConditionFalse)
		s.deliverFailover()
		synctest.Wait()
		if s.lastCondition().reason != v1alpha1.ReasonSeveringEnded || s.severed.Connections != 40 || s.closedCount() != 0 {
			t.Errorf("got condition %+v and status %+v, want SeveringEnded and 40 connections", s.lastCondition(), s.severed)
		}
	})
}

func TestOnlyClientsOfOrderedPortAreDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 3)
		for _, c := range [][2]string{
			{"127.0.0.1:1883", "127.0.0.1:50000"}, {"[::1]:1883", "[::1]:50000"},
			{"10.0.0.1:1883", "10.0.0.1:50001"},  // from the pod to itself
			{"10.0.0.1:1883", "10.0.0.99:50002"}, // from an observer
			{"10.0.0.1:8080", "10.1.0.1:50003"},  // another port, as if the kernel didn't filter
		} {
			s.addClient(c[0], c[1])
		}
		s.deliverFailover()
		s.renewOrderFor(1000, 100, 3*time.Second)
		s.mu.Lock()
		defer s.mu.Unlock()
		if len(s.closeTimes) != 3 || len(s.clients) != 5 || s.severed.Connections != 3 || s.severed.Remaining != 0 {
			t.Errorf("%d connections were closed and %+v are left, status %+v; want 3 closed and 5 left", len(s.closeTimes), s.clients, s.severed)
		}
		last := s.conditions[len(s.conditions)-1]
		if last.reason != v1alpha1.ReasonNoneLeft || !strings.Contains(last.message, "from addresses of observers: 1.") {
			t.Errorf("got condition %+v, want NoneLeft with the observer's connection counted", last)
		}
	})
}

func TestFailedSeveringIsReportedAndRetried(t *testing.T) {
	wantFix := map[string]string{
		v1alpha1.ReasonHostNetwork:  "Remove hostNetwork",
		v1alpha1.ReasonNoNamespace:  "agent.sever.networkNamespaces",
		v1alpha1.ReasonNotPermitted: "Allow privileged pods",
		v1alpha1.ReasonNotSupported: "Use nodes whose kernel has",
	}
	for reason, c := range map[string]struct{ targetErr, destroyErr error }{
		v1alpha1.ReasonHostNetwork:    {targetErr: cannotSever(v1alpha1.ReasonHostNetwork, "it shares its node's network")},
		v1alpha1.ReasonNotDiverted:    {targetErr: cannotSever(v1alpha1.ReasonNotDiverted, "a Service still leads there")},
		v1alpha1.ReasonNoNamespace:    {targetErr: fmt.Errorf("looking: %w", sockets.ErrNoNamespace)},
		v1alpha1.ReasonNotPermitted:   {destroyErr: fmt.Errorf("ending: %w", sockets.ErrNotPermitted)},
		v1alpha1.ReasonNotSupported:   {destroyErr: sockets.ErrUnsupported},
		v1alpha1.ReasonSeveringFailed: {destroyErr: errors.New("the kernel is in a bad mood")},
	} {
		t.Run(reason, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSeverFixture(t, 10)
				s.targetErr, s.destroyErr = c.targetErr, c.destroyErr
				s.deliverFailover()
				s.renewOrderFor(100, 5, 3*time.Second)
				if s.closedCount() != 0 || s.lastCondition().reason != reason || s.lastCondition().status != metav1.ConditionFalse || s.lastCondition().message == "" {
					t.Errorf("%d connections were closed with condition %+v, want none, and the reason of the failure", s.closedCount(), s.lastCondition())
				}
				if got := s.lastCondition().message; !strings.Contains(got, wantFix[reason]) || !strings.HasSuffix(got, problem.UsualFix(reason)) {
					t.Errorf("got the message %q, want that it ends with the fix %q", got, wantFix[reason])
				}
				s.mu.Lock()
				s.targetErr, s.destroyErr = nil, nil
				s.mu.Unlock()
				s.renewOrderFor(100, 5, kernelRefusalRetryDelay+3*time.Second)
				if s.closedCount() != 10 {
					t.Errorf("after the failure ended: %d connections were closed with condition %+v, want 10", s.closedCount(), s.lastCondition())
				}
			})
		})
	}
}
