package verdict_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestAStallBehindAProxyThatAnswersTheProbes(t *testing.T) {
	const second = time.Second
	working, stalled := podChange{}, podChange{kernel: wire.ProbeInputUnread, waits: wire.ClientWaits{IsBehindProxy: true}}
	stalledAndLate := stalled
	stalledAndLate.hasNodeStalled = true
	type step struct {
		lasts      time.Duration
		pod, peers podChange
		wantFailed bool
	}
	for name, steps := range map[string][]step{
		"it needs a confirmation":          {{second, stalled, working, false}},
		"it ends when the server reads":    {{2 * second, stalled, working, true}, {time.Minute, working, working, false}},
		"all pods stall":                   {{time.Minute, stalled, stalled, false}},
		"the peers answer nothing either":  {{time.Minute, stalled, podChange{waits: wire.ClientWaits{Silence: 4 * second}}, false}},
		"the peers stall later":            {{2 * second, stalled, working, true}, {time.Minute, stalled, stalled, true}},
		"a late severer begins no failure": {{time.Minute, stalledAndLate, working, false}},
		"a late severer ends no failure":   {{2 * second, stalled, working, true}, {time.Minute, stalledAndLate, working, true}},
		"it follows a stall":               {{2 * second, stalled, working, true}, {time.Minute, working, working, false}, {3 * second, stalled, working, true}},
	} {
		s := measuredService{now: epoch}
		s.judgeFor(0, working, working)
		for i, step := range steps {
			v := s.judgeFor(step.lasts, step.pod, step.peers)
			isHung := v.Reason == verdict.ReasonNotReading && v.IsUnresponsive && !v.StalledSince.IsZero()
			if v.State.IsFailed() != step.wantFailed || isHung != step.wantFailed {
				t.Errorf("%s, step %d: got %s (%s), stalled since %v", name, i, v.State, v.Message, v.StalledSince)
			}
		}
	}
}
