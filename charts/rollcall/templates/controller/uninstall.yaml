{{- /* When this ConfigMap is created, the controllers undo their changes in the cluster. It isn't a
Job, because Helm would wait for the Job's image, which may be missing. */}}
{{- $part := list . "uninstall" }}
{{- if include "rollcall.helmInstalls" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: rollcall-uninstall
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "rollcall.labels" $part | nindent 4 }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
---
{{- end }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [rollcall-uninstall, rollcall-installation]
    verbs: [get, list, watch]
  {{- if include "rollcall.gates" . }}
  # Without it, new pods get no readiness gate: see admission-gates.yaml.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [rolebindings]
    resourceNames: [rollcall-gates]
    verbs: [delete]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "rollcall.name" $part }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "rollcall.name" (list . "controller") }}, namespace: {{ .Release.Namespace }}}
