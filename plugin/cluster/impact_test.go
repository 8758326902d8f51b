package cluster

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
)

func TestTheImpactReadsAsSentences(t *testing.T) {
	before := func(requests, waiting int32, wait time.Duration) *v1alpha1.FailoverImpact {
		return &v1alpha1.FailoverImpact{Before: v1alpha1.ClientExperience{Requests: requests, Waiting: waiting, Wait: metav1.Duration{Duration: wait}}}
	}
	for _, tt := range []struct {
		name   string
		impact *v1alpha1.FailoverImpact
		age    time.Duration
		want   string
	}{
		{"requests aren't counted", nil, 0, ""},
		{"the move has helped", plugintest.NewImpact(41, 1536*time.Millisecond, 0, 21400*time.Microsecond), time.Hour,
			"Before: 41 of 120 requests failed, and a typical client waited 1.5 s. After: 0 of 120 requests failed, and a typical client waited 21 ms."},
		{"all clients wait for a hung pod", before(0, 12, 0), time.Second, "Before: no request ended. 12 clients were still waiting. After: not measured yet."},
		{"the second measurement never came", before(1, 1, 300*time.Microsecond), time.Hour,
			"Before: 0 of 1 request failed, and a typical client waited less than 1 ms. 1 client was still waiting. After: not measured."},
	} {
		t.Run(tt.name, func(t *testing.T) {
			fo := plugintest.NewFailover("server-2-x", v1alpha1.FailoverOverloaded, plugintest.Ago(tt.age), v1alpha1.FailoverStatus{
				Impact: tt.impact, Conditions: plugintest.FailoverConditions(metav1.ConditionFalse, v1alpha1.ReasonMoved, ""),
			})
			if got := strings.Join(DescribeImpact(&fo, plugintest.Now), " "); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
