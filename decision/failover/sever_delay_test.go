package failover

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// stalledServiceFailover returns a Failover of a service with 100 connections, which has been out of service for
// a second.
func stalledServiceFailover() (*v1alpha1.Failover, Progress, StepInput) {
	fo, m, f := ignoredFailover()
	m.StartedAt, m.DirectiveWrittenAt = f.Now.Add(-time.Second), f.Now.Add(-time.Second)
	f.pod().Connections, f.SevererReport = ConnectionCounts{OnSourcePod: 100, OnOtherPods: 200}, &v1alpha1.Severed{Port: 8080, Remaining: 100}
	f.Sever.SeverAfter, f.Sever.StalledSince = 4*time.Second, f.Now.Add(-3*time.Second)
	return fo, m, f
}

func TestAServiceKeepsItsConnectionsUntilItHasStalledForLong(t *testing.T) {
	for _, c := range []struct {
		name                        string
		elapsed                     time.Duration
		change                      func(*SeverInput)
		rate, firstWave, gentleRate int32
		checksProgress              bool
	}{
		{"after 3 s, the severer only watches", 0, nil, 0, 0, 0, true},
		{"after 4 s, too", time.Second, nil, 0, 0, 0, true},
		{"a moment later, it closes all connections", time.Second + policy.MeasurementError, nil, 400, 20, 0, true},
		{"with after 0s, it does so at once", 0, func(s *SeverInput) { s.SeverAfter = 0 }, 400, 20, 0, true},
		{"a later deadline counts", 5 * time.Second, func(s *SeverInput) { s.SeverAfter = 10 * time.Second }, 0, 0, 0, true},
		{"a server that answers late keeps all connections", 50 * time.Second, func(s *SeverInput) { s.StalledSince = time.Time{} }, 0, 0, 0, true},
		{"except those of a hung process", 0, func(s *SeverInput) { s.StalledSince, s.HasHungProcess = time.Time{}, true }, 0, 0, 400, true},
		{"read requests get their time, whatever the metrics say", 2 * time.Second, func(s *SeverInput) { s.MetricsShowStall = true }, 400, 20, 0, true},
		{"by default, that time has no end", time.Minute, func(s *SeverInput) { s.MetricsShowStall = true }, 400, 20, 0, true},
		{"after runningRequestsAfter, the kernel can't overrule the metrics", 57 * time.Second, func(s *SeverInput) {
			s.MetricsShowStall, s.Policy.RunningRequestsAfter = true, &metav1.Duration{Duration: time.Minute}
		}, 400, 20, 0, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			fo, m, f := stalledServiceFailover()
			if f.Now = f.Now.Add(c.elapsed); c.change != nil {
				c.change(&f.Sever)
			}
			o := stepWithRuling(fo, m, f).Status.Sever
			if o == nil || o.ClientsPerSecond != c.rate || o.FirstWave != c.firstWave || o.GentlePerSecond != c.gentleRate || (o.After != nil) != c.checksProgress {
				t.Errorf("got %+v, want the rate %d, the first wave %d, the gentle rate %d, and checks: %t", o, c.rate, c.firstWave, c.gentleRate, c.checksProgress)
			}
		})
	}
}

func TestTheOrderToCloseIsWrittenWhenTheWaitEnds(t *testing.T) {
	fo, m, f := stalledServiceFailover()
	f.Now = f.Now.Add(time.Second)
	waiting := stepWithRuling(fo, m, f)
	if waiting.RequeueAfter != policy.MeasurementError {
		t.Fatalf("the next step is after %v, want %v", waiting.RequeueAfter, policy.MeasurementError)
	}
	fo.Status, f.Now = waiting.Status, f.Now.Add(waiting.RequeueAfter)
	if _, urgent := compareStatus(waiting.Status, stepWithRuling(fo, waiting.Progress, f).Status); !urgent {
		t.Error("the order waits for the next regular write of the status")
	}
}

