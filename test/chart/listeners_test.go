package chart

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// listenerSpec describes the listener that the Helm value server.<valuesKey>.enabled switches on.
type listenerSpec struct {
	valuesKey, listenFlag, portName string
	portNumber, nodePortBase        int32
	protocol                        corev1.Protocol
}

func optionalListeners(tls bool) []listenerSpec {
	if !tls {
		return []listenerSpec{
			{"webSocket", "websocket-listen", "websocket", 8083, 31890, corev1.ProtocolTCP},
			{"http", "beats-listen", "beats-http", 8081, 31900, corev1.ProtocolTCP},
		}
	}
	return []listenerSpec{
		{"webSocket", "websocket-tls-listen", "websocket", 8084, 31890, corev1.ProtocolTCP},
		{"http", "beats-tls-listen", "beats-http", 8443, 31900, corev1.ProtocolTCP},
		{"udp", "udp-listen", "beats", 8884, 31910, corev1.ProtocolUDP},
	}
}

// servicePort returns the port of a Service that routes to the listener, if there is one.
func (l listenerSpec) servicePort(t *testing.T, r renderedObjects, service string) (corev1.ServicePort, bool) {
	t.Helper()
	ports := decodeObject[corev1.Service](t, r.mustFind(t, "Service", service)).Spec.Ports
	i := slices.IndexFunc(ports, func(p corev1.ServicePort) bool {
		return p.Name == l.portName && p.Port == l.portNumber && (p.Protocol == l.protocol || p.Protocol == "" && l.protocol == corev1.ProtocolTCP)
	})
	if i < 0 {
		return corev1.ServicePort{}, false
	}
	return ports[i], true
}

func TestOneValueEnablesEachListener(t *testing.T) {
	t.Parallel()
	for _, tls := range []bool{true, false} {
		off := renderChart(t, "--set", fmt.Sprintf("server.tls.enabled=%v", tls))
		for _, l := range optionalListeners(tls) {
			if _, on := l.servicePort(t, off, "rollcall-server"); on || slices.ContainsFunc(off.containerArgs(t, "StatefulSet", "rollcall-server"), func(a string) bool { return strings.HasPrefix(a, "--"+l.listenFlag) }) {
				t.Errorf("%s, TLS %v: the listener is on by default", l.valuesKey, tls)
			}
			r := renderChart(t, "--set", fmt.Sprintf("server.tls.enabled=%v,server.%s.enabled=true", tls, l.valuesKey))
			if got, want := flagValue(t, r.containerArgs(t, "StatefulSet", "rollcall-server"), l.listenFlag), fmt.Sprintf(":%d", l.portNumber); got != want {
				t.Errorf("%s, TLS %v: the server listens on %s, want %s", l.valuesKey, tls, got, want)
			}
			if got, want := l.advertisedAddress(t, r), fmt.Sprintf("$(POD_NAME).rollcall-server.rollcall-system.svc.cluster.local:%d", l.portNumber); got != want {
				t.Errorf("%s, TLS %v: clients get the address %s, want %s", l.valuesKey, tls, got, want)
			}
			if _, ok := l.servicePort(t, r, "rollcall-server"); !ok {
				t.Errorf("%s, TLS %v: the headless Service doesn't have the port", l.valuesKey, tls)
			}
			// Clients must send datagrams to the server that has their session, not to any server.
			if _, ok := l.servicePort(t, r, "rollcall"); ok != (l.protocol == corev1.ProtocolTCP) {
				t.Errorf("%s, TLS %v: the Service for clients has the port: %v", l.valuesKey, tls, ok)
			}
		}
	}
}

// advertisedAddress returns the address that servers give to clients.
func (l listenerSpec) advertisedAddress(t *testing.T, r renderedObjects) string {
	t.Helper()
	prefix, _, _ := strings.Cut(l.listenFlag, "-")
	return flagValue(t, r.containerArgs(t, "StatefulSet", "rollcall-server"), prefix+"-advertise")
}

