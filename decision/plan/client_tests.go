package plan

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// ClientTest is the last move that was a test: see policy.ClientTest.
type ClientTest struct {
	Incarnation string
	Before      policy.ClientTest
	// TroubleSeenAt is the last sign of the trouble after the test has failed.
	TroubleSeenAt time.Time
}

// maxTroubleGap is how long the trouble of a failed test may be out of sight, and still count as the same.
const maxTroubleGap = time.Minute

// needsTest reports whether only a move can show if the pod or its clients are the cause.
func needsTest(s *ServerState) bool {
	if failsRequests(s) {
		return s.Verdict.Outlier.Proof.NeedsTest
	}
	return !s.Verdict.State.IsFailed() && s.Verdict.Slowness.NeedsTest
}

// noteTest must be called for each pod that leaves its Services.
func (p *podPlanner) noteTest(s *ServerState) {
	switch {
	case needsTest(s):
		p.History.Test = ClientTest{Incarnation: s.Incarnation, Before: policy.ClientTest{Own: s.Clients, Peers: p.clientsOfOthers(s), IsForWaits: !failsRequests(s)}}
	case p.History.Test.Incarnation == s.Incarnation:
		p.History.Test.Incarnation = ""
	}
}

func (p *podPlanner) isTest(s *ServerState) bool {
	t := &p.History.Test
	return t.Incarnation != "" && t.Incarnation == s.Incarnation && s.Move.Reason != ReasonSurplus
}

// checkTest finds out whether a test has shown that the move of a pod is of no use.
func (p *podPlanner) checkTest(s *ServerState) MoveCheck {
	isOver, v := p.now.Sub(s.Move.BeganAt) >= policy.MaxTestTime, &s.Verdict
	switch {
	case !p.isTest(s):
	case !isOver && p.History.Test.Before.HasTroubleFollowed(p.clientsOfOthers(s)):
		return MoveCheck{
			WhyUndone:          "the trouble followed the clients to their next pod, so the cause is their requests or a shared dependency",
			HasTroubleFollowed: true,
		}
	case isOver && s.Sessions > 0 && (v.Outlier.IsProven || v.Slowness.IsSlow):
		return MoveCheck{WhyUndone: "the clients stayed with the pod"}
	}
	return MoveCheck{}
}

// pauseTests follows a failed test. Idle pods don't help these clients either, so the surplus stays too.
func (p *podPlanner) pauseTests() {
	pauses, test := &p.History.Pauses, &p.History.Test.Before
	pauses.Test, p.History.Test.TroubleSeenAt = policy.LongestBackoff(p.now), p.now
	if test.IsForWaits && test.Peers.Requests.Ended < test.Own.Requests.Ended/2 {
		pauses.Surplus = pauses.Test
	}
}

// prolongPauseOfTests keeps Rollcall from chasing the same trouble from pod to pod. The pause counts from its last sign.
func (p *podPlanner) prolongPauseOfTests() {
	hasTrouble := func(s *ServerState) bool {
		return s.Verdict.Slowness.NeedsTest || s.Verdict.LooksBrokenSinceMillis != 0
	}
	if p.History.HasTroubleStayed(p.now) && slices.ContainsFunc(p.servers, hasTrouble) {
		p.History.Pauses.Test, p.History.Test.TroubleSeenAt = policy.LongestBackoff(p.now), p.now
	}
}

// HasTroubleStayed reports whether a test has failed, and its trouble has been there ever since.
func (h *DecisionHistory) HasTroubleStayed(now time.Time) bool {
	return now.Sub(h.Test.TroubleSeenAt) <= maxTroubleGap
}

// AreTestsPaused reports whether a test has failed, and its trouble may come back.
func (h *DecisionHistory) AreTestsPaused(now time.Time) bool { return h.Pauses.Test.Lasts(now) }

// clientsOfOthers says what clients get from all other pods in service, even from those that look broken now.
func (f *fleetState) clientsOfOthers(s *ServerState) policy.Experience {
	return f.sumClients(func(peer *ServerState) bool { return peer != s && f.isInService(peer) })
}
