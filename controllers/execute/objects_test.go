package execute

import (
	"context"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

// statusDiscarder accepts every status that is applied.
type statusDiscarder struct{ client.SubResourceWriter }

func (statusDiscarder) Apply(context.Context, runtime.ApplyConfiguration, ...client.SubResourceApplyOption) error {
	return nil
}

type discardingClient struct{ client.Client }

func (discardingClient) Status() client.SubResourceWriter { return statusDiscarder{} }

func TestAFailoverCountsAsOneEnd(t *testing.T) {
	for _, tt := range []struct {
		name                  string
		reasons               []string
		wantMoved, wantUndone float64
	}{
		{"a running move is undone", []string{v1alpha1.ReasonUndone}, 0, 1},
		{"a finished move is undone", []string{v1alpha1.ReasonMoved, v1alpha1.ReasonUndone}, 1, 0},
		{"the impact is written after the end", []string{v1alpha1.ReasonMoved, v1alpha1.ReasonMoved}, 1, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			x, err := New(Config{Client: discardingClient{}, Registerer: prometheus.NewRegistry()})
			if err != nil {
				t.Fatal(err)
			}
			for i, reason := range tt.reasons {
				fo := &v1alpha1.Failover{Status: v1alpha1.FailoverStatus{Conditions: []metav1.Condition{
					{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionFalse, Reason: reason},
				}}}
				if _, err := x.applyFailoverStatus(t.Context(), effect.WriteFailoverStatus{Failover: fo, FailoverAlreadyEnded: i > 0}); err != nil {
					t.Fatal(err)
				}
			}
			for outcome, want := range map[string]float64{v1alpha1.ReasonMoved: tt.wantMoved, v1alpha1.ReasonUndone: tt.wantUndone} {
				if got := testutil.ToFloat64(x.metrics.failoversFinished.WithLabelValues(outcome)); got != want {
					t.Errorf("%s: got %v, want %v", outcome, got, want)
				}
			}
		})
	}
}
