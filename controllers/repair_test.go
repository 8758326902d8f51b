package controllers

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestOverwrittenPresenceStatusIsRepaired(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAdvise)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	isHealthy := func(p *v1alpha1.Presence) bool {
		return hasCondition(p, v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive) && p.Status.Counts.Alive == 3
	}
	serversHealthy := func() bool { return isHealthy(env.getPresence("servers")) }
	env.eventually("all servers are Alive", serversHealthy)
	// corrupt overwrites the status, as another program would. No pod changes its state, so only a repair
	// can correct the status.
	corrupt := func() (written bool) {
		t.Helper()
		p := env.getPresence("servers").DeepCopy()
		p.Status = v1alpha1.PresenceStatus{Subject: v1alpha1.SubjectServers, Counts: v1alpha1.PresenceCounts{Members: 9, Dead: 9},
			Conditions: []metav1.Condition{{Type: v1alpha1.ConditionHealthy, Status: metav1.ConditionFalse, Reason: "Rival", LastTransitionTime: metav1.Now()}}}
		err := env.api.Status().Update(t.Context(), p, client.FieldOwner("rival"))
		switch {
		case apierrors.IsConflict(err):
			return false // The controller has just written the status.
		case err != nil:
			t.Fatal(err)
		case isHealthy(p):
			t.Fatalf("the status was not overwritten: %+v", p.Status)
		}
		return true
	}
	startedAt := time.Now()
	const rounds = 3 // The other program overwrites every repair.
	repairs := func() float64 { return counterValue(t, c, "rollcall_controller_retries_total", "presenceRepair") }
	for repairs() < rounds { // An ordinary write of the controller can also correct the status.
		env.eventually("the status is overwritten", corrupt)
		env.eventually("the status is repaired", serversHealthy)
	}
	// The repairs come at once, after one second, and after two more. So the two programs can't keep
	// each other busy.
	if took := time.Since(startedAt); took < 2500*time.Millisecond {
		t.Errorf("the controller made %d repairs in %v, want at least 2.5s", rounds, took)
	}
}

// counterValue returns the value of a counter for the given value of its only label.
func counterValue(t *testing.T, c *Controllers, name, label string) float64 {
	t.Helper()
	families, err := c.cfg.Registerer.(*prometheus.Registry).Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name && m.GetLabel()[0].GetValue() == label {
				return m.GetCounter().GetValue()
			}
		}
	}
	t.Fatalf("there is no metric %s with the label value %q", name, label)
	return 0
}
