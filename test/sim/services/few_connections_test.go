package services

import (
	"cmp"
	"flag"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

var seeds = flag.Uint64("seeds", 0, "how many `runs` each case with few connections has. 0: as in make test")

const busyInterval = 200 * time.Millisecond

// channels returns long-lived connections, as gRPC clients have them.
func channels(count int, every time.Duration) Clients {
	return Clients{Kind: Channel, Count: count, Every: every, Compute: quickRequest}
}

// scaleUp starts clients on some pods, and adds the other pods five seconds later. So no sampler has seen yet
// that the connections are busy, which is the slowest case.
func scaleUp(t *testing.T, clients Clients, from, to int, seed uint64) *simulation {
	t.Helper()
	s := withRollcall(t, rebalanceWorld(seed, from, clients))
	s.runUntil(5 * time.Second)
	for range to - from {
		s.startPod(1)
	}
	return s
}

func (s *simulation) mostConnections() int {
	counts, _ := s.connsByPod()
	return slices.Max(counts)
}

// runUntilAttemptEnds returns since when no pod has had more than limit connections, counted from the scale-up.
// A moment at which clients are still reconnecting doesn't count.
func (s *simulation) runUntilAttemptEnds(limit int) (evenAfter time.Duration) {
	for began := s.now; s.now < 9*time.Minute; {
		s.runUntil(s.now + time.Second)
		if _, connected := s.connsByPod(); s.mostConnections() > limit || evenAfter == s.now-time.Second-began && connected < len(s.clients) {
			evenAfter = s.now - began
		}
		if reason := s.balancedReason(); s.now > 2*time.Minute && reason != v1alpha1.ReasonUneven && reason != v1alpha1.ReasonRebalancing {
			break
		}
	}
	return evenAfter
}

func TestFewBusyConnectionsEndUpNearlyEven(t *testing.T) {
	for _, c := range []struct {
		name                    string
		clients, from, to, most int
		requestInterval, within time.Duration
	}{
		{"12 on one of 4 pods", 12, 1, 4, 5, busyInterval, 150 * time.Second},
		{"12 with a request every 3 s", 12, 1, 4, 5, 3 * time.Second, 5 * time.Minute},
		{"4 on one of 2 pods", 4, 1, 2, 3, busyInterval, 4 * time.Minute},
		{"6 on one of 2 pods", 6, 1, 2, 4, busyInterval, 4 * time.Minute},
		{"5 on one of 4 pods", 5, 1, 4, 3, busyInterval, 4 * time.Minute},
		{"3 on one of 8 pods", 3, 1, 8, 2, busyInterval, 4 * time.Minute},
		{"8 on 2 of 8 pods", 8, 2, 8, 2, busyInterval, 4 * time.Minute},
		{"30 on 3 of 5 pods", 30, 3, 5, 8, busyInterval, 4 * time.Minute},
		{"20 on one of 3 pods", 20, 1, 3, 9, busyInterval, 4 * time.Minute},
		{"100 on 5 of 10 pods", 100, 5, 10, 13, busyInterval, 4 * time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var times []time.Duration
			inTime, balanced, closed, mostCloses := 0, 0, 0, 0
			for seed := range cmp.Or(*seeds, testsize.Choose[uint64](1, 20)) {
				s := scaleUp(t, channels(c.clients, c.requestInterval), c.from, c.to, seed)
				took := s.runUntilAttemptEnds(c.most)
				if took <= c.within && s.mostConnections() <= c.most {
					inTime++
				}
				if s.balancedReason() == v1alpha1.ReasonBalanced {
					balanced++
				}
				n, most := s.countClosed()
				times, closed, mostCloses = append(times, took), closed+n, max(mostCloses, most)
			}
			slices.Sort(times)
			runs := len(times)
			t.Logf("of %d runs, %d have at most %d within %v, and %d end Balanced; median %v, longest %v; %.2f closes per client, at most %d",
				runs, inTime, c.most, c.within, balanced, times[runs/2], times[runs-1], float64(closed)/float64(runs*c.clients), mostCloses)
			if inTime*100 < runs*95 || mostCloses > plan.MaxRebalanceRounds || closed > 2*runs*c.clients {
				t.Error("want 95 % of the runs in time, and few closes")
			}
		})
	}
}

func TestFewConnectionsStayOpenIfClosingWouldNotHelp(t *testing.T) {
	testsize.RequireFull(t)
	for _, c := range []struct {
		name    string
		clients Clients
		pods    int
	}{
		{"2 connections on one of 4 pods", channels(2, busyInterval), 4},
		{"there is only one pod", channels(12, busyInterval), 1},
		{"the connections are idle", channels(12, 0), 4},
		{"the connections carry only keepalive pings", channels(12, 5*time.Second), 4},
		{"each connection carries one request", Clients{Kind: Fresh, Count: 12, Every: time.Second, Wait: time.Second}, 4},
		{"each connection carries requests for two seconds", Clients{Kind: Pool, Count: 12, Every: busyInterval, MaxConnAge: 2 * time.Second}, 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := scaleUp(t, c.clients, 1, c.pods, 1)
			s.runUntil(10 * time.Minute)
			if n := s.rollcall.api.failoversCreated; n > 0 || s.balancedReason() != v1alpha1.ReasonBalanced {
				t.Errorf("got %d Failovers and reason %s, want none and Balanced", n, s.balancedReason())
			}
		})
	}
}

func TestClosingFewConnectionsDiesDown(t *testing.T) {
	testsize.RequireFull(t)
	for _, c := range []struct {
		name       string
		clients    int
		from       int
		change     func(*simulation)
		wantReason string
		maxClosed  int // in the second half hour
	}{
		{"5 connections can't be even on 4 pods", 5, 1, func(*simulation) {}, v1alpha1.ReasonBalanced, 0},
		{"clients come back to the same pod", 12, 1, func(s *simulation) { s.service.hasAffinity = true }, v1alpha1.ReasonClientsReturn, 0},
		{"the Service never picks the new pod", 12, 3, func(s *simulation) { s.pods[3].isNeverPicked = true }, v1alpha1.ReasonClientsReturn, 24},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := scaleUp(t, channels(c.clients, busyInterval), c.from, 4, 1)
			c.change(s)
			s.runUntil(30 * time.Minute)
			first, _ := s.countClosed()
			s.runUntil(time.Hour)
			closed, _ := s.countClosed()
			t.Logf("closed %d in half an hour, and %d in an hour", first, closed)
			if first == 0 || closed-first > c.maxClosed || s.balancedReason() != c.wantReason {
				t.Errorf("got reason %s, want %s and at most %d closes in the second half hour", s.balancedReason(), c.wantReason, c.maxClosed)
			}
		})
	}
}
