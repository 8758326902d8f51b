{{- $part := list . "certificates" }}
{{- $name := include "rollcall.name" $part }}
# Renews certificates before they expire. Running pods then load the new ones.
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
spec:
  schedule: {{ .Values.certificates.schedule | quote }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 600
      template:
        {{- include "rollcall.certificates.pod" . | nindent 8 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
rules:
  # RBAC can't restrict "create" to names.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  # On OpenShift, changing the owner of an object requires the permission to delete it.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ include "rollcall.certificates.secrets" . }}
    verbs: [get, update, delete]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [rollcall-installation]
    verbs: [get]
  {{- if eq (include "rollcall.certificates.provider" .) "certManager" }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ include "rollcall.certificates.issued" . }}
    verbs: [get, update, delete]
  - apiGroups: [cert-manager.io]
    resources: [certificates]
    resourceNames: {{ include "rollcall.certificates.names" (list . (list "ca" "server-tls" "agent-tls" "etcd-ca" "etcd-tls" "etcd-client" "webhook-tls")) }}
    verbs: [get]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
