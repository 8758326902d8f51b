package chart

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Besides being valid, the examples must route to ports that the Service has.
func TestIngressAndGatewayExamplesAreValid(t *testing.T) {
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, releaseNamespace)
	c.installCRDs(t, gatewayCRDs)
	r := renderChart(t, "--set", "server.webSocket.enabled=true,server.http.enabled=true")
	service := decodeObject[corev1.Service](t, r.mustFind(t, "Service", "rollcall"))
	backend := regexp.MustCompile(`name: rollcall, port: (?:\{name: )?([a-z0-9-]+)`)
	for _, file := range []string{"ingress", "gateway"} {
		text, err := os.ReadFile("testdata/" + file + ".yaml")
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range parseManifests(t, string(text)) {
			if err := c.apply(t, o, metav1.DryRunAll); err != nil {
				t.Errorf("%s: %v", objectKey(o), err)
			}
		}
		backends := backend.FindAllStringSubmatch(string(text), -1)
		if len(backends) != 2 {
			t.Errorf("%s has the back ends %v", file, backends)
		}
		for _, b := range backends {
			if !slices.ContainsFunc(service.Spec.Ports, func(p corev1.ServicePort) bool { return p.Name == b[1] || fmt.Sprint(p.Port) == b[1] }) {
				t.Errorf("%s routes to port %s, but the Service has %v", file, b[1], service.Spec.Ports)
			}
		}
	}
	if names := flagValue(t, r.containerArgs(t, "CronJob", "rollcall-certificates"), "server-names"); !strings.Contains(names, "rollcall.rollcall-system.svc.cluster.local") {
		t.Errorf("the certificate is for %s, want the host in BackendTLSPolicy as well", names)
	}
}
