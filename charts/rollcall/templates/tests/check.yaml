{{- if include "rollcall.helmInstalls" . }}
{{- $part := list . "check" }}
{{- $name := include "rollcall.name" $part }}
{{- /* A hash, because the name of a namespace has at most 63 characters. */}}
{{- $scratch := printf "rollcall-check-helm-%s" (sha256sum .Release.Namespace | trunc 8) }}
# Runs the code of "kubectl presence check". Helm creates the namespace for its pods, so that the test needs no
# permissions in the whole cluster.
{{ include "rollcall.testList" (list $name 1) }}
items:
  - apiVersion: v1
    kind: Namespace
    metadata:
      name: {{ $scratch }}
      labels:
        rollcall.dev/check: {{ .Release.Namespace | quote }}
        rollcall.dev/mode: "Off"
        pod-security.kubernetes.io/enforce: restricted
      {{- include "rollcall.testHook" 1 | nindent 6 }}
  - apiVersion: v1
    kind: ServiceAccount
    metadata:
      {{- include "rollcall.metadata" $part | nindent 6 }}
      {{- include "rollcall.testHook" 2 | nindent 6 }}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: Role
    metadata:
      {{- include "rollcall.metadata" $part | nindent 6 }}
      {{- include "rollcall.testHook" 2 | nindent 6 }}
    rules:
      - {apiGroups: [""], resources: [pods, events], verbs: [list]}
      - {apiGroups: [apps], resources: [daemonsets], verbs: [list]}
      - {apiGroups: [rollcall.dev], resources: [presences], verbs: [get]}
      {{- range .Values.image.pullSecrets }}
      - {apiGroups: [""], resources: [secrets], resourceNames: [{{ .name | quote }}], verbs: [get]}
      {{- end }}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: Role
    metadata:
      name: {{ $name }}
      namespace: {{ $scratch }}
      {{- include "rollcall.testHook" 2 | nindent 6 }}
    rules:
      - {apiGroups: [""], resources: [namespaces], resourceNames: [{{ $scratch }}], verbs: [get, delete]}
      - {apiGroups: [""], resources: [pods, services, serviceaccounts, secrets], verbs: [create]}
      - {apiGroups: [""], resources: [pods], verbs: [get]}
      - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list]}
      - {apiGroups: [rollcall.dev], resources: [presences], verbs: [create, get]}
      - {apiGroups: [rollcall.dev], resources: [failovers], verbs: [list]}
  {{- range $namespace := list .Release.Namespace $scratch }}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata:
      name: {{ $name }}
      namespace: {{ $namespace }}
      {{- include "rollcall.testHook" 3 | nindent 6 }}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
    subjects:
      - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $.Release.Namespace }}}
  {{- end }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "rollcall.podLabels" (list . "check" dict) | nindent 4 }}
  {{- include "rollcall.testPodHook" (list . 4) | nindent 2 }}
    {{- include "rollcall.podAnnotations" dict | nindent 4 }}
spec:
  restartPolicy: Never
  serviceAccountName: {{ $name }}
  enableServiceLinks: false
  nodeSelector:
    {{- include "rollcall.nodeSelector" .Values.controller.nodeSelector | nindent 4 }}
  {{- with .Values.controller.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "rollcall.podSecurity" . | nindent 4 }}
  containers:
    - name: check
      image: {{ include "rollcall.rollcallImage" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext:
        {{- include "rollcall.containerSecurity" . | nindent 8 }}
      args: [check, --namespace={{ .Release.Namespace }}, --scratch-namespace={{ $scratch }}, --allow-disabled]
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {memory: 128Mi}
{{- end }}
