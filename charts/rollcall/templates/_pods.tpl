{{/* What the pods of all parts have in common. */}}

{{/* Keeps service meshes out of these pods. A sidecar acknowledges packets for a hung server that an
agent probes, keeps Jobs from ending, and adds TLS although etcd and the heartbeat servers already
use it. Some meshes read labels and some annotations. */}}
{{- define "rollcall.mesh.labels" -}}
sidecar.istio.io/inject: "false"
istio.io/dataplane-mode: none
kuma.io/sidecar-injection: disabled
{{- end -}}
{{- define "rollcall.mesh.annotations" -}}
sidecar.istio.io/inject: "false"
linkerd.io/inject: disabled
kuma.io/sidecar-injection: disabled
consul.hashicorp.com/connect-inject: "false"
{{- end -}}

{{/* rollcall.podLabels (list $ "part" $podAnnotations). If the user sets an annotation of a mesh, the
label gets the same value, because Istio and Kuma prefer the label. */}}
{{- define "rollcall.podLabels" -}}
{{- include "rollcall.labels" (list (first .) (index . 1)) }}
{{- $user := default dict (last .) }}
{{- range $name, $value := include "rollcall.mesh.labels" . | fromYaml }}
{{ $name }}: {{ get $user $name | default $value | quote }}
{{- end }}
{{- end -}}

{{/* rollcall.podAnnotations: the chart's and the user's. The user's take precedence. */}}
{{- define "rollcall.podAnnotations" -}}
{{- merge dict (default dict .) (include "rollcall.mesh.annotations" . | fromYaml) | toYaml -}}
{{- end -}}

