package services

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/test/testsize"
)

func compare(t *testing.T, w World) Result {
	t.Helper()
	r, err := Compare(t.Context(), w, nil)
	if err != nil {
		t.Fatalf("seed %d: %v", w.Seed, err)
	}
	return r
}

func scene(t *testing.T, name string, seed uint64) World {
	t.Helper()
	all := Scenes(seed)
	i := slices.IndexFunc(all, func(s Scene) bool { return s.Name == name })
	if i < 0 {
		t.Fatalf("there is no scene %s", name)
	}
	return all[i].World
}

// These are the results on a real cluster. A new policy changes them, and this table with them.
func TestScenesEndAsOnARealCluster(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		scene, want string
		holds       func(Result) bool
	}{
		{"long-request", "no request fails", func(r Result) bool { return r.With.Errors() == 0 }},
		{"burst", "no request fails", func(r Result) bool { return r.With.Errors() == 0 }},
		{"draining", "no stream is closed", func(r Result) bool { return r.With.Errors() == 0 && r.ClosedServed == 0 }},
		{"deadlock", "clients are served again within 70 s", func(r Result) bool {
			return r.With.HangEndedAfter <= 70*time.Second && r.With.StillWaiting == 0 && r.Verdict() == Better
		}},
		{"sixty-percent-crowded", "no request fails", func(r Result) bool { return r.With.Errors() == 0 }},
		{"stopped", "clients are served again after 4 to 7 s", func(r Result) bool {
			return r.With.HangEndedAfter > 4*time.Second && r.With.HangEndedAfter <= 7*time.Second && r.Twin.HangEndedAfter == Forever && r.Verdict() == Better
		}},
		{"pause", "no request fails", func(r Result) bool { return r.With.Errors() == 0 && r.Verdict() == Equal }},
	} {
		t.Run(c.scene, func(t *testing.T) {
			t.Parallel()
			for seed := range testsize.Choose[uint64](1, 3) {
				if r := compare(t, scene(t, c.scene, seed)); !c.holds(r) || r.Twin.Errors() > 0 {
					t.Errorf("seed %d: want that %s, and no error in the twin:\n%s", seed, c.want, r)
				}
			}
		})
	}
}

func TestSlowRequestsOfSyncWorkersCauseOneFailoverAtMost(t *testing.T) {
	t.Parallel()
	for seed := range testsize.Choose[uint64](1, 5) {
		w := scene(t, "burst", seed)
		w.Application.Workers, w.Fault, w.Duration = 2, Fault{Kind: NoFault}, 3*time.Minute
		w.Clients = append(w.Clients, Clients{Kind: Fresh, Count: 8, Every: 12 * time.Second, Wait: 3 * time.Second})
		if r := compare(t, w); r.Failovers > 1 || r.With.Errors() > 0 {
			t.Errorf("seed %d:\n%s", seed, r)
		}
	}
}

func TestLongPollsAreNoHang(t *testing.T) {
	t.Parallel()
	for seed := range testsize.Choose[uint64](3, 12) {
		w := scene(t, "deadlock", seed)
		w.Fault, w.Duration = Fault{Kind: NoFault}, 3*time.Minute
		w.Clients = []Clients{{Kind: []ClientKind{Fresh, KeptAlive}[seed%2], Count: 6 + 2*int(seed), Every: 5 * time.Second, Wait: 14 * time.Second}}
		if r := compare(t, w); r.Failovers+r.With.Errors() > 0 {
			t.Errorf("seed %d:\n%s", seed, r)
		}
	}
}

func TestLongPollsBesideStreamsAreNoHang(t *testing.T) {
	t.Parallel()
	for seed := range testsize.Choose[uint64](3, 12) {
		w := scene(t, "deadlock", seed)
		w.Fault, w.Duration = Fault{Kind: NoFault}, 3*time.Minute
		w.Clients = []Clients{{Kind: KeptAlive, Count: 6 + 2*int(seed), Every: 5 * time.Second, Wait: 14 * time.Second}, {Kind: Stream, Count: 15, Every: time.Second}}
		if r := compare(t, w); r.Failovers+r.With.Errors() > 0 {
			t.Errorf("seed %d:\n%s", seed, r)
		}
	}
}

func TestAHangBesideStreamsEndsAndBreaksNoStream(t *testing.T) {
	t.Parallel()
	for seed, kind := range []ClientKind{KeptAlive, Fresh, Pool} {
		w := scene(t, "deadlock", uint64(seed))
		w.Fault.Kind, w.Fault.Size, w.Duration = LongRequests, w.Application.Workers, 105*time.Second
		w.Clients[0].Kind = kind
		w.Clients = append(w.Clients, Clients{Kind: Stream, Count: 30, Every: time.Second})
		if r := compare(t, w); r.With.HangEndedAfter == 0 || r.With.HangEndedAfter > 75*time.Second || r.With.BrokenStreams+r.ClosedServed > 0 || r.Failovers != 1 {
			t.Errorf("%s:\n%s", kind, r)
		}
	}
}

