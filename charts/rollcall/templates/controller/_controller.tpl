{{/* The port for metrics, health and kubectl presence. In the small profile, the heartbeat server in
the same pod already has a port called "http". */}}
{{- define "rollcall.controller.httpName" -}}
{{- ternary "controller-http" "http" (eq (include "rollcall.small" .) "true") -}}
{{- end -}}

{{/* The mode for nodes that the values demand, or nothing. YAML reads Off as false. */}}
{{- define "rollcall.nodeMode" -}}
{{- dig "nodeFailover" "" .Values.controller | toString | replace "false" "Off" -}}
{{- end -}}

{{/* "true" if the controllers may write the condition rollcall.dev/Dead. No mode of a Presence governs it. */}}
{{- define "rollcall.marksNodes" -}}
{{- if and .Values.controller.nodeCondition (not .Values.observeOnly) }}true{{ end -}}
{{- end -}}

{{- define "rollcall.controller.container" -}}
{{- $part := list . "controller" -}}
{{- $settings := include "rollcall.derived.settings" . -}}
- name: controller
  image: {{ include "rollcall.rollcallImage" . | quote }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  terminationMessagePolicy: FallbackToLogsOnError
  securityContext:
    {{- include "rollcall.containerSecurity" . | nindent 4 }}
  args:
    - controller
    - --id=$(POD_NAME)
    - --namespace=$(POD_NAMESPACE)
    - --default-installation={{ .Values.installation.default }}
    {{- if .Values.agent.gossip.hostNetwork }}
    - --gossip-on-nodes
    {{- end }}
    {{- if .Values.observeOnly }}
    - --observe-only
    {{- end }}
    {{- if .Values.controller.watchServices }}
    - --watch-services
    {{- with $settings }}
    - {{ printf "--derived-settings=%s" . | quote }}
    {{- end }}
    {{- end }}
    {{- if include "rollcall.prestop.admission" . }}
    - --prestop-delay={{ int .Values.controller.preStopSeconds }}s
    {{- end }}
    {{- if include "rollcall.gatesNewPods" . }}
    - --gate-new-pods
    {{- end }}
    {{- if include "rollcall.slices.admission" . }}
    - --divert-in-slices
    {{- end }}
    {{- if include "rollcall.nodeMode" . }}
    - --node-failover-mode={{ include "rollcall.nodeMode" . }}
    {{- end }}
    {{- if include "rollcall.webhook" . }}
    - --webhook-listen=:{{ int .Values.endpointSlices.webhookPort }}
    - --webhook-cert=/etc/rollcall/webhook/tls.crt
    - --webhook-key=/etc/rollcall/webhook/tls.key
    {{- end }}
    {{- if .Values.rbac.aggregate }}
    - --owner-listen=:8091
    {{- end }}
    - --recording-time={{ .Values.controller.recording.time }}
    - --recording-memory={{ .Values.controller.recording.memory }}
    {{- with .Values.controller.readers }}
    - {{ printf "--readers=%s" (join "," .) | quote }}
    {{- end }}
    # If there are too few agents, the leader observes servers too.
    - --node=$(NODE_NAME)
    - --zone=$(POD_ZONE)
    - --token-file=/var/run/secrets/rollcall/token
    {{- include "rollcall.tlsClientFlags" . | trim | nindent 4 }}
    {{- include "rollcall.flags" $part | nindent 4 }}
  env:
    {{- include "rollcall.identity" . | nindent 4 }}
    {{- include "rollcall.etcd.env" . | nindent 4 }}
  ports:
    # kubectl presence finds the port by this name.
    - {name: {{ include "rollcall.controller.httpName" . }}, containerPort: {{ include "rollcall.httpPort" $part }}}
    {{- if .Values.rbac.aggregate }}
    - {name: owners, containerPort: 8091}
    {{- end }}
    {{- if include "rollcall.webhook" . }}
    - {name: webhook, containerPort: {{ int .Values.endpointSlices.webhookPort }}}
    {{- end }}
  {{- if include "rollcall.small" . }}
  # A startup probe and no readiness probe: the heartbeat server in this pod accepts clients while the
  # controller waits for the Kubernetes API.
  startupProbe:
    httpGet: {path: /readyz, port: controller-http}
    periodSeconds: 1
    timeoutSeconds: 2
    failureThreshold: 600
  livenessProbe:
    httpGet: {path: /healthz, port: controller-http}
    periodSeconds: 10
    timeoutSeconds: 5
    failureThreshold: 6
  {{- else }}
  {{- include "rollcall.httpProbes" . | nindent 2 }}
  {{- end }}
  resources:
    {{- include "rollcall.resources" $part | nindent 4 }}
  volumeMounts:
    - {name: token, mountPath: /var/run/secrets/rollcall, readOnly: true}
    - {name: client-tls, mountPath: /etc/rollcall/tls, readOnly: true}
    {{- if include "rollcall.webhook" . }}
    - {name: webhook-tls, mountPath: /etc/rollcall/webhook, readOnly: true}
    {{- end }}
    {{- include "rollcall.etcd.mount" . | nindent 4 }}
{{- end -}}

{{/* Certificate with which a controller connects to servers to observe them, and that of its webhook. */}}
{{- define "rollcall.controller.volumes" -}}
{{- include "rollcall.secretVolume" (list "client-tls" (include "rollcall.name" (list . "agent-tls"))) -}}
{{- if include "rollcall.webhook" . -}}
{{- include "rollcall.secretVolume" (list "webhook-tls" (include "rollcall.name" (list . "webhook-tls"))) | nindent 0 -}}
{{- end -}}
{{- end -}}

{{/* The selector of the controllers' Services. In the small profile, Rollcall removes a pod on a dead node
within seconds. Kubernetes takes most of a minute. */}}
{{- define "rollcall.controller.serviceSelector" -}}
{{ include "rollcall.podSelector" (list . "controller") }}
{{- if include "rollcall.small" . }}
rollcall.dev/accepting: "true"
{{- end }}
{{- end -}}
