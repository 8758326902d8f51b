package ui

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// The statuses have no status.problems, so the advice is the usual one for each reason.
func TestPageAndWhyAdviseOnEachReason(t *testing.T) {
	alive := plugintest.NewCondition(v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonAllAlive, "")
	for _, tt := range []struct {
		reason                    string
		conditions                []metav1.Condition
		wantProblem, wantNextStep string
	}{
		{v1alpha1.ReasonNotRestartable, []metav1.Condition{alive}, "no workload would replace", "budget"},
		{v1alpha1.ReasonNoHeadroom, []metav1.Condition{alive}, "NoHeadroom", "Add pods"},
		{v1alpha1.ReasonRestartsUsedUp, []metav1.Condition{alive}, "used up its restarts", "maxPerHour"},
		{v1alpha1.ReasonOtherPortNotDiverted, []metav1.Condition{
			alive, plugintest.NewCondition(v1alpha1.ConditionDiverted, metav1.ConditionTrue, v1alpha1.ReasonOtherPortNotDiverted, "Service admin would go on routing to it."),
		}, "Service admin", "kubectl presence adopt"},
		{v1alpha1.ReasonStuckConnections, []metav1.Condition{
			plugintest.NewCondition(v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonStuckConnections, "7 connections wait for a hung process of web-1."),
		}, "7 connections wait", "restart the pod"},
		{v1alpha1.ReasonProbeBlocked, []metav1.Condition{
			plugintest.NewCondition(v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonSuspect, ""),
			plugintest.NewCondition(v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse, v1alpha1.ReasonProbeBlocked, "The likely cause is a NetworkPolicy."),
		}, "NetworkPolicy", "kubectl presence network-policy"},
	} {
		t.Run(tt.reason, func(t *testing.T) {
			p := v1alpha1.Presence{
				Namespace: "shop", Name: "web",
				Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic}, Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}}},
				Status: v1alpha1.PresenceStatus{
					Reason: tt.reason, Conditions: append(tt.conditions, plugintest.NewCondition(v1alpha1.ConditionReady, metav1.ConditionTrue, v1alpha1.ReasonJudging, "")),
				},
			}
			all := issuesOf([]v1alpha1.Presence{p})
			if len(all) != 1 || !strings.Contains(all[0].Problem+all[0].RollcallAction, tt.wantProblem) || !strings.Contains(all[0].NextStep, tt.wantNextStep) {
				t.Errorf("the page shows %+v", all)
			}
			r := report.Pod{PodName: "shop/web-1", Warnings: report.PresenceWarnings(&p)}
			if sentences := r.DescribeActions(plugintest.Now); !slices.ContainsFunc(sentences, func(s string) bool { return strings.Contains(s, tt.reason) && strings.Contains(s, tt.wantProblem) }) {
				t.Errorf("why prints %q", sentences)
			}
		})
	}
}

func TestDerivedPresencesAreResolvedAndAdviseQuietly(t *testing.T) {
	presence := func(name, derived string, from *v1alpha1.ServiceSettings) v1alpha1.Presence {
		return v1alpha1.Presence{
			Namespace: "shop", Name: name, Labels: map[string]string{v1alpha1.DerivedLabel: derived},
			Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: "web", Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise}}},
			Status: v1alpha1.PresenceStatus{
				FromService: from, Reason: v1alpha1.ReasonModeAdvise, Conditions: []metav1.Condition{{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue}},
			},
		}
	}
	settings := &v1alpha1.ServiceSettings{Service: "web", Selector: map[string]string{"app": "web"}}
	all := cluster.PodPresences(&v1alpha1.PresenceList{Items: []v1alpha1.Presence{presence("a.derived", "true", settings), presence("unread", "", nil), presence("web", "", settings)}})
	pod := &corev1.Pod{Labels: settings.Selector}
	if p := cluster.PresenceForPod(all, pod); p == nil || p.Name != "web" || cluster.PresenceForPod(all, &corev1.Pod{}) != nil {
		t.Errorf("got %+v, want the user's Presence, and only for the pods of the Service", p)
	}
	if issues := issuesOf(all); len(issues) != 1 || issues[0].PresenceName != "shop/web" {
		t.Errorf("got the issues %+v, want only that of the user's Presence", issues)
	}
	const want = "To have it act, label the Service: kubectl label service web rollcall.dev/mode=Automatic --overwrite -n shop"
	if got := failoverBlockedIssue(&all[1]).NextStep; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPageShowsTheCauseOfThePresentHang(t *testing.T) {
	throttled := &v1alpha1.HangCause{Reason: v1alpha1.CauseThrottled, Message: "The pod is throttled."}
	p := troubledPresence("shop/web", v1alpha1.TroubledPod{Name: "web-0", Symptom: v1alpha1.SymptomHangs, Since: metav1.NewMicroTime(plugintest.HangBegan)})
	for _, c := range []struct {
		name                       string
		failover                   v1alpha1.Failover
		wantEvidence, wantNextStep string
	}{
		{"a cause comes with advice", plugintest.FailoverWithCause(plugintest.HangBegan, throttled), "The pod is throttled.", "Raise its CPU limit, or add pods."},
		{"a reason of a later release gets general advice", plugintest.FailoverWithCause(plugintest.HangBegan, &v1alpha1.HangCause{Reason: "New", Message: "It naps."}), "It naps.", "Look at the pod's logs."},
		{"the cause isn't known yet", plugintest.FailoverWithCause(plugintest.HangBegan, nil), "", "Read the pod's log: kubectl logs web-0 -n shop"},
		{"an earlier hang doesn't count", plugintest.FailoverWithCause(plugintest.HangBegan.Add(-time.Hour), throttled), "", "Read the pod's log"},
	} {
		got := issuesOf([]v1alpha1.Presence{p}, c.failover)[0]
		if got.NotAliveMembers[0].Message != c.wantEvidence || !strings.HasPrefix(got.NextStep, c.wantNextStep) {
			t.Errorf("%s: got %+v", c.name, got)
		}
	}
}

func TestPageAdvisesToRollABadRevisionBack(t *testing.T) {
	p := troubledPresence("shop/web", slow("web-0"))
	p.Status.Reason = v1alpha1.ReasonBadRevision
	if got := issuesOf([]v1alpha1.Presence{p})[0]; !strings.Contains(got.NextStep, "roll the release back") {
		t.Errorf("got %+v", got)
	}
}
