package cluster

import (
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

func TestDependenciesGetTheNamesThatUsersKnow(t *testing.T) {
	objects, selector := NewObjectCache(), map[string]string{"app": "postgres"}
	named := func(name string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: "shop", Name: name, Labels: selector}
	}
	pod := func(name, ip string, phase corev1.PodPhase, hostNetwork bool) *corev1.Pod {
		return &corev1.Pod{ObjectMeta: named(name), Spec: corev1.PodSpec{HostNetwork: hostNetwork}, Status: corev1.PodStatus{Phase: phase, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}}}}
	}
	ports := []corev1.ServicePort{{Port: 5432, TargetPort: intstr.FromInt32(15432)}}
	for _, o := range []metav1.Object{
		&corev1.Service{ObjectMeta: named("postgres"), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.9", ClusterIPs: []string{"10.96.0.9", "fd00::9"}, Selector: selector, Ports: ports}},
		&corev1.Service{ObjectMeta: named("postgres-headless"), Spec: corev1.ServiceSpec{ClusterIP: "None", Selector: selector, Ports: ports}},
		&corev1.Service{ObjectMeta: named("cache"), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.7", InternalTrafficPolicy: new(corev1.ServiceInternalTrafficPolicyLocal)}},
		pod("postgres-0", "10.0.0.5", corev1.PodRunning, false), pod("job", "10.0.0.6", corev1.PodSucceeded, false), pod("exporter", "192.0.2.1", corev1.PodRunning, true),
	} {
		slim, _ := StripUnusedFields(o)
		objects.Put(slim.(metav1.Object))
	}
	for _, c := range []struct {
		name, address string
		want          Dependency
	}{
		{"a cluster IP", "10.96.0.9:5432", Dependency{Name: "postgres.shop:5432"}},
		{"the second cluster IP", "[fd00::9]:5432", Dependency{Name: "postgres.shop:5432"}},
		{"a pod behind Services", "10.0.0.5:15432", Dependency{Name: "postgres.shop:5432"}},
		{"a port of no Service", "10.0.0.5:8008", Dependency{Name: "pod postgres-0.shop:8008"}},
		{"the address of a pod that has ended", "10.0.0.6:80", Dependency{Name: "10.0.0.6:80"}},
		{"a node", "192.0.2.1:80", Dependency{Name: "192.0.2.1:80"}},
		{"a Service that stays on the node", "10.96.0.7:6379", Dependency{Name: "cache.shop:6379", IsPerNode: true}},
		{"a link-local address with a zone", "[fe80::1%<b>]:53", Dependency{Name: "[fe80::1]:53", IsPerNode: true}},
	} {
		if got := objects.FindDependency(netip.MustParseAddrPort(c.address), "shop"); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
	if got := objects.FindDependency(netip.MustParseAddrPort("10.0.0.5:8008"), "blog"); strings.Contains(got.Name, "postgres-0") {
		t.Errorf("another namespace learns the name %q", got.Name)
	}
}
