package presence

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

var hangTime = metav1.NewMicroTime(time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC))

func TestOnlyNewsIsWrittenAtOnce(t *testing.T) {
	open := v1alpha1.Hang{Server: "web-1", StartedAt: hangTime, Outcome: v1alpha1.ReasonPending}
	changed := func(change func(*v1alpha1.Hang)) v1alpha1.Hang {
		h := open
		change(&h)
		return h
	}
	ended := changed(func(h *v1alpha1.Hang) { h.EndedAt = &hangTime })
	for _, c := range []struct {
		name             string
		written, current v1alpha1.Hang
		want             bool
	}{
		{"another pod hangs", open, changed(func(h *v1alpha1.Hang) { h.Server = "web-2" }), true},
		{"the pod hangs again", ended, open, true},
		{"the cause is found", open, changed(func(h *v1alpha1.Hang) { h.Cause = &v1alpha1.HangCause{Reason: v1alpha1.CauseIdle} }), true},
		{"clients move", open, changed(func(h *v1alpha1.Hang) { h.Outcome = v1alpha1.ReasonMoved }), true},
		{"the cause is unknown", open, changed(func(h *v1alpha1.Hang) { h.Cause = &v1alpha1.HangCause{Reason: v1alpha1.CauseUnknown} }), false},
		{"the obstacle changes", open, changed(func(h *v1alpha1.Hang) { h.Outcome = v1alpha1.ReasonNoHeadroom }), false},
		{"more clients wait", open, changed(func(h *v1alpha1.Hang) { h.WaitingClients = new(int32(7)) }), false},
		{"the hang ends", open, ended, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := hangsNeedWrite([]v1alpha1.Hang{c.written}, []v1alpha1.Hang{c.current}); got != c.want {
				t.Errorf("got %t, want %t", got, c.want)
			}
		})
	}
}

func TestTheOutcomeKeepsWhatMattersMost(t *testing.T) {
	for _, c := range []struct{ name, last, current, want string }{
		{"a later brake doesn't undo a move", v1alpha1.ReasonMoved, v1alpha1.ReasonTooManyLost, v1alpha1.ReasonMoved},
		{"the user switches to Automatic", v1alpha1.ReasonAdvised, v1alpha1.ReasonMoved, v1alpha1.ReasonMoved},
		{"the cause turns out to be a shared peer", v1alpha1.ReasonAdvised, v1alpha1.ReasonSharedPeer, v1alpha1.ReasonSharedPeer},
		{"the brake is released", v1alpha1.ReasonTooManyLost, v1alpha1.ReasonPending, v1alpha1.ReasonTooManyLost},
		{"the pod hangs again after a moment", v1alpha1.ReasonRecovered, v1alpha1.ReasonPending, v1alpha1.ReasonPending},
	} {
		if got := nextOutcome(c.last, c.current); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

// heartbeatServer returns the input for one heartbeat server that had 900 clients.
func heartbeatServer(v verdict.Verdict, listed ...v1alpha1.Hang) hangInput {
	p := &v1alpha1.Presence{
		Namespace: "im", UID: "servers",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{}}, Status: v1alpha1.PresenceStatus{Hangs: listed},
	}
	return hangInput{Presence: p, LeaderTerm: 1, Result: &assess.Result{Inventory: &cluster.Inventory{}, Controller: verdict.ControllerState{Now: hangTime.Time, WarmedUp: true}}, Group: &assess.MemberGroup{
		Presence: p, Pods: []cluster.Pod{{Name: "im/server-0", UID: "pod"}},
		PlanPodStates: []plan.PodState{{Name: "im/server-0", Verdict: v, Sessions: 300}},
		Judgement:     verdict.Judgement{Verdicts: map[string]verdict.Verdict{"im/server-0": v}},
		Evidence:      map[string]verdict.PodEvidence{"im/server-0": {SessionsWhenLastHealthy: 900}},
	}}
}

var overloaded = verdict.Verdict{State: verdict.Overloaded, FailureProven: true, Since: hangTime.Time, DetectedAt: hangTime.Time}

func TestAllClientsOfAHeartbeatServerWait(t *testing.T) {
	if all := new(hangLog).update(heartbeatServer(overloaded)); len(all) != 1 || *all[0].WaitingClients != 900 {
		t.Errorf("got %+v", all)
	}
}

func TestTheFirstKnownCauseStaysAndTheStatusIsNotChanged(t *testing.T) {
	in := heartbeatServer(overloaded, v1alpha1.Hang{Server: "server-0", StartedAt: hangTime, Cause: &v1alpha1.HangCause{Reason: v1alpha1.CauseBurnsCPU}})
	all := new(hangLog).update(in)
	if len(all) != 1 || all[0].Cause.Reason != v1alpha1.CauseBurnsCPU || in.Presence.Status.Hangs[0].WaitingClients != nil {
		t.Errorf("got %+v, and the status %+v", all, in.Presence.Status.Hangs)
	}
}

func TestAHangStaysOpenWithoutEvidence(t *testing.T) {
	open := v1alpha1.Hang{Server: "server-0", StartedAt: hangTime}
	unobserved, storeDown := heartbeatServer(verdict.Verdict{State: verdict.Unknown, Reason: verdict.ReasonNoUsableReports}, open), heartbeatServer(verdict.Verdict{State: verdict.Alive}, open)
	storeDown.Result.Controller.StoreUnavailableFor = time.Minute
	for name, in := range map[string]hangInput{"no observer reports": unobserved, "etcd is down": storeDown} {
		if all := new(hangLog).update(in); len(all) != 1 || all[0].EndedAt != nil {
			t.Errorf("%s: got %+v", name, all)
		}
	}
}

func TestHealthyPodsCostNoMemory(t *testing.T) {
	var l hangLog
	in := heartbeatServer(verdict.Verdict{State: verdict.Alive}, v1alpha1.Hang{Server: "server-0", StartedAt: hangTime, EndedAt: &hangTime})
	if n := testing.AllocsPerRun(10, func() { l.update(in) }); n > 0 {
		t.Errorf("an update allocates %v times", n)
	}
}
