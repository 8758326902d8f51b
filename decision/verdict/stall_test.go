package verdict_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// watchedService is a service with three observers, judged again and again.
type watchedService struct {
	now      time.Time
	evidence verdict.PodEvidence
	verdict.Verdict
}

func newWatchedService() *watchedService {
	s := &watchedService{now: epoch, evidence: verdict.PodEvidence{Name: "shop/web-0", Incarnation: "uid", Node: "node-0", IsServicePod: true}}
	for _, zone := range []string{"a", "b", "c"} {
		o := verdict.Observer{Name: "node-" + zone, Zone: zone}
		s.evidence.AssignedObservers = append(s.evidence.AssignedObservers, o)
		s.evidence.Observations = append(s.evidence.Observations, verdict.Observation{Observer: o, ObserverHealthy: true, ObserverOnline: true, PodHasAnswered: true})
	}
	s.setResults(wire.ProbeOK, wire.ProbeOK, wire.ProbeOK)
	return s
}

// setResults sets the probe result of each observer, and judges the service.
func (s *watchedService) setResults(results ...wire.ProbeResult) {
	for i, result := range results {
		if o := &s.evidence.Observations[i]; o.Result != string(result) {
			o.Result, o.FirstSeenAt = string(result), s.now
		}
	}
	s.advance(0)
}

func (s *watchedService) advance(d time.Duration) {
	s.now = s.now.Add(d)
	last := map[string]verdict.Verdict{s.evidence.Name: s.Verdict}
	s.Verdict = judgeByKind(verdict.ControllerState{Now: s.now, WarmedUp: true}, verdict.PodPolicy{}, []verdict.PodEvidence{s.evidence}, last, verdict.Brake{}).Verdicts[s.evidence.Name]
}

// stallFor stalls the service for d. Observers notice the stall after wire.MinHangTimeout.
func (s *watchedService) stallFor(d time.Duration) {
	s.advance(wire.MinHangTimeout)
	s.setResults(wire.ProbeHung, wire.ProbeHung, wire.ProbeHung)
	s.advance(d - wire.MinHangTimeout)
	s.setResults(wire.ProbeOK, wire.ProbeOK, wire.ProbeOK)
}

func TestAPodIsStalledWhileMostObserversGetNoAnswer(t *testing.T) {
	const hung, slow, ok = wire.ProbeHung, wire.ProbeSlow, wire.ProbeOK
	s := newWatchedService()
	for i, step := range []struct {
		bands   []wire.ProbeResult
		stalled time.Duration // since the epoch; 0: not stalled
	}{
		{[]wire.ProbeResult{slow, slow, slow}, 0},
		{[]wire.ProbeResult{hung, slow, slow}, 0},
		{[]wire.ProbeResult{hung, hung, slow}, 30*time.Second - wire.MinHangTimeout},
		{[]wire.ProbeResult{hung, wire.ProbeUnreachable, hung}, 30*time.Second - wire.MinHangTimeout},
		{[]wire.ProbeResult{slow, hung, hung}, 50 * time.Second}, // one observer has got an answer
		{[]wire.ProbeResult{ok, ok, hung}, 0},
	} {
		s.advance(10 * time.Second)
		s.setResults(step.bands...)
		want := time.Time{}
		if step.stalled > 0 {
			want = epoch.Add(step.stalled)
		}
		if s.State != verdict.Overloaded || !s.StalledSince.Equal(want) {
			t.Errorf("step %d: %s, stalled since %v; want Overloaded, since %v", i, s.State, s.StalledSince, want)
		}
	}
}

func TestOnlyLongFailuresOfAServiceKeepItOutOfService(t *testing.T) {
	for _, c := range []struct {
		name       string
		stall      time.Duration
		withNode   bool
		suppressed bool
	}{
		{"stalls of 2 s", 2 * time.Second, false, false},
		{"stalls of 14 s", 14 * time.Second, false, false},
		{"hangs of 30 s", 30 * time.Second, false, true},
		{"hangs of 30 s of the whole node", 30 * time.Second, true, false},
	} {
		s := newWatchedService()
		s.evidence.NodeFailed = c.withNode
		for range 20 {
			s.advance(time.Minute - c.stall)
			s.stallFor(c.stall)
			s.advance(time.Second)
		}
		if suppressed := !s.FlapSuppressedUntil.IsZero(); suppressed != c.suppressed {
			t.Errorf("%s, once a minute: suppressed is %t, with the penalty %.0f", c.name, suppressed, s.FlapPenalty)
		}
	}
}