func TestRequestsThatWaitForTheEndOfStreamsFinish(t *testing.T) {
	t.Parallel()
	w := scene(t, "deadlock", 1)
	w.Fault.Kind, w.Fault.Size, w.Fault.Length = LongRequests, w.Application.Workers, 50*time.Second
	w.Clients = append(w.Clients, Clients{Kind: Stream, Count: 30, Every: time.Second})
	if r := compare(t, w); r.With.Errors() > 0 || r.With.LongestWait < 45*time.Second {
		t.Error(r)
	}
}

func TestALongRequestInOneOfSeveralProcessesFailsNoOther(t *testing.T) {
	t.Parallel()
	for seed := range testsize.Choose[uint64](1, 3) {
		w := scene(t, "long-request", seed)
		w.Application.Workers, w.Clients[0].Count, w.Fault.Length = 3, 90, 11*time.Second
		if r := compare(t, w); r.With.Errors() > 0 || r.With.LongestWait < 10*time.Second {
			t.Errorf("seed %d:\n%s", seed, r)
		}
	}
}

// busyPair has two pods with 68 % load. With maxLoad, Rollcall doesn't foresee that one pod can't carry that.
func busyPair(t *testing.T, hasMaxLoad bool) World {
	t.Helper()
	w := scene(t, "sixty-percent", 1)
	w.Clients = []Clients{{Kind: Fresh, Count: 170, Every: 5 * time.Second, Compute: 40 * time.Millisecond, Varies: !hasMaxLoad, Timeout: 10 * time.Second}}
	if hasMaxLoad {
		w.Presence = "{probe: {http: {path: /}}, failover: {mode: Automatic, maxLoad: 1000}}"
	}
	return w
}

func TestAStallOfABusyPodDoesNotOverloadItsPeer(t *testing.T) {
	w := busyPair(t, false)
	w.Fault, w.Duration = Fault{Kind: Block, At: 40 * time.Second, Length: 8 * time.Second}, 80*time.Second
	if r := compare(t, w); r.Failovers > 0 || r.Verdict() == Worse {
		t.Error(r)
	}
}

func TestAHungPodLeavesABusyPeerAfterAMinute(t *testing.T) {
	w := busyPair(t, false)
	w.Fault, w.Duration = Fault{Kind: Block, At: 40 * time.Second, Length: Forever}, 105*time.Second
	if r := compare(t, w); r.Failovers != 1 {
		t.Error(r)
	}
}

func TestDiversionIsUndoneIfThePeerCannotCarryTheLoad(t *testing.T) {
	w := busyPair(t, true)
	w.Fault, w.Duration = Fault{Kind: Draining, At: 15 * time.Second, Length: Forever}, time.Minute
	var timeline strings.Builder
	if r, err := Compare(t.Context(), w, &timeline); err != nil || r.With.Errors() > 0 || !strings.Contains(timeline.String(), "routes to [web-0 web-1]") {
		t.Errorf("want that the pod returns: %v\n%s%s", err, &timeline, r)
	}
}

func TestAPodThatIsBackInServiceStaysThereWhileItRecovers(t *testing.T) {
	w := busyPair(t, true)
	w.Fault, w.Duration = Fault{Kind: Draining, At: 15 * time.Second, Length: 20 * time.Second}, time.Minute
	var timeline strings.Builder
	if r, err := Compare(t.Context(), w, &timeline); err != nil || strings.Count(timeline.String(), "kube-proxy routes") != 2 {
		t.Errorf("want that the pod leaves once, and returns once: %v\n%s%s", err, &timeline, r)
	}
}

func TestStoppedWorkerLosesOnlyItsOwnConnections(t *testing.T) {
	w := scene(t, "stopped", 1)
	w.Application.Workers, w.Fault.HitsOneWorker = 3, true
	var timeline strings.Builder
	r, err := Compare(t.Context(), w, &timeline)
	if err != nil || r.With.HangEndedAfter == 0 || r.With.HangEndedAfter > 12*time.Second || r.ClosedServed > 0 || strings.Contains(timeline.String(), "kube-proxy") {
		t.Errorf("want that the pod stays in service, and that the hang ends within 12 s: %v\n%s%s", err, &timeline, r)
	}
}

func TestKernelAloneEndsAHang(t *testing.T) {
	w := scene(t, "stopped", 1)
	w.Presence = kernelPresence
	if r := compare(t, w); r.With.HangEndedAfter > 10*time.Second || r.Verdict() != Better {
		t.Error(r)
	}
}

func TestControllerSeesNodesAsAlive(t *testing.T) {
	s := withRollcall(t, scene(t, "pause", 1))
	s.runUntil(10 * time.Second)
	if doubted := s.rollcall.controller.core.Decide(s.rollcall.now(), 0).JudgeResult.NodesNotAlive(); len(doubted) > 0 {
		t.Errorf("these nodes aren't alive: %v", doubted)
	}
}
