package services

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

func TestHandoverSavesTheClientsOfAStoppedPod(t *testing.T) {
	t.Parallel()
	for _, kind := range []ClientKind{Fresh, KeptAlive, Pool, Channel} {
		w := scene(t, "stopped", 1)
		w.Clients[0].Kind, w.SeverAfter, w.HandsOver = kind, 0, true
		r := compare(t, w)
		if r.With.Errors()+r.With.StillWaiting > 0 || r.With.HangEndedAfter == 0 || r.With.LongestWait > 6*time.Second || r.Twin.StillWaiting == 0 {
			t.Errorf("%s clients:\n%s", kind, r)
		}
	}
}

func TestTheLastPodGetsRequestsOnlyIfThePresenceAllowsIt(t *testing.T) {
	t.Parallel()
	for _, isAllowed := range []bool{true, false} {
		w := scene(t, "stopped", 1)
		w.Pods, w.SeverAfter = 2, 4*time.Second
		w.Presence = fmt.Sprintf("{probe: {http: {path: /}}, failover: {mode: Automatic, handover: HTTP, handoverToLastPod: %t}}", isAllowed)
		if r := compare(t, w); (r.With.Errors()+r.With.StillWaiting == 0) != isAllowed {
			t.Errorf("with handoverToLastPod: %t:\n%s", isAllowed, r)
		}
	}
}

// Both worlds route a new connection alike while they have the same endpoints.
func TestRepeatsOnNewConnectionsBlockNoMorePodsThanInTheTwin(t *testing.T) {
	t.Parallel()
	var failed, failedInTwin int
	for seed := range testsize.Choose[uint64](12, 40) {
		r := compare(t, RetryWorld(seed))
		failed, failedInTwin = failed+r.With.Errors(), failedInTwin+r.Twin.Errors()
		if r.With.Restarts > r.Twin.Restarts || r.Failovers == 0 {
			t.Errorf("seed %d:\n%s", seed, r)
		}
	}
	if failed > failedInTwin {
		t.Errorf("%d requests failed, in the twins %d", failed, failedInTwin)
	}
}

func TestAPodThatARequestBlocksLeavesOnlyForItsDeadline(t *testing.T) {
	t.Parallel()
	for length, wantChanges := range map[time.Duration]int{20 * time.Second: 0, 45 * time.Second: 2} {
		w := scene(t, "long-request", 1)
		w.Readiness, w.HandsOver, w.Fault.Length, w.Duration = Probe{}, true, length, 70*time.Second
		var timeline strings.Builder
		r, err := Compare(t.Context(), w, &timeline)
		if err != nil || r.Failovers != 1 || r.With.Errors() > 0 || strings.Count(timeline.String(), "kube-proxy routes") != wantChanges {
			t.Errorf("a request of %v: want %d changes of the endpoints: %v\n%s%s", length, wantChanges, err, &timeline, r)
		}
	}
}

func TestADrainLeavesOnlyTheStreams(t *testing.T) {
	t.Parallel()
	for _, kind := range []ClientKind{KeptAlive, Pool, Channel} {
		w := scene(t, "draining", 1)
		w.HandsOver = true
		w.Clients = append(w.Clients, Clients{Kind: kind, Count: 20, Every: time.Second, Compute: quickRequest, StartsOnVictim: true})
		s := withRollcall(t, w)
		s.run()
		counts, connected := s.connsByPod()
		if score := s.finish(); score.Errors() > 0 || counts[0] != w.Clients[0].Count || connected != len(s.clients) {
			t.Errorf("%s clients: the pods have %v connections: %s", kind, counts, score)
		}
	}
}

func TestRebalanceWithDrainsFailsNoRequest(t *testing.T) {
	t.Parallel()
	w := rebalanceWorld(1, 3, Clients{Kind: KeptAlive, Count: 60, Every: time.Second, Compute: quickRequest, StartsOnVictim: true})
	w.HandsOver, w.Duration = true, 4*time.Minute
	s := withRollcall(t, w)
	s.run()
	if score := s.finish(); score.Errors() > 0 || s.mostConnections() > 30 {
		t.Errorf("a pod has %d connections: %s", s.mostConnections(), score)
	}
}

func TestWorldsWithAPlainPresenceKeepTheDeadlinesAndRepeatThemselves(t *testing.T) {
	t.Parallel()
	handsOver := false
	for seed := range testsize.Choose[uint64](10, 30) {
		w := RandomWorld(seed).WithPlainPresence()
		w.HandsOver = seed%3 > 0
		var timeline strings.Builder
		r, err := Compare(t.Context(), w, &timeline)
		if again := compare(t, w); err != nil || again != r {
			t.Errorf("seed %d: got the error %v, and the results\n%s\n%s", seed, err, r, again)
		}
		checkInvariants(t, w, r)
		handsOver = handsOver || strings.Contains(timeline.String(), "hands a request over")
	}
	if !handsOver {
		t.Error("no request was handed over, so the worlds have tested nothing")
	}
}

// handoverFixture has two pods without Rollcall, and an order to move clients from the first to the second.
type handoverFixture struct {
	*simulation
	node  *nodeHandover
	order handover.Order
	ends  []error
}

