package routes

import (
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/severer/origin"
)

func TestWhoseClientAConnectionIs(t *testing.T) {
	var all []Route
	add := func(name string, spec corev1.ServiceSpec, port corev1.ServicePort, loadBalancer string) {
		spec.Ports = []corev1.ServicePort{port}
		s := &corev1.Service{Name: name, Spec: spec}
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: loadBalancer}}
		all = append(all, Service{Service: s}.Routes(&corev1.Pod{})...)
	}
	toPod := intstr.FromInt32(int32(podAddress.Port()))
	add("web", corev1.ServiceSpec{ClusterIPs: []string{"10.96.0.1", "fd00::1"}}, corev1.ServicePort{Port: 8000, TargetPort: toPod}, "")
	add("public", corev1.ServiceSpec{ClusterIP: "10.96.0.2", ExternalIPs: []string{"192.0.2.1"}}, corev1.ServicePort{Port: 80, NodePort: 30080}, "192.0.2.2")
	add("headless", corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone}, corev1.ServicePort{Port: 80}, "")
	add("metrics", corev1.ServiceSpec{ClusterIP: "10.96.0.3"}, corev1.ServicePort{Port: 9090}, "")

	through := func(address string) origin.Origin {
		return origin.Origin{Destination: netip.MustParseAddrPort(address)}
	}
	from := func(caller origin.Caller) origin.Origin {
		return origin.Origin{Destination: podAddress, Caller: caller}
	}
	routed, anyPod := Callers{RoutedServices: []string{"web", "metrics"}}, Callers{AreInterchangeable: true}
	stateful := Callers{RoutedServices: routed.RoutedServices, HasIdentity: true}
	for name, c := range map[string]struct {
		callers Callers
		origin  origin.Origin
		speech  Speech
		want    string
	}{
		"a cluster IP":                            {origin: through("10.96.0.1:8000"), want: "web"},
		"the second cluster IP":                   {origin: through("[fd00::1]:8000"), want: "web"},
		"a node port":                             {origin: through("10.77.0.12:30080"), want: "public"},
		"an external IP":                          {origin: through("192.0.2.1:80"), want: "public"},
		"a load balancer's address":               {origin: through("192.0.2.2:80"), want: "public"},
		"a host port":                             {origin: through("10.77.0.12:80")},
		"a Service that doesn't select the pod":   {anyPod, through("10.96.0.9:80"), OwnRequests, ""},
		"a Service of a pod with an identity":     {Callers{HasIdentity: true}, through("10.96.0.1:8000"), Opaque, "web"},
		"the pod's address":                       {routed, from(origin.Workload), OwnRequests, ""},
		"a proxy in front of shards":              {routed, from(origin.Workload), ForwardedRequests, ""},
		"a Prometheus":                            {routed, from(origin.PossibleGateway), Monitoring, ""},
		"an operator":                             {routed, from(origin.PossibleGateway), OwnRequests, ""},
		"a gateway":                               {routed, from(origin.PossibleGateway), ForwardedRequests, "web"},
		"a gateway with TLS":                      {routed, from(origin.PossibleGateway), Opaque, "web"},
		"a gateway in front of a StatefulSet":     {stateful, from(origin.PossibleGateway), ForwardedRequests, "web"},
		"a StatefulSet's operator with TLS":       {stateful, from(origin.PossibleGateway), Opaque, ""},
		"a gateway whose routes aren't known":     {origin: from(origin.PossibleGateway), speech: ForwardedRequests},
		"a cloud's load balancer":                 {routed, from(origin.Outside), ForwardedRequests, "web"},
		"another caller from outside":             {routed, from(origin.Outside), Opaque, ""},
		"gRPC through a headless Service":         {origin: from(origin.Workload), speech: HTTP2, want: "headless"},
		"gRPC to a pod with an identity":          {Callers{HasIdentity: true}, from(origin.Workload), HTTP2, ""},
		"a caller whose node hasn't answered":     {routed, origin.Origin{}, ForwardedRequests, ""},
		"any caller of interchangeable pods":      {anyPod, from(origin.Workload), OwnRequests, "web public headless"},
		"an unknown one of interchangeable pods":  {anyPod, origin.Origin{}, Opaque, "web public headless"},
		"a Service's one of interchangeable pods": {anyPod, through("10.96.0.1:8000"), Opaque, "web"},
	} {
		var got []string
		for _, r := range c.callers.RoutesOf(Conn{Local: podAddress, Origin: c.origin, Speech: c.speech}, all) {
			got = append(got, r.Service)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got the Services %q, want %q", name, got, c.want)
		}
	}
}
