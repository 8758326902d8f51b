package controllers

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestTheMetricSaysWhyFailoverIsStopped(t *testing.T) {
	m, err := newMetrics(prometheus.NewPedanticRegistry())
	if err != nil {
		t.Fatal(err)
	}
	newGroup := func(subject, reason string) *assess.MemberGroup {
		presence := &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{}}}
		return &assess.MemberGroup{
			MemberKind: subject, Presence: presence,
			Judgement: verdict.Judgement{Brake: verdict.Brake{FailoverStopped: reason != "", Reason: reason}},
		}
	}
	expectGauges := func(want map[string]float64) {
		t.Helper()
		for _, reason := range failoverFreezeReasons {
			if got := testutil.ToFloat64(m.frozenPresences.WithLabelValues(reason)); got != want[reason] {
				t.Errorf("%s: %v Presences, want %v", reason, got, want[reason])
			}
		}
	}
	derived := func(mode v1alpha1.FailoverMode) *assess.MemberGroup {
		g := newGroup(v1alpha1.SubjectServers, verdict.BrakeTooManyLost)
		g.Presence = &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Failover: v1alpha1.FailoverPolicy{Mode: mode}}}}
		g.Presence.Labels = map[string]string{v1alpha1.DerivedLabel: "true"}
		return g
	}
	m.observeJudgement(&assess.Result{Groups: map[types.NamespacedName]*assess.MemberGroup{
		{Name: "advises"}: derived(v1alpha1.ModeAdvise), {Name: "acts"}: derived(v1alpha1.ModeAutomatic),
	}}, time.Millisecond)
	expectGauges(map[string]float64{verdict.BrakeTooManyLost: 1})
	r := &assess.Result{Groups: map[types.NamespacedName]*assess.MemberGroup{
		{Name: "a"}: newGroup(v1alpha1.SubjectServers, verdict.BrakeTooFewHealthy),
		{Name: "b"}: newGroup(v1alpha1.SubjectServers, ""),
		{Name: "c"}: newGroup(v1alpha1.SubjectClients, verdict.BrakeTooFewHealthy),
	}}
	m.observeJudgement(r, time.Millisecond)
	expectGauges(map[string]float64{verdict.BrakeTooFewHealthy: 1})
	r.Groups[types.NamespacedName{Name: "a"}] = newGroup(v1alpha1.SubjectServers, "")
	m.observeJudgement(r, time.Millisecond)
	expectGauges(nil)
}
