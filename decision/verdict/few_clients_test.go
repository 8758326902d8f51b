package verdict_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// oneClient returns the counts of a pod whose only client has got some answers, each after the same wait.
func oneClient(answers int, wait time.Duration) wire.RequestCounts {
	c := wire.RequestCounts{Ended: answers, HasOneClient: true, Times: wire.AnswerTimes{Count: answers, Typical: wait}}
	for i := 0; i < wire.LateLimits && wait > wire.LateLimit(i); i++ {
		c.Times.Late[i] = int32(answers)
	}
	return c
}

func TestASlowPodWithFewClientsGetsAnExperiment(t *testing.T) {
	const quick, slow = 5 * time.Millisecond, 300 * time.Millisecond
	working, idle := podChange{requests: oneClient(40, quick)}, podChange{isIdle: true}
	for _, c := range []struct {
		name                         string
		before, after                wire.RequestCounts
		peers                        podChange
		isFixed, hasExperimentFailed bool
		wantSlow, wantExperiment     bool
	}{
		{name: "its peers are quick", before: oneClient(40, quick), after: oneClient(40, slow), peers: working, wantSlow: true, wantExperiment: true},
		{name: "its peers are idle", before: oneClient(40, quick), after: oneClient(40, slow), peers: idle, wantSlow: true, wantExperiment: true},
		{name: "its client can't be drained", before: oneClient(40, quick), after: oneClient(40, slow), peers: working, isFixed: true, wantSlow: true},
		{name: "a test has failed", before: oneClient(40, quick), after: oneClient(40, slow), peers: working, hasExperimentFailed: true},
		{name: "its client has always waited so long", before: oneClient(40, slow), after: oneClient(40, slow), peers: working},
		{name: "its client has always waited so long, and its peers are idle", before: oneClient(40, slow), after: oneClient(40, slow), peers: idle},
		{
			name: "its peers are as busy, and quick", before: oneClient(1000, 30*time.Millisecond), after: oneClient(1200, slow),
			peers: podChange{requests: oneClient(900, 30*time.Millisecond)}, wantSlow: true, wantExperiment: true,
		},
		{name: "its client would overload any pod", before: oneClient(40, quick), after: oneClient(4000, slow), peers: working},
	} {
		s := measuredService{now: epoch, policy: verdict.PodPolicy{MayExperiment: !c.hasExperimentFailed, HasExperimentFailed: c.hasExperimentFailed, ActsOnSlowAnswers: true}}
		s.judgeFor(time.Minute, podChange{requests: c.before, isMovable: !c.isFixed}, c.peers)
		got := s.judgeFor(10*time.Second, podChange{requests: c.after, isMovable: !c.isFixed}, c.peers).Slowness
		if got.IsSlow != c.wantSlow || c.wantExperiment != (got.IsSlow && got.NeedsExperiment && got.CanPeersTakeAll) {
			t.Errorf("%s: got %+v", c.name, got)
		}
	}
}

func TestASlowdownCountsIfItArrivesInSteps(t *testing.T) {
	s, idle := measuredService{now: epoch, policy: verdict.PodPolicy{MayExperiment: true}}, podChange{isIdle: true}
	var v verdict.Verdict
	for _, millis := range []time.Duration{30, 30, 50, 74, 98, 122, 146, 150, 150} {
		v = s.judgeFor(time.Second, podChange{requests: oneClient(100, millis*time.Millisecond), isMovable: true}, idle)
	}
	if !v.Slowness.IsSlow {
		t.Errorf("got %+v", v.Slowness)
	}
}

func TestAPodThatFailsItsOnlyClientGetsAnExperiment(t *testing.T) {
	errors := wire.RequestCounts{Ended: 40, Errors: 40, HasOneClient: true}
	for _, c := range []struct {
		name                         string
		requests                     wire.RequestCounts
		peers                        podChange
		isFixed, hasExperimentFailed bool
		want                         verdict.State
	}{
		{name: "its peers work", requests: errors, peers: workingPeers, want: verdict.Overloaded},
		{name: "its peers are idle", requests: errors, peers: podChange{isIdle: true}, want: verdict.Overloaded},
		{name: "its peers fail too", requests: errors, peers: podChange{requests: errors}, want: verdict.Alive},
		{name: "its client can't be drained", requests: errors, peers: workingPeers, isFixed: true, want: verdict.Alive},
		{name: "a test has failed", requests: errors, peers: workingPeers, hasExperimentFailed: true, want: verdict.Alive},
		{name: "its client gets 404s", requests: wire.RequestCounts{Ended: 40, Rejections: wire.Rejections{Count: 40}, HasOneClient: true}, peers: workingPeers, want: verdict.Alive},
		{name: "its client hits a rate limit", requests: wire.RequestCounts{Ended: 40, Shed: 20, HasOneClient: true}, peers: workingPeers, want: verdict.Alive},
	} {
		s := newMeasuredService()
		s.policy = verdict.PodPolicy{MayExperiment: !c.hasExperimentFailed, HasExperimentFailed: c.hasExperimentFailed, ActsOnErrors: true}
		var v verdict.Verdict
		for range 10 {
			c.requests.LastFailureMillis = s.now.UnixMilli()
			v = s.judgeFor(time.Second, podChange{requests: c.requests, isMovable: !c.isFixed}, c.peers)
		}
		if v.State != c.want || v.Outlier.Proof.NeedsExperiment != v.State.IsFailed() {
			t.Errorf("%s: got %s (%s) and %+v", c.name, v.State, v.Message, v.Outlier.Proof)
		}
	}
}
