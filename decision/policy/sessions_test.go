package policy

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestOnlyALagOfMostSessionsLasts(t *testing.T) {
	const step, deadline = 200 * time.Millisecond, 4 * time.Second
	// Each case says what the scan at a time shows, with the answers since the scan before.
	for want, cases := range map[bool]map[string]func(at time.Duration) SessionScan{
		true: {
			"an application stays blocked": func(time.Duration) SessionScan { return SessionScan{IsBlocked: true} },
			"heartbeats stay unanswered":   func(time.Duration) SessionScan { return SessionScan{Waiting: 8} },
			"most answers are late":        func(time.Duration) SessionScan { return SessionScan{Answers: SessionAnswers{All: 3, Late: 2}} },
			"an event loop runs for a moment every 3 s": func(at time.Duration) SessionScan {
				return SessionScan{IsBlocked: at%(3*time.Second) > 2*step}
			},
		},
		false: {
			"a stall of 3 s, with its late answers": func(at time.Duration) SessionScan {
				if at == 3*time.Second {
					return SessionScan{Answers: SessionAnswers{All: 50, Late: 50}}
				}
				return SessionScan{IsBlocked: at < 3*time.Second}
			},
			"a stall that ends just at the deadline": func(at time.Duration) SessionScan {
				if at == deadline {
					return SessionScan{Answers: SessionAnswers{All: 50, Late: 50}}
				}
				return SessionScan{IsBlocked: at < deadline}
			},
			"a stall of 3 s every 6 s":   func(at time.Duration) SessionScan { return SessionScan{IsBlocked: at%(6*time.Second) < 3*time.Second} },
			"one client waits":           func(time.Duration) SessionScan { return SessionScan{Waiting: 1} },
			"a few have long jobs":       func(time.Duration) SessionScan { return SessionScan{Waiting: 3, Answers: SessionAnswers{All: 2}} },
			"two of many listeners wait": func(time.Duration) SessionScan { return SessionScan{Sessions: 5000, Waiting: 2} },
			"all are idle":               func(time.Duration) SessionScan { return SessionScan{} },
		},
	} {
		for name, scanAt := range cases {
			var lag SessionLag
			var total SessionAnswers
			got := false
			for at := time.Duration(0); at < time.Minute; at += step {
				s := scanAt(at)
				total = SessionAnswers{All: total.All + s.Answers.All, Late: total.Late + s.Answers.Late}
				s.At, s.Answers = time.Unix(1e9, 0).Add(at), total
				lag.Add(s)
				got = got || lag.HasLasted(deadline)
			}
			if got != want {
				t.Errorf("%s: the lag has lasted: %t, want %t", name, got, want)
			}
		}
	}
}

func TestALagBeginsWhenAnotherWatchSawItFirst(t *testing.T) {
	var lag SessionLag
	now := time.Unix(1e9, 0)
	if lag.Add(SessionScan{At: now, LaggedSince: now.Add(-5 * time.Second)}); lag.HasLasted(0) {
		t.Error("a lag counts although the scan doesn't show it")
	}
	if lag.Add(SessionScan{At: now, Waiting: 8, LaggedSince: now.Add(-5 * time.Second)}); !lag.HasLasted(5 * time.Second) {
		t.Errorf("the lag has begun %v ago, want 5s", now.Sub(lag.Since()))
	}
}

func TestSessionsMoveAtMostTwiceInTenMinutes(t *testing.T) {
	now := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		ago  []time.Duration
		want bool
	}{
		"the first move":                    {nil, true},
		"the second":                        {[]time.Duration{time.Minute}, true},
		"the third":                         {[]time.Duration{time.Minute, 9 * time.Minute}, false},
		"the third, after the first is old": {[]time.Duration{time.Minute, 10 * time.Minute}, true},
		"the second round of several pods":  {[]time.Duration{0, time.Second, time.Minute, time.Minute + time.Second}, true},
	} {
		var others []SessionMove
		for _, ago := range c.ago {
			others = append(others, SessionMove{BeganAt: now.Add(-ago), LastClosedAt: now.Add(-ago)})
		}
		if got := MayMoveSessions(now, SessionMove{BeganAt: now}, others); got != c.want {
			t.Errorf("%s is allowed: %t, want %t", name, got, c.want)
		}
	}
}

func TestAFailureRightAfterARoundIsAnotherMove(t *testing.T) {
	now := time.Unix(1e9, 0)
	before := now.Add(-time.Minute)
	others := []SessionMove{{"Surplus", before, before}, {"Overloaded", before.Add(time.Second), before.Add(time.Second)}}
	if MayMoveSessions(now, SessionMove{Reason: "Surplus", BeganAt: now}, others) {
		t.Error("a client may be closed for the third time")
	}
}

func TestASampleIsForIdlePeersOfAVerySlowPod(t *testing.T) {
	answers := func(count int, wait time.Duration) wire.AnswerTimes {
		return wire.AnswerTimes{Count: count, Typical: wait}
	}
	verySlow, slow, quick := answers(100, 2*time.Second), answers(100, 600*time.Millisecond), answers(10, 100*time.Millisecond)
	for name, c := range map[string]struct {
		own         wire.AnswerTimes
		peers       []wire.AnswerTimes
		needsSample bool
		result      SampleResult
	}{
		"idle peers":                    {verySlow, []wire.AnswerTimes{{}, {}}, true, SampleIsMissing},
		"a busy peer and an idle one":   {verySlow, []wire.AnswerTimes{slow, {}}, true, SampleIsAsSlow},
		"only busy peers":               {verySlow, []wire.AnswerTimes{slow, slow}, false, SampleIsAsSlow},
		"waits of less than a second":   {slow, []wire.AnswerTimes{{}, {}}, false, SampleIsMissing},
		"a sample with quick answers":   {verySlow, []wire.AnswerTimes{quick, quick}, false, SampleIsFarQuicker},
		"a sample with too few of them": {verySlow, []wire.AnswerTimes{answers(2, time.Millisecond)}, true, SampleIsMissing},
	} {
		if needs, result := NeedsSample(c.own, c.peers), JudgeSample(c.own, c.peers); needs != c.needsSample || result != c.result {
			t.Errorf("%s: needs a sample: %t, with the result %d", name, needs, result)
		}
	}
}

func TestIdlePeersDontMakeAUsualWaitFarSlower(t *testing.T) {
	const usual = 300 * time.Millisecond
	for name, c := range map[string]struct {
		waits WaitComparison
		load  Load
		want  bool
	}{
		"the peers are quick":          {WaitComparison{Own: usual, Peers: 20 * time.Millisecond}, Load{}, true},
		"the peers are idle":           {WaitComparison{Own: usual, ArePeersIdle: true}, Load{AtLeast: 0.2}, false},
		"they are idle, and it's busy": {WaitComparison{Own: usual, ArePeersIdle: true}, Load{AtLeast: 0.7}, false},
		"they are idle, and it's full": {WaitComparison{Own: usual, ArePeersIdle: true}, Load{IsSaturated: true}, true},
	} {
		if got := c.waits.IsFarSlower(c.load); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