func TestAFailoverDoesNotTimeOutWhileConnectionsAreSpared(t *testing.T) {
	for _, c := range []struct {
		name    string
		change  func(*SeverInput)
		outcome string
	}{
		{"a long wait for a stalled server", func(s *SeverInput) { s.SeverAfter = 5 * time.Minute }, v1alpha1.ReasonMoving},
		{"a server that the severer sees finish requests", func(s *SeverInput) { s.SeveringReason = v1alpha1.ReasonServerProgresses }, v1alpha1.ReasonMoving},
		{"requests that the server has begun", func(s *SeverInput) { s.SeveringReason = v1alpha1.ReasonRequestsRunning }, v1alpha1.ReasonMoving},
		{"a slow server that is to be restarted", func(s *SeverInput) { s.SeveringReason, s.PodRestartEnabled = v1alpha1.ReasonServerProgresses, true }, v1alpha1.ReasonTimedOut},
		{"a hung server whose connections can't be closed", func(*SeverInput) {}, v1alpha1.ReasonTimedOut},
	} {
		fo, m, f := stalledServiceFailover()
		c.change(&f.Sever)
		for range 2 * MinMoveTimeout / time.Second {
			s := stepWithRuling(fo, m, f)
			fo.Status, m, f.Now = s.Status, s.Progress, f.Now.Add(time.Second)
		}
		if ProcessingReason(fo) != c.outcome {
			t.Errorf("%s: got %s, want %s", c.name, ProcessingReason(fo), c.outcome)
		}
	}
}

func TestHeartbeatServersWaitOnlyIfThePresenceSaysSo(t *testing.T) {
	fo, m, f := ignoredFailover()
	if o := stepWithRuling(fo, m, f).Status.Sever; o == nil || o.After != nil || o.GentlePerSecond != 0 {
		t.Errorf("got %+v, want an order without checks", o)
	}
	f.Sever.SeverAfter = 11 * time.Second
	if o := stepWithRuling(fo, m, f).Status.Sever; o != nil {
		t.Errorf("got %+v after 10 of 11 s, want no order", o)
	}
}

func TestHandoversBeginBeforeTheWaitEnds(t *testing.T) {
	for state, want := range map[verdict.State]int32{verdict.Overloaded: 400, verdict.Dead: 0} {
		fo, m, f := stalledServiceFailover()
		f.Sever.Handover.ReceiverUID, f.PodState = "receiver", state
		if o := stepWithRuling(fo, m, f).Status.Sever; o == nil || o.ClientsPerSecond != 0 || o.Handover.RequestsPerSecond != want {
			t.Errorf("%s: got %+v, want no resets and %d handovers a second", state, o, want)
		}
	}
}

func TestAFailedReceiverEndsTheHandovers(t *testing.T) {
	fo, m, f := stalledServiceFailover()
	f.Sever.Handover = v1alpha1.HandoverStatus{ReceiverUID: "receiver", ReceiverFailed: true, Message: "It has stalled."}
	if s := stepWithRuling(fo, m, f).Status; s.Sever.Handover.RequestsPerSecond != 0 || s.Handover != f.Sever.Handover {
		t.Errorf("got the order %+v and the status %+v, want no handovers and the cause", s.Sever, s.Handover)
	}
}

func TestADrainDoesNotWaitForTheDeadline(t *testing.T) {
	for name, c := range map[string]struct {
		reason v1alpha1.FailoverReason
		state  verdict.State
		want   v1alpha1.DrainOrder
	}{
		"a pod hangs":                  {v1alpha1.FailoverOverloaded, verdict.Overloaded, v1alpha1.DrainOrder{ConnectionsPerSecond: 400}},
		"it has no network":            {v1alpha1.FailoverOverloaded, verdict.Dead, v1alpha1.DrainOrder{}},
		"a user drains one that works": {v1alpha1.FailoverDrain, verdict.Alive, v1alpha1.DrainOrder{ConnectionsPerSecond: 400, ToAnyPod: true}},
	} {
		fo, m, f := stalledServiceFailover()
		fo.Spec.Reason, f.PodState, f.Sever.DrainsConnections = c.reason, c.state, true
		if o := stepWithRuling(fo, m, f).Status.Sever; o == nil || o.Drain != c.want || o.ClientsPerSecond != 0 || o.After == nil {
			t.Errorf("%s: got %+v, want %+v and no reset", name, o, c.want)
		}
	}
}

func TestACrowdIsHandedOverAtOnceUnlessAUserHasSetAPace(t *testing.T) {
	for setting, want := range map[float64]int32{500: 5000, 400: 400} {
		fo, m, f := stalledServiceFailover()
		fo.Spec.Clients, f.ClientsPerSecond = 5000, setting
		f.Sever.Handover = v1alpha1.HandoverStatus{Receiver: "web-1", ReceiverUID: "pod-2"}
		if o := stepWithRuling(fo, m, f).Status.Sever; o == nil || o.Handover.RequestsPerSecond != want {
			t.Errorf("with clientsPerSecond %v, got %+v, want %d handovers per second", setting, o, want)
		}
	}
}
