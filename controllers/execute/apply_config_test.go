package execute

import (
	"encoding/json"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func toJSON(t *testing.T) func(any, error) string {
	return func(config any, err error) string {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		text, err := json.Marshal(config)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
}

func TestPresenceStatusHasZeroCountsAndNoSettingsOfTheService(t *testing.T) {
	got := toJSON(t)(presenceStatusConfig(v1alpha1.PresenceStatus{
		Subject: v1alpha1.SubjectServers, FromService: &v1alpha1.ServiceSettings{Service: "web"},
	}))
	if want := `{"subject":"Servers","counts":{"members":0,"alive":0,"suspect":0,"dead":0}}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestFailoverStatusHasZeroCountsAndNoFieldsOfTheSeverer(t *testing.T) {
	status := v1alpha1.FailoverStatus{
		Severed:    &v1alpha1.Severed{Connections: 3},
		Conditions: []metav1.Condition{{Type: v1alpha1.ConditionSevering}, {Type: v1alpha1.ConditionProcessing}},
	}
	got := toJSON(t)(failoverStatusConfig(status))
	const want = `{"receivers":0,"moved":0,"movedBy":{"directive":0,"ownTimeout":0,"severed":0},"pending":0,"lost":0,"conditions":[{"type":"Processing"`
	if !strings.HasPrefix(got, want) || strings.Contains(got, v1alpha1.ConditionSevering) {
		t.Errorf("got %s, want it to begin with %s", got, want)
	}
	if status.Conditions[0].Type != v1alpha1.ConditionSevering {
		t.Error("the caller's conditions have changed")
	}
}
