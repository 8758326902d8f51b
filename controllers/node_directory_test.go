package controllers

import (
	"maps"
	"net/http/httptest"
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/internal/kube"
)

func TestEveryReplicaKnowsTheNodesOfAddresses(t *testing.T) {
	env := newTestEnv(t, 0)
	var asked []netip.Addr
	setStatus := func(pod *corev1.Pod, phase corev1.PodPhase) {
		pod.Status.Phase = phase
		if err := env.api.Status().Update(t.Context(), pod); err != nil {
			t.Fatal(err)
		}
	}
	createPod := func(node string, usesHostNetwork bool, addresses ...string) *corev1.Pod {
		pod := &corev1.Pod{
			Namespace: env.namespace, Name: "on-" + node,
			Spec: corev1.PodSpec{NodeName: node, HostNetwork: usesHostNetwork, Containers: []corev1.Container{{Name: "app", Image: "none"}}},
		}
		env.create(pod)
		for _, address := range addresses {
			pod.Status.PodIPs, asked = append(pod.Status.PodIPs, corev1.PodIP{IP: address}), append(asked, netip.MustParseAddr(address))
		}
		setStatus(pod, corev1.PodRunning)
		return pod
	}
	createPod("a", false, "10.77.0.1", "fd77::1")
	createPod("b", true, "10.77.0.2")
	createPod("c", false, "10.77.0.3")
	former := createPod("d", false, "10.77.0.3")
	want := map[netip.Addr]string{asked[0]: "a", asked[1]: "a"}
	var checks []func() bool
	for _, id := range []string{"one", "two"} {
		c, _ := env.startController(id)
		server := httptest.NewServer(c.NodeDirectory())
		defer server.Close()
		checks = append(checks, func() bool {
			got, err := kube.AskNodeDirectory(t.Context(), server.Client(), server.URL, "token", asked)
			return err == nil && maps.Equal(got, want)
		})
	}
	bothAnswer := func() bool { return checks[0]() && checks[1]() }
	env.eventually("the replicas know the addresses that one pod has for itself", bothAnswer)

	setStatus(former, corev1.PodSucceeded)
	want[netip.MustParseAddr("10.77.0.3")] = "c"
	env.eventually("a finished pod has no address", bothAnswer)
}