func newHandoverFixture() *handoverFixture {
	s := newSimulation(World{Nodes: 1, Pods: 2, Application: uvicorn, Fault: Fault{Kind: NoFault}}, nil)
	f := &handoverFixture{simulation: s, node: newNodeHandover(s)}
	f.order = handover.Order{
		Pod:       podconns.Pod{Addresses: []netip.Addr{s.victim().address}},
		Receivers: map[uint16]netip.AddrPort{appPort: netip.AddrPortFrom(s.pods[1].address, appPort)},
		Limit:     1000, MaxSilence: time.Minute, MaxHold: time.Minute, OnTaken: func() {}, OnEnd: func(err error) { f.ends = append(f.ends, err) },
		MayMove: func(_ context.Context, callers []handover.Caller) []bool {
			return slices.Repeat([]bool{true}, len(callers))
		},
	}
	return f
}

// addClients lets new clients send one request each to the first pod.
func (f *handoverFixture) addClients(count int) {
	for range count {
		c := f.addClient(Clients{Kind: Pool, StartsOnVictim: true})
		c.send(&request{client: c})
	}
	f.runUntil(f.now + time.Second)
}

func TestHoldsAreLimitedAndEndWithTheirOrder(t *testing.T) {
	f := newHandoverFixture()
	f.order.SilentPorts = map[uint16]bool{appPort: true}
	f.addClients(handover.MaxHeld + 10)
	var conns []sockets.Socket
	for _, c := range f.conns {
		conns = append(conns, socketOf(c, true))
	}
	for range 10 {
		if _, err := f.node.Drain(t.Context(), f.order, conns); err != nil {
			t.Fatal(err)
		}
		f.runUntil(f.now + time.Second)
	}
	if left := len(f.victim().conns); left != 10 || len(f.ends) > 0 {
		t.Fatalf("the server has %d connections, and %d holds have ended, want 10 and 0", left, len(f.ends))
	}
	f.runUntil(f.now + handover.MaxOrderAge)
	if len(f.ends) != handover.MaxHeld || !errors.Is(f.ends[0], handover.ErrNoHandover) || f.node.relays+f.node.held > 0 || len(f.clients[0].idle) > 0 {
		t.Errorf("%d holds have ended, and %d slots are taken", len(f.ends), f.node.relays)
	}
}

func TestABusyConnectionMovesAfterItsAnswer(t *testing.T) {
	for _, c := range []struct {
		name       string
		isSilent   bool
		answerTime time.Duration
		wantMoved  bool
	}{
		{"it moves", false, 3 * time.Second, true},
		{"unless the server counts as silent", true, 3 * time.Second, false},
		{"unless the order ends before the answer", false, 10 * time.Second, false},
	} {
		f := newHandoverFixture()
		f.order.SilentPorts = map[uint16]bool{appPort: c.isSilent}
		busy := f.addClient(Clients{Kind: KeptAlive, StartsOnVictim: true})
		busy.send(&request{client: busy, compute: c.answerTime})
		busy.pending = &request{client: busy}
		for range 2 {
			f.runUntil(f.now + time.Second)
			if _, err := f.node.Drain(t.Context(), f.order, []sockets.Socket{socketOf(f.conns[0], true)}); err != nil {
				t.Fatal(err)
			}
		}
		f.run()
		if score := f.finish(); f.conns[0].isDraining != c.wantMoved || f.node.held > 0 || score.Errors()+score.StillWaiting > 0 {
			t.Errorf("%s: the relays ended with %v, and %d slots are taken: %s", c.name, f.ends, f.node.held, score)
		}
	}
}

func TestAProbeOfTheKubeletLetsTheRequestsBehindItPass(t *testing.T) {
	f := newHandoverFixture()
	f.victim().setFault(Fault{Kind: Stop}, true)
	f.addClients(2)
	(&kubeletProbe{IsHTTP: true, Period: Forever, Timeout: 5 * time.Second, pod: f.victim()}).probe()
	f.addClients(3)
	for _, want := range []int{5, 0} {
		if begun, err := f.node.Round(t.Context(), f.order); begun != want || err != nil {
			t.Errorf("after %v: got %d handovers and the error %v, want %d", f.now, begun, err, want)
		}
		f.runUntil(f.now + 3*time.Second)
	}
	if score := f.finish(); score.Errors()+score.StillWaiting > 0 {
		t.Error(score)
	}
}

func TestASilentReceiverFillsTheRelaysAndFailsTheirRequests(t *testing.T) {
	f := newHandoverFixture()
	for _, p := range f.pods {
		p.setFault(Fault{Kind: Stop}, true)
	}
	f.addClients(handover.MaxRelays + 1)
	var err error
	for range 4 {
		_, err = f.node.Round(t.Context(), f.order)
		f.runUntil(f.now + time.Second)
	}
	f.runUntil(f.now + f.order.MaxSilence)
	if score := f.finish(); !errors.Is(err, errStandstill) || score.Failed != handover.MaxRelays || score.StillWaiting != 1 {
		t.Errorf("got the error %v: %s", err, score)
	}
}

func TestARepeatWaitsForItsFirstAttemptAndLetsOthersPass(t *testing.T) {
	f := newHandoverFixture()
	f.victim().setFault(Fault{Kind: LongRequests, Size: 2, Length: 10 * time.Second}, true)
	f.runUntil(time.Second)
	f.addClients(3)
	for f.now < 15*time.Second {
		if _, err := f.node.Round(t.Context(), f.order); err != nil {
			t.Fatal(err)
		}
		f.runUntil(f.now + time.Second)
		if f.now == 5*time.Second && (len(f.ends) != 3 || f.pods[1].workers[0].isInLongRequest) {
			t.Errorf("%d requests have passed the repeat, want 3 and a free receiver", len(f.ends))
		}
	}
	f.runUntil(25 * time.Second)
	if score := f.finish(); score.Errors()+score.StillWaiting > 0 {
		t.Error(score)
	}
}
