package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// kubeProxyDelay is how long kube-proxy may take to follow an EndpointSlice.
const kubeProxyDelay = 2 * time.Second

// headlessService is the name of web's second Service, if it has one.
const headlessService = "web-pods"

// The Service comes first, so that the pods of later servers find its address in $NAME_SERVICE_HOST. Pods with a script
// change their root to the node's file system, where they find the programs of this machine.
var manifestTemplate = template.Must(template.New("").Parse(`
{{- if .HasService}}
apiVersion: v1
kind: Service
metadata: {name: {{.Name}}, labels: {{.ServiceLabels}}}
spec:
  type: {{.ServiceType}}
  {{- if .HasAffinity}}
  sessionAffinity: ClientIP
  {{- end}}
  selector: {{.Labels}}
  ports: [{name: app, port: 8080{{with .AppProtocol}}, appProtocol: {{.}}{{end}}}{{range .ServicePorts}}, {{.}}{{end}}]
---
{{- end}}
{{- if .HasHeadlessService}}
apiVersion: v1
kind: Service
metadata: {name: ` + headlessService + `}
spec: {clusterIP: None, selector: {{.Labels}}, ports: [{name: app, port: 8080}]}
---
{{- end}}
apiVersion: apps/v1
kind: {{.Kind}}
metadata: {name: {{.Name}}}
spec:
  {{- range .Workload}}
  {{.}}
  {{- end}}
  replicas: {{.Replicas}}
  selector: {matchLabels: {app: {{.Name}}}}
  template:
    metadata: {labels: {{.Labels}}}
    spec:
      terminationGracePeriodSeconds: {{or .GraceSeconds 1}}
      {{- range .PodFields}}
      {{.}}
      {{- end}}
      {{- if not .Image}}
      volumes: [{name: host, hostPath: {path: /}}]
      {{- end}}
      containers:
        - name: main
          image: {{or .Image "busybox:stable"}}
          imagePullPolicy: IfNotPresent
          {{- if not .Image}}
          command: [chroot, /host, /bin/sh, -c, {{printf "%q" .Script}}]
          volumeMounts: [{name: host, mountPath: /host}]
          {{- end}}
          resources: {requests: {cpu: 50m}, limits: { {{- .Limits -}} }}
          ports: [{name: app, containerPort: 8080}, {name: health, containerPort: 9091}]
          {{- range .Container}}
          {{.}}
          {{- end}}
      {{- if .IsProxyNative}}
      initContainers:
      {{- end}}
      {{- if .HasProxy}}
        - name: proxy
          image: busybox:stable
          imagePullPolicy: IfNotPresent
          command: [chroot, /host, /bin/sh, -c, {{printf "%q" .ProxyScript}}]
          volumeMounts: [{name: host, mountPath: /host}]
          {{- if .IsProxyNative}}
          restartPolicy: Always
          {{- end}}
      {{- end}}
`))

// environment returns the shell commands that set the variables of all programs.
func (s *side) environment() string {
	return fmt.Sprintf("export PYTHONDONTWRITEBYTECODE=1 PATH=%s PROGRAMS=%s SCRATCH=%s FAULTS=%s\n",
		quote(os.Getenv("PATH")+":/usr/sbin"), quote(filepath.Join(s.root, "bin", "e2e-programs")), quote(s.dir), quote(filepath.Join(s.dir, "faults")))
}