{{/* rollcall.podSpec (list $ "part"): the beginning of a pod's spec. The severer runs on the same nodes
as agents. */}}
{{- define "rollcall.podSpec" -}}
{{- $ := first . -}}
{{- $part := index $.Values (ternary "agent" (last .) (eq (last .) "sever")) -}}
serviceAccountName: {{ include "rollcall.account" . }}
{{- with $.Values.image.pullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
# Without this, a Service called rollcall would set ROLLCALL_SERVICE_HOST, and Rollcall reads all
# variables that begin with ROLLCALL_ as settings.
enableServiceLinks: false
{{- $priority := include "rollcall.priorityClassName" (list $ $part.priorityClassName) }}
{{- if $priority }}
priorityClassName: {{ $priority }}
{{- end }}
securityContext:
  {{- include "rollcall.podSecurity" $ | nindent 2 }}
nodeSelector:
  {{- include "rollcall.nodeSelector" $part.nodeSelector | nindent 2 }}
{{- if has (last .) (list "agent" "sever") }}
affinity:
  {{- include "rollcall.agentAffinity" $ | nindent 2 }}
{{- end }}
{{- with $part.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The images are only for Linux. Agents tolerate all taints, so they need this. */}}
{{- define "rollcall.nodeSelector" -}}
{{- merge dict (default dict .) (dict "kubernetes.io/os" "linux") | toYaml -}}
{{- end -}}

{{/* AWS Fargate and virtual nodes can't run DaemonSets, and agents tolerate the taints of these nodes.
The controllers expect no agent there: see canRunAgent in their code. */}}
{{- define "rollcall.agentAffinity" -}}
{{- with .Values.agent.affinity }}
{{- toYaml . }}
{{- else -}}
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms:
      - matchExpressions:
          - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
          - {key: type, operator: NotIn, values: [virtual-kubelet]}
{{- end }}
{{- end -}}

{{/* rollcall.priorityClassName (list $ "the user's class"). The preemptionPolicy of a PriorityClass can't
be changed, so each policy has its own name, and an upgrade replaces the class. */}}
{{- define "rollcall.priorityClassName" -}}
{{- $ := first . -}}
{{- if last . -}}
{{- last . -}}
{{- else if $.Values.priorityClass.create -}}
{{- $suffix := ternary "-non-preempting" "" (eq $.Values.priorityClass.preemptionPolicy "Never") -}}
{{- printf "%s%s.%s" (include "rollcall.fullname" $) $suffix $.Release.Namespace -}}
{{- end -}}
{{- end -}}

{{/* "true" on OpenShift. */}}
{{- define "rollcall.openshift" -}}
{{- $is := toString .Values.openshift -}}
{{- if or (eq $is "true") (and (eq $is "auto") (.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}true{{ end -}}
{{- end -}}

{{/* rollcall.podSecurity $. On OpenShift, each namespace has its own user and group IDs, and pods can't
request others. */}}
{{- define "rollcall.podSecurity" -}}
runAsNonRoot: true
{{- if not (include "rollcall.openshift" .) }}
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
{{- end }}
fsGroupChangePolicy: OnRootMismatch
seccompProfile: {type: RuntimeDefault}
{{- end -}}

{{- define "rollcall.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end -}}

{{/* rollcall.spread (list $ "part" $matchLabelKeys): different nodes if there are enough, and different
zones if possible. On a single node, all pods run there. */}}
{{- define "rollcall.spread" -}}
{{- $ := first . -}}
{{- $part := index . 1 -}}
{{- $selector := include "rollcall.selector" (list $ $part) -}}
topologySpreadConstraints:
  - topologyKey: kubernetes.io/hostname
    maxSkew: 1
    whenUnsatisfiable: DoNotSchedule
    nodeTaintsPolicy: Honor
    {{- with index . 2 }}
    matchLabelKeys: {{ toJson . }}
    {{- end }}
    labelSelector:
      matchLabels:
        {{- $selector | nindent 8 }}
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    nodeTaintsPolicy: Honor
    {{- with index . 2 }}
    matchLabelKeys: {{ toJson . }}
    {{- end }}
    labelSelector:
      matchLabels:
        {{- $selector | nindent 8 }}
affinity:
  {{- with (index $.Values $part).affinity }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels:
              {{- $selector | nindent 14 }}
  {{- end }}
{{- end -}}

{{/* The pod's name, UID and node, from the downward API. */}}
{{- define "rollcall.identity" -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: POD_NAMESPACE
  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
- name: POD_UID
  valueFrom: {fieldRef: {fieldPath: metadata.uid}}
- name: POD_IP
  valueFrom: {fieldRef: {fieldPath: status.podIP}}
- name: HOST_IP
  valueFrom: {fieldRef: {fieldPath: status.hostIP}}
- name: NODE_NAME
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
# Newer versions of Kubernetes copy this label from the node to the pod. Otherwise it is empty.
- name: POD_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
{{- end -}}

{{/* rollcall.flags (list $ "part"): the common flags of all parts, and the user's. */}}
{{- define "rollcall.flags" -}}
{{- $ := first . -}}
- --log-level={{ $.Values.logLevel }}
- --log-format={{ $.Values.logFormat }}
- --http={{ include "rollcall.httpHost" . }}:{{ include "rollcall.httpPort" . }}
{{- $part := index $.Values (ternary "agent" (last .) (eq (last .) "sever")) }}
{{- range $name, $value := ternary (dig "sever" dict $part) $part (eq (last .) "sever") | dig "extraFlags" dict }}
{{- /* Helm reads numbers as floating point, and would write 1000000 as 1e+06. */}}
{{- $whole := and (kindIs "float64" $value) (eq (toString $value) (toString (floor $value))) }}
- {{ printf "--%s=%s" $name (ternary (printf "%.0f" $value) (toString $value) $whole) | quote }}
{{- end }}
{{- end -}}

{{/* rollcall.httpPort and rollcall.httpHost (list $ "part"): the address for metrics and health. In the
node's network, it is the node's own IP with a port that the user can choose. */}}
{{- define "rollcall.httpPort" -}}
{{- $g := (first .).Values.agent.gossip -}}
{{- $beside := and (eq (last .) "controller") (include "rollcall.small" (first .)) -}}
{{- ternary (int $g.httpPort) (ternary 8090 8080 (eq (toString $beside) "true")) (and (eq (last .) "agent") $g.hostNetwork) -}}
{{- end -}}
{{- define "rollcall.httpHost" -}}
{{- ternary "[$(POD_IP)]" "" (and (eq (last .) "agent") (first .).Values.agent.gossip.hostNetwork) -}}
{{- end -}}

{{- define "rollcall.httpProbes" -}}
livenessProbe:
  httpGet: {path: /healthz, port: http}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: http}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 3
{{- end -}}

{{/* rollcall.secretVolume (list "volume" "secret") */}}
{{- define "rollcall.secretVolume" -}}
- name: {{ first . }}
  secret:
    secretName: {{ last . }}
    defaultMode: 0440
{{- end -}}

{{/* rollcall.jobPod (list $ "part" "account" arguments): pod of a Job for the installation. It runs on the
same nodes as controllers. */}}
{{- define "rollcall.jobPod" -}}
{{- $ := first . -}}
metadata:
  labels:
    {{- include "rollcall.podLabels" (list $ (index . 1) dict) | nindent 4 }}
  annotations:
    {{- include "rollcall.podAnnotations" dict | nindent 4 }}
spec:
  restartPolicy: Never
  serviceAccountName: {{ index . 2 }}
  enableServiceLinks: false
  {{- with $.Values.image.pullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  nodeSelector:
    {{- include "rollcall.nodeSelector" $.Values.controller.nodeSelector | nindent 4 }}
  {{- with $.Values.controller.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "rollcall.podSecurity" $ | nindent 4 }}
  containers:
    - name: {{ first (last .) }}
      image: {{ include "rollcall.rollcallImage" $ | quote }}
      imagePullPolicy: {{ $.Values.image.pullPolicy }}
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext:
        {{- include "rollcall.containerSecurity" $ | nindent 8 }}
      args:
        {{- toYaml (last .) | nindent 8 }}
        - --namespace={{ $.Release.Namespace }}
        - --log-level={{ $.Values.logLevel }}
        - --log-format={{ $.Values.logFormat }}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {memory: 128Mi}
{{- end -}}

{{/* The requests and limits of the severer. A request above the user's limit would be invalid. */}}
{{- define "rollcall.sever.resources" -}}
{{- $resources := deepCopy (default dict .Values.agent.sever.resources) -}}
{{- if eq (toString ($resources.requests).cpu) "auto" -}}
{{- $_ := set $resources.requests "cpu" (ternary "100m" "10m" (and .Values.agent.sever.handover (not ($resources.limits).cpu))) -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end -}}

{{/* The capabilities of the severer, as a list. */}}
{{- define "rollcall.sever.capabilities" -}}
{{- $sever := .Values.agent.sever -}}
{{- $counts := and $sever.askKernel $sever.countRequests -}}
[NET_ADMIN, SYS_ADMIN{{ if or $sever.nodeNamespaces $sever.processes }}, SYS_PTRACE{{ end }}{{ if $sever.processes }}, DAC_READ_SEARCH{{ end }}{{ if or $counts $sever.handover }}, NET_RAW{{ end }}{{ if $sever.handover }}, NET_BIND_SERVICE{{ end }}]
{{- end -}}
