package agent

import (
	"reflect"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func testNode(name, zone string, addresses ...corev1.NodeAddress) corev1.Node {
	return corev1.Node{
		Name: name, Labels: map[string]string{corev1.LabelTopologyZone: zone, "other": "label"},
		Status: corev1.NodeStatus{Addresses: addresses},
	}
}

func testPod(namespace, name, node, ip string, ports ...corev1.ContainerPort) corev1.Pod {
	return corev1.Pod{
		Namespace: namespace, Name: name,
		Spec:   corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "sidecar"}, {Name: "main", Ports: ports}}},
		Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIP: ip},
	}
}

func serverPresence(namespace, name string, port intstr.IntOrString) *v1alpha1.Presence {
	return &v1alpha1.Presence{
		Namespace: namespace, Name: name,
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Port: port, Overload: v1alpha1.OverloadSpec{
			AnswerTime: metav1.Duration{Duration: 300 * time.Millisecond},
			Window:     metav1.Duration{Duration: 2 * time.Second}, Observers: 5,
		}}},
	}
}

func buildSnapshot(nodes []corev1.Node, agents []corev1.Pod, groups []presenceWithPods) *clusterSnapshot {
	return &clusterSnapshot{nodesOf(nodes), peersOf(agents), sortTargets(targetsOf(groups))}
}

func TestSnapshotListsNodesAgentsAndPods(t *testing.T) {
	mqtt := corev1.ContainerPort{Name: "mqtt", ContainerPort: 1883}
	gossip := corev1.ContainerPort{Name: "gossip", ContainerPort: 7946}
	pending := testPod("rc", "agent-3", "n3", "10.1.0.3", gossip)
	pending.Status.Phase = corev1.PodPending
	failed := testPod("rc", "s-3", "n1", "10.2.0.3", mqtt)
	failed.Status.Phase = corev1.PodFailed

	young := serverPresence("im", "chat", intstr.FromInt32(9000))
	young.Spec.Servers.Overload = v1alpha1.OverloadSpec{}
	got := buildSnapshot(
		[]corev1.Node{
			testNode("n2", "z2", corev1.NodeAddress{Type: corev1.NodeHostName, Address: "n2"}, corev1.NodeAddress{Type: corev1.NodeExternalIP, Address: "1.2.3.4"}),
			testNode("n1", "z1", corev1.NodeAddress{Type: corev1.NodeExternalIP, Address: "4.3.2.1"}, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}),
			testNode("n3", ""),
		},
		[]corev1.Pod{
			testPod("rc", "agent-2", "n2", "10.1.0.2", gossip), testPod("rc", "agent-1", "n1", "fd00::1", gossip),
			pending, testPod("rc", "agent-4", "n4", "", gossip), testPod("rc", "agent-5", "n5", "10.1.0.5"),
		},
		[]presenceWithPods{
			{serverPresence("rc", "servers", intstr.FromString("mqtt")), []corev1.Pod{
				testPod("rc", "s-1", "n2", "10.2.0.1", mqtt), testPod("rc", "s-0", "n1", "10.2.0.0", mqtt),
				testPod("rc", "s-2", "", "10.2.0.2", corev1.ContainerPort{Name: "other", ContainerPort: 1}), failed,
			}},
			{serverPresence("rc", "again", intstr.FromString("mqtt")), []corev1.Pod{
				testPod("rc", "s-1", "n2", "10.2.0.1", mqtt), testPod("rc", "x-0", "n2", "10.2.0.9", mqtt),
			}},
			{young, []corev1.Pod{testPod("im", "chat-0", "n3", "10.2.0.7"), failed}},
		},
	)
	want := &clusterSnapshot{
		nodes:  []Node{{"n1", "z1", "10.0.0.1"}, {"n2", "z2", "1.2.3.4"}, {"n3", "", ""}},
		agents: []Peer{{Node: "n1", GossipAddress: "[fd00::1]:7946"}, {Node: "n2", GossipAddress: "10.1.0.2:7946"}},
		targets: []Target{
			{Pod: "im/chat-0", Address: "10.2.0.7:9000", Limits: probe.Limits{MaxAnswerTime: 500 * time.Millisecond, OverloadWindow: time.Second}, ObserverCount: 3, Node: "n3", Presence: "im/chat"},
			{Pod: "rc/s-0", Address: "10.2.0.0:1883", Limits: probe.Limits{MaxAnswerTime: 300 * time.Millisecond, OverloadWindow: 2 * time.Second}, ObserverCount: 5, Node: "n1", Presence: "rc/servers"},
			{Pod: "rc/s-1", Address: "10.2.0.1:1883", Limits: probe.Limits{MaxAnswerTime: 300 * time.Millisecond, OverloadWindow: 2 * time.Second}, ObserverCount: 5, Node: "n2", Presence: "rc/servers"},
		},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("\n got %+v\nwant %+v", got, want)
	}
}

