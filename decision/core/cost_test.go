package core

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// newCoreWithPresences returns the Core of a leader with the given number of Presences in one namespace.
// Each Presence has its own Service and three pods. All pods answer three agents in time.
func newCoreWithPresences(presences int) *Core {
	const pods, nodes = 3, 3
	installation := v1alpha1.Installation{Namespace: "rollcall-system"}
	c := New(Config{Installation: installation}, benchStart)
	apply := func(inputs ...Input) {
		for _, in := range inputs {
			c.Apply(benchStart, in)
		}
	}
	observations := map[record.ObservationKey]record.Observation{}
	sessions := map[record.SessionKey]record.Session{}
	for n := range nodes {
		node := fmt.Sprintf("node-%d", n)
		apply(ObjectUpdate{Node: &corev1.Node{Name: node, Labels: map[string]string{corev1.LabelTopologyZone: node}}})
		for session := range 2 {
			sessions[record.SessionKey{Namespace: installation.Namespace, Presence: "nodes", Client: fmt.Sprintf("%s:%d", node, session)}] = record.Session{Server: "rollcall-system/server-0"}
		}
	}
	for i := range presences {
		app := fmt.Sprintf("shop-%d", i)
		apply(ObjectUpdate{Presence: &v1alpha1.Presence{
			Namespace: "shops", Name: app, UID: types.UID(app),
			Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
				Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app.kubernetes.io/name": app, "app.kubernetes.io/part-of": "shop"}},
				Port:     intstr.FromString("web"), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
				Overload: v1alpha1.OverloadSpec{Observers: 3},
				Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic},
			}},
		}}, ObjectUpdate{Service: &corev1.Service{
			Namespace: "shops", Name: app,
			Spec: corev1.ServiceSpec{
				ClusterIP: "10.96.0.7", Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromString("web")}},
				Selector: map[string]string{"app.kubernetes.io/name": app, "app.kubernetes.io/part-of": "shop", v1alpha1.AcceptingLabel: "true"},
			},
		}})
		for n := range pods {
			p := &corev1.Pod{
				Namespace: "shops", Name: fmt.Sprintf("%s-%d", app, n), UID: types.UID(fmt.Sprintf("%s-%d", app, n)), Labels: map[string]string{
					"app.kubernetes.io/name": app, "app.kubernetes.io/part-of": "shop", "app.kubernetes.io/instance": app,
					"pod-template-hash": "6d4cf56db6", v1alpha1.AcceptingLabel: "true",
				},
				Spec: corev1.PodSpec{
					NodeName:   fmt.Sprintf("node-%d", n%nodes),
					Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: 8080}}}},
				},
				Status: corev1.PodStatus{
					Phase: corev1.PodRunning, PodIP: "10.0.0.1",
					Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
				},
			}
			apply(ObjectUpdate{Pod: p})
			for o := range nodes {
				observer := fmt.Sprintf("node-%d", o)
				observations[record.ObservationKey{Pod: "shops/" + p.Name, Observer: observer}] = record.Observation{
					Result: wire.ProbeOK, PodHasAnswered: true, AnswerTimeMicros: 900, Node: observer, Zone: observer, ObserverBootTime: 1, Seq: 1,
				}
			}
		}
	}
	apply(
		ServerUpdate{Reset: true},
		ObservationUpdate{Reset: true, Put: observations},
		SuspicionUpdate{Reset: true},
		AgentSessionUpdate{Reset: true, Put: sessions},
		DirectiveUpdate{Reset: true},
		FailoverPauseUpdate{Reset: true},
		FallbackAssignmentUpdate{Reset: true},
		PendingFailbackUpdate{Reset: true},
		FlapPenaltyUpdate{Reset: true},
	)
	return c
}

// benchStart is when the benchmarks begin.
var benchStart = time.Unix(1_800_000_000, 0)

// decideAndCheck makes one decision, in which all pods are healthy.
func decideAndCheck(b *testing.B, c *Core, presences int) {
	r := c.Decide(benchStart, 0).JudgeResult
	if len(r.Groups) != presences {
		b.Fatalf("got %d Presences, want all", len(r.Groups))
	}
	last := r.Group("shops", fmt.Sprintf("shop-%d", presences-1))
	if state := r.PodState("shops/shop-0-2"); state != verdict.Alive || len(last.Pods) != 3 || len(last.Diversion.DivertableServices) != 1 {
		b.Fatalf("got a server that is %v, and a last Presence with %d pods and the Services %v; want Alive, 3 and 1", state, len(last.Pods), last.Diversion.DivertableServices)
	}
}

// BenchmarkInventory measures a decision after a change of a pod, a Service or a Presence.
func BenchmarkInventory(b *testing.B) {
	benchmarkDecisions(b, func(c *Core) { c.builder = newInventoryBuilder(c.cfg, c.objects) })
}

// BenchmarkJudgement measures a decision after any other change, such as a report of an observer.
func BenchmarkJudgement(b *testing.B) {
	benchmarkDecisions(b, func(*Core) {})
}

// benchmarkDecisions measures decisions with different numbers of Presences. It makes a change before each
// decision.
func benchmarkDecisions(b *testing.B, change func(*Core)) {
	for _, presences := range []int{1, 10, 100, 1000} {
		b.Run(fmt.Sprintf("presences=%d", presences), func(b *testing.B) {
			c := newCoreWithPresences(presences)
			decideAndCheck(b, c, presences)
			for b.Loop() {
				change(c)
				decideAndCheck(b, c, presences)
			}
		})
	}
}
