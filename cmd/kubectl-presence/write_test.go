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

var rewrite = flag.Bool("rewrite", false, "write what is printed into testdata")

// golden compares text with a file in testdata.
func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name+".txt")
	if *rewrite {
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

var night = time.Date(2026, 3, 1, 3, 12, 7, 0, time.UTC)

func ago(d time.Duration) time.Time { return night.Add(-d) }

func hung() *explain.Judgement {
	dur := func(d time.Duration) metav1.Duration { return metav1.Duration{Duration: d} }
	return &explain.Judgement{
		Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", At: ago(40 * time.Millisecond), Controller: "controller-0", Leading: true,
		State: "Overloaded", Since: ago(12 * time.Second), Reason: "NotAnswering", Proven: true,
		Message: "2 of 3 observers (node-4 in a, node-5 in b) wait 1.4s for an answer, although the kernel has the request",
		Evidence: explain.Evidence{
			Observers: []explain.Observer{
				{Name: "node-4", Zone: "a", Says: "hung", Since: ago(13 * time.Second), Detail: "oldest unanswered ping 14.1s old, acknowledged by the kernel"},
				{Name: "node-5", Zone: "b", Says: "hung", Since: ago(12 * time.Second), Detail: "oldest unanswered ping 13.9s old, acknowledged by the kernel"},
				{Name: "node-6", Zone: "c", Says: "ok", Since: ago(26 * time.Hour), Answer: dur(3120 * time.Microsecond), Ignored: "the observer itself is unhealthy"},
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

func failoverOf(name string, reason v1alpha1.FailoverReason, created time.Time, s v1alpha1.FailoverStatus) v1alpha1.Failover {
	return v1alpha1.Failover{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "im", CreationTimestamp: metav1.NewTime(created)},
		Spec:       v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2", Reason: reason}, Status: s,
	}
}

func progress(processing metav1.ConditionStatus, reason, message string) []metav1.Condition {
	succeeded := metav1.ConditionUnknown
	if processing == metav1.ConditionFalse {
		succeeded = metav1.ConditionFalse
		if reason == v1alpha1.ReasonMoved || reason == v1alpha1.ReasonRecovered {
			succeeded = metav1.ConditionTrue
		}
	}
	return []metav1.Condition{
		{Type: v1alpha1.ConditionProcessing, Status: processing, Reason: reason, Message: message, LastTransitionTime: metav1.NewTime(night)},
		{Type: v1alpha1.ConditionSucceeded, Status: succeeded, Reason: reason, Message: message, LastTransitionTime: metav1.NewTime(night)},
	}
}

func TestWhyReportsMatchGoldenFiles(t *testing.T) {
	moving := failoverOf("server-2-x7k4q", v1alpha1.FailoverOverloaded, ago(11*time.Second), v1alpha1.FailoverStatus{
		Receivers: 2, Moved: 9120, Pending: 6901, Conditions: progress(metav1.ConditionTrue, v1alpha1.ReasonMoving, ""),
	})
	earlier := failoverOf("server-2-9dq2z", v1alpha1.FailoverDrain, ago(75*time.Hour), v1alpha1.FailoverStatus{
		Receivers: 2, Moved: 15880, Lost: 3, Conditions: progress(metav1.ConditionFalse, v1alpha1.ReasonMoved, "All are elsewhere."),
	})
	uncounted := failoverOf("server-2-9dq2z", v1alpha1.FailoverDrain, ago(time.Minute), v1alpha1.FailoverStatus{
		Receivers: 2, Conditions: progress(metav1.ConditionFalse, v1alpha1.ReasonNotCounted, "Nobody counts."),
	})
	fresh := failoverOf("server-2-new00", v1alpha1.FailoverDrain, ago(time.Second), v1alpha1.FailoverStatus{})

	standby := hung()
	standby.Leading, standby.Exempt = false, "Paused"
	well := hung()
	well.State, well.Since, well.Message = "Alive", ago(26*time.Hour), "3 of 3 observers get answers in time"
	for i, o := range well.Evidence.Observers {
		o.Says, o.Since, o.Detail, o.Ignored = "ok", ago(26*time.Hour), "", ""
		o.Answer.Duration = time.Duration(i+2) * 700 * time.Microsecond
		well.Evidence.Observers[i] = o
	}
	well.Evidence.LeftLate = 0
	well.Evidence.QueueDelay.Duration = 2 * time.Millisecond
	well.Changes = []string{"It would be Overloaded if, for instance, node-4 and node-5 got no answer for 1.4s."}
	nobody := hung()
	nobody.State, nobody.Message, nobody.Evidence.Observers = "Unknown", "None of its 0 observers has sent a usable report", nil
	nobody.Changes = []string{"No agent can observe it. Run an agent on at least one other node."}

	for name, r := range map[string]report{
		"overloaded": {
			Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", Pod: &podState{Accepting: "false"},
			Judgement: hung(), Failovers: []v1alpha1.Failover{moving, earlier},
		},
		"out-of-its-endpointslices": {
			Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", Pod: &podState{OutOf: []string{"chat"}, Drained: "server-2-9dq2z"}, Judgement: well,
		},
		"alive": {Server: "im/server-2", Presence: "im/servers", Mode: "Advise", Pod: &podState{Accepting: "true"}, Judgement: well},
		"not-ready": {
			Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", Pod: &podState{Accepting: "true", Gate: corev1.ConditionFalse}, Judgement: hung(),
		},
		"stuck": {
			Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", Pod: &podState{Accepting: "true"}, Judgement: hung(),
			Stuck: &obstruction{Reason: "NotFollowing", Message: "Service web doesn't select rollcall.dev/accepting, so clients would reconnect to the failed pod. Run: kubectl presence adopt web -n im"},
		},
		"unbalanced": {
			Server: "shop/web-0", Presence: "shop/web", Mode: "Automatic", Pod: &podState{Accepting: "true"}, Judgement: well,
			Unbalanced: &obstruction{Reason: "SessionAffinity", Message: "Service shop/web has sessionAffinity, so clients would reconnect to the same pod."},
		},
		"drained": {
			Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", Pod: &podState{Accepting: "false", Drained: "server-2-9dq2z"}, Judgement: well,
			Failovers: []v1alpha1.Failover{uncounted},
		},
		"braked": {
			Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", Pod: &podState{Accepting: "true"}, Judgement: hung(),
			Frozen: &explain.Frozen{Reason: "TooManyLost", Message: "2 of 5 servers are lost (im/server-2, im/server-4), and at most 1 may be: nothing is done", Since: ago(9 * time.Second)},
		},
		"exempt-told-by-a-standby": {
			Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", Pod: &podState{}, Judgement: standby,
			Exempt: []string{"pod/server-2", "presence/servers"},
		},
		"unwatched": {Server: "im/server-2", Presence: "im/servers", Mode: "Off", Judgement: nobody, Failovers: []v1alpha1.Failover{fresh}},
		"api-alone": {
			Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", Pod: &podState{Accepting: "false"},
			Status:      &statusVerdict{State: "Overloaded", Since: ago(12 * time.Second), Message: hung().Message},
			FrozenKnown: true,
			Unasked:     `controller pod controller-0: you aren't allowed to query it. You need the permission "get pods/proxy" in namespace rollcall-system`, Failovers: []v1alpha1.Failover{moving},
		},
		"api-alone-and-stale": {
			Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", Pod: &podState{Accepting: "true"},
			Status: &statusVerdict{
				State: "Alive", Message: "The Presence doesn't list it among the servers that aren't alive",
				Stale: "This is the last known state. The controller can't tell the current one (StoreAway): etcd doesn't answer",
			},
			Frozen:  &explain.Frozen{Reason: "StoreAway", Message: "etcd has not answered for 5s or more: nothing is done"},
			Unasked: "there is no controller pod in namespace rollcall-system",
		},
		"controller-alone": {
			Server: "im/server-2", Presence: "im/servers", Mode: "Automatic", Judgement: hung(),
			Unread: "listing the Presences in namespace im: can't reach the Kubernetes API at https://k. Check the connection, or choose another cluster with --context (connection refused)",
		},
	} {
		t.Run(name, func(t *testing.T) {
			golden(t, "why-"+name, r.text(night))
		})
	}
}

func TestReportFromChosenControllerNeedsNoLeader(t *testing.T) {
	standby := hung()
	standby.Leading = false
	for _, chosen := range []bool{true, false} {
		r := report{Judgement: standby, chosen: chosen}
		if said := strings.Contains(r.text(night), "The leader didn't answer."); said == chosen {
			t.Errorf("with --controller: %t, the report says that the leader didn't answer: %t", chosen, said)
		}
	}
}

func TestWhoOutputMatchesGoldenFile(t *testing.T) {
	every := metav1.Duration{Duration: 4*time.Minute + 30*time.Second}
	golden(t, "who", sessions(&explain.Sessions{Sessions: []explain.Session{
		{Presence: "im/android", Server: "im/server-1", Online: true, ServerState: "Alive", Since: ago(50 * time.Minute), Interval: every},
		{Presence: "im/desktop", Server: "im/server-2", Online: true, ServerState: "Overloaded", Since: ago(3 * time.Hour), Interval: every},
		{Presence: "im/ios", Server: "im/server-9", Since: ago(2 * time.Hour), LastSeen: ago(123 * time.Minute), Interval: every},
	}}, night))
}
