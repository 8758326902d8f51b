package main

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
)

var rewriteGolden = flag.Bool("rewrite", false, "write what is printed into testdata")

// checkGolden compares text with a file in testdata.
func checkGolden(t *testing.T, name, got string) {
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

var testNow = time.Date(2026, 3, 1, 3, 12, 7, 0, time.UTC)

func timeAgo(d time.Duration) time.Time { return testNow.Add(-d) }

func hungJudgement() *explain.Judgement {
	dur := func(d time.Duration) metav1.Duration { return metav1.Duration{Duration: d} }
	return &explain.Judgement{
		Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", At: timeAgo(40 * time.Millisecond), Controller: "controller-0", Leading: true,
		State: "Overloaded", Since: timeAgo(12 * time.Second), Reason: "NotAnswering", Proven: true,
		Message: "2 of 3 observers (node-4 in a, node-5 in b) wait 1.4s for an answer, although the kernel has the request",
		Evidence: explain.Evidence{
			Observers: []explain.Observer{
				{Name: "node-4", Zone: "a", Says: "hung", Since: timeAgo(13 * time.Second), Detail: "oldest unanswered ping 14.1s old, acknowledged by the kernel"},
				{Name: "node-5", Zone: "b", Says: "hung", Since: timeAgo(12 * time.Second), Detail: "oldest unanswered ping 13.9s old, acknowledged by the kernel"},
				{Name: "node-6", Zone: "c", Says: "ok", Since: timeAgo(26 * time.Hour), Answer: dur(3120 * time.Microsecond), Ignored: "the observer itself is unhealthy"},
			},
			Incarnation: "u.1", Record: "live", Node: "node-2", NodeState: "Alive", Zone: "a",
			QueueDelay: dur(0), LeftLate: 184, LeftLateLimit: 161, Sessions: 16021, AnswerTime: dur(500 * time.Millisecond), Recovery: dur(5 * time.Second),
		},
		Changes: []string{
			"It would be Dead if, for instance, node-4 and node-5 were refused a connection.",
			"It will be Alive once node-4 and node-5 get answers in time, for 5s without a break.",
		},
	}
}

func newFailover(name string, reason v1alpha1.FailoverReason, created time.Time, s v1alpha1.FailoverStatus) v1alpha1.Failover {
	return v1alpha1.Failover{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "im", CreationTimestamp: metav1.NewTime(created)},
		Spec:       v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2", Reason: reason}, Status: s,
	}
}

func failoverConditions(processing metav1.ConditionStatus, reason, message string) []metav1.Condition {
	succeeded := metav1.ConditionUnknown
	if processing == metav1.ConditionFalse {
		succeeded = metav1.ConditionFalse
		if reason == v1alpha1.ReasonMoved || reason == v1alpha1.ReasonRecovered {
			succeeded = metav1.ConditionTrue
		}
	}
	return []metav1.Condition{
		{Type: v1alpha1.ConditionProcessing, Status: processing, Reason: reason, Message: message, LastTransitionTime: metav1.NewTime(testNow)},
		{Type: v1alpha1.ConditionSucceeded, Status: succeeded, Reason: reason, Message: message, LastTransitionTime: metav1.NewTime(testNow)},
	}
}