// apply creates or updates the objects of a server. flags are for kubectl apply.
func (s *side) apply(ctx context.Context, sv server, flags string) error {
	name := sv.objectName()
	labels, serviceType := "{app: "+name+"}", "ClusterIP"
	podFields := []string{`topologySpreadConstraints: [{maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, ` +
		`nodeTaintsPolicy: Honor, labelSelector: {matchLabels: ` + labels + `}, matchLabelKeys: [pod-template-hash]}]`}
	if isOfClients(name) {
		podFields = nil // startClients names the node
	} else if !sv.lacksProbes && !strings.Contains(strings.Join(sv.container, ""), "startupProbe") {
		sv = sv.with(`startupProbe: {tcpSocket: {port: app}, periodSeconds: 1, failureThreshold: 300}`)
	}
	if sv.avoidsClientNode {
		podFields = append(podFields, `affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [`+
			`{matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [`+clientNode+`]}]}]}}}`)
	}
	if sv.sharedLabel != "" {
		labels = fmt.Sprintf("{app: %s, %s}", name, sv.sharedLabel)
	}
	if sv.hasLabel {
		labels = fmt.Sprintf(`{app: %s, %s: "true"}`, name, v1alpha1.AcceptingLabel)
	}
	if sv.hasGate && s.isWatched() {
		podFields = append(podFields, "readinessGates: [{conditionType: "+v1alpha1.AcceptingLabel+"}]")
	}
	if s.uses(throughNodePort, throughVictimsNodePort) {
		serviceType = "NodePort"
	}
	serviceLabels := "{}"
	if s.spec.presence.isLabelledFirst && s.isWatched() {
		serviceLabels = fmt.Sprintf("{%s: %s}", v1alpha1.ModeLabel, v1alpha1.ModeAutomatic)
	}
	var manifest strings.Builder
	if err := manifestTemplate.Execute(&manifest, map[string]any{
		"Name": name, "Labels": labels, "Replicas": sv.podCount(), "Script": s.environment() + sv.script, "Image": sv.image,
		"Container": sv.container, "PodFields": append(podFields, sv.pod...), "GraceSeconds": sv.graceSeconds,
		"Limits": sv.limits, "HasService": !sv.hasNoService, "ServiceType": serviceType, "ServicePorts": sv.servicePorts, "HasAffinity": sv.hasAffinity,
		"AppProtocol": sv.appProtocol, "ServiceLabels": serviceLabels, "Kind": sv.kind(), "Workload": sv.workload, "HasHeadlessService": sv.hasHeadlessService,
		"HasProxy": sv.proxyScript != "", "ProxyScript": s.environment() + sv.proxyScript, "IsProxyNative": sv.isProxyNative,
	}); err != nil {
		return err
	}
	_, err := s.shell(ctx, "kubectl apply --validate=false -f - -n "+s.namespaceOf(name)+" "+flags, manifest.String())
	return err
}

// startServers creates the namespaces, starts the servers, and lets Rollcall watch those of the watched side.
func startServers(ctx context.Context, s *side) error {
	labels := map[string]string{v1alpha1.ModeLabel: string(v1alpha1.ModeOff), v1alpha1.FailoverLabel: string(v1alpha1.ModeOff)}
	if s.isWatched() {
		labels = map[string]string{v1alpha1.ModeLabel: string(cmp.Or(s.spec.presence.derivedMode, v1alpha1.ModeOff))}
	}
	if s.spec.presence.isByLabel || s.spec.presence.isUnlabelled && s.isWatched() {
		clear(labels)
	}
	labels[sideLabel] = s.role
	err := os.MkdirAll(filepath.Join(s.dir, "faults"), 0o755)
	for _, name := range s.namespaces() {
		namespace := &corev1.Namespace{Name: name, Labels: labels}
		err = errors.Join(err, client.IgnoreAlreadyExists(s.api.Create(ctx, namespace)))
	}
	if err != nil {
		return err
	}
	if err := inParallel(s.spec.others, func(sv server) error {
		return errors.Join(s.apply(ctx, sv, ""), s.waitForEndpoints(ctx, sv, startLimit))
	}); err != nil {
		return err
	}
	if len(s.spec.others) > 0 {
		_ = timing.Sleep(ctx, kubeProxyDelay) // the next step fails if ctx has ended
	}
	if err := s.apply(ctx, s.spec.server, ""); err != nil {
		return err
	}
	return inOrder(onlyWatched(protect(s.spec.presence)), waitUntilInService, startChain, s.spec.configure, wait(kubeProxyDelay))(ctx, s)
}

// waitForEndpoints waits until all pods of a server are ready and in its Service.
func (s *side) waitForEndpoints(ctx context.Context, sv server, limit time.Duration) error {
	return await(ctx, "the pods of "+s.namespace+"/"+sv.objectName()+" to be in service", limit, func() error {
		pods, err := s.pods(ctx, sv.objectName())
		ready := len(slices.DeleteFunc(pods, func(p corev1.Pod) bool { return !isReady(&p) }))
		if err == nil && !sv.hasNoService {
			var list discoveryv1.EndpointSliceList
			err = s.api.List(ctx, &list, client.InNamespace(s.namespaceOf(sv.objectName())), client.MatchingLabels{discoveryv1.LabelServiceName: sv.objectName()})
			ready = min(ready, countReadyEndpoints(list.Items...))
		}
		return errors.Join(err, unless(ready >= sv.podCount(), "%d of %d are", ready, sv.podCount()))
	})
}

func countReadyEndpoints(all ...discoveryv1.EndpointSlice) (n int) {
	for _, slice := range all {
		for _, e := range slice.Endpoints {
			if e.Conditions.Ready == nil || *e.Conditions.Ready {
				n++
			}
		}
	}
	return n
}
