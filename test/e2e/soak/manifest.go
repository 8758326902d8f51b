package main

import (
	"strings"
	"text/template"
)

// runScript is programs/soak/run, as the pods see it.
const runScript = "/programs/soak/run"

// The pods mount the programs of this machine over those of their image. Each StatefulSet has the two Services that
// its usual chart gives it.
var manifestTemplate = template.Must(template.New("").Parse(`
{{- define "pod"}}
      terminationGracePeriodSeconds: 30
      volumes:
        {{- range $name, $path := .Mounts}}
        - {name: {{$name}}, hostPath: {path: {{printf "%q" $path}}}}
        {{- end}}
      containers:
        - name: main
          image: busybox:stable
          imagePullPolicy: IfNotPresent
          env:
            - {name: NAMESPACE, value: {{.Namespace}}}
            - {name: REPLICAS, value: "{{.Replicas}}"}
            - {name: PATH, value: "/programs:/lab:/node:/usr/bin:/usr/sbin"}
          resources: {requests: {cpu: 100m}}
          volumeMounts:
            {{- range $name, $path := .Mounts}}
            - {name: {{$name}}, mountPath: /{{$name}}, readOnly: {{ne $name "data"}}}
            {{- end}}
{{- end}}
{{- define "ports"}}[{{range .Ports}}{name: port-{{.}}, port: {{.}}}, {{end}}]{{end}}
apiVersion: v1
kind: Service
metadata: {name: {{.Name}}}
spec: {selector: {app: {{.Name}}}, ports: {{template "ports" .}}}
---
apiVersion: v1
kind: Service
metadata: {name: {{.Name}}-peers}
spec: {selector: {app: {{.Name}}}, ports: {{template "ports" .}}, clusterIP: None, publishNotReadyAddresses: true}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{.Name}}}
spec:
  replicas: {{.Replicas}}
  serviceName: {{.Name}}-peers
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: {{.Name}}}}
  template:
    metadata: {labels: {app: {{.Name}}}}
    spec:
      enableServiceLinks: false
      {{- template "pod" .}}
          command: [{{.Run}}, {{.Name}}, serve]
          ports: [{{range .Ports}}{containerPort: {{.}}}, {{end}}]
          readinessProbe: { {{- .Readiness}}, periodSeconds: 5, timeoutSeconds: 5}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{.Name}}-load}
spec:
  replicas: 0
  selector: {matchLabels: {app: {{.Name}}-load}}
  template:
    metadata: {labels: {app: {{.Name}}-load}}
    spec:
      enableServiceLinks: false
      {{- template "pod" .}}
          command: [{{.Run}}, {{.Name}}, load_for_ever]
`))

// manifest returns the objects of a program.
func (p program) manifest(s side) (string, error) {
	var text strings.Builder
	err := manifestTemplate.Execute(&text, map[string]any{
		"Name": p.name, "Namespace": s.namespace, "Replicas": p.replicas, "Ports": p.ports, "Readiness": p.readiness, "Mounts": s.mounts, "Run": runScript,
	})
	return text.String(), err
}
