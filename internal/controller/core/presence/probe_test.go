package presence

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestProbeAcceptedConditionExplainsRefusedProbe(t *testing.T) {
	const limited, closed = "it answers 429 Too Many Requests: it limits the rate", "it requires a client certificate"
	for _, tt := range []struct {
		name                 string
		refusals, unmeasured map[string]string
		status               metav1.ConditionStatus
		message              string
	}{
		{"no server refuses the probe", nil, nil, metav1.ConditionTrue, "No server refuses the probe."},
		{"one server refuses the probe", map[string]string{"im/b": limited}, nil, metav1.ConditionFalse, "1 of 3 servers refuse the probe, so Rollcall only acts if they stop answering at all. im/b: " + limited + "."},
		{"three servers refuse the probe for two reasons", map[string]string{"im/a": limited, "im/b": limited, "im/c": closed}, nil, metav1.ConditionFalse,
			"im/a: " + limited + ". im/c: " + closed + "."},
		{"the metrics of one server don't show its progress", nil, map[string]string{"im/a": "its metrics have no queue"}, metav1.ConditionFalse,
			"Rollcall can't tell whether 1 of 3 servers get work done, so only their health check counts. im/a: its metrics have no queue."},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := v1alpha1.PresenceStatus{Conditions: []metav1.Condition{{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue}}}
			calls := 0
			setProbeCondition(&s, tt.refusals, tt.unmeasured, 3, func(kind string, status metav1.ConditionStatus, _, message string) {
				calls++
				if kind != v1alpha1.ConditionProbeAccepted || status != tt.status || !strings.HasSuffix(message, tt.message) {
					t.Errorf("%s=%s: %s", kind, status, message)
				}
			})
			if calls != 1 {
				t.Errorf("the condition was set %d times, want once", calls)
			}
		})
	}
}
