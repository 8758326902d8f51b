# The name is the same for all releases, so a namespace can have only one installation. The Presences
# "nodes" and "servers" of the namespace belong to it. It owns the Secrets with certificates and
# keys, so Kubernetes deletes them together with it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: rollcall-installation
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "rollcall.labels" (list . "installation") | nindent 4 }}
data:
  release: {{ .Release.Name }}
  # An upgrade keeps these where the values say "auto".
  features: |
    {{- include "rollcall.auto.record" . | nindent 4 }}
{{- if .Values.installation.default }}
---
# Marks the cluster's default installation. The name is the same for all releases, so there can be
# only one. It grants no permissions.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-default-installation
  labels:
    rollcall.dev/installation: {{ .Release.Namespace }}
    {{- include "rollcall.labels" (list . "installation") | nindent 4 }}
rules: []
{{- end }}
