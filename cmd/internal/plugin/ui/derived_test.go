package ui

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/plugintest"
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
		{"a Service without pods is no issue", v1alpha1.ReasonNoMembers, v1alpha1.ModeAdvise, healthy(metav1.ConditionUnknown, v1alpha1.ReasonNoMembers, ""), "", true},
		{"a hung pod leads to the label", v1alpha1.ReasonOverloaded, v1alpha1.ModeAdvise, healthy(metav1.ConditionFalse, v1alpha1.ReasonOverloaded, ""), "label the Service: kubectl label", false},
		{"a hung single pod needs a setting", v1alpha1.ReasonOnlyServer, v1alpha1.ModeAutomatic, healthy(metav1.ConditionFalse, v1alpha1.ReasonOverloaded, ""), "write your own", false},
		{"a setting needs a Presence of the user", v1alpha1.ReasonOnlyServer, v1alpha1.ModeAutomatic, alive, "write your own with servers.service: web", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := plugintest.ServicePresence("web.derived", c.mode)
			p.Status.Reason = c.reason
			meta.SetStatusCondition(&p.Status.Conditions, c.condition)
			s := Snapshot{Presences: []v1alpha1.Presence{*p}}
			s.Issues = findIssues(s.Presences, nil, func(*v1alpha1.Presence) bool { return false })
			if (len(s.Issues) > 0) != (c.wantAdvice != "") || s.AreAllMembersAlive() != c.wantAlive {
				t.Fatalf("got the issues %+v, and alive is %t", s.Issues, s.AreAllMembersAlive())
			}
			for _, issue := range s.Issues {
				if !strings.Contains(issue.RollcallAction+issue.NextStep, c.wantAdvice) || strings.Contains(issue.NextStep, "kubectl edit") {
					t.Errorf("got %+v, want %q", issue, c.wantAdvice)
				}
			}
		})
	}
}
