package ui

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
)

func TestThePageNeverAdvisesToEditADerivedPresence(t *testing.T) {
	healthy := func(status metav1.ConditionStatus, reason, message string) metav1.Condition {
		return plugintest.NewCondition(v1alpha1.ConditionHealthy, status, reason, message)
	}
	alive := healthy(metav1.ConditionTrue, v1alpha1.ReasonAllAlive, "")
	for _, c := range []struct {
		name, reason string
		mode         v1alpha1.FailoverMode
		condition    metav1.Condition
		wantAdvice   string // empty: no issue
		wantAlive    bool
	}{
		{"the mode Advise is no issue", v1alpha1.ReasonModeAdvise, v1alpha1.ModeAdvise, alive, "", true},
		{"a single pod is no issue in the mode Advise", v1alpha1.ReasonOnlyServer, v1alpha1.ModeAdvise, alive, "", true},
		{"a single pod is no issue in the mode Automatic", v1alpha1.ReasonOnlyServer, v1alpha1.ModeAutomatic, alive, "", true},
		{"a Service without pods is no issue", v1alpha1.ReasonNoMembers, v1alpha1.ModeAdvise, healthy(metav1.ConditionUnknown, v1alpha1.ReasonNoMembers, ""), "", true},
		{"a hung pod leads to the label", v1alpha1.ReasonOverloaded, v1alpha1.ModeAdvise, healthy(metav1.ConditionFalse, v1alpha1.ReasonOverloaded, ""), "label the Service: kubectl label", false},
		{"a hung single pod needs a setting", v1alpha1.ReasonOnlyServer, v1alpha1.ModeAutomatic, healthy(metav1.ConditionFalse, v1alpha1.ReasonOverloaded, ""), "write your own", false},
		{"no setting brings etcd back", v1alpha1.ReasonStoreAway, v1alpha1.ModeAutomatic, plugintest.NewCondition(v1alpha1.ConditionReady, metav1.ConditionFalse, v1alpha1.ReasonStoreAway, ""), "pods of etcd", false},
		{"no setting grants a permission", v1alpha1.ReasonMayNotEvict, v1alpha1.ModeAutomatic, alive, "Helm value", true},
		{"a setting needs a Presence of the user", v1alpha1.ReasonNoHeadroom, v1alpha1.ModeAutomatic, alive, "write your own with servers.service: web", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := plugintest.ServicePresence("web.derived", c.mode)
			p.Status.Reason = c.reason
			meta.SetStatusCondition(&p.Status.Conditions, c.condition)
			s := Snapshot{Presences: []v1alpha1.Presence{*p}}
			s.Issues = issuesOf(s.Presences)
			if (len(s.Issues) > 0) != (c.wantAdvice != "") || s.AreAllMembersAlive() != c.wantAlive {
				t.Fatalf("got the issues %+v, and alive is %t", s.Issues, s.AreAllMembersAlive())
			}
			for _, issue := range s.Issues {
				if !strings.Contains(issue.RollcallAction+issue.NextStep, c.wantAdvice) || strings.Contains(issue.NextStep, "kubectl edit") {
					t.Errorf("got %+v, want %q", issue, c.wantAdvice)
				}
				const note = "write your own"
				if want := strings.Contains(c.wantAdvice, note); strings.Contains(issue.RollcallAction, note) != want {
					t.Errorf("got %+v, want the note on settings: %t", issue, want)
				}
			}
		})
	}
}

func TestAnObstacleOfADerivedPresenceHasTheNoteOnSettingsInEachMode(t *testing.T) {
	for _, mode := range []v1alpha1.FailoverMode{v1alpha1.ModeAdvise, v1alpha1.ModeAutomatic} {
		p := plugintest.ServicePresence("web.derived", mode)
		p.Status.Reason = v1alpha1.ReasonOverloaded
		p.Status.Conditions = append(p.Status.Conditions,
			plugintest.NewCondition(v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonOverloaded, ""),
			plugintest.NewCondition(v1alpha1.ConditionFrozen, metav1.ConditionFalse, v1alpha1.ReasonNotFrozen, ""))
		p.Status.Problems = []v1alpha1.Problem{{Condition: v1alpha1.ConditionFrozen, Reason: v1alpha1.ReasonOnlyServer, Cause: "It is alone.", Fix: "Set a restart."}}
		issues := issuesOf([]v1alpha1.Presence{*p})
		if len(issues) != 1 || issues[0].NextStep != "Set a restart." || !strings.Contains(issues[0].RollcallAction, "It is alone. Rollcall manages this Presence.") {
			t.Errorf("%s: got %+v, want the obstacle, its fix and the note", mode, issues)
		}
	}
}
