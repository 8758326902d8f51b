package cluster

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

func TestTheProtocolComesFromCachedPodsServicesAndTheProbe(t *testing.T) {
	plain, secure := v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{TLS: &v1alpha1.ProbeTLS{}}}
	for _, c := range []struct {
		name    string
		port    int32
		ports   []corev1.ServicePort
		probe   v1alpha1.ProbeSpec
		sidecar string
		want    pods.Protocol
	}{
		{name: "nothing tells", port: 8080, ports: []corev1.ServicePort{{}}},
		{name: "the port's name", port: 8080, ports: []corev1.ServicePort{{Name: "https-api"}}, want: pods.TLS},
		{name: "the appProtocol beats the name", port: 8080, ports: []corev1.ServicePort{{Name: "https", AppProtocol: new("kubernetes.io/h2c")}}, want: pods.PlainHTTP},
		{name: "a database's number", port: 5432, ports: []corev1.ServicePort{{}}, want: pods.NotHTTP},
		{name: "a database's name", port: 7000, ports: []corev1.ServicePort{{Name: "tcp-redis"}}, want: pods.NotHTTP},
		{name: "a load balancer ends TLS", port: 8080, ports: []corev1.ServicePort{{Name: "https", Port: 443}, {Name: "http", Port: 80}}, want: pods.PlainHTTP},
		{name: "a plain probe beats the name", port: 8443, ports: []corev1.ServicePort{{Name: "https"}}, probe: plain, want: pods.PlainHTTP},
		{name: "a probe with TLS", port: 8080, ports: []corev1.ServicePort{{Name: "http"}}, probe: secure, want: pods.TLS},
		{name: "a probe of another port says nothing", port: 8443, ports: []corev1.ServicePort{{}}, probe: v1alpha1.ProbeSpec{HTTP: plain.HTTP, Port: new(intstr.FromInt32(81))}, want: pods.TLS},
		{name: "a mesh", port: 8080, ports: []corev1.ServicePort{{Name: "http"}}, probe: plain, sidecar: "linkerd-proxy", want: pods.Mesh},
	} {
		t.Run(c.name, func(t *testing.T) {
			web := map[string]string{"app": "web"}
			pod := &corev1.Pod{Labels: web, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "app"}, {Name: c.sidecar}}}}
			for i := range c.ports {
				c.ports[i].TargetPort = intstr.FromInt32(c.port)
			}
			service := &corev1.Service{Spec: corev1.ServiceSpec{Selector: web, Ports: append(c.ports, corev1.ServicePort{Name: "http-metrics", Port: 9090})}}
			got := trafficOf(&v1alpha1.ServersSpec{Port: intstr.FromInt32(c.port), Probe: c.probe}, []*corev1.Pod{slimPod(pod)}, []*corev1.Service{slimService(service)})
			if got != (Traffic{Protocol: c.want}) {
				t.Errorf("got %+v, want %q", got, c.want)
			}
		})
	}
}

func TestAHeadlessServiceKeepsEndingPodsOnlyOnItsPorts(t *testing.T) {
	db := map[string]string{"app": "db"}
	pod := &corev1.Pod{Labels: db, Spec: corev1.PodSpec{Hostname: "db-0", Subdomain: "db"}}
	for port, want := range map[int32]bool{8080: true, 7000: false} {
		s := &corev1.Service{Name: "db", Spec: corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Selector: db, Ports: []corev1.ServicePort{{Port: port}}}}
		if got := trafficOf(&v1alpha1.ServersSpec{Port: intstr.FromInt32(8080)}, []*corev1.Pod{pod}, []*corev1.Service{s}); got.KeepsEndingPods != want {
			t.Errorf("with the port %d: got %+v", port, got)
		}
		ignoring := &v1alpha1.ServersSpec{Service: "primary", Port: intstr.FromInt32(8080), FollowEndpoints: &v1alpha1.FollowEndpointsPolicy{IgnoreOtherServices: true}}
		if trafficOf(ignoring, []*corev1.Pod{pod}, []*corev1.Service{s}).KeepsEndingPods {
			t.Errorf("with the port %d, the Service counts in spite of ignoreOtherServices", port)
		}
	}
}

func TestTheCacheKeepsOnlyThatAPodHasAProbe(t *testing.T) {
	probe := &corev1.Probe{Exec: &corev1.ExecAction{Command: []string{"password"}}}
	for name, want := range map[string]bool{"app": true, "istio-proxy": false} {
		slim := slimPod(&corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: name, ReadinessProbe: probe}}}})
		if kept := slim.Spec.Containers[0].ReadinessProbe; PodOf(slim).HasReadinessProbe != want || kept != nil && kept.Exec != nil {
			t.Errorf("for the container %s, the cache keeps %v", name, kept)
		}
	}
}
