package report

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
)

func hungJudgement() *explain.Judgement {
	dur := func(d time.Duration) metav1.Duration { return metav1.Duration{Duration: d} }
	return &explain.Judgement{
		Pod: "im/server-2", Presence: "im/servers", Mode: "Automatic", At: plugintest.Ago(40 * time.Millisecond), Controller: "controller-0", Leading: true,
		State: "Overloaded", Since: plugintest.Ago(12 * time.Second), Reason: "NotAnswering", Proven: true,
		Message: "2 of 3 observers (node-4 in a, node-5 in b) wait more than 1.4s for an answer, although the kernel has the request",
		Evidence: explain.Evidence{
			Observers: []explain.Observer{
				{Name: "node-4", Zone: "a", Says: "hung", Since: plugintest.Ago(13 * time.Second), Detail: "oldest unanswered ping 14.1s old, acknowledged by the kernel"},
				{Name: "node-5", Zone: "b", Says: "hung", Since: plugintest.Ago(12 * time.Second), Detail: "oldest unanswered ping 13.9s old, acknowledged by the kernel"},
				{Name: "node-6", Zone: "c", Says: "ok", Since: plugintest.Ago(26 * time.Hour), Answer: dur(3120 * time.Microsecond), Ignored: "the observer itself is unhealthy"},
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

func TestWhyReportsMatchGoldenFiles(t *testing.T) {
	moving := plugintest.NewFailover("server-2-x7k4q", v1alpha1.FailoverOverloaded, plugintest.Ago(11*time.Second), v1alpha1.FailoverStatus{
		Receivers: 2, Moved: 9120, Pending: 6901, Conditions: plugintest.FailoverConditions(metav1.ConditionTrue, v1alpha1.ReasonMoving, ""),
	})
	earlier := plugintest.NewFailover("server-2-9dq2z", v1alpha1.FailoverDrain, plugintest.Ago(75*time.Hour), v1alpha1.FailoverStatus{
		Receivers: 2, Moved: 15880, Lost: 3, Conditions: plugintest.FailoverConditions(metav1.ConditionFalse, v1alpha1.ReasonMoved, "All are elsewhere."),
	})
	uncounted := plugintest.NewFailover("server-2-9dq2z", v1alpha1.FailoverDrain, plugintest.Ago(time.Minute), v1alpha1.FailoverStatus{
		Receivers: 2, Conditions: plugintest.FailoverConditions(metav1.ConditionFalse, v1alpha1.ReasonNotCounted, "Nobody counts."),
	})
	fresh := plugintest.NewFailover("server-2-new00", v1alpha1.FailoverDrain, plugintest.Ago(time.Second), v1alpha1.FailoverStatus{})
	undone := plugintest.NewFailover("server-2-u4d0n", v1alpha1.FailoverOverloaded, plugintest.Ago(5*time.Minute), v1alpha1.FailoverStatus{
		Receivers: 2, Moved: 40, CompletedAt: new(metav1.NewMicroTime(plugintest.Ago(4 * time.Minute))),
		Conditions: plugintest.FailoverConditions(metav1.ConditionFalse, v1alpha1.ReasonUndone, "The pod gets clients again."),
		Impact:     plugintest.NewImpact(41, 1500*time.Millisecond, 97, 4*time.Second),
	})
	helped := plugintest.NewFailover("server-2-h3lp5", v1alpha1.FailoverOverloaded, plugintest.Ago(time.Minute), v1alpha1.FailoverStatus{
		Receivers: 4, Moved: 40, Conditions: plugintest.FailoverConditions(metav1.ConditionFalse, v1alpha1.ReasonMoved, ""),
		Impact: plugintest.NewImpact(41, 1500*time.Millisecond, 0, 21*time.Millisecond),
	})

	standby := hungJudgement()
	standby.Leading, standby.Exempt = false, "Paused"
	healthy := hungJudgement()
	healthy.State, healthy.Since, healthy.Message = "Alive", plugintest.Ago(26*time.Hour), "3 of 3 observers get answers in time"
	for i, o := range healthy.Evidence.Observers {
		o.Says, o.Since, o.Detail, o.Ignored = "ok", plugintest.Ago(26*time.Hour), "", ""
		o.Answer.Duration = time.Duration(i+2) * 700 * time.Microsecond
		healthy.Evidence.Observers[i] = o
	}
	healthy.Evidence.LeftLate = 0
	healthy.Evidence.QueueDelay.Duration = 2 * time.Millisecond
	healthy.Changes = []string{"It would be Overloaded if, for instance, node-4 and node-5 got no answer for 1.4s."}
	unobserved := hungJudgement()
	unobserved.State, unobserved.Message, unobserved.Evidence.Observers = "Unknown", "None of its 0 observers has sent a usable report", nil
	unobserved.Changes = []string{"No agent can observe it. Run an agent on at least one other node."}

	for name, r := range map[string]Pod{
		"overloaded": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "false"},
			ControllerJudgement: hungJudgement(), Failovers: []v1alpha1.Failover{moving, earlier},
		},
		"undone": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "true"},
			ControllerJudgement: hungJudgement(), Failovers: []v1alpha1.Failover{undone},
			FailoverFreeze: &explain.Frozen{Reason: "NoHeadroom", Message: "The other pods can't take more clients. Add pods.", Since: plugintest.Ago(4 * time.Minute)},
		},
		"moved-after-an-undo": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "false"},
			ControllerJudgement: hungJudgement(), Failovers: []v1alpha1.Failover{helped, undone},
		},
		"out-of-its-endpointslices": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{RemovedFromServices: []string{"chat"}, DrainFailoverName: "server-2-9dq2z"}, ControllerJudgement: healthy,
		},
		"alive": {PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Advise", Pod: &podState{AcceptingLabelValue: "true"}, ControllerJudgement: healthy},
		"not-ready": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "true", ReadinessGateStatus: corev1.ConditionFalse}, ControllerJudgement: hungJudgement(),
		},
		"stuck": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "true"}, ControllerJudgement: hungJudgement(),
			DivertBlockedReason: &conditionSummary{Reason: "NotFollowing", Message: "Service web doesn't select rollcall.dev/accepting, so clients would reconnect to the failed pod. Run: kubectl presence adopt web -n im"},
		},
		"unbalanced": {
			PodName: "shop/web-0", PresenceName: "shop/web", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "true"}, ControllerJudgement: healthy,
			UnbalancedReason: &conditionSummary{Reason: "SessionAffinity", Message: "Service shop/web has sessionAffinity, so clients would reconnect to the same pod."},
		},
		"drained": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "false", DrainFailoverName: "server-2-9dq2z"}, ControllerJudgement: healthy,
			Failovers: []v1alpha1.Failover{uncounted},
		},
		"braked": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "true"}, ControllerJudgement: hungJudgement(),
			FailoverFreeze: &explain.Frozen{Reason: "TooManyLost", Message: "2 of 5 servers are lost (im/server-2, im/server-4), and at most 1 may be: nothing is done", Since: plugintest.Ago(9 * time.Second)},
		},
		"exempt-told-by-a-standby": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{}, ControllerJudgement: standby,
			PausedObjects: []string{"pod/server-2", "presence/servers"},
		},
		"unwatched": {PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Off", ControllerJudgement: unobserved, Failovers: []v1alpha1.Failover{fresh}},
		"api-alone": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "false"},
			StateFromPresence:  &reportedPodState{State: "Overloaded", Since: plugintest.Ago(12 * time.Second), Message: hungJudgement().Message},
			IsFreezeStateKnown: true,
			ControllerError:    `controller pod controller-0: you aren't allowed to query it. You need the permission "get pods/proxy" in namespace rollcall-system`, Failovers: []v1alpha1.Failover{moving},
		},
		"api-alone-and-stale": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", Pod: &podState{AcceptingLabelValue: "true"},
			StateFromPresence: &reportedPodState{
				State: "Alive", Message: "The Presence doesn't list it among the servers that aren't alive",
				StaleReason: "This is the last known state. The controller can't tell the current one (StoreAway): etcd doesn't answer",
			},
			FailoverFreeze:  &explain.Frozen{Reason: "StoreAway", Message: "etcd has not answered for 5s or more: nothing is done"},
			ControllerError: "there is no controller pod in namespace rollcall-system",
		},
		"controller-alone": {
			PodName: "im/server-2", PresenceName: "im/servers", FailoverMode: "Automatic", ControllerJudgement: hungJudgement(),
			APIError: "listing the Presences in namespace im: can't reach the Kubernetes API at https://k. Check the connection, or choose another cluster with --context (connection refused)",
		},
	} {
		t.Run(name, func(t *testing.T) {
			plugintest.CheckGolden(t, "why-"+name, r.FormatText(plugintest.Now))
		})
	}
}

