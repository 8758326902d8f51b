package failover

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// ignoredFailover returns a Failover whose directive was written ten seconds ago. The server has ignored it.
func ignoredFailover() (*v1alpha1.Failover, Progress, StepInput) {
	fo := &v1alpha1.Failover{Namespace: "im", Name: "fo", Generation: 1}
	fo.Spec = v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2", Reason: v1alpha1.FailoverOverloaded}
	fo.Status.DecidedAt = new(cluster.APIMicroTime(start))
	meta.SetStatusCondition(&fo.Status.Conditions, metav1.Condition{
		Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoving,
	})
	m := Progress{Incarnation: "now", ClientsToMove: 100, RemainingSessions: -1, DirectiveWrittenAt: start, StartedAt: start}
	f := StepInput{
		Now: start.Add(10 * time.Second), FailoverMode: v1alpha1.ModeAutomatic, ClientsPerSecond: 500, PodState: verdict.Overloaded, PodStateProven: true,
		Source:    heartbeatServer(evidence.ServerInfo{RecordEverSeen: true, Record: record.Server{Incarnation: "now", Sessions: map[string]int{"im/apps": 100}}}),
		Directive: &record.Directive{Failover: "im/fo", Drain: true, ClientsPerSecond: 400, FirstWaveSize: 20},
		Sever: SeverInput{
			Policy: v1alpha1.SeverPolicy{Mode: v1alpha1.SeverPaced}, InstallationNamespace: "rollcall",
			Port: intstr.FromString("mqtt"), Node: "node-1", PodUID: "pod-1", PodOutOfService: true,
		},
	}
	return fo, m, f
}

