package presence

import (
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

func TestProblemsFollowTheConditions(t *testing.T) {
	group := serviceGroup(map[string]verdict.KernelObservation{"im/a": {}})
	first := BuildStatus(v1alpha1.PresenceStatus{}, resultIn(warmWorld()), group)
	reasons := func(s v1alpha1.PresenceStatus) (all []string) {
		t.Helper()
		for _, p := range s.Problems {
			if c := (statusEditor{PresenceStatus: &s}).condition(p.Condition); c.Reason != p.Reason || c.Message != p.Cause+" "+p.Fix {
				t.Errorf("%+v doesn't match %+v", p, c)
			}
			all = append(all, p.Reason)
		}
		return all
	}
	want := []string{v1alpha1.ReasonNoService, v1alpha1.ReasonNoMembers, v1alpha1.ReasonNoSeverer}
	if got := reasons(first); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}

	group.RejectReason, group.RejectCause = v1alpha1.ReasonConflict, "Another Presence is older."
	if got := reasons(BuildStatus(first, resultIn(warmWorld()), group)); !slices.Equal(got, []string{group.RejectReason, group.RejectReason}) {
		t.Errorf("a rejected Presence has %v", got)
	}
	if got := reasons(first); !slices.Equal(got, want) {
		t.Errorf("the previous status has changed to %v", got)
	}
}

func TestALongCauseKeepsItsFix(t *testing.T) {
	s := readyStatus()
	s.set(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, v1alpha1.ReasonNoSeverer, strings.Repeat("ä", 2*maxMessageLength))
	message := s.condition(v1alpha1.ConditionKernelAsked).Message
	if n := len([]rune(s.Problems[0].Cause)); n != maxMessageLength || !strings.HasSuffix(message, problem.UsualFix(v1alpha1.ReasonNoSeverer)) {
		t.Errorf("the cause has %d characters, and the message is %s", n, message)
	}
}

func TestOnlyAServiceThatWasReadNeedsAChange(t *testing.T) {
	for wantFix, statuses := range map[string][]*v1alpha1.ServiceSettings{
		"If this lasts":  {nil, {Service: "former"}},
		"Name a Service": {{Service: "web"}},
	} {
		for _, from := range statuses {
			group := &assess.MemberGroup{}
			group.Presence = &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: "web"}}}
			group.Presence.Status.FromService = from
			group.RejectReason, group.RejectCause = v1alpha1.ReasonServiceUnusable, group.Presence.ServiceProblem()
			got := BuildStatus(v1alpha1.PresenceStatus{}, resultIn(warmWorld()), group).Problems[0]
			if got.Cause != group.RejectCause || !strings.HasPrefix(got.Fix, wantFix) {
				t.Errorf("with %+v: got %+v, want the fix %q", from, got, wantFix)
			}
		}
	}
}
