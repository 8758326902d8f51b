package failover

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// stalledService returns a Failover of a service with 100 connections, which has been out of service for
// a second.
func stalledService() (*v1alpha1.Failover, Memory, Facts) {
	fo, m, f := stuck()
	m.Began, m.Put = f.Now.Add(-time.Second), f.Now.Add(-time.Second)
	f.Service, f.Severed = &Service{Left: 100, Elsewhere: 200}, &v1alpha1.Severed{Port: 8080, Remaining: 100}
	f.Sever.After, f.Sever.Stalled = 4*time.Second, f.Now.Add(-3*time.Second)
	return fo, m, f
}

func TestAServiceKeepsItsConnectionsUntilItHasStalledForLong(t *testing.T) {
	for _, c := range []struct {
		name               string
		later              time.Duration
		change             func(*Severing)
		rate, wave, gentle int32
		checks             bool
	}{
		{"after 3 s, the severer only watches", 0, nil, 0, 0, 0, true},
		{"after 4 s, too", time.Second, nil, 0, 0, 0, true},
		{"a moment later, it closes all connections", time.Second + verdict.PauseTolerance, nil, 400, 20, 0, true},
		{"with after 0s, it does so at once", 0, func(s *Severing) { s.After = 0 }, 400, 20, 0, true},
		{"a learned time counts", 5 * time.Second, func(s *Severing) { s.After = 10 * time.Second }, 0, 0, 0, true},
		{"a server that answers late keeps all connections at first", 10 * time.Second, func(s *Severing) { s.Stalled = time.Time{} }, 0, 0, 0, true},
		{"then it loses a tenth of them per second, or all if its kernel shows no progress", 11 * time.Second, func(s *Severing) { s.Stalled = time.Time{} }, 400, 20, 10, true},
		{"the kernel can't overrule the server's metrics", 2 * time.Second, func(s *Severing) { s.ByMetrics = true }, 400, 20, 0, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			fo, m, f := stalledService()
			if f.Now = f.Now.Add(c.later); c.change != nil {
				c.change(&f.Sever)
			}
			o := Advance(fo, m, f).Status.Sever
			if o == nil || o.ClientsPerSecond != c.rate || o.FirstWave != c.wave || o.GentlePerSecond != c.gentle || (o.After != nil) != c.checks {
				t.Errorf("got %+v, want the rate %d, the first wave %d, the gentle rate %d, and checks: %t", o, c.rate, c.wave, c.gentle, c.checks)
			}
		})
	}
}

func TestAServerThatAnswersProbesMustShowNoProgressForLonger(t *testing.T) {
	fo, m, f := stalledService()
	f.Sever.Stalled = time.Time{}
	if o := Advance(fo, m, f).Status.Sever; o == nil || o.After.Duration != 12*time.Second {
		t.Errorf("got %+v, want an order that asks for 12s without progress", o)
	}
}

func TestTheOrderToCloseIsWrittenWhenTheWaitEnds(t *testing.T) {
	fo, m, f := stalledService()
	f.Now = f.Now.Add(time.Second)
	waiting := Advance(fo, m, f)
	if waiting.After != verdict.PauseTolerance {
		t.Fatalf("the next step is after %v, want %v", waiting.After, verdict.PauseTolerance)
	}
	fo.Status, f.Now = waiting.Status, f.Now.Add(waiting.After)
	if _, urgent := compare(waiting.Status, Advance(fo, waiting.Memory, f).Status); !urgent {
		t.Error("the order waits for the next regular write of the status")
	}
}

func TestAFailoverDoesNotTimeOutWhileConnectionsAreSpared(t *testing.T) {
	for _, c := range []struct {
		name    string
		change  func(*Severing)
		outcome string
	}{
		{"a long wait for a stalled server", func(s *Severing) { s.After = 5 * time.Minute }, v1alpha1.ReasonMoving},
		{"a server that the severer sees finish requests", func(s *Severing) { s.Progresses = true }, v1alpha1.ReasonMoving},
		{"a slow server that is to be restarted", func(s *Severing) { s.Progresses, s.Restarts = true, true }, v1alpha1.ReasonTimedOut},
		{"a hung server whose connections can't be closed", func(*Severing) {}, v1alpha1.ReasonTimedOut},
	} {
		fo, m, f := stalledService()
		c.change(&f.Sever)
		for range 2 * MinDeadline / time.Second {
			s := Advance(fo, m, f)
			fo.Status, m, f.Now = s.Status, s.Memory, f.Now.Add(time.Second)
		}
		if Outcome(fo) != c.outcome {
			t.Errorf("%s: got %s, want %s", c.name, Outcome(fo), c.outcome)
		}
	}
}

func TestHeartbeatServersWaitOnlyIfThePresenceSaysSo(t *testing.T) {
	fo, m, f := stuck()
	if o := Advance(fo, m, f).Status.Sever; o == nil || o.After != nil || o.GentlePerSecond != 0 {
		t.Errorf("got %+v, want an order without checks", o)
	}
	f.Sever.After = 11 * time.Second
	if o := Advance(fo, m, f).Status.Sever; o != nil {
		t.Errorf("got %+v after 10 of 11 s, want no order", o)
	}
}
