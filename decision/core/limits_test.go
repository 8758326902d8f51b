package core_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// newClusterWithLimits returns a cluster with a Presence in mode Automatic that sets only the given fields.
func newClusterWithLimits(t *testing.T, pods int, limits v1alpha1.FailoverPolicy) *restartCluster {
	limits.Mode = v1alpha1.ModeAutomatic
	return newRestartCluster(t, restartSetup{pods: pods, change: func(p *v1alpha1.FailoverPolicy) { *p = limits }})
}

// wantLeaving checks the pods that a Failover moves clients from, and words of the condition Frozen.
func (w *restartCluster) wantLeaving(pods, words string) {
	w.t.Helper()
	var leaving []string
	for _, fo := range w.API.Failovers {
		if failover.IsMovingClients(fo) {
			leaving = append(leaving, fo.Spec.Server)
		}
	}
	slices.Sort(leaving)
	message := meta.FindStatusCondition(w.presence.Status.Conditions, v1alpha1.ConditionFrozen).Message
	if strings.Join(leaving, " ") != pods || !strings.Contains(message, words) {
		w.t.Fatalf("these pods leave: %v, and Frozen says %q\nwant %q and %q", leaving, message, pods, words)
	}
}

func TestHungPodsLeaveWhileHalfOfThePodsAnswer(t *testing.T) {
	const hung, slow, refused, ok = wire.ProbeHung, wire.ProbeSlow, wire.ProbeRefused, wire.ProbeOK
	twoOfSix := []wire.ProbeResult{hung, hung, ok, ok, ok, ok}
	for _, c := range []struct {
		name           string
		limits         v1alpha1.FailoverPolicy
		pods           []wire.ProbeResult
		leaving, words string
	}{
		{name: "two of six hang", pods: twoOfSix, leaving: "app-0 app-1"},
		{name: "half hang", pods: []wire.ProbeResult{hung, hung, hung, ok, ok, ok}, leaving: "app-0 app-1 app-2"},
		{name: "most hang", pods: []wire.ProbeResult{hung, hung, hung, hung, ok, ok}, words: "4 of 6 servers have failed"},
		{name: "slow pods have capacity", pods: []wire.ProbeResult{slow, slow, ok, ok, ok, ok}, words: "The limit is 1"},
		{name: "slow pods keep no hung one in service", pods: []wire.ProbeResult{slow, slow, hung, ok}, leaving: "app-2", words: "still leave"},
		{name: "a firewall may reject only the agents", pods: []wire.ProbeResult{refused, refused, ok, ok, ok, ok}, words: "The limit is 1"},
		{name: "a stored maxFailed holds", limits: v1alpha1.FailoverPolicy{MaxFailed: intstr.FromString("15%")}, pods: twoOfSix, words: verdict.LiftLimitsAdvice},
		{name: "a stored minHealthy holds", limits: v1alpha1.FailoverPolicy{MinHealthy: intstr.FromInt32(5)}, pods: twoOfSix, words: verdict.LiftLimitsAdvice},
		{
			name: "a stored maxServers holds", limits: v1alpha1.FailoverPolicy{MaxServers: intstr.FromString("10%")},
			pods: twoOfSix, leaving: "app-0", words: verdict.LiftLimitsAdvice,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newClusterWithLimits(t, len(c.pods), c.limits)
			for i, result := range c.pods {
				w.report(w.running[i], result)
			}
			w.runFor(5 * time.Second)
			w.wantLeaving(c.leaving, c.words)
			frozen := problem.OfCondition(&w.presence.Status, meta.FindStatusCondition(w.presence.Status.Conditions, v1alpha1.ConditionFrozen))
			if strings.Contains(frozen.Cause, verdict.LiftLimitsAdvice) {
				t.Errorf("got %+v, want the advice in the fix alone", frozen)
			}
		})
	}
}

func TestStatusSaysHowToLiftALimitSoonAfterSlowPodsHang(t *testing.T) {
	w := newClusterWithLimits(t, 6, v1alpha1.FailoverPolicy{MaxFailed: intstr.FromString("15%")})
	for _, p := range w.running[:2] {
		w.report(p, wire.ProbeSlow)
	}
	w.runFor(5 * time.Second)
	w.wantLeaving("", "The limit is 1")
	for _, p := range w.running[:2] {
		w.report(p, wire.ProbeHung)
	}
	w.runFor(2 * time.Second)
	w.wantLeaving("", verdict.LiftLimitsAdvice)
	stopped := problem.OfReason(&w.presence.Status, v1alpha1.ReasonTooManyLost)
	if !strings.HasPrefix(stopped.Fix, verdict.LiftLimitsAdvice) || strings.Contains(stopped.Cause, verdict.LiftLimitsAdvice) {
		t.Errorf("got %+v, want the advice in the fix alone", stopped)
	}
}

func TestHungProcessesInHalfOfThePodsLoseTheirConnections(t *testing.T) {
	w := newSeveringCluster(t, 4, v1alpha1.ModeAutomatic)
	for _, p := range w.running[:2] {
		w.reportKernel(p, wire.Observation{Stuck: hungWorker})
	}
	w.runFor(3 * time.Second)
	w.wantLeaving("app-0 app-1", "")
}

func TestAPodStaysInAServiceWithSessionAffinityUntilItsDeadline(t *testing.T) {
	for result, stays := range map[wire.ProbeResult]time.Duration{
		wire.ProbeHung:    30*time.Second - wire.MinHangTimeout,
		wire.ProbeSlow:    30 * time.Second,
		wire.ProbeRefused: 0, // the sessions have ended with the process
	} {
		t.Run(string(result), func(t *testing.T) {
			w := newClusterWithLimits(t, 3, v1alpha1.FailoverPolicy{})
			w.apply(core.ObjectUpdate{Service: &corev1.Service{ObjectMeta: shopObject("app"), Spec: corev1.ServiceSpec{
				ClusterIP: "10.96.0.1", Selector: map[string]string{"app": "app"}, Ports: []corev1.ServicePort{{Port: 8080}},
				SessionAffinity: corev1.ServiceAffinityClientIP,
			}}})
			w.report(w.running[0], result)
			if stays > 0 {
				w.runFor(stays)
				w.wantLeaving("", "session affinity")
			}
			w.runFor(2 * time.Second)
			w.wantLeaving("app-0", "")
		})
	}
}
