package main

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// passingReport has a program with a healthy Presence, and a Failover that has closed nothing.
func passingReport() *report {
	r := newReport()
	r.activities["etcd"] = "a defragmentation"
	r.addProgram(programResult{name: "etcd", rounds: 1, watched: loads{betweenRollouts: tally{passed: 8}}, twin: loads{betweenRollouts: tally{passed: 8}}})
	r.note([]v1alpha1.Failover{{Spec: v1alpha1.FailoverSpec{Server: "etcd-1", Reason: v1alpha1.FailoverOverloaded}}}, []v1alpha1.Presence{{
		Namespace: "soak-etcd", Name: "etcd.derived",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Failover:        v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Handover: v1alpha1.HandoverHTTP, OnErrors: true, OnSlowAnswers: true},
			FollowEndpoints: &v1alpha1.FollowEndpointsPolicy{},
		}},
		Status: v1alpha1.PresenceStatus{Conditions: []metav1.Condition{{Type: v1alpha1.ConditionHealthy, Status: metav1.ConditionTrue}}},
	}})
	r.usages = []map[string]usage{{"sever": {goroutines: 50}}, {"sever": {goroutines: 52}}}
	return r
}

func TestTheSoakFailsAfterHarmAndWithoutEvidence(t *testing.T) {
	for want, change := range map[string]func(*report){
		"<nil>": func(*report) {},
		"etcd-1 has reset 3 connections": func(r *report) {
			r.failovers[0].Status.Severed = &v1alpha1.Severed{Connections: 9, HandedOver: 2, Drained: 4}
		},
		"nats-0 has sessions and no fault":  func(r *report) { r.failovers[0].Spec.Server = "nats-0" },
		"grown from 50 to 70 goroutines":    func(r *report) { r.usages[1]["sever"] = usage{goroutines: 70} },
		"sever: it has restarted":           func(r *report) { r.usages[1]["sever"] = usage{startedAt: 1} },
		"the load of etcd has never passed": func(r *report) { r.programs[0].watched = loads{} },
		"passed in 1 of 8 runs, and in the twin in 8 of 8": func(r *report) {
			r.programs[0].watched.betweenRollouts = tally{passed: 1, failed: 7}
		},
		"etcd has never had a healthy": func(r *report) { clear(r.wasHealthy) },
	} {
		r := passingReport()
		change(r)
		if got := fmt.Sprint(r.check()); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAFailoverIsListedWithTheOperationBeforeIt(t *testing.T) {
	const want = "| etcd-1 | a defragmentation | Overloaded | none | none named | 0 |"
	if got := passingReport().format(); !strings.Contains(got, want) {
		t.Errorf("the report lacks the row %q:\n%s", want, got)
	}
}
