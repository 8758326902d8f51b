{{- $m := .Values.monitoring }}
{{- if include "rollcall.operator" (list . $m.podMonitors "podMonitors") }}
{{- range $name := list "controller" "server" "agent" "sever" }}
{{- $part := list $ $name }}
{{- if or (ne $name "sever") (include "rollcall.severs" $) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
    {{- with $m.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "rollcall.podSelector" $part | nindent 6 }}
  podMetricsEndpoints:
    - port: {{ if eq $name "controller" }}{{ include "rollcall.controller.httpName" $ }}{{ else }}http{{ end }}
      path: /metrics
      interval: {{ $m.interval }}
      authorization:
        credentials: {name: {{ include "rollcall.name" (list $ "metrics") }}, key: token}
{{- end }}
{{- end }}
{{- end }}
{{- if and (include "rollcall.etcd.own" .) (include "rollcall.operator" (list . $m.serviceMonitor "serviceMonitor")) }}
{{- $part := list . "etcd" }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
    {{- with $m.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "rollcall.selector" $part | nindent 6 }}
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ $m.interval }}
{{- end }}
{{- if include "rollcall.operator" (list . $m.rules "rules") }}
{{- $part := list . "alerts" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
    {{- with $m.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    {{- $pods := printf "namespace=\"%s\",pod=~\"%s-.*\"" .Release.Namespace (include "rollcall.fullname" .) }}
    {{- $groups := .Files.Get "files/alerts.yaml" }}
    {{- if include "rollcall.etcd.own" . }}
    {{- $groups = print $groups (.Files.Get "files/alerts-etcd.yaml") }}
    {{- end }}
    {{- /* Your Services don't rely on an installation that only observes, so it must not page you. */}}
    {{- if .Values.observeOnly }}
    {{- $groups = regexReplaceAll "severity: (critical|'.*')" $groups "severity: warning" }}
    {{- end }}
    {{- $groups | replace "POD_SELECTOR" $pods | replace "RUNBOOKS" $m.runbooks | nindent 4 }}
{{- end }}
{{- if $m.dashboard.enabled }}
{{- $part := list . "dashboard" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
    {{- with $m.dashboard.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  rollcall.json: |
    {{- .Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
