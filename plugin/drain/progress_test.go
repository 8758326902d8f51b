package drain

import (
	"bytes"
	"errors"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
)

// timedStatus is the status of a Failover at a certain time after the start.
type timedStatus struct {
	elapsed time.Duration
	status  v1alpha1.FailoverStatus
}

func TestDrainProgressPrintsOneLinePerChange(t *testing.T) {
	newStatus := func(moved, pending int32, processing metav1.ConditionStatus, reason, message string) v1alpha1.FailoverStatus {
		s := v1alpha1.FailoverStatus{Moved: moved, Pending: pending, Conditions: plugintest.FailoverConditions(processing, reason, message)}
		if reason != v1alpha1.ReasonNoHeadroom {
			s.Receivers = 2
		}
		return s
	}
	const undrain = " The server stays out of service. To put it back: kubectl delete failover server-2-x7k4q -n im"
	waiting := v1alpha1.FailoverStatus{}
	noHeadroom := newStatus(0, 16021, metav1.ConditionTrue, v1alpha1.ReasonNoHeadroom, "server-1 and server-3 have less than 20 % of their capacity left")
	first := newStatus(802, 15219, metav1.ConditionTrue, v1alpha1.ReasonMoving, "The directive is written.")
	second := newStatus(9120, 6901, metav1.ConditionTrue, v1alpha1.ReasonMoving, "The directive is written.")
	measured := newStatus(40, 0, metav1.ConditionFalse, v1alpha1.ReasonMoved, "The server has no clients left."+undrain)
	measured.Impact = plugintest.NewImpact(0, 20*time.Millisecond, 0, 31*time.Millisecond)
	for _, tt := range []struct {
		name  string
		steps []timedStatus
		fails bool
	}{
		{"moved", []timedStatus{
			{0, waiting},
			{500 * time.Millisecond, first},
			{time.Second, first},
			{1500 * time.Millisecond, second},
			{33 * time.Second, newStatus(16021, 0, metav1.ConditionFalse, v1alpha1.ReasonMoved, "All 16021 clients are elsewhere, or gone."+undrain)},
		}, false},
		{"measured", []timedStatus{{25 * time.Second, measured}}, false},
		{"no-room-then-cancelled", []timedStatus{
			{0, noHeadroom},
			{time.Second, noHeadroom},
			{9 * time.Second, newStatus(0, 16021, metav1.ConditionFalse, v1alpha1.ReasonCancelled, "Rollcall is paused by ann: new switches.")},
		}, true},
		{"not-counted", []timedStatus{
			{0, newStatus(0, 0, metav1.ConditionTrue, v1alpha1.ReasonMoving, "Clients are being moved.")},
			{10 * time.Second, newStatus(0, 0, metav1.ConditionFalse, v1alpha1.ReasonNotCounted, "The server gets no new connections. How many it still has is unknown."+undrain)},
		}, true},
		{"nobody-takes-it-up", []timedStatus{{0, waiting}, {9 * time.Second, waiting}, {11 * time.Second, waiting}, {20 * time.Second, waiting}}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var b bytes.Buffer
			now := plugintest.Now
			v := ProgressPrinter{
				Stdout: &b, Stderr: &b, Now: func() time.Time { return now }, NoProgressHintDelay: 10 * time.Second, SystemNamespace: "rollcall-system",
				startedAt: now, lastRowChangeAt: now,
			}
			var failed error
			for _, s := range tt.steps {
				now = plugintest.Now.Add(s.elapsed)
				fo := plugintest.NewFailover("server-2-x7k4q", v1alpha1.FailoverDrain, plugintest.Now, s.status)
				done, err := v.printProgress(&fo)
				if last := !cluster.IsFailoverInProgress(&fo); done != last {
					t.Errorf("done %v after %v", done, s.elapsed)
				}
				failed = err
			}
			if tt.fails != errors.As(failed, new(output.Failure)) {
				t.Errorf("ended with %v", failed)
			}
			if failed != nil {
				b.WriteString("error: " + failed.Error() + "\n")
			}
			plugintest.CheckGolden(t, "drain-"+tt.name, b.String())
		})
	}
}
