package routes

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
)

func TestAReceiverIsAPodThatTheServiceWouldChoose(t *testing.T) {
	internal := corev1.ServiceSpec{InternalTrafficPolicy: new(corev1.ServiceInternalTrafficPolicyLocal)}
	external := corev1.ServiceSpec{ExternalTrafficPolicy: corev1.ServiceExternalTrafficPolicyLocal}
	// An endpoint is its node, whose letter is the zone, and then its hints for a zone and a node. The first is the pod's.
	for name, c := range map[string]struct {
		spec            corev1.ServiceSpec
		endpoints, want string
	}{
		"any pod":                                 {endpoints: "a1 a1 b1", want: "12"},
		"internalTrafficPolicy":                   {internal, "a1 a1 a2", "1"},
		"externalTrafficPolicy":                   {external, "a1 a2 a1", "2"},
		"no other pod on the node":                {internal, "a1 a2 b1", ""},
		"the same zone":                           {endpoints: "a1 a2/a b1/b", want: "1"},
		"the zone that the pod has served":        {endpoints: "a1/b a2/a b1/b", want: "2"},
		"any zone if the pod was the zone's last": {endpoints: "a1/a b1/b c1/c", want: "12"},
		"any zone if a hint is missing":           {endpoints: "a1/a a2/a b1", want: "12"},
		"the same node":                           {endpoints: "a1 a1/a/a1 a2/a/a2", want: "1"},
		"the zone if the pod was the node's last": {endpoints: "a1 b1/b/b1 a2/a/a2", want: "2"},
	} {
		slice := discoveryv1.EndpointSlice{Ports: []discoveryv1.EndpointPort{{Port: new(int32(80))}}}
		for i, text := range strings.Fields(c.endpoints) {
			parts, hints := strings.Split(text, "/"), &discoveryv1.EndpointHints{}
			if len(parts) > 1 {
				hints.ForZones = []discoveryv1.ForZone{{Name: parts[1]}}
			}
			if len(parts) > 2 {
				hints.ForNodes = []discoveryv1.ForNode{{Name: parts[2]}}
			}
			slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{fmt.Sprint("10.0.0.", i)}, NodeName: &parts[0], Zone: new(text[:1]), Hints: hints})
		}
		c.spec.Ports = []corev1.ServicePort{{Port: 80}}
		s := Service{Service: &corev1.Service{Spec: c.spec}, Slices: []discoveryv1.EndpointSlice{slice}}
		pod := &corev1.Pod{Spec: corev1.PodSpec{NodeName: "a1"}, Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: "10.0.0.0"}}}}
		var got strings.Builder
		for _, r := range slices.SortedFunc(maps.Values(s.Routes(pod)[0].chosenPeers()), netip.AddrPort.Compare) {
			fmt.Fprint(&got, r.Addr().As4()[3])
		}
		if got.String() != c.want {
			t.Errorf("%s: the receivers are %q, want %q", name, &got, c.want)
		}
	}
}
