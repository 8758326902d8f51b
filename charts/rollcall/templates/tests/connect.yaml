{{- if include "rollcall.helmInstalls" . }}
{{- $part := list . "test" }}
{{- $name := include "rollcall.name" $part }}
# Connects a client and waits until its Presence counts it.
{{ include "rollcall.testList" (list $name -10) }}
items:
  - apiVersion: rollcall.dev/v1alpha1
    kind: Presence
    metadata:
      {{- include "rollcall.metadata" $part | nindent 6 }}
        rollcall.dev/installation: {{ .Release.Namespace }}
      {{- include "rollcall.testHook" -10 | nindent 6 }}
    spec:
      clients:
        interval: {min: 1s, max: 1m}
  - apiVersion: v1
    kind: ServiceAccount
    metadata:
      {{- include "rollcall.metadata" $part | nindent 6 }}
      {{- include "rollcall.testHook" -10 | nindent 6 }}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: Role
    metadata:
      {{- include "rollcall.metadata" $part | nindent 6 }}
      {{- include "rollcall.testHook" -10 | nindent 6 }}
    rules:
      - apiGroups: [rollcall.dev]
        resources: [presences]
        resourceNames: [{{ $name }}]
        verbs: [get]
      - apiGroups: [rollcall.dev]
        resources: [presences/clients]
        resourceNames: [{{ $name }}]
        verbs: [connect]
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata:
      {{- include "rollcall.metadata" $part | nindent 6 }}
      {{- include "rollcall.testHook" -10 | nindent 6 }}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
    subjects:
      - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "rollcall.podLabels" (list . "test" dict) | nindent 4 }}
  {{- include "rollcall.testPodHook" (list . 0) | nindent 2 }}
    {{- include "rollcall.podAnnotations" dict | nindent 4 }}
spec:
  restartPolicy: Never
  serviceAccountName: {{ $name }}
  enableServiceLinks: false
  nodeSelector:
    {{- include "rollcall.nodeSelector" dict | nindent 4 }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "rollcall.podSecurity" . | nindent 4 }}
  containers:
    - name: try
      image: {{ include "rollcall.rollcallImage" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext:
        {{- include "rollcall.containerSecurity" . | nindent 8 }}
      args:
        - try
        - --presence={{ .Release.Namespace }}/{{ $name }}
        - --servers={{ include "rollcall.server.clientAddress" . }}
        {{- include "rollcall.tlsClientFlags" . | trim | nindent 8 }}
        - --token-file=/var/run/secrets/rollcall/token
        - --timeout={{ .Values.tests.timeout }}s
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {memory: 128Mi}
      volumeMounts:
        - {name: token, mountPath: /var/run/secrets/rollcall, readOnly: true}
        - {name: tls, mountPath: /etc/rollcall/tls, readOnly: true}
  volumes:
    {{- include "rollcall.secretVolume" (list "tls" (include "rollcall.name" (list . "agent-tls"))) | nindent 4 }}
    - name: token
      projected:
        defaultMode: 0440
        sources:
          - serviceAccountToken: {audience: {{ .Values.access.audience }}, expirationSeconds: 600, path: token}
{{- end }}
