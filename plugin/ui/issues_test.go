package ui

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
)

func issuesOf(presences []v1alpha1.Presence, failovers ...v1alpha1.Failover) []presenceIssue {
	return findIssues(&cluster.Statuses{Presences: presences, Failovers: failovers}, plugintest.Now, func(*v1alpha1.Presence) bool { return false })
}

func TestConcernsIncludeNextStep(t *testing.T) {
	const adopt = "Run: kubectl presence adopt web -n shop"
	healthy := []metav1.Condition{
		plugintest.NewCondition(v1alpha1.ConditionAccepted, metav1.ConditionTrue, v1alpha1.ReasonHonoured, ""),
		plugintest.NewCondition(v1alpha1.ConditionReady, metav1.ConditionTrue, v1alpha1.ReasonJudging, ""),
		plugintest.NewCondition(v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonAllAlive, ""),
	}
	withHealth := func(c metav1.Condition) []metav1.Condition { return append(healthy[:2:2], c) }
	overloaded := plugintest.NewCondition(v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonOverloaded, "web-1 doesn't answer")
	stuck := plugintest.NewCondition(v1alpha1.ConditionDiverted, metav1.ConditionFalse, v1alpha1.ReasonNotFollowing, "")
	// problemByReason has what the controller lists for a condition with that reason.
	problemByReason := map[string]v1alpha1.Problem{
		v1alpha1.ReasonNotFollowing:  {Reason: v1alpha1.ReasonNotFollowing, Cause: "Service shop/web doesn't select the label.", Fix: adopt},
		v1alpha1.ReasonNotFrozen:     {Reason: v1alpha1.ReasonOnlyServer, Cause: "Rollcall can't handle a hang: no other pod.", Fix: "Add a replica."},
		v1alpha1.ReasonTooFewHealthy: {Reason: v1alpha1.ReasonRestartDue, Cause: "Rollcall restarts shop/web-1 at noon."},
	}
	failedAt := time.Date(2026, 3, 1, 12, 0, 0, 5e8, time.UTC)
	failover := func(conditions []metav1.Condition, moved, pending int32) []v1alpha1.Failover {
		return []v1alpha1.Failover{{
			Namespace: "shop", Name: "web-1-x", CreationTimestamp: metav1.NewTime(failedAt.Truncate(time.Second)),
			Spec:   v1alpha1.FailoverSpec{Presence: "web", Server: "web-1"},
			Status: v1alpha1.FailoverStatus{Moved: moved, Pending: pending, Conditions: conditions},
		}}
	}
	// ended returns a Failover that began and ended some time after the failure.
	ended := func(reason string, after time.Duration) v1alpha1.Failover {
		fo := failover(plugintest.FailoverConditions(metav1.ConditionFalse, reason, ""), 7, 0)[0]
		fo.CreationTimestamp, fo.Status.CompletedAt = metav1.NewTime(failedAt.Add(after)), new(metav1.NewMicroTime(failedAt.Add(after)))
		return fo
	}
	undone := ended(v1alpha1.ReasonUndone, time.Minute)
	for _, tt := range []struct {
		name                                  string
		mode                                  v1alpha1.FailoverMode
		conditions                            []metav1.Condition
		failovers                             []v1alpha1.Failover
		noController                          bool
		wantSeverity                          string
		wantProblem, wantAction, wantNextStep string // substrings of the issue's texts
	}{
		{"everything is healthy", v1alpha1.ModeAutomatic, healthy, nil, false, "", "", "", ""},
		{"the mode is Advise", v1alpha1.ModeAdvise, healthy, nil, false, severityFailoverBlocked, "Advise", "would only say", "kubectl edit presence web -n shop"},
		{"a Service doesn't select the label", v1alpha1.ModeAutomatic, append(healthy[:3:3], stuck), nil, false, severityFailoverBlocked, "doesn't select the label.", "wouldn't act", adopt},
		{"connections can't be rebalanced", v1alpha1.ModeAutomatic, append(healthy[:3:3], plugintest.NewCondition(v1alpha1.ConditionBalanced, metav1.ConditionFalse, v1alpha1.ReasonSessionAffinity, "Service shop/web sends clients back.")), nil, false,
			severityFailoverBlocked, "sends clients back.", "", "Remove sessionAffinity"},
		{"a single replica is no issue", v1alpha1.ModeAutomatic, append(healthy[:3:3], plugintest.NewCondition(v1alpha1.ConditionFrozen, metav1.ConditionFalse, v1alpha1.ReasonNotFrozen, "")), nil, false,
			"", "", "", ""},
		{"a restart is due", v1alpha1.ModeAutomatic, append(withHealth(overloaded), plugintest.NewCondition(v1alpha1.ConditionFrozen, metav1.ConditionTrue, v1alpha1.ReasonTooFewHealthy, "")), nil, false,
			severityFailed, "hangs", "Rollcall restarts shop/web-1", ""},
		{"no controller has seen it", v1alpha1.ModeAutomatic, nil, nil, false, severityFailoverBlocked, "doesn't watch", "", "kubectl get pods"},
		{"clients move", v1alpha1.ModeAutomatic, withHealth(overloaded), failover(plugintest.FailoverConditions(metav1.ConditionTrue, v1alpha1.ReasonMoving, ""), 3, 4), false, severityFailed,
			"Pod web-1 of shop/web hangs", "is moving its clients", ""},
		{"clients have moved", v1alpha1.ModeAutomatic, withHealth(overloaded), failover(plugintest.FailoverConditions(metav1.ConditionFalse, v1alpha1.ReasonMoved, ""), 7, 0), false, severityFailed,
			"Pod web-1 of shop/web hangs", "as Moved", "kubectl logs"},
		{"the last move is undone", v1alpha1.ModeAutomatic, withHealth(overloaded), []v1alpha1.Failover{ended(v1alpha1.ReasonMoved, 0), undone}, false, severityFailed,
			"Pod web-1", "as Undone", ""},
		{"a second move stays", v1alpha1.ModeAutomatic, withHealth(overloaded), []v1alpha1.Failover{undone, ended(v1alpha1.ReasonMoved, time.Hour)}, false, severityFailed,
			"Pod web-1", "as Moved", "kubectl logs"},
		{"the undo belongs to an earlier failure", v1alpha1.ModeAutomatic, withHealth(overloaded), []v1alpha1.Failover{ended(v1alpha1.ReasonUndone, -time.Hour)}, false, severityFailed,
			"Pod web-1", "no Failover moves its clients now", ""},
		{"clients can't move", v1alpha1.ModeAutomatic, append(withHealth(overloaded), stuck), nil, false, severityFailed, "Pod web-1 of shop/web hangs", "doesn't select the label. " + adopt, ""},
		{"clients can't move without a controller", v1alpha1.ModeAutomatic, withHealth(overloaded), nil, true, severityFailed, "Pod web-1 of shop/web hangs", "Nothing. There is no controller.", "kubectl get pods"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			one := int32(1)
			p := v1alpha1.Presence{
				Namespace: "shop", Name: "web",
				Spec:   v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Failover: v1alpha1.FailoverPolicy{Mode: tt.mode}, Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}}},
				Status: v1alpha1.PresenceStatus{Subject: v1alpha1.SubjectServers, Conditions: tt.conditions},
			}
			for _, c := range tt.conditions {
				if listed, ok := problemByReason[c.Reason]; ok {
					listed.Condition = c.Type
					p.Status.Problems = append(p.Status.Problems, listed)
				}
			}
			if tt.wantSeverity == severityFailed {
				p.Status.Counts = v1alpha1.PresenceCounts{Members: 3, Alive: 2, Overloaded: &one}
				p.Status.NotAlive = []v1alpha1.MemberStatus{{Name: "web-1", State: "Overloaded", Since: metav1.NewMicroTime(failedAt)}}
				p.Status.TroubledPods = []v1alpha1.TroubledPod{{Name: "web-1", Symptom: v1alpha1.SymptomHangs, Since: metav1.NewMicroTime(failedAt)}}
			}
			all := findIssues(&cluster.Statuses{Presences: []v1alpha1.Presence{p}, Failovers: tt.failovers}, failedAt.Add(2*time.Hour), func(*v1alpha1.Presence) bool { return tt.noController })
			if tt.wantSeverity == "" {
				if len(all) > 0 {
					t.Errorf("%+v", all)
				}
				return
			}
			if len(all) != 1 {
				t.Fatalf("%d concerns, want 1", len(all))
			}
			if c := all[0]; c.Severity != tt.wantSeverity || !strings.Contains(c.Problem, tt.wantProblem) || !strings.Contains(c.RollcallAction, tt.wantAction) || !strings.Contains(c.NextStep, tt.wantNextStep) {
				t.Errorf("%+v", c)
			}
		})
	}
}

