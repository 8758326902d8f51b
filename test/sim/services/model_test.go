package services

import (
	"math"
	"slices"
	"testing"
	"time"
)

func TestEventsHappenInTheOrderOfTheirTimes(t *testing.T) {
	var c clock
	var got []int
	random := newRandom(1, forWorld, 0)
	for i := range 500 {
		at := random.IntN(50)
		c.after(time.Duration(at), func() { got = append(got, at*1000+i) })
	}
	if c.runUntil(50); len(got) != 500 || !slices.IsSorted(got) {
		t.Errorf("got %v", got)
	}
}

// onePod returns a world with one pod, and without a kubelet's probe.
func onePod(app Application, fault Fault, clients Clients, duration time.Duration) World {
	return World{Seed: 1, Nodes: 1, Pods: 1, Application: app, Fault: fault, Clients: []Clients{clients}, Duration: duration}
}

// Many independent clients and exponential work make an M/M/1 queue. At 50 % load, its mean wait equals the
// mean work.
func TestOneWorkerQueuesAsTheoryPredicts(t *testing.T) {
	const work = 20 * time.Millisecond
	for _, kind := range []ApplicationKind{EventLoop, SyncWorkers, Goroutines} {
		s := newSimulation(onePod(Application{Kind: kind, Workers: 1, Backlog: 511}, Fault{Kind: NoFault},
			Clients{Kind: Fresh, Count: 500, Every: 20 * time.Second, Compute: work, Varies: true}, 15*time.Minute), nil)
		s.run()
		score := s.finish()
		if ratio := float64(score.Waited) / float64(score.Requests) / float64(work); math.Abs(ratio-1) > 0.15 {
			t.Errorf("%s: the mean wait is %.2f times the work, want about 1", kind, ratio)
		}
	}
}

func TestKernelAcceptsAndReceivesForAStoppedApplication(t *testing.T) {
	s := newSimulation(onePod(Application{Kind: EventLoop, Workers: 1, Backlog: 4}, Fault{Kind: Stop, Length: 5 * time.Second},
		Clients{Kind: Fresh, Count: 8, Every: time.Second, Compute: quickRequest}, 5*time.Second), nil)
	s.runUntil(4 * time.Second)
	p := s.victim()
	if len(p.acceptQueue) != 5 || len(p.conns) != 5 {
		t.Fatalf("%d connections are in the accept queue, want one more than the backlog", len(p.acceptQueue))
	}
	for _, c := range p.conns {
		if got := socketOf(c, true); got.Inode != 0 || got.ReadQueue != requestSize || got.TCPInfo.BytesAcked != 0 || got.TCPInfo.TimeSinceLastReceive < 3*time.Second {
			t.Errorf("got %+v with %+v", got, got.TCPInfo)
		}
	}
	s.run()
	if score := s.finish(); score.Errors()+score.StillWaiting > 0 || score.LongestWait < 7*time.Second {
		t.Errorf("want that the other clients get in with their SYN after 7 s: %s", score)
	}
}

func TestOnlyKeptAliveClientsMissTheResetOfAnIdleConnection(t *testing.T) {
	for kind, want := range map[ClientKind]int{KeptAlive: 1, Pool: 0, Channel: 0} {
		s := newSimulation(onePod(nodeJS, Fault{Kind: NoFault}, Clients{Kind: kind, Count: 1, Every: time.Second}, 10*time.Second), nil)
		s.runUntil(5 * time.Second)
		s.victim().conns[0].reset()
		s.run()
		if score := s.finish(); score.Failed != want || len(s.victim().conns) != 1 {
			t.Errorf("%s: %s, and %d connections", kind, score, len(s.victim().conns))
		}
	}
}

func TestKubeletTakesADrainingPodOutAfterThreeFailures(t *testing.T) {
	s := newSimulation(scene(t, "draining", 1), nil)
	for _, step := range []struct {
		after  time.Duration
		routed int
	}{{20 * time.Second, 3}, {31 * time.Second, 2}, {51 * time.Second, 3}} {
		if s.runUntil(s.world.Fault.At + step.after); len(s.service.routed) != step.routed {
			t.Errorf("%v after the first 503, the Service routes to %v", step.after, s.service.routed)
		}
	}
}

