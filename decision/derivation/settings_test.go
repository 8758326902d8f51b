package derivation

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	var v T
	if err := yaml.UnmarshalStrict([]byte(text), &v); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return &v
}

func toJSON(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

// settingsFor returns the settings for servers, the spec of a Service, and pods, all in YAML.
func settingsFor(t *testing.T, servers, service string, pods ...string) *v1alpha1.ServiceSettings {
	t.Helper()
	var specs []*podSpec
	for _, pod := range pods {
		specs = append(specs, specOf(parse[corev1.Pod](t, pod)))
	}
	return settingsOf(parse[v1alpha1.ServersSpec](t, servers), &corev1.Service{Spec: *parse[corev1.ServiceSpec](t, service)}, specs)
}

func podWith(containers string) string { return `spec: {containers: [` + containers + `]}` }

func probed(probe string) string {
	return podWith(`{ports: [{name: web, containerPort: 8080}, {name: health, containerPort: 8081}], readinessProbe: {` + probe + `}}`)
}

func get(fields string) string { return probed(`httpGet: {port: web, ` + fields + `}`) }

func istio(original string) string {
	return podWith(`{readinessProbe: {httpGet: {port: 15020, path: /app-health/web/readyz}}},
		{name: istio-proxy, env: [{name: ISTIO_KUBE_APP_PROBERS, value: '{"/app-health/web/readyz": ` + original + `}'}]}`)
}

const webService = `{selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}`

func TestProbeComesFromTheReadinessProbe(t *testing.T) {
	http := func(fields string) string {
		return `{interval: 5s, http: {codes: [200-399, "503"], ` + fields + `}}`
	}
	const sidecar = `{ports: [{containerPort: 9100}], readinessProbe: {httpGet: {port: 9100, path: /sidecar}}}`
	for _, tt := range []struct {
		name          string
		pods          []string
		want, timeout string
	}{
		{"a path", []string{get(`path: "/ready?deep=1"`)}, http(`path: "/ready?deep=1"`), ""},
		{"no path", []string{get(``)}, http(`path: /`), ""},
		{"a path without a slash", []string{get(`path: ready`)}, http(`path: /ready`), ""},
		{"a path that needs escapes", []string{get(`path: "/a b/ü#part"`)}, http(`path: /a%20b/%C3%BC`), ""},
		{"a path that isn't a URL", []string{get(`path: /100%`)}, http(`path: /100%25`), ""},
		{"HTTPS", []string{get(`scheme: HTTPS`)}, http(`path: /, tls: {}`), ""},
		{"headers", []string{get(`httpHeaders: [{name: host, value: a.example}, {name: Connection, value: close}, {name: Accept, value: ""}, {name: X-A, value: b}]`)},
			http(`path: /, host: a.example, headers: [{name: X-A, value: b}]`), ""},
		{"another port, by name", []string{probed(`httpGet: {port: health}`)}, `{interval: 5s, port: 8081, http: {path: /, codes: [200-399, "503"]}}`, ""},
		{"gRPC", []string{probed(`grpc: {port: 8080, service: chat}`)}, `{interval: 5s, grpc: {service: chat}}`, ""},
		{"a short period", []string{probed(`grpc: {port: 8080}, periodSeconds: 1, timeoutSeconds: 2`)}, `{interval: 5s, grpc: {}}`, "2s"},
		{"a period and a timeout beyond the limits", []string{probed(`grpc: {port: 8080}, periodSeconds: 90, timeoutSeconds: 70`)}, `{interval: 1m, grpc: {}}`, "1m0s"},
		{"revisions that differ only in their times", []string{probed(`grpc: {port: 8080}, periodSeconds: 20, timeoutSeconds: 1`), probed(`grpc: {port: 8080}, periodSeconds: 10, timeoutSeconds: 4`)},
			`{interval: 20s, grpc: {}}`, "4s"},
		{"the container that declares the port", []string{podWith(sidecar + `, {ports: [{containerPort: 8080}], readinessProbe: {grpc: {port: 8080}}}`)}, `{interval: 5s, grpc: {}}`, ""},
		{"the container that probes the port", []string{podWith(sidecar + `, {readinessProbe: {grpc: {port: 8080}}}`)}, `{interval: 5s, grpc: {}}`, ""},
		{"a sidecar that serves the port", []string{`spec: {containers: [{}], initContainers: [{restartPolicy: Always, readinessProbe: {grpc: {port: 8080}}}]}`}, `{interval: 5s, grpc: {}}`, ""},
		{"Istio passes an httpGet on", []string{istio(`{"httpGet": {"port": 8080}}`)}, `{interval: 5s, port: 15020, http: {path: /app-health/web/readyz, codes: [200-399, "503"]}}`, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := settingsFor(t, `service: web`, webService, tt.pods...)
			if want := toJSON(parse[v1alpha1.ProbeSpec](t, tt.want)); toJSON(got.Probe) != want || got.Message != "" {
				t.Errorf("got %s and the message %q, want %s", toJSON(got.Probe), got.Message, want)
			}
			if tt.timeout != "" && got.Timeout.Duration.String() != tt.timeout {
				t.Errorf("got the timeout %v, want %s", got.Timeout.Duration, tt.timeout)
			}
		})
	}
}