func TestPerPodServicesExposeAllListeners(t *testing.T) {
	t.Parallel()
	enableListeners := "server.webSocket.enabled=true,server.http.enabled=true,server.udp.enabled=true,"
	byNodePort := func(host string) func(listenerSpec) string {
		return func(l listenerSpec) string { return fmt.Sprintf("%s:%d$(POD_INDEX)", host, l.nodePortBase/10) }
	}
	for set, wantAddress := range map[string]func(listenerSpec) string{
		"server.perPod.type=NodePort": byNodePort("[$(HOST_IP)]"),
		"server.perPod.type=NodePort,server.perPod.host=$(NODE_NAME).example.com":    byNodePort("$(NODE_NAME).example.com"),
		"server.perPod.type=LoadBalancer,server.perPod.host=$(POD_NAME).example.com": func(l listenerSpec) string { return fmt.Sprintf("$(POD_NAME).example.com:%d", l.portNumber) },
	} {
		r := renderChart(t, "--set", enableListeners+set)
		for _, l := range optionalListeners(true) {
			port, ok := l.servicePort(t, r, "rollcall-server-2")
			if !ok || port.TargetPort.StrVal != l.portName || strings.Contains(set, "NodePort") && port.NodePort != l.nodePortBase+2 {
				t.Errorf("%s, %s: the third server's Service has %+v", l.valuesKey, set, port)
			}
			if got, want := l.advertisedAddress(t, r), wantAddress(l); got != want {
				t.Errorf("%s, %s: clients get the address %s, want %s", l.valuesKey, set, got, want)
			}
		}
	}
	// With an address from the user, the chart needs no node port.
	r := renderChart(t, "--set", enableListeners+"server.perPod.type=NodePort,server.webSocket.advertise=$(POD_IP):8084,server.http.advertise=$(POD_IP):8443,server.udp.advertise=$(POD_IP):8884")
	for _, l := range optionalListeners(true) {
		if port, ok := l.servicePort(t, r, "rollcall-server-2"); ok {
			t.Errorf("%s: a node port is used, though the address is set: %+v", l.valuesKey, port)
		}
		if got, want := l.advertisedAddress(t, r), fmt.Sprintf("[$(POD_IP)]:%d", l.portNumber); got != want {
			t.Errorf("%s: clients get the address %s, want %s, which can be IPv6", l.valuesKey, got, want)
		}
	}
}

func TestLoadBalancerServiceUsesProxyListeners(t *testing.T) {
	t.Parallel()
	for _, tls := range []bool{true, false} {
		r := renderChart(t, "--set", fmt.Sprintf("server.tls.enabled=%v,server.webSocket.enabled=true,server.http.enabled=true,server.balanced.enabled=true,server.balanced.trusted={10.1.0.0/24}", tls))
		args := r.containerArgs(t, "StatefulSet", "rollcall-server")
		for _, l := range optionalListeners(tls)[:2] {
			prefix, _, _ := strings.Cut(l.listenFlag, "-")
			port, ok := l.servicePort(t, r, "rollcall-balanced")
			if want := flagValue(t, args, "balanced-"+prefix+"-listen"); !ok || ":"+port.TargetPort.String() != want {
				t.Errorf("%s, TLS %v: the Service routes to %s, but the server listens on %s", l.valuesKey, tls, port.TargetPort.String(), want)
			}
		}
	}
}

func TestServersGetAllowedOrigins(t *testing.T) {
	t.Parallel()
	for set, want := range map[string]string{
		"server.webSocket.enabled=true": "",
		"server.http.enabled=true,server.allowedOrigins={https://a.example.com,https://b.example.com:8443}": "https://a.example.com,https://b.example.com:8443",
		"server.webSocket.enabled=true,server.allowedOrigins={*}":                                           "*",
	} {
		if got := flagValue(t, renderChart(t, "--set", set).containerArgs(t, "StatefulSet", "rollcall-server"), "allowed-origins"); got != want {
			t.Errorf("%s: %q", set, got)
		}
	}
}

