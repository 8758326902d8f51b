package verdict_test

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

var workingPeers = podChange{requests: wire.RequestCounts{Ended: 115}}

// failFor reports new failures every other second.
func (s *measuredService) failFor(d time.Duration, pod podChange) (v verdict.Verdict) {
	pod.requests.OthersEnded, pod.requests.OthersFailed = pod.requests.Ended, pod.requests.Failed()
	for end := s.now.Add(d); s.now.Before(end); {
		pod.requests.LastFailureMillis = s.now.UnixMilli()
		v = s.judgeFor(time.Second, pod, workingPeers)
	}
	return v
}

func newMeasuredService() *measuredService {
	s := &measuredService{now: epoch}
	s.judgeFor(0, podChange{}, podChange{})
	return s
}

func TestAPodThatFailsRequestsLeavesWithoutAReset(t *testing.T) {
	s := newMeasuredService()
	v := s.failFor(4*time.Second, podChange{requests: wire.RequestCounts{Ended: 60, Abandoned: 41, AbandonedAfter: 5 * time.Second}})
	const want = "41 of 60 requests were abandoned after 5 s; its peers: 0 of 230"
	if v.Reason != verdict.ReasonRequestsFail || !v.FailureProven || v.Message != want || !v.StalledSince.IsZero() || v.IsUnresponsive {
		t.Fatalf("got %+v, want a failure without a stall, and the message %q", v, want)
	}
	if v = s.judgeFor(55*time.Second, podChange{isOut: true}, workingPeers); !v.State.IsFailed() || v.FailureProven || !strings.HasPrefix(v.Message, want+". It counts as failed until ") {
		t.Errorf("without clients, got %+v", v)
	}
	if v = s.judgeFor(10*time.Second, podChange{isOut: true}, workingPeers); v.State != verdict.Alive || !v.ShortStallEndedAt.IsZero() || v.FlapPenalty > 0 {
		t.Errorf("after a minute, got %+v", v)
	}
}

func TestErrorsFailAPodOnlyOnRequest(t *testing.T) {
	const want = "50 of 60 requests got a server error; its peers: 0 of 230"
	s, pod := newMeasuredService(), podChange{requests: wire.RequestCounts{Ended: 60, Errors: 50}}
	if v := s.failFor(time.Minute, pod); v.State != verdict.Alive || v.IgnoredErrors != want {
		t.Errorf("by default, got %+v", v)
	}
	s.policy.ActsOnErrors = true
	if v := s.failFor(4*time.Second, pod); v.State != verdict.Overloaded || v.Message != want || v.IgnoredErrors != "" {
		t.Errorf("with onErrors, got %+v", v)
	}
}

func TestTheTimeoutsOfAStallDontKeepAPodOut(t *testing.T) {
	s, timeouts := newMeasuredService(), wire.RequestCounts{Ended: 40, Abandoned: 40}
	s.failFor(4*time.Second, podChange{requests: timeouts})
	s.failFor(6*time.Second, podChange{probes: wire.ProbeHung, kernel: wire.ProbeInputUnread, requests: timeouts})
	if v := s.failFor(10*time.Second, podChange{requests: timeouts}); v.State != verdict.Alive { // the reports lag
		t.Errorf("got %+v", v)
	}
}

func TestBlockedProbesDontTurnFailedRequestsIntoAStall(t *testing.T) {
	s, peers := newMeasuredService(), workingPeers
	peers.probes = wire.ProbeUnreachable
	pod := podChange{probes: wire.ProbeUnreachable, requests: wire.RequestCounts{Ended: 60, Dropped: 60, OthersEnded: 50, OthersFailed: 50}}
	var v verdict.Verdict
	for range 3 {
		pod.requests.LastFailureMillis = s.now.UnixMilli()
		v = s.judgeFor(time.Second, pod, peers)
	}
	if v.Reason != verdict.ReasonRequestsFail || !v.StalledSince.IsZero() || v.IsUnresponsive {
		t.Errorf("got %+v", v)
	}
}
