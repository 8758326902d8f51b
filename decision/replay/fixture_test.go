package replay

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	podCount          = 3   // pods of the Service shop/web
	connectionsPerPod = 100 // the connections of each pod
)

// recordHungService records a Service in the mode Advise. The second of its pods hangs for a while.
func recordHungService(t *testing.T, hangFor time.Duration) []byte {
	t.Helper()
	installation := v1alpha1.Installation{Namespace: "rollcall-system"}
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	var b bytes.Buffer
	to := core.NewRecorder(&b)
	if err := to.WriteHeader(now, core.New(core.Config{Installation: installation, HasEndpointSliceAdmission: true}, now).Snapshot()); err != nil {
		t.Fatal(err)
	}
	take := func(all ...core.Input) {
		for _, in := range all {
			if err := to.WriteInput(now, in); err != nil {
				t.Fatal(err)
			}
		}
	}
	labels := map[string]string{"app": "web"}
	slice := &discoveryv1.EndpointSlice{Namespace: "shop", Name: "web-abc", Labels: map[string]string{
		discoveryv1.LabelServiceName: "web", discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io",
	}}
	for n := range podCount {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{TargetRef: &corev1.ObjectReference{UID: types.UID(fmt.Sprint("web-", n))}})
	}
	take(core.EndpointSliceUpdate{Slice: slice})
	take(core.ObjectUpdate{Presence: &v1alpha1.Presence{
		Namespace: "shop", Name: "web", UID: "web",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}},
			Port:     intstr.FromInt32(8080), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
			Overload: v1alpha1.OverloadSpec{Observers: 3, Recovery: metav1.Duration{Duration: 5 * time.Second}},
			Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise, ClientsPerSecond: 500},
		}},
	}}, core.ObjectUpdate{Service: &corev1.Service{
		Namespace: "shop", Name: "web",
		Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.7", Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(8080)}}, Selector: labels},
	}})
	sessions := map[record.SessionKey]record.Session{}
	for n := range podCount + 2 {
		node, pod := fmt.Sprint("node-", n), fmt.Sprint("web-", n)
		take(core.ObjectUpdate{Node: &corev1.Node{Name: node, Labels: map[string]string{corev1.LabelTopologyZone: node}}})
		for _, client := range []string{node, wire.KernelObserverName(node)} {
			sessions[record.SessionKey{Namespace: installation.Namespace, Presence: evidence.NodesPresenceName, Client: client + ":0"}] = record.Session{Server: "rollcall-system/server-0", Incarnation: "1"}
		}
		if n < podCount {
			take(core.ObjectUpdate{Pod: &corev1.Pod{
				Namespace: "shop", Name: pod, UID: types.UID(pod), Labels: labels, Spec: corev1.PodSpec{NodeName: node},
				Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIP: "10.0.0.1", Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}},
			}})
		}
	}
	observe := func(first bool, second wire.ProbeResult) {
		put := map[record.ObservationKey]record.Observation{}
		for n := range podCount {
			pod, by := fmt.Sprint("shop/web-", n), wire.KernelObserverName(fmt.Sprint("node-", n))
			put[record.ObservationKey{Pod: pod, Observer: by}] = record.Observation{
				Result: wire.ProbeOK, Incarnation: fmt.Sprint("web-", n), Connections: new(connectionsPerPod), Node: by, ObserverBootTime: 1,
			}
			for o := range podCount + 2 {
				node, result := fmt.Sprint("node-", o), wire.ProbeOK
				if n == 1 {
					result = second
				}
				put[record.ObservationKey{Pod: pod, Observer: node}] = record.Observation{Result: result, PodHasAnswered: true, Node: node, Zone: node, ObserverBootTime: 1}
			}
		}
		take(core.ObservationUpdate{Reset: first, Put: put})
	}
	observe(true, wire.ProbeOK)
	take(
		core.ServerUpdate{Reset: true, Put: map[string]record.Server{"rollcall-system/server-0": {Incarnation: "1"}}},
		core.AgentSessionUpdate{Reset: true, Put: sessions},
		core.SuspicionUpdate{Reset: true},
		core.DirectiveUpdate{Reset: true},
		core.FailoverPauseUpdate{Reset: true},
		core.FallbackAssignmentUpdate{Reset: true},
		core.PendingFailbackUpdate{Reset: true},
		core.FlapPenaltyUpdate{Reset: true},
		core.LeadershipChange{Term: 1},
	)
	now = now.Add(20 * time.Second)
	observe(false, wire.ProbeHung)
	now = now.Add(hangFor)
	observe(false, wire.ProbeOK)
	now = now.Add(time.Minute)
	observe(false, wire.ProbeOK)
	return b.Bytes()
}