func TestCustomCertificateIsUsedOnlyForClients(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set", "server.tls.secretName=mine,agent.sever.enabled=true")
	args := r.containerArgs(t, "StatefulSet", "rollcall-server")
	name := flagValue(t, args, "peer-tls-server-name")
	for part, kind := range map[string]string{"rollcall-agent": "DaemonSet", "rollcall-sever": "DaemonSet", "rollcall-controller": "Deployment"} {
		if got := flagValue(t, r.containerArgs(t, kind, part), "tls-server-name"); got != name {
			t.Errorf("%s connects to the name %s, but the server's certificate is for %s", part, got, name)
		}
	}
	// Certificates from earlier versions of the chart have the wildcard too.
	if names := strings.Split(flagValue(t, r.containerArgs(t, "CronJob", "rollcall-certificates"), "server-names"), ","); !slices.Contains(names, "*."+strings.SplitN(name, ".", 2)[1]) {
		t.Errorf("Rollcall's certificate is for %v, not for %s", names, name)
	}
	pod := podTemplate(t, r.mustFind(t, "StatefulSet", "rollcall-server")).Spec
	checkFileFromSecret(t, pod, flagValue(t, args, "tls-public-cert"), "mine")
	checkFileFromSecret(t, pod, flagValue(t, args, "tls-cert"), "rollcall-server-tls")
}

func TestBothProvidersCreateRSACertificate(t *testing.T) {
	t.Parallel()
	for _, provider := range []string{"job", "certManager"} {
		r := renderChart(t, "--set", "server.tls.rsa=true,certificates.provider="+provider, "--api-versions", "cert-manager.io/v1")
		checkFileFromSecret(t, podTemplate(t, r.mustFind(t, "StatefulSet", "rollcall-server")).Spec, flagValue(t, r.containerArgs(t, "StatefulSet", "rollcall-server"), "tls-rsa-cert"), "rollcall-server-rsa")
		if provider == "job" {
			if !slices.Contains(r.containerArgs(t, "CronJob", "rollcall-certificates"), "--rsa") {
				t.Error("the Job doesn't create the RSA certificate")
			}
			continue
		}
		for _, name := range []string{"rollcall-server-rsa", "rollcall-rsa-ca"} {
			if algorithm, _, _ := unstructured.NestedString(r.mustFind(t, "Certificate", name).Object, "spec", "privateKey", "algorithm"); algorithm != "RSA" {
				t.Errorf("Certificate %s has the algorithm %s", name, algorithm)
			}
		}
	}
}

// checkFileFromSecret checks that the pod's first container mounts the file from the Secret.
func checkFileFromSecret(t *testing.T, pod corev1.PodSpec, file, secret string) {
	t.Helper()
	for _, m := range pod.Containers[0].VolumeMounts {
		if !strings.HasPrefix(file, m.MountPath+"/") {
			continue
		}
		for _, v := range pod.Volumes {
			if v.Name == m.Name && v.Secret != nil && v.Secret.SecretName == secret {
				return
			}
		}
	}
	t.Errorf("%s isn't from the Secret %s", file, secret)
}

func TestServicesSupportDualStack(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--values", writeValuesFile(t, `
server:
  service: {ipFamilyPolicy: PreferDualStack, ipFamilies: [IPv6, IPv4]}
  balanced: {enabled: true, trusted: ["2001:db8::/64"]}
  perPod: {type: NodePort}
`))
	for _, name := range []string{"rollcall", "rollcall-balanced", "rollcall-server", "rollcall-server-0"} {
		s := decodeObject[corev1.Service](t, r.mustFind(t, "Service", name)).Spec
		if s.IPFamilyPolicy == nil || *s.IPFamilyPolicy != corev1.IPFamilyPolicyPreferDualStack || !slices.Equal(s.IPFamilies, []corev1.IPFamily{corev1.IPv6Protocol, corev1.IPv4Protocol}) {
			t.Errorf("Service %s has %v %v", name, s.IPFamilyPolicy, s.IPFamilies)
		}
	}
}
