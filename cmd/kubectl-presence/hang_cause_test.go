package main

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

var hangBegan = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func failoverWithCause(createdAt time.Time, cause *v1alpha1.HangCause) v1alpha1.Failover {
	return v1alpha1.Failover{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web-0-abcde", CreationTimestamp: metav1.NewTime(createdAt)},
		Spec:       v1alpha1.FailoverSpec{Presence: "web", Server: "web-0", Reason: v1alpha1.FailoverOverloaded},
		Status: v1alpha1.FailoverStatus{Cause: cause, Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonMoved},
			{Type: v1alpha1.ConditionSucceeded, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoved},
		}},
	}
}

func TestPageShowsTheCauseOfThePresentHang(t *testing.T) {
	throttled := &v1alpha1.HangCause{Reason: v1alpha1.CauseThrottled, Message: "The pod is throttled."}
	p := &v1alpha1.Presence{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"}, Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{}}}
	p.Status.Counts.Overloaded, p.Status.NotAlive = new(int32(1)), []v1alpha1.MemberStatus{{Name: "web-0", State: "Overloaded", Since: metav1.NewMicroTime(hangBegan)}}
	for _, c := range []struct {
		name     string
		failover v1alpha1.Failover
		inactive *presenceIssue
		want     string
	}{
		{"a cause comes with advice", failoverWithCause(hangBegan, throttled), nil, "The pod is throttled. Raise its CPU limit, or add pods."},
		{"a reason of a later release gets general advice", failoverWithCause(hangBegan, &v1alpha1.HangCause{Reason: "New", Message: "It naps."}), nil, "It naps. Look at the pod's logs. If this lasts, restart the pod."},
		{"an older controller writes no cause", failoverWithCause(hangBegan, nil), nil, "Find out why the server failed. If this lasts, restart the pod."},
		{"an earlier hang doesn't count", failoverWithCause(hangBegan.Add(-time.Hour), throttled), &presenceIssue{NextStep: "Check postgres."}, "Check postgres."},
	} {
		if got := unhealthyIssue(p, &metav1.Condition{Reason: "Overloaded"}, c.inactive, []v1alpha1.Failover{c.failover}).NextStep; got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestWhyShowsTheCauseAsText(t *testing.T) {
	r := serverReport{Failovers: []v1alpha1.Failover{failoverWithCause(hangBegan, &v1alpha1.HangCause{Reason: v1alpha1.CauseWaitsForPeer, Message: "The pod waits for \x1b[2Jpostgres.shop:5432."})}}
	var b strings.Builder
	if r.writeCause(&b, hangBegan.Add(time.Minute)); !strings.Contains(b.String(), "postgres.shop:5432. Check that server") || strings.Contains(b.String(), "\x1b") {
		t.Errorf("got %q, want the cause and advice, without control characters", b.String())
	}
}