// runTwin runs a world without Rollcall.
func runTwin(w World) (*simulation, Score) {
	s := newSimulation(w, nil)
	s.run()
	return s, s.finish()
}

func TestAFaultOfANodeMakesAllOfItsPodsRefuseAtOnce(t *testing.T) {
	w := onePod(goApplication, Fault{Kind: Refusals, Status: 500, HitsNode: true, At: 5 * time.Second, Length: 5 * time.Second},
		Clients{Kind: Fresh, Count: 30, Every: time.Second, Wait: 200 * time.Millisecond}, 15*time.Second)
	w.Nodes, w.Pods = 3, 6
	s, score := runTwin(w)
	for _, c := range s.clients {
		for _, r := range c.sent {
			isHit := r.conn.pod.node == 0 && r.sentAt+roundTrip >= w.Fault.At && r.sentAt+roundTrip < w.Fault.At+w.Fault.Length
			if isHit != (r.outcome == gotError) || isHit != (r.endedAt-r.sentAt < time.Millisecond) {
				t.Fatalf("a request to %s from %v to %v has the outcome %q", r.conn.pod, r.sentAt, r.endedAt, r.outcome)
			}
		}
	}
	if score.Failed < 30 {
		t.Errorf("want that a third of 150 requests fail: %s", score)
	}
}

func TestAllPodsRefuseALimitedTenantAndThatIsNoError(t *testing.T) {
	w := onePod(nodeJS, Fault{Kind: NoFault},
		Clients{Kind: Fresh, Count: 30, Every: time.Second, Compute: quickRequest, Limit: RateLimit{Status: 429, Percent: 30}}, time.Minute)
	w.Pods = 3
	s, score := runTwin(w)
	refusals := map[*pod]int{}
	for _, c := range s.clients {
		for _, r := range c.sent {
			if r.errorStatus == 429 {
				refusals[r.conn.pod]++
			}
		}
	}
	for _, p := range s.pods {
		if refusals[p] < 140 || refusals[p] > 220 || score.Errors() > 0 {
			t.Errorf("%s has refused %d requests, want about 180 and no error: %s", p, refusals[p], score)
		}
	}
}

func TestEachPodGetsOneToThreeConnections(t *testing.T) {
	for seed, worlds := uint64(0), 0; worlds < 20; seed++ {
		if w := RandomWorld(seed); w.HasFewConnections() {
			worlds++
			s := newSimulation(w, nil)
			s.runUntil(5 * time.Second)
			if counts, _ := s.connsByPod(); slices.Min(counts) < 1 || slices.Max(counts) > 3 {
				t.Errorf("seed %d: the pods have %v connections", seed, counts)
			}
		}
	}
}

func TestVerdict(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		name string
		Result
		want Verdict
	}{
		{"one harmed request outweighs any gain", Result{Harmed: 1, With: Score{Failed: 1}, Twin: Score{StillWaiting: 20, Waited: 900 * s}}, Worse},
		{"an error is better than waiting for ever", Result{With: Score{Failed: 20}, Twin: Score{StillWaiting: 20}}, Better},
		{"fewer errors", Result{With: Score{Failed: 2}, Twin: Score{Failed: 9}}, Better},
		{"clearly less waiting", Result{With: Score{Waited: 100 * s}, Twin: Score{Waited: 120 * s}}, Better},
		{"clearly more waiting", Result{With: Score{Waited: 120 * s}, Twin: Score{Waited: 100 * s}}, Worse},
		{"a little more waiting", Result{With: Score{Waited: 110 * s}, Twin: Score{Waited: 100 * s}}, Equal},
		{"a Failover that no client notices", Result{Failovers: 1}, Equal},
	} {
		if got := c.Verdict(); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func TestTheCallsOfAChannelWithoutAConnectionFail(t *testing.T) {
	s := newSimulation(onePod(Application{Kind: Goroutines, Workers: 1, Backlog: 511}, Fault{Kind: NoFault},
		Clients{Kind: Channel, Count: 1, Every: 100 * time.Millisecond, Compute: quickRequest}, 5*time.Second), nil)
	s.runUntil(2 * time.Second)
	s.service.routed = nil
	s.clients[0].onGoAway(s.clients[0].channel)
	s.run()
	if score := s.finish(); score.Failed < 28 || score.Failed > 31 {
		t.Errorf("want that the 30 calls of the last 3 s fail: %s", score)
	}
}