func TestKernelReplacesAProbeThatAgentsCannotSend(t *testing.T) {
	manyHeaders := ""
	for i := range maxHeaders + 1 {
		manyHeaders += fmt.Sprintf("{name: X-%d, value: secret},", i)
	}
	for _, tt := range []struct {
		name string
		pods []string
		want string
	}{
		{"no pods", nil, "has no pods"},
		{"no probe", []string{podWith(`{}`)}, "has no readiness probe"},
		{"only a sidecar has a probe", []string{podWith(`{}, {name: linkerd-proxy, readinessProbe: {httpGet: {port: 4191}}}`)}, "has no readiness probe"},
		{"a command", []string{probed(`exec: {command: [secret]}`)}, "runs a command"},
		{"tcpSocket", []string{probed(`tcpSocket: {port: web}`)}, "only opens a connection"},
		{"tcpSocket behind Istio", []string{istio(`{"tcpSocket": {"port": 8080}}`)}, "only opens a connection"},
		{"tcpSocket behind Kuma", []string{`metadata: {annotations: {kuma.io/sidecar-injected: "true"}}` + "\n" + get(`path: /tcp/8080`)}, "only opens a connection"},
		{"two containers and no hint", []string{podWith(`{readinessProbe: {grpc: {port: 1}}}, {}`)}, "isn't clear which container"},
		{"an unknown port name", []string{probed(`httpGet: {port: other}`)}, "names a port"},
		{"another host", []string{get(`host: 127.0.0.1`)}, "httpGet.host"},
		{"a long path", []string{get(`path: /` + strings.Repeat("a", maxPathLength))}, "path"},
		{"a space in the query", []string{get(`path: "/?secret a"`)}, "path"},
		{"a header twice", []string{get(`httpHeaders: [{name: A, value: secret}, {name: a, value: b}]`)}, "headers"},
		{"a header that isn't ASCII", []string{get(`httpHeaders: [{name: A, value: secretü}]`)}, "headers"},
		{"a host with a space", []string{get(`httpHeaders: [{name: Host, value: a b}]`)}, "headers"},
		{"too many headers", []string{get(`httpHeaders: [` + manyHeaders + `]`)}, "headers"},
		{"a long gRPC service", []string{probed(`grpc: {port: 1, service: ` + strings.Repeat("a", maxNameLength+1) + `}`)}, "too long"},
		{"a rollout changes the path", []string{get(`path: /a`), get(`path: /b`)}, "different readiness probes"},
		{"a rollout adds a probe", []string{podWith(`{}`), get(``)}, "different readiness probes"},
		{"a rollout removes the probe", []string{get(``), podWith(`{}`)}, "different readiness probes"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := settingsFor(t, `service: web`, webService, tt.pods...)
			if toJSON(got.Probe) != `{"kernel":{}}` || len(got.Selector) == 0 || got.Timeout.Duration != 0 {
				t.Errorf("got %s, want a selector and the kernel", toJSON(got))
			}
			if !strings.Contains(got.Message, tt.want) || !strings.Contains(got.Message, "That misses") || strings.Contains(got.Message, "secret") {
				t.Errorf("got the message %q, want %q, what the kernel misses, and no secret", got.Message, tt.want)
			}
		})
	}
}

func TestMainPortIsChosen(t *testing.T) {
	for _, tt := range []struct{ name, servers, ports, want string }{
		{"a named target", ``, `{port: 80, targetPort: web}`, "web"},
		{"no target", ``, `{port: 80}`, "80"},
		{"the first of several", ``, `{port: 1}, {port: 2}`, "1"},
		{"not UDP", ``, `{port: 1, protocol: UDP}, {port: 2}`, "2"},
		{"not metrics", ``, `{name: http-metrics, port: 1}, {name: promotions, port: 2}`, "2"},
		{"not a probed port for operators", ``, `{port: 1, targetPort: health}, {port: 2}`, "2"},
		{"the probed port", ``, `{port: 1}, {port: 8081}`, "8081"},
		{"not a port that the pods lack", ``, `{port: 1, targetPort: other}, {port: 2}`, "2"},
		{"metrics if there is nothing else", ``, `{name: metrics, port: 1}`, "1"},
		{"the user's port", `port: 7`, `{port: 1}`, "7"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := settingsFor(t, `{service: web, `+tt.servers+`}`, `{selector: {a: b}, ports: [`+tt.ports+`]}`, probed(`httpGet: {port: health}`))
			if got.Port.String() != tt.want {
				t.Errorf("got port %s, want %s", got.Port.String(), tt.want)
			}
		})
	}
}

func TestUnusableServiceGivesNoSelector(t *testing.T) {
	for want, got := range map[string]*v1alpha1.ServiceSettings{
		"There is no Service web": settingsOf(&v1alpha1.ServersSpec{Service: "web"}, nil, nil),
		"ExternalName":            settingsFor(t, `service: web`, `{type: ExternalName, selector: {a: b}, ports: [{port: 1}]}`),
		"has no selector":         settingsFor(t, `service: web`, `{ports: [{port: 1}]}`),
		"finds its pods":          settingsFor(t, `service: web`, `{selector: {rollcall.dev/accepting: "true"}, ports: [{port: 1}]}`),
		"no TCP port":             settingsFor(t, `service: web`, `{selector: {a: b}, ports: [{port: 1, protocol: UDP}]}`),
	} {
		if got.Selector != nil || !strings.Contains(got.Message, want) {
			t.Errorf("got %s, want no selector and %q", toJSON(got), want)
		}
	}
}

func TestPodsThatAreOutOfServiceStaySelected(t *testing.T) {
	got := settingsFor(t, `service: web`, `{selector: {app: web, rollcall.dev/accepting: "true"}, ports: [{port: 1}]}`)
	if toJSON(got.Selector) != `{"app":"web"}` {
		t.Errorf("got the selector %v", got.Selector)
	}
}

func TestUsersProbeNeedsNoReadinessProbe(t *testing.T) {
	if got := settingsFor(t, `{service: web, probe: {tcp: {preset: redis}}}`, webService, podWith(`{}`)); got.Message != "" || got.Selector == nil {
		t.Errorf("got %s, want a selector and no message", toJSON(got))
	}
}