func TestConcernsTellWhatTheFailoverOfANodeDoes(t *testing.T) {
	nodes := v1alpha1.Presence{
		Namespace: "rollcall-system", Name: "nodes",
		Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{Failover: v1alpha1.NodeFailoverPolicy{Mode: v1alpha1.ModeAutomatic}}},
		Status: v1alpha1.PresenceStatus{
			Subject: v1alpha1.SubjectNodes, NotAlive: []v1alpha1.MemberStatus{{Name: "node-2", State: "AgentDown"}},
			Conditions: []metav1.Condition{
				plugintest.NewCondition(v1alpha1.ConditionAccepted, metav1.ConditionTrue, v1alpha1.ReasonHonoured, ""),
				plugintest.NewCondition(v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonAgentDown, ""),
			},
		},
	}
	const summary = "Rollcall removed 3 endpoints of 5 pods from Services, and closed 34 connections."
	frozen := v1alpha1.Failover{
		Namespace: "rollcall-system", Name: "node-2-x",
		Spec:   v1alpha1.FailoverSpec{Presence: "nodes", Server: "node-2", Scope: v1alpha1.ScopeNode, Reason: v1alpha1.FailoverOverloaded},
		Status: v1alpha1.FailoverStatus{Node: &v1alpha1.NodeFailoverStatus{Pods: 5}, Conditions: plugintest.FailoverConditions(metav1.ConditionFalse, v1alpha1.ReasonMoved, summary)},
	}
	firstIssue := func() presenceIssue {
		return issuesOf([]v1alpha1.Presence{nodes}, frozen)[0]
	}
	if c := firstIssue(); c.Severity != severityFailed || c.Problem != "Node node-2 is frozen" || c.RollcallAction != summary || !strings.Contains(c.NextStep, "replace node node-2") {
		t.Errorf("while its pods are out of service: %+v", c)
	}
	frozen.Spec.Reason = v1alpha1.FailoverDead // the node has died, and its machine runs again
	if c := firstIssue(); c.Problem != "Node node-2 has failed, and doesn't work again yet" {
		t.Errorf("while it boots: %+v", c)
	}
	frozen.Status.Node.ReturnedAt = &metav1.MicroTime{}
	if c := firstIssue(); c.Severity != severitySuspect || !strings.HasPrefix(c.RollcallAction, "Nothing.") {
		t.Errorf("after its pods have returned: %+v", c)
	}
}