func TestWhyReportsMatchGoldenFiles(t *testing.T) {
	moving := newFailover("server-2-x7k4q", v1alpha1.FailoverOverloaded, timeAgo(11*time.Second), v1alpha1.FailoverStatus{
		Receivers: 2, Moved: 9120, Pending: 6901, Conditions: failoverConditions(metav1.ConditionTrue, v1alpha1.ReasonMoving, ""),
	})
	earlier := newFailover("server-2-9dq2z", v1alpha1.FailoverDrain, timeAgo(75*time.Hour), v1alpha1.FailoverStatus{
		Receivers: 2, Moved: 15880, Lost: 3, Conditions: failoverConditions(metav1.ConditionFalse, v1alpha1.ReasonMoved, "All are elsewhere."),
	})
	uncounted := newFailover("server-2-9dq2z", v1alpha1.FailoverDrain, timeAgo(time.Minute), v1alpha1.FailoverStatus{
		Receivers: 2, Conditions: failoverConditions(metav1.ConditionFalse, v1alpha1.ReasonNotCounted, "Nobody counts."),
	})
	fresh := newFailover("server-2-new00", v1alpha1.FailoverDrain, timeAgo(time.Second), v1alpha1.FailoverStatus{})

	standby := hungJudgement()
	standby.Leading, standby.Exempt = false, "Paused"
	healthy := hungJudgement()
	healthy.State, healthy.Since, healthy.Message = "Alive", timeAgo(26*time.Hour), "3 of 3 observers get answers in time"
	for i, o := range healthy.Evidence.Observers {
		o.Says, o.Since, o.Detail, o.Ignored = "ok", timeAgo(26*time.Hour), "", ""
		o.Answer.Duration = time.Duration(i+2) * 700 * time.Microsecond
		healthy.Evidence.Observers[i] = o
	}
	healthy.Evidence.LeftLate = 0
	healthy.Evidence.QueueDelay.Duration = 2 * time.Millisecond
	healthy.Changes = []string{"It would be Overloaded if, for instance, node-4 and node-5 got no answer for 1.4s."}
	unobserved := hungJudgement()
	unobserved.State, unobserved.Message, unobserved.Evidence.Observers = "Unknown", "None of its 0 observers has sent a usable report", nil
	unobserved.Changes = []string{"No agent can observe it. Run an agent on at least one other node."}

	for name, r := range map[string]serverReport{
		"overloaded": {
			ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "false"},
			ControllerJudgement: hungJudgement(), Failovers: []v1alpha1.Failover{moving, earlier},
		},
		"out-of-its-endpointslices": {
			ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{RemovedFromServices: []string{"chat"}, DrainFailoverName: "server-2-9dq2z"}, ControllerJudgement: healthy,
		},
		"alive": {ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Advise", Pod: &podState{AcceptingLabelValue: "true"}, ControllerJudgement: healthy},
		"not-ready": {
			ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "true", ReadinessGateStatus: corev1.ConditionFalse}, ControllerJudgement: hungJudgement(),
		},
		"stuck": {
			ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "true"}, ControllerJudgement: hungJudgement(),
			DivertBlockedReason: &conditionSummary{Reason: "NotFollowing", Message: "Service web doesn't select rollcall.dev/accepting, so clients would reconnect to the failed pod. Run: kubectl presence adopt web -n im"},
		},
		"unbalanced": {
			ServerName: "shop/web-0", PresenceName: "shop/web", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "true"}, ControllerJudgement: healthy,
			UnbalancedReason: &conditionSummary{Reason: "SessionAffinity", Message: "Service shop/web has sessionAffinity, so clients would reconnect to the same pod."},
		},
		"drained": {
			ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "false", DrainFailoverName: "server-2-9dq2z"}, ControllerJudgement: healthy,
			Failovers: []v1alpha1.Failover{uncounted},
		},
		"braked": {
			ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "true"}, ControllerJudgement: hungJudgement(),
			FailoverFreeze: &explain.Frozen{Reason: "TooManyLost", Message: "2 of 5 servers are lost (im/server-2, im/server-4), and at most 1 may be: nothing is done", Since: timeAgo(9 * time.Second)},
		},
		"exempt-told-by-a-standby": {
			ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{}, ControllerJudgement: standby,
			PausedObjects: []string{"pod/server-2", "presence/servers"},
		},
		"unwatched": {ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Off", ControllerJudgement: unobserved, Failovers: []v1alpha1.Failover{fresh}},
		"api-alone": {
			ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "false"},
			StateFromPresence:  &reportedServerState{State: "Overloaded", Since: timeAgo(12 * time.Second), Message: hungJudgement().Message},
			IsFreezeStateKnown: true,
			ControllerError:    `controller pod controller-0: you aren't allowed to query it. You need the permission "get pods/proxy" in namespace rollcall-system`, Failovers: []v1alpha1.Failover{moving},
		},
		"api-alone-and-stale": {
			ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "true"},
			StateFromPresence: &reportedServerState{
				State: "Alive", Message: "The Presence doesn't list it among the servers that aren't alive",
				StaleReason: "This is the last known state. The controller can't tell the current one (StoreAway): etcd doesn't answer",
			},
			FailoverFreeze:  &explain.Frozen{Reason: "StoreAway", Message: "etcd has not answered for 5s or more: nothing is done"},
			ControllerError: "there is no controller pod in namespace rollcall-system",
		},
		"controller-alone": {
			ServerName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", ControllerJudgement: hungJudgement(),
			APIError: "listing the Presences in namespace im: can't reach the Kubernetes API at https://k. Check the connection, or choose another cluster with --context (connection refused)",
		},
	} {
		t.Run(name, func(t *testing.T) {
			checkGolden(t, "why-"+name, r.formatText(testNow))
		})
	}
}

func TestReportFromChosenControllerNeedsNoLeader(t *testing.T) {
	standby := hungJudgement()
	standby.Leading = false
	for _, chosen := range []bool{true, false} {
		r := serverReport{ControllerJudgement: standby, hasControllerFlag: chosen}
		if warns := strings.Contains(r.formatText(testNow), "The leader didn't answer."); warns == chosen {
			t.Errorf("with --controller: %t, the report says that the leader didn't answer: %t", chosen, warns)
		}
	}
}

func TestWhoOutputMatchesGoldenFile(t *testing.T) {
	every := metav1.Duration{Duration: 4*time.Minute + 30*time.Second}
	checkGolden(t, "who", formatSessions(&explain.Sessions{Sessions: []explain.Session{
		{Presence: "im/android", Server: "im/server-1", Online: true, ServerState: "Alive", Since: timeAgo(50 * time.Minute), Interval: every},
		{Presence: "im/desktop", Server: "im/server-2", Online: true, ServerState: "Overloaded", Since: timeAgo(3 * time.Hour), Interval: every},
		{Presence: "im/ios", Server: "im/server-9", Since: timeAgo(2 * time.Hour), LastSeen: timeAgo(123 * time.Minute), Interval: every},
	}}, testNow))
}
