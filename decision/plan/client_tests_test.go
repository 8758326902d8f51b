package plan

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// lateAnswers are 100 answers, of which some are later than any limit.
func lateAnswers(count int32) policy.Experience {
	e := answersIn(100 * time.Millisecond)
	for limit := range wire.LateLimits {
		e.Late[limit] = count
	}
	return e
}

// newFleetOnTest returns a slowFleet whose first server had one client, and has just lost it.
func newFleetOnTest(t *testing.T) *slowFleet {
	t.Helper()
	f := newSlowFleet(3)
	s := &f.servers[0]
	s.Verdict.Slowness.NeedsTest, s.Clients.Late = true, lateAnswers(100).Late
	f.expectMove(t, 0, ReasonSlow)
	f.carryOut(ReasonSlow)
	s.Sessions, s.Clients, s.Verdict.Slowness = 0, policy.Experience{}, policy.Slowness{}
	return f
}

func TestATestPassesIfTheClientIsQuickAtItsNextPod(t *testing.T) {
	f := newFleetOnTest(t)
	for range policy.MaxTestTime / time.Second {
		if why := f.whyUndone(); why != "" {
			t.Fatalf("the move is undone, because %s", why)
		}
	}
	f.servers[1].Clients = lateAnswers(40)
	if why := f.whyUndone(); why != "" || f.policy.History.AreTestsPaused(f.now) {
		t.Errorf("later trouble counts against the test: %s", why)
	}
}

func TestATestFailsIfTheTroubleFollowsTheClient(t *testing.T) {
	f := newFleetOnTest(t)
	f.servers[1].Clients = lateAnswers(40) // the typical wait stays the same
	if why := f.whyUndone(); !strings.Contains(why, "followed") || !f.policy.History.AreTestsPaused(f.now) {
		t.Errorf("got %q and %+v", why, f.policy.History.Pauses)
	}
}

func TestATestFailsIfTheClientStays(t *testing.T) {
	f := newFleetOnTest(t)
	f.servers[0].Sessions, f.servers[0].Verdict.Slowness.IsSlow = 1, true
	if why := f.decideAfter(policy.MaxTestTime).MoveChecks["web-0"].WhyUndone; !strings.Contains(why, "stayed") {
		t.Errorf("got %q", why)
	}
}

func TestALaterTroubleDoesNotProlongThePause(t *testing.T) {
	f := newFleetOnTest(t)
	f.servers[1].Clients = lateAnswers(40)
	f.whyUndone()
	f.servers[0].OutOfService, f.servers[0].Move = false, Move{}
	f.decideAfter(10 * time.Minute)
	f.servers[2].Verdict.Slowness.NeedsTest = true
	for range 7 {
		if f.decideAfter(time.Minute); f.policy.History.HasTroubleStayed(f.now) {
			t.Fatal("the new trouble counts as the old one")
		}
	}
	if f.policy.History.AreTestsPaused(f.now) {
		t.Error("the new trouble gets no test")
	}
}

func TestIdlePeersMustNotBeFarQuickerThanThePodUsedToBe(t *testing.T) {
	f := newSlowFleet(3)
	slowness := &f.servers[0].Verdict.Slowness
	slowness.NeedsTest, slowness.ArePeersIdle, slowness.Peers, slowness.Past.Usual.Typical = true, true, 0, 100*time.Millisecond
	f.expectMove(t, 0, ReasonSlow)
	f.carryOut(ReasonSlow)
	f.setPeersWait(time.Millisecond)
	if why := f.whyUndone(); !strings.Contains(why, "refusing") {
		t.Errorf("got %q", why)
	}
}

func TestNoTestChasesTheSameTrouble(t *testing.T) {
	f := newFleetOnTest(t)
	f.servers[1].Clients = lateAnswers(40)
	f.whyUndone()
	f.servers[0].OutOfService, f.servers[0].Move = false, Move{}
	f.servers[1].Verdict.Slowness.NeedsTest = true
	for range 180 {
		if f.decideAfter(time.Minute); !f.policy.History.AreTestsPaused(f.now) {
			t.Fatal("the pause ends while the trouble lasts")
		}
	}
	f.servers[1].Verdict.Slowness.NeedsTest = false
	if f.decideAfter(17 * time.Minute); f.policy.History.AreTestsPaused(f.now) {
		t.Error("the pause outlasts the trouble")
	}
}
