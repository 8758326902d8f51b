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

// newFleetInExperiment returns a slowFleet whose first pod had one client, and has just lost it.
func newFleetInExperiment(t *testing.T) *slowFleet {
	t.Helper()
	f := newSlowFleet(3)
	s := &f.pods[0]
	s.Verdict.Slowness.NeedsExperiment, s.Clients.Late = true, lateAnswers(100).Late
	f.expectMove(t, 0, ReasonSlow)
	f.carryOut(ReasonSlow)
	s.Sessions, s.Clients, s.Verdict.Slowness = 0, policy.Experience{}, policy.Slowness{}
	return f
}

func TestAnExperimentPassesIfTheClientIsQuickAtItsNextPod(t *testing.T) {
	f := newFleetInExperiment(t)
	for range policy.MaxExperimentTime / time.Second {
		if why := f.whyUndone(); why != "" {
			t.Fatalf("the move is undone, because %s", why)
		}
	}
	f.pods[1].Clients = lateAnswers(40)
	if why := f.whyUndone(); why != "" || f.policy.History.AreExperimentsHeld(f.now) {
		t.Errorf("later trouble counts against the test: %s", why)
	}
}

func TestAnExperimentFailsIfTheTroubleFollowsTheClient(t *testing.T) {
	f := newFleetInExperiment(t)
	f.pods[1].Clients = lateAnswers(40) // the typical wait stays the same
	if why := f.whyUndone(); !strings.Contains(why, "followed") || !f.policy.History.AreExperimentsHeld(f.now) {
		t.Errorf("got %q and %+v", why, f.policy.History.Backoffs)
	}
}

func TestAnExperimentFailsIfTheClientStays(t *testing.T) {
	f := newFleetInExperiment(t)
	f.pods[0].Sessions, f.pods[0].Verdict.Slowness.IsSlow = 1, true
	if why := f.decideAfter(policy.MaxExperimentTime).MoveChecks["web-0"].WhyUndone; !strings.Contains(why, "stayed") {
		t.Errorf("got %q", why)
	}
}

func TestALaterTroubleDoesNotProlongTheBackoff(t *testing.T) {
	f := newFleetInExperiment(t)
	f.pods[1].Clients = lateAnswers(40)
	f.whyUndone()
	f.pods[0].OutOfService, f.pods[0].Move = false, Move{}
	f.decideAfter(10 * time.Minute)
	f.pods[2].Verdict.Slowness.NeedsExperiment = true
	for range 7 {
		if f.decideAfter(time.Minute); f.policy.History.HasTroubleStayed(f.now) {
			t.Fatal("the new trouble counts as the old one")
		}
	}
	if f.policy.History.AreExperimentsHeld(f.now) {
		t.Error("the new trouble gets no test")
	}
}

func TestIdlePeersMustNotBeFarQuickerThanThePodUsedToBe(t *testing.T) {
	f := newSlowFleet(3)
	slowness := &f.pods[0].Verdict.Slowness
	slowness.NeedsExperiment, slowness.ArePeersIdle, slowness.Peers, slowness.Past.Usual.Typical = true, true, 0, 100*time.Millisecond
	f.expectMove(t, 0, ReasonSlow)
	f.carryOut(ReasonSlow)
	f.setPeersWait(time.Millisecond)
	if why := f.whyUndone(); !strings.Contains(why, "refusing") {
		t.Errorf("got %q", why)
	}
}

func TestNoExperimentChasesTheSameTrouble(t *testing.T) {
	f := newFleetInExperiment(t)
	f.pods[1].Clients = lateAnswers(40)
	f.whyUndone()
	f.pods[0].OutOfService, f.pods[0].Move = false, Move{}
	f.pods[1].Verdict.Slowness.NeedsExperiment = true
	for range 180 {
		if f.decideAfter(time.Minute); !f.policy.History.AreExperimentsHeld(f.now) {
			t.Fatal("the backoff ends while the trouble lasts")
		}
	}
	f.pods[1].Verdict.Slowness.NeedsExperiment = false
	if f.decideAfter(17 * time.Minute); f.policy.History.AreExperimentsHeld(f.now) {
		t.Error("the backoff outlasts the trouble")
	}
}