func TestSnapshotIsSameForStrippedObjects(t *testing.T) {
	node := testNode("n1", "z1", corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: "10.0.0.1"})
	pod := testPod("rc", "s-0", "n1", "10.2.0.0", corev1.ContainerPort{Name: "mqtt", ContainerPort: 1883})
	sidecar := testPod("rc", "s-1", "n1", "10.2.0.1")
	sidecar.Spec.InitContainers = []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "mqtt", ContainerPort: 1884}}}}
	groups := func(pods ...corev1.Pod) []presenceWithPods {
		return []presenceWithPods{{serverPresence("rc", "servers", intstr.FromString("mqtt")), pods}}
	}
	want := buildSnapshot([]corev1.Node{node}, nil, groups(pod, sidecar))
	if len(want.targets) != 2 {
		t.Fatalf("servers %v", want.targets)
	}
	strip := func(p *corev1.Pod) corev1.Pod {
		o, err := pods.StripUnusedFields(p)
		if err != nil {
			t.Fatal(err)
		}
		return *o.(*corev1.Pod)
	}
	n, err := stripNode(&node)
	if err != nil {
		t.Fatal(err)
	}
	got := buildSnapshot([]corev1.Node{*n.(*corev1.Node)}, nil, groups(strip(&pod), strip(&sidecar)))
	if !reflect.DeepEqual(got, want) {
		t.Errorf("\n got %+v\nwant %+v", got, want)
	}
}

func TestHealthCheckUsesItsOwnPort(t *testing.T) {
	pod := testPod("im", "web-0", "n1", "10.2.0.1", corev1.ContainerPort{Name: "health", ContainerPort: 8081})
	for name, c := range map[string]struct {
		port                    *intstr.IntOrString
		wantAddress, wantAdvice string
	}{
		"without probe.port, it uses servers.port": {nil, "10.2.0.1:8080", "check servers.port"},
		"a port by number":                         {new(intstr.FromInt32(9000)), "10.2.0.1:9000", "check servers.probe.port"},
		"a port by name":                           {new(intstr.FromString("health")), "10.2.0.1:8081", "check servers.probe.port"},
		"a name that the pod lacks is reported":    {new(intstr.FromString("admin")), "10.2.0.1:8080", "no container of the pod has a port called admin: correct servers.probe.port"},
	} {
		p := serverPresence("im", "web", intstr.FromInt32(8080))
		p.Spec.Servers.Probe = v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}, Progress: &v1alpha1.ProgressProbe{Preset: "vllm"}, Port: c.port}
		entry, _ := pods.ProbeTargetOf(&pod, p.Name)
		target, ok := targetForPod(p, &entry)
		if !ok || target.Address != c.wantAddress || target.MetricsAddress != "10.2.0.1:8080" {
			t.Errorf("%s: got %+v, want the health check at %s, and the metrics at servers.port", name, target, c.wantAddress)
		}
		refusal := wire.Observation{Result: wire.ProbeMisconfigured, Detail: "check servers.port"}
		if invalid, ok := probeProtocolFor(target.Target, nil).(prober.MisconfiguredProbe); ok {
			refusal.Detail = invalid.Reason
		}
		if got := withProbePortAdvice(target.Target, refusal).Detail; got != c.wantAdvice {
			t.Errorf("%s: the advice is %q, want %q", name, got, c.wantAdvice)
		}
	}
}
