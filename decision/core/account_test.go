package core_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// wantAccount checks the account of the only troubled pod, and returns it.
func (w *restartCluster) wantAccount(moved, remaining int32, fate v1alpha1.ClientFate, words string) v1alpha1.ClientAccount {
	w.t.Helper()
	pods := w.presence.Status.TroubledPods
	if len(pods) != 1 {
		w.t.Fatalf("the troubled pods are %+v, want one", pods)
	}
	a := pods[0].Clients
	if a.Moved != moved || a.Remaining != remaining || a.Fate != fate || !strings.Contains(a.Message, words) {
		w.t.Fatalf("got %+v, want %d moved, %d remaining, %s and %q", a, moved, remaining, fate, words)
	}
	return a
}

func TestTheStatusSaysWhichClientsStayAndUntilWhen(t *testing.T) {
	w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
	pod, began := w.running[0], w.now
	w.report(pod, wire.ProbeHung)
	w.reportKernel(pod, wire.Observation{Result: wire.ProbeInputUnread, Connections: new(10), WaitingConnections: 7, Hang: hasNoPeers})
	w.runFor(2 * time.Second)
	w.removeEndpoint()
	w.runFor(2 * time.Second)
	a := w.wantAccount(0, 10, v1alpha1.ClientsWait, "once the pod has hung for 8s")
	if left := a.Until.Sub(began); a.Waiting != 7 || left < 5*time.Second || left > 8*time.Second {
		t.Errorf("%d clients wait until %v after the hang, want 7 and the deadline", a.Waiting, left)
	}
	if got := w.presence.Status.TroubledPods[0].Rule; got != "OutOfService" {
		t.Errorf("the rule is %q", got)
	}
	w.wantHangs("app-0 open TakenOut")

	w.runFor(6 * time.Second)
	w.reportSevered(8, 2)
	fo := w.failover.DeepCopy()
	meta.SetStatusCondition(&fo.Status.Conditions, metav1.Condition{
		Type: v1alpha1.ConditionSevering, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonRequestsRunning, Message: "The server has read them.",
	})
	w.failover = w.API.Update(fo)
	w.apply(core.ObjectUpdate{Failover: w.failover})
	w.runFor(4 * time.Second)
	w.wantAccount(8, 2, v1alpha1.ClientsStay, "The server has read them.")
	w.wantHangs("app-0 open Moved")
}

func TestTheStatusNamesASharedDependencyForEachPod(t *testing.T) {
	w := newExplainingCluster(t, v1alpha1.ModeAutomatic)
	w.reportFindings(usesPostgres, 1, 2)
	w.reportFindings(waitsForPostgres, 0)
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(5 * time.Second)
	if pods := w.presence.Status.TroubledPods; len(pods) != 1 || pods[0].Dependency != "postgres.shop:5432" || pods[0].Rule != "SharedDependency" {
		t.Errorf("got %+v", pods)
	}
}

func TestAPodGetsAnEventWhenItLeavesAndReturns(t *testing.T) {
	w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
	var got []string
	fake.On(w.Driver, func(e effect.Event, _ *effect.Result) {
		if e.Regarding.Kind == "Pod" {
			got = append(got, e.Regarding.Name+" "+e.Reason)
		}
	})
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(20 * time.Second)
	w.report(w.running[0], wire.ProbeOK)
	w.runFor(20 * time.Second)
	w.apply(core.DirectiveUpdate{Deleted: []string{"shop/app-0"}})
	w.runFor(20 * time.Second)
	if want := []string{"app-0 OutOfService", "app-0 BackInService"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