func TestSeverOrderNeedsAllConditions(t *testing.T) {
	slower := int32(50)
	count := int32(3)
	for _, c := range []struct {
		name   string
		change func(*v1alpha1.Failover, *Progress, *StepInput)
		rate   int32 // the rate in the order to the severer; 0: there is no order
	}{
		{"a hung server", func(*v1alpha1.Failover, *Progress, *StepInput) {}, 400},
		{"a dead server", func(_ *v1alpha1.Failover, _ *Progress, f *StepInput) { f.PodState = verdict.Dead }, 400},
		{"at the rate set for severing", func(_ *v1alpha1.Failover, _ *Progress, f *StepInput) { f.Sever.Policy.ClientsPerSecond = &slower }, 50},
		{"at the last adjusted rate", func(_ *v1alpha1.Failover, m *Progress, _ *StepInput) {
			m.Pace = plan.MovePace{Rate: 123.4, AdjustedAt: start}
		}, 123},
		{"not while receivers are slow", func(_ *v1alpha1.Failover, m *Progress, _ *StepInput) {
			m.Pace = plan.MovePace{HoldReason: "a receiver is slow", AdjustedAt: start}
		}, 0},
		{"not with mode Off", func(_ *v1alpha1.Failover, _ *Progress, f *StepInput) { f.Sever.Policy.Mode = v1alpha1.SeverOff }, 0},
		{"not without a severing policy", func(_ *v1alpha1.Failover, _ *Progress, f *StepInput) { f.Sever = SeverInput{} }, 0},
		{"not while Services route to the server", func(_ *v1alpha1.Failover, _ *Progress, f *StepInput) { f.Sever.PodOutOfService = false }, 0},
		{"not after the server answers again", func(_ *v1alpha1.Failover, _ *Progress, f *StepInput) { f.PodStateProven = false }, 0},
		{"not if the server is only Suspect", func(_ *v1alpha1.Failover, _ *Progress, f *StepInput) {
			f.PodState, f.PodStateProven = verdict.Suspect, false
		}, 0},
		{"not during a user's drain of a healthy server", func(fo *v1alpha1.Failover, _ *Progress, f *StepInput) {
			fo.Spec.Reason, f.PodState, f.PodStateProven = v1alpha1.FailoverDrain, verdict.Alive, false
		}, 0},
		{"during a user's drain of a hung server", func(fo *v1alpha1.Failover, _ *Progress, _ *StepInput) { fo.Spec.Reason = v1alpha1.FailoverDrain }, 400},
		{"not if only some clients are moved", func(fo *v1alpha1.Failover, _ *Progress, f *StepInput) {
			fo.Spec.Count, fo.Spec.Reason, f.PodState = &count, v1alpha1.FailoverReturned, verdict.Alive
		}, 0},
		{"not before the directive is written", func(_ *v1alpha1.Failover, m *Progress, f *StepInput) { f.Directive, m.DirectiveWrittenAt = nil, f.Now }, 0},
		{"not within half a second of the directive", func(_ *v1alpha1.Failover, m *Progress, f *StepInput) {
			m.DirectiveWrittenAt = f.Now.Add(-400 * time.Millisecond)
		}, 0},
		{"not while the server itself moves its clients", func(_ *v1alpha1.Failover, _ *Progress, f *StepInput) {
			f.heartbeatServer().Record.Drain = &record.DrainProgress{Failover: "im/fo", RedirectedClients: 5}
		}, 0},
		{"after the server has stopped moving its clients", func(_ *v1alpha1.Failover, m *Progress, f *StepInput) {
			f.heartbeatServer().Record.Drain = &record.DrainProgress{Failover: "im/fo", RedirectedClients: 5}
			m.DisconnectedClients, m.LastDisconnectAt = 5, f.Now.Add(-directiveGracePeriod)
		}, 400},
		{"not yet at a rate of less than one client a second", func(_ *v1alpha1.Failover, _ *Progress, f *StepInput) { f.Directive.ClientsPerSecond = 0.25 }, 0},
		{"later, at one client a second at least", func(_ *v1alpha1.Failover, m *Progress, f *StepInput) {
			f.Directive.ClientsPerSecond, m.DirectiveWrittenAt = 0.5, f.Now.Add(-6*time.Second)
		}, 1},
		{"not while Rollcall is paused", func(_ *v1alpha1.Failover, _ *Progress, f *StepInput) { f.CancelReason = "Paused." }, 0},
		{"not if all clients have moved", func(_ *v1alpha1.Failover, _ *Progress, f *StepInput) {
			f.heartbeatServer().TakeoversFrom = func(string) record.TakeoverCounts { return record.TakeoverCounts{Severed: 100} }
		}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			fo, m, f := ignoredFailover()
			fo.Status.Sever = &v1alpha1.SeverOrder{Node: "node-0"} // the previous order
			c.change(fo, &m, &f)
			got := stepWithRuling(fo, m, f).Status.Sever
			if (got != nil) != (c.rate > 0) {
				t.Fatalf("got order %+v, want the rate %d", got, c.rate)
			}
			if got != nil && (got.ClientsPerSecond != c.rate || got.FirstWave != 20 || got.Node != "node-1" || got.PodUID != "pod-1" ||
				got.Port != intstr.FromString("mqtt") || got.Installation != "rollcall") {
				t.Errorf("got order %+v, want the rate %d, for pod-1 on node-1", got, c.rate)
			}
		})
	}
}

func TestSeverOrderIsRenewedInTime(t *testing.T) {
	fo, m, f := ignoredFailover()
	for range 50 {
		s := stepWithRuling(fo, m, f)
		order := s.Status.Sever
		if order == nil {
			t.Fatal("got no order for the severer")
		}
		if age := f.Now.Sub(order.RenewedAt.Time); age >= severOrderRenewInterval {
			t.Fatalf("the order is %v old, want it renewed", age)
		}
		if next := f.Now.Add(s.RequeueAfter).Sub(order.RenewedAt.Time); next > severOrderRenewInterval || s.RequeueAfter <= 0 {
			t.Fatalf("the next step is when the order is %v old, want at most severOrderRenewInterval", next)
		}
		fo.Status, m = s.Status, s.Progress
		f.Now = f.Now.Add(min(s.RequeueAfter, 300*time.Millisecond))
		if f.Now.Sub(start) > MinMoveTimeout-2*time.Second {
			return
		}
	}
}

// When the server has ignored its directive for long enough, the leader must act at once.
func TestNextCheckIsWhenDirectiveTimesOut(t *testing.T) {
	fo, m, f := ignoredFailover()
	m.DirectiveWrittenAt = f.Now.Add(300*time.Millisecond - directiveGracePeriod)
	if s := stepWithRuling(fo, m, f); s.Status.Sever != nil || s.RequeueAfter != 300*time.Millisecond {
		t.Errorf("got order %+v and the next step after %v, want none and 300ms", s.Status.Sever, s.RequeueAfter)
	}
}