func TestReportFromChosenControllerNeedsNoLeader(t *testing.T) {
	standby := hungJudgement()
	standby.Leading = false
	for _, chosen := range []bool{true, false} {
		r := Pod{ControllerJudgement: standby, hasControllerFlag: chosen}
		if warns := strings.Contains(r.FormatText(plugintest.Now), "The leader didn't answer."); warns == chosen {
			t.Errorf("with --controller: %t, the report says that the leader didn't answer: %t", chosen, warns)
		}
	}
}

func TestTheReportKeepsStopsThatOnlyThePresenceKnows(t *testing.T) {
	full, shared, lost := &explain.Frozen{Reason: v1alpha1.ReasonNoHeadroom}, &explain.Frozen{Reason: v1alpha1.ReasonSharedPeer}, &explain.Frozen{Reason: v1alpha1.ReasonTooManyLost}
	for _, tt := range []struct {
		name                           string
		ofPresence, ofController, want *explain.Frozen
	}{
		{"the other pods are full", full, nil, full},
		{"the brake is newer", full, lost, lost},
		{"a dependency explains the brake", shared, lost, shared},
		{"the brake is released", lost, nil, nil},
	} {
		if got := currentFreeze(tt.ofPresence, tt.ofController); got != tt.want {
			t.Errorf("%s: got %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

func TestStuckFailoverMovesOnlySomeClients(t *testing.T) {
	fo := plugintest.NewFailover("web-1-x", v1alpha1.FailoverStuck, plugintest.Now, v1alpha1.FailoverStatus{Moved: 3, Pending: 4, Conditions: plugintest.FailoverConditions(metav1.ConditionTrue, v1alpha1.ReasonMoving, "")})
	if got := describeFailoverProgress(&fo); !strings.Contains(got, "wait for a hung process: 3 have left, 4 still wait. The pod stays in service.") {
		t.Error(got)
	}
}

func TestWhyRepeatsTheSeverersReasonForOpenRequests(t *testing.T) {
	const advice = "To reset the others too, set servers.failover.sever.runningRequestsAfter."
	conditions := append(plugintest.FailoverConditions(metav1.ConditionTrue, v1alpha1.ReasonMoving, ""),
		metav1.Condition{Type: v1alpha1.ConditionSevering, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonRequestsRunning, Message: advice})
	fo := plugintest.NewFailover("web-1-x", v1alpha1.FailoverOverloaded, plugintest.Now, v1alpha1.FailoverStatus{Moved: 3, Pending: 4, Conditions: conditions})
	if got := describeFailoverProgress(&fo); !strings.HasSuffix(got, "4 are left. "+advice) {
		t.Error(got)
	}
}

func TestWhySaysWhyAFailedPodStaysInService(t *testing.T) {
	r := &Pod{ControllerJudgement: &explain.Judgement{Obstacle: "shop/web-1 stays in service", ObstacleFix: "Set servers.interchangeable."}}
	if got := r.DescribeActions(plugintest.Now); !slices.Contains(got, "Rollcall holds back: shop/web-1 stays in service. Set servers.interchangeable.") {
		t.Errorf("before a Failover, got %q", got)
	}
	const message = "Callers pick the pod by its address."
	r = &Pod{Trouble: &podTrouble{Clients: v1alpha1.ClientAccount{Remaining: 3, Fate: v1alpha1.ClientsWait, Message: message}}}
	if got := r.DescribeActions(plugintest.Now); !slices.Contains(got, "Its clients: 0 moved, 3 still connected, 0 waiting. "+message) {
		t.Errorf("without a controller, got %q", got)
	}
}

func TestPodStateComesFromPresenceStatus(t *testing.T) {
	judging := metav1.Condition{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonJudging}
	full := make([]v1alpha1.MemberStatus, v1alpha1.MaxNotAlive)
	for _, tt := range []struct {
		name        string
		status      v1alpha1.PresenceStatus
		state       string
		wantMessage string
		stale       bool
	}{
		{"no status yet", v1alpha1.PresenceStatus{}, "Unknown", "has no status yet", false},
		{"not listed", v1alpha1.PresenceStatus{Conditions: []metav1.Condition{judging}}, "Alive", "doesn't list it", false},
		{"not listed, and the list is full", v1alpha1.PresenceStatus{Conditions: []metav1.Condition{judging}, NotAlive: full}, "Unknown", "lists only the first 32 servers", false},
		{"listed", v1alpha1.PresenceStatus{
			Conditions: []metav1.Condition{judging},
			NotAlive:   []v1alpha1.MemberStatus{{Name: "server-2", State: "Overloaded", Message: "so"}},
		}, "Overloaded", "so", false},
		{"not ready", v1alpha1.PresenceStatus{
			Conditions: []metav1.Condition{{Type: v1alpha1.ConditionReady, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonStoreAway}},
		}, "Alive", "", true},
		{"the Presence isn't accepted", v1alpha1.PresenceStatus{
			Conditions: []metav1.Condition{judging, {Type: v1alpha1.ConditionAccepted, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonConflict}},
		}, "Unknown", "SelectedByAnother", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			presence := plugintest.NewPresence("brokers", nil)
			presence.Status = tt.status
			s := podStateFromPresence(&presence, "server-2")
			if s.State != tt.state || !strings.Contains(s.Message, tt.wantMessage) || (s.StaleReason != "") != tt.stale {
				t.Errorf("%+v", s)
			}
		})
	}
}

func TestWhyOmitsHeartbeatRowsForApplications(t *testing.T) {
	for _, isApplication := range []bool{true, false} {
		j := explain.Of(explain.Explanation{Evidence: verdict.PodEvidence{Name: "shop/web-0", IsServicePod: isApplication}})
		text := (&Pod{ControllerJudgement: &j}).FormatText(plugintest.Now)
		for _, row := range []string{"late answers", "work queue", "record in etcd", "last healthy"} {
			if strings.Contains(text, row) == isApplication {
				t.Errorf("the row %q is wrong for an application server (%t):\n%s", row, isApplication, text)
			}
		}
	}
}

func TestWhyShowsTheLoadOfAnApplication(t *testing.T) {
	x := explain.Explanation{Evidence: verdict.PodEvidence{Name: "shop/web-0", IsServicePod: true}}
	x.Verdict.Load.AtLeast, x.Verdict.Load.AtMost = 0.57, 4
	j := explain.Of(x)
	if rows := otherEvidenceRows(&j.Evidence); !slices.Equal(rows[len(rows)-1], []string{"estimated load", "57 to 100 %"}) {
		t.Errorf("got %q", rows)
	}
}

func TestWhyShowsSlowPodsAndFailedHandoversWithoutAController(t *testing.T) {
	p := plugintest.NewPresence("web", nil)
	p.Status.TroubledPods = []v1alpha1.TroubledPod{{Name: "web-0", Symptom: v1alpha1.SymptomSlow, HeldBack: "Rollcall moves the surplus."}}
	fo := v1alpha1.Failover{Status: v1alpha1.FailoverStatus{Severed: &v1alpha1.Severed{HandoverProblem: "i/o timeout"}}}
	r := Pod{PodName: "im/web-0"}
	objects := &cluster.PodObjects{Namespace: "im", Name: "web-0", Pod: &corev1.Pod{}, Presences: []v1alpha1.Presence{p}, Failovers: []v1alpha1.Failover{fo}}
	r.fillTrouble(&cluster.Statuses{Presences: objects.Presences}, r.fillFromKubeObjects(objects), "web-0")
	for _, want := range []string{"Server im/web-0 is slow.", "Rollcall moves the surplus.", "couldn't hand requests over: i/o timeout."} {
		if got := r.FormatText(plugintest.Now); !strings.Contains(got, want) {
			t.Errorf("%s lacks %q", got, want)
		}
	}
}

func TestOnlyANameIsTakenForSavedStacks(t *testing.T) {
	for value, isName := range map[string]bool{
		"web-0-abcde.stacks": true, "": false, "two words": false, "a;b": false, "$(a)": false, "--all": false, "other/stacks": false, "a\n": false,
		strings.Repeat("a", 254): false,
	} {
		failovers := []v1alpha1.Failover{{}, {Annotations: map[string]string{stacksAnnotation: value}}}
		if got := findSavedStacks(failovers); (got != nil) != isName {
			t.Errorf("the annotation %q gives %+v", value, got)
		}
	}
}

func TestWhyShowsTheCauseAsText(t *testing.T) {
	r := Pod{Failovers: []v1alpha1.Failover{plugintest.FailoverWithCause(plugintest.HangBegan, &v1alpha1.HangCause{Reason: v1alpha1.CauseWaitsForPeer, Message: "The pod waits for \x1b[2Jpostgres.shop:5432."})}}
	var b strings.Builder
	if r.writeCause(&b, plugintest.HangBegan.Add(time.Minute)); !strings.Contains(b.String(), "postgres.shop:5432. Check that server") || strings.Contains(b.String(), "\x1b") {
		t.Errorf("got %q, want the cause and advice, without control characters", b.String())
	}
}
