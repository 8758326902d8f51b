// Package plugintest provides objects and golden files for the tests of the plugin's packages.
package plugintest

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// NewPresence returns a Presence of the pods with these labels.
func NewPresence(name string, labels map[string]string) v1alpha1.Presence {
	return v1alpha1.Presence{
		Name: name, Namespace: "im",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Selector: metav1.LabelSelector{MatchLabels: labels}}},
	}
}

// HangBegan is the start of the hang in tests of causes.
var HangBegan = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// FailoverWithCause returns a finished Failover of the pod shop/web-0.
func FailoverWithCause(createdAt time.Time, cause *v1alpha1.HangCause) v1alpha1.Failover {
	return v1alpha1.Failover{
		Namespace: "shop", Name: "web-0-abcde", CreationTimestamp: metav1.NewTime(createdAt),
		Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-0", Reason: v1alpha1.FailoverOverloaded},
		Status: v1alpha1.FailoverStatus{Cause: cause, Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonMoved},
			{Type: v1alpha1.ConditionSucceeded, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoved},
		}},
	}
}

// HangAgo returns a hang that began some time before Now. It still lasts if its length is zero.
func HangAgo(pod string, ago, length time.Duration, outcome string) v1alpha1.Hang {
	h := v1alpha1.Hang{Server: pod, StartedAt: metav1.NewMicroTime(Ago(ago)), Outcome: outcome}
	if length > 0 {
		h.EndedAt = new(metav1.NewMicroTime(Ago(ago - length)))
	}
	return h
}

// ServicePresence returns a Presence of three pods. It is derived if its name ends in .derived.
func ServicePresence(name string, mode v1alpha1.FailoverMode, all ...v1alpha1.Hang) *v1alpha1.Presence {
	service, isDerived := strings.CutSuffix(name, ".derived")
	p := &v1alpha1.Presence{
		Namespace: "shop", Name: name,
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: service, Failover: v1alpha1.FailoverPolicy{Mode: mode}}},
		Status: v1alpha1.PresenceStatus{Subject: v1alpha1.SubjectServers, Counts: v1alpha1.PresenceCounts{Members: 3, Alive: 3}, Hangs: all, Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonJudging, LastTransitionTime: metav1.NewTime(Now)},
		}},
	}
	if isDerived {
		p.Labels = map[string]string{v1alpha1.DerivedLabel: "true"}
	}
	return p
}

// NewCondition returns a condition without a transition time.
func NewCondition(kind string, status metav1.ConditionStatus, reason, message string) metav1.Condition {
	return metav1.Condition{Type: kind, Status: status, Reason: reason, Message: message}
}

var rewriteGolden = flag.Bool("rewrite", false, "write what is printed into testdata")

// CheckGolden compares text with a file in testdata.
func CheckGolden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name+".txt")
	if *rewriteGolden {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(want), got); d != "" {
		t.Errorf("%s (-rewrite renews it): %s", path, d)
	}
}

// Now is the current time in tests.
var Now = time.Date(2026, 3, 1, 3, 12, 7, 0, time.UTC)

// Ago returns the time d before Now.
func Ago(d time.Duration) time.Time { return Now.Add(-d) }

// NewFailover returns a Failover of the pod im/server-2.
func NewFailover(name string, reason v1alpha1.FailoverReason, created time.Time, s v1alpha1.FailoverStatus) v1alpha1.Failover {
	return v1alpha1.Failover{
		Name: name, Namespace: "im", CreationTimestamp: metav1.NewTime(created),
		Spec: v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2", Reason: reason}, Status: s,
	}
}

// FailoverConditions returns the conditions Processing and Succeeded, as the controller writes them.
func FailoverConditions(processing metav1.ConditionStatus, reason, message string) []metav1.Condition {
	succeeded := metav1.ConditionUnknown
	if processing == metav1.ConditionFalse {
		succeeded = metav1.ConditionFalse
		if reason == v1alpha1.ReasonMoved || reason == v1alpha1.ReasonRecovered {
			succeeded = metav1.ConditionTrue
		}
	}
	return []metav1.Condition{
		{Type: v1alpha1.ConditionProcessing, Status: processing, Reason: reason, Message: message, LastTransitionTime: metav1.NewTime(Now)},
		{Type: v1alpha1.ConditionSucceeded, Status: succeeded, Reason: reason, Message: message, LastTransitionTime: metav1.NewTime(Now)},
	}
}

// NewImpact returns an impact with 120 requests before, and as many after.
func NewImpact(failedBefore int32, waitBefore time.Duration, failedAfter int32, waitAfter time.Duration) *v1alpha1.FailoverImpact {
	return &v1alpha1.FailoverImpact{
		Before: v1alpha1.ClientExperience{Requests: 120, Failed: failedBefore, Wait: metav1.Duration{Duration: waitBefore}},
		After:  &v1alpha1.ClientExperience{Requests: 120, Failed: failedAfter, Wait: metav1.Duration{Duration: waitAfter}},
	}
}