func TestConcernsBlameAgentIfNodeRuns(t *testing.T) {
	p := v1alpha1.Presence{
		Namespace: "rollcall-system", Name: "nodes",
		Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{}},
		Status: v1alpha1.PresenceStatus{
			Subject: v1alpha1.SubjectNodes, Counts: v1alpha1.PresenceCounts{Members: 3, Alive: 2, Suspect: 1},
			NotAlive:   []v1alpha1.MemberStatus{{Name: "node-1", State: v1alpha1.ReasonAgentDown}},
			Conditions: []metav1.Condition{plugintest.NewCondition(v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonAgentDown, "")},
		},
	}
	c := issuesOf([]v1alpha1.Presence{p})[0]
	if c.Severity != severitySuspect || c.Problem != "Node node-1 runs, but its agent doesn't work" || !strings.Contains(c.NextStep, "component=agent") {
		t.Errorf("%+v", c)
	}
}

func TestPageActionsRejectInvalidArguments(t *testing.T) {
	for _, tt := range []struct {
		a    Action
		want string
	}{
		{Action{"drain", "pod", "im", "server-2"}, "presence drain server-2 -n im"},
		{Action{"pause", "pod", "im", "server-2"}, "presence pause pod/server-2 -n im"},
		{Action{"resume", "presence", "im", "servers"}, "presence resume servers -n im"},
		{Action{undrainVerb, "failover", "im", "server-2-abcde"}, "delete failover server-2-abcde -n im"},
		{Action{"drain", "presence", "im", "servers"}, ""},
		{Action{"why", "pod", "im", "server-2"}, ""},
		{Action{"drain", "pod", "im", "--presence=x"}, ""},
		{Action{"drain", "pod", "--all", "server-2"}, ""},
		{Action{"drain", "pod", "im", "other/server-2"}, ""},
	} {
		args, err := tt.a.commandArgs()
		if got := strings.Join(args, " "); got != tt.want || (err == nil) != (tt.want != "") {
			t.Errorf("%+v: %q, %v, want %q", tt.a, got, err, tt.want)
		}
	}
}

func TestShownCommandIsQuotedAndHidesToken(t *testing.T) {
	d := Backend{ClusterFlags: []string{"--context=my cluster", "--token=abc", "--kubeconfig=/tmp/it's"}}
	if got, want := d.shellCommand([]string{"presence", "drain", "server-2"}), `kubectl presence drain server-2 '--context=my cluster' '--kubeconfig=/tmp/it'\''s'`; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestSSHTunnelCommandUsesServerAddress(t *testing.T) {
	got := sshTunnelCommand("192.0.2.7 51234 192.0.2.1 2222", "127.0.0.1:4711")
	if !strings.HasPrefix(got, "ssh -N -L 4711:127.0.0.1:4711 -p 2222 ") || !strings.HasSuffix(got, "@192.0.2.1") {
		t.Error(got)
	}
}

func TestASlowPodIsAConcernAlsoInModeAdvise(t *testing.T) {
	p := plugintest.ServicePresence("web.derived", v1alpha1.ModeAdvise)
	p.Status.Reason = v1alpha1.ReasonSlowAnswers
	p.Status.Conditions = append(p.Status.Conditions, plugintest.NewCondition(v1alpha1.ConditionHealthy, metav1.ConditionTrue, p.Status.Reason, ""))
	p.Status.TroubledPods = []v1alpha1.TroubledPod{{Name: "web-0", Symptom: v1alpha1.SymptomSlow, Message: "The pod is slow."}}
	all := issuesOf([]v1alpha1.Presence{*p})
	if len(all) != 1 || all[0].Severity != severitySuspect || all[0].NotAliveMembers[0].Message != "The pod is slow." || !strings.Contains(all[0].RollcallAction, "the mode is Advise") {
		t.Errorf("%+v", all)
	}
}
