package main

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/plugintest"
)

func TestPageShowsTheCauseOfThePresentHang(t *testing.T) {
	throttled := &v1alpha1.HangCause{Reason: v1alpha1.CauseThrottled, Message: "The pod is throttled."}
	p := &v1alpha1.Presence{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"}, Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{}}}
	p.Status.Counts.Overloaded, p.Status.NotAlive = new(int32(1)), []v1alpha1.MemberStatus{{Name: "web-0", State: "Overloaded", Since: metav1.NewMicroTime(plugintest.HangBegan)}}
	for _, c := range []struct {
		name     string
		failover v1alpha1.Failover
		inactive *presenceIssue
		want     string
	}{
		{"a cause comes with advice", plugintest.FailoverWithCause(plugintest.HangBegan, throttled), nil, "The pod is throttled. Raise its CPU limit, or add pods."},
		{"a reason of a later release gets general advice", plugintest.FailoverWithCause(plugintest.HangBegan, &v1alpha1.HangCause{Reason: "New", Message: "It naps."}), nil, "It naps. Look at the pod's logs. If this lasts, restart the pod."},
		{"an older controller writes no cause", plugintest.FailoverWithCause(plugintest.HangBegan, nil), nil, "Find out why the server failed. If this lasts, restart the pod."},
		{"an earlier hang doesn't count", plugintest.FailoverWithCause(plugintest.HangBegan.Add(-time.Hour), throttled), &presenceIssue{NextStep: "Check postgres."}, "Check postgres."},
	} {
		if got := unhealthyIssue(p, &metav1.Condition{Reason: "Overloaded"}, c.inactive, []v1alpha1.Failover{c.failover}).NextStep; got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
