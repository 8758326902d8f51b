package probe_test

import (
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestObserverHurriesOnlyForAWhileAfterNews(t *testing.T) {
	type event func(*probe.Pace, time.Time)
	outcome := func(o probe.RequestOutcome, j probe.Judgement) event {
		return func(p *probe.Pace, now time.Time) { p.RecordOutcome(o, now); p.RecordJudgement(j, now) }
	}
	status := func(isSuspected bool) event {
		return func(p *probe.Pace, now time.Time) { p.RecordStatus(isSuspected, now) }
	}
	ok, late := outcome(probe.RequestAnswered, probe.Judgement{Result: wire.ProbeOK}), outcome(probe.RequestFailed, probe.Judgement{Result: wire.ProbeOK})
	refused := outcome(probe.RequestNotConnected, probe.Judgement{Result: wire.ProbeRefused})
	errors := outcome(probe.RequestFailed, probe.Judgement{Result: wire.ProbeSlow, Detail: wire.ErrorAnswerPrefix + "503"})
	for _, tt := range []struct {
		name   string
		events []event
		want   bool
	}{
		{"a new prober rests", nil, false},
		{"a healthy server", []event{ok}, false},
		{"a late answer", []event{ok, late}, true},
		{"a good answer after a late one", []event{ok, late, ok}, false},
		{"a suspect server that answers", []event{ok, status(true), ok}, true},
		{"a server that is alive again", []event{ok, status(true), status(false)}, false},
		{"a server that doesn't listen yet", []event{refused}, true},
		{"a server that has begun to listen", []event{refused, ok}, false},
		{"a server that warms up", []event{refused, status(true), errors}, false},
		{"a server that drains", []event{ok, late, errors}, false},
		{"errors that the controller counts", []event{ok, late, errors, status(true)}, true},
		{"a server that rejects the probe", []event{outcome(probe.RequestAnswered, probe.Judgement{Result: wire.ProbeMisconfigured})}, false},
	} {
		var p probe.Pace
		now := time.Unix(1000, 0)
		for _, e := range tt.events {
			now = now.Add(time.Second)
			e(&p, now)
		}
		if got := p.IsHurried(now); got != tt.want || p.IsHurried(now.Add(wire.MaxHurry)) {
			t.Errorf("%s: hurries %v, want %v, and not for longer than %v", tt.name, got, tt.want, wire.MaxHurry)
		}
	}
}

func TestObserversTakeOneTurnInEachInterval(t *testing.T) {
	const interval = 5 * time.Second
	for total := 1; total <= 3; total++ {
		var turns []time.Time
		for index := range total {
			for restartAt := time.Unix(1000, 0); restartAt.Unix() < 1060; restartAt = restartAt.Add(500 * time.Millisecond) {
				turns = append(turns, probe.NextTurnAt(restartAt, interval, 1234*time.Millisecond, index, total))
			}
		}
		slices.SortFunc(turns, time.Time.Compare)
		turns = slices.CompactFunc(turns, time.Time.Equal)
		for i := 1; i < len(turns); i++ {
			if gap := turns[i].Sub(turns[i-1]); gap != interval {
				t.Errorf("%d observers: %v between two turns", total, gap)
			}
		}
	}
}
