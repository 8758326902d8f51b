package e2e

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"text/template"
	"time"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// workload is a Deployment, and the Service that routes to its pods.
type workload struct {
	Namespace, Name string
	// Pods is the number of pods. The default is 3.
	Pods     int
	Protocol service.Protocol
	// Program is a shell command that the pods run on their node's file system, instead of the test's own server.
	Program string
	// Node is the name of the node for all pods. If it is empty, they spread over all nodes.
	Node string
	// Accepting is true if the pods have the label rollcall.dev/accepting and the Service selects it. Without
	// Accepting and Gated, Rollcall takes pods out of service in their EndpointSlices.
	Accepting bool
	// Port is the name of the port. The default is app.
	Port string
	// SecondPort is another port of the pods and their Service. HealthPort, named health, is a port of the pods only.
	SecondPort, HealthPort int
	// WithoutService is true for workers, which have no clients.
	WithoutService bool
	// NetAdmin is true if Program may change the packet filter of its pod.
	NetAdmin bool
	// Gated is true if the pods have Rollcall's readiness gate.
	Gated bool
	// DependencyAddress is the address of a service that must answer before the pods can.
	DependencyAddress string
	// CPU is the CPU limit of a pod, such as "200m". If it is empty, there is no limit.
	CPU string
	// Memory is the memory limit of a pod, such as "96Mi". It applies only without CPU.
	Memory string
	// Probes is a line of YAML with the probes of the container.
	Probes string
	// RequestInterval is the time between two requests of a client. The default is 1 s.
	RequestInterval time.Duration
}

// fastReadinessProbe is a readiness probe with a shorter period than the default.
const fastReadinessProbe = "readinessProbe: {tcpSocket: {port: app}, periodSeconds: 2}"

// listeningStartupProbe is a probe that makes a pod ready when its program listens, and does nothing after that.
const listeningStartupProbe = "startupProbe: {tcpSocket: {port: app}, periodSeconds: 1, failureThreshold: 300}"

var workloadTemplate = template.Must(template.New("workload").Parse(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{.Name}}, namespace: {{.Namespace}}}
spec:
  replicas: {{.Replicas}}
  selector: {matchLabels: {app: {{.Name}}}}
  template:
    metadata: {labels: {app: {{.Name}}{{if .Accepting}}, rollcall.dev/accepting: "true"{{end}}}}
    spec:
      terminationGracePeriodSeconds: 1
      {{- if .Gated}}
      readinessGates: [{conditionType: rollcall.dev/accepting}]
      {{- end}}
      {{- if .Node}}
      nodeSelector: {kubernetes.io/hostname: {{.Node}}}
      {{- else}}
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: {{.Name}}}}, matchLabelKeys: [pod-template-hash]}
      {{- end}}
      {{- if .Program}}
      volumes: [{name: host, hostPath: {path: /}}]
      {{- end}}
      containers:
        - name: server
          imagePullPolicy: IfNotPresent
          {{- if .Program}}
          image: busybox:stable
          command: [chroot, /host, /bin/sh, -c, {{printf "%q" .Program}}]
          volumeMounts: [{name: host, mountPath: /host}]
          {{- else}}
          image: {{.Image}}
          args: [serve, -speech, {{.Protocol}}{{with .DependencyAddress}}, -needs, "{{.}}"{{end}}]
          {{- end}}
          ports: [{name: {{or .Port "app"}}, containerPort: 8080}{{with .SecondPort}}, {containerPort: {{.}}}{{end}}{{with .HealthPort}}, {name: health, containerPort: {{.}}}{{end}}]
          {{- if .NetAdmin}}
          securityContext: {capabilities: {add: [NET_ADMIN]}}
          {{- end}}
          {{- with .CPU}}
          resources: {limits: {cpu: {{.}}}}
          {{- else with .Memory}}
          resources: {limits: {memory: {{.}}}}
          {{- end}}
          {{.Probes}}
{{- if not .WithoutService}}
---
apiVersion: v1
kind: Service
metadata: {name: {{.Name}}, namespace: {{.Namespace}}}
spec:
  selector: {app: {{.Name}}{{if .Accepting}}, rollcall.dev/accepting: "true"{{end}}}
  ports: [{name: app, port: 8080, targetPort: {{or .Port "app"}}}{{with .SecondPort}}, {name: second, port: {{.}}}{{end}}]
{{- end}}
`))

// Replicas returns the number of pods.
func (wl workload) Replicas() int { return cmp.Or(wl.Pods, 3) }

func (wl workload) manifest(image string) (string, error) {
	var b bytes.Buffer
	err := workloadTemplate.Execute(&b, struct {
		workload
		Image string
	}{wl, image})
	return b.String(), err
}

var servicePresenceTemplate = template.Must(template.New("presence").Parse(`
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata: {name: {{.Name}}, namespace: {{.Namespace}}}
spec:
  servers:
    selector: {matchLabels: {app: {{.Name}}}}
    port: app
    probe: {{if eq .Protocol "grpc"}}{grpc: {}}{{else}}{http: {path: /healthz}}{{end}}
    failover: {mode: Automatic, clientsPerSecond: 100, sever: {after: {{.SeverAfter}}}{{if .Gated}}, divert: ReadinessGate{{end}}}
`))

// fixedSeverAfter is the default of sever.after. The tests set it, because they repair hangs after some seconds.
// Rollcall would learn from that to wait longer.
const fixedSeverAfter = 4 * time.Second

// presenceManifest returns the Presence for the workload, with typical settings.
func (wl workload) presenceManifest() (string, error) {
	var b bytes.Buffer
	err := servicePresenceTemplate.Execute(&b, struct {
		workload
		SeverAfter time.Duration
	}{wl, fixedSeverAfter})
	return b.String(), err
}

// clientsPodManifest returns the manifest of a pod with count clients. units is the work that the server does for
// each answer. 0 is the default.
func (s *testService) clientsPodManifest(name string, count, units int) string {
	return s.podManifest(name, "use", "-speech", string(s.Protocol), "-address", s.Name+":8080", "-count", fmt.Sprint(count), "-units", fmt.Sprint(units),
		"-every", cmp.Or(s.RequestInterval, time.Second).String())
}

// podManifest returns the manifest of a pod on the clients' node. args are for the program of test/e2e/service/cmd.
func (s *testService) podManifest(name string, args ...string) string {
	list, _ := json.Marshal(args) // Strings always marshal.
	return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %s, namespace: %s}
spec:
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  nodeSelector: {kubernetes.io/hostname: %s}
  tolerations: [{operator: Exists}]
  containers:
    - name: clients
      image: %s
      imagePullPolicy: IfNotPresent
      args: %s
`, name, s.Namespace, s.clientNodeName, *serviceImage, list)
}
