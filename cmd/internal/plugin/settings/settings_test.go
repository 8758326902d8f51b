package settings

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func serversSpec() v1alpha1.PresenceSpec {
	return v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "broker"}}, Port: intstr.FromInt32(1883),
		Overload: v1alpha1.OverloadSpec{AnswerTime: metav1.Duration{Duration: time.Second}},
	}}
}

func parseAndApply(t *testing.T, args ...string) (*v1alpha1.PresenceSpec, error) {
	t.Helper()
	var assignments []FieldAssignment
	for _, s := range args {
		assignment, err := ParseAssignment(s)
		if err != nil {
			return nil, err
		}
		assignments = append(assignments, assignment)
	}
	return ApplyAssignments(serversSpec(), assignments)
}

func TestSettingsHaveFieldsAndDefaultsOfAPI(t *testing.T) {
	spec, err := parseAndApply(t, "servers.overload.answerTime=300ms", "spec.servers.failover.mode=Off", "servers.failover.maxFailed=20%", "servers.failover.restart.after=1m")
	if err != nil {
		t.Fatal(err)
	}
	s := spec.Servers
	if s.Overload.AnswerTime.Duration != 300*time.Millisecond || s.Failover.Mode != v1alpha1.ModeOff || s.Failover.MaxFailed.StrVal != "20%" ||
		s.Failover.Restart.After.Duration != time.Minute || s.Overload.Window.Duration != time.Second {
		t.Errorf("%+v", s)
	}
	if spec, err := parseAndApply(t, "servers.overload.answerTime="); err != nil || spec.Servers.Overload.AnswerTime.Duration != 500*time.Millisecond {
		t.Errorf("without a value, it isn't the default: %+v, %v", spec, err)
	}
}

func TestErrorNamesInvalidSetting(t *testing.T) {
	for text, want := range map[string]string{
		"servers.overload.answertime=1s":     "unknown field servers.overload.answertime: see docs/reference/presence.md",
		"servers.overload.answerTime=1ms":    "overload.answerTime must be a duration from 10ms to 60s, such as 500ms",
		"servers.overload.answerTime":        `"servers.overload.answerTime" isn't FIELD=VALUE, such as servers.overload.answerTime=300ms`,
		"servers.overload.observers=many":    `servers.overload.observers: Invalid value: "string": servers.overload.observers in body must be of type integer: "string"`,
		"servers.failover.mode=Maybe":        `servers.failover.mode: Unsupported value: "Maybe": supported values: "Automatic", "Advise", "Off", "false"`,
		"servers.overload.answerTime.unit=s": "servers.overload.answerTime has no fields, so servers.overload.answerTime.unit can't be set",
	} {
		if _, err := parseAndApply(t, text); err == nil || err.Error() != want {
			t.Errorf("%s: %v", text, err)
		}
	}
}
