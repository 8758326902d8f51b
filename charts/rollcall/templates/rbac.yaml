{{- /* config/rbac has the roles; hack/chart copies them. */}}
{{- $hasMembers := and (include "rollcall.small" . | eq "true") (include "rollcall.etcd.own" . | eq "true") }}
{{- range splitList "\n---\n" (.Files.Get "files/roles.yaml") }}
{{- $role := fromYaml . }}
{{- $name := trimPrefix "rollcall-" $role.metadata.name }}
{{- $part := list $ $name }}
{{- if and (or (ne $name "sever") (include "rollcall.severs" $)) (or (ne $name "tainter") $.Values.controller.taintNodes) (or (ne $name "deriver") $.Values.controller.watchServices) (or (ne $name "marker") (include "rollcall.marksNodes" $)) (or (ne $name "evicter") $.Values.controller.evictServers) (or (ne $name "gatekeeper") (include "rollcall.gates" $)) (or (ne $name "diverter") (include "rollcall.slices.admission" $)) (or (ne $name "workload-reader") (include "rollcall.prestop.admission" $)) (or (ne $name "member") $hasMembers) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
rules:
  {{- toYaml $role.rules | nindent 2 }}
{{- if has $name (list "controller" "server" "agent" "sever") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "rollcall.clusterName" $part }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "rollcall.account" $part }}, namespace: {{ $.Release.Namespace }}}
{{- if eq (include "rollcall.account" $part) (include "rollcall.name" $part) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- range $right, $given := dict "tainter" .Values.controller.taintNodes "deriver" .Values.controller.watchServices "marker" (include "rollcall.marksNodes" .) "evicter" .Values.controller.evictServers "gatekeeper" (include "rollcall.gates" .) "diverter" (include "rollcall.slices.admission" .) "workload-reader" (include "rollcall.prestop.admission" .) }}
{{- if $given }}
{{- $part := list $ $right }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "rollcall.clusterName" $part }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "rollcall.name" (list $ "controller") }}, namespace: {{ $.Release.Namespace }}}
{{- end }}
{{- end }}
{{- $reporter := list . "reporter" }}
---
# Allows agents and severers to send reports, only in the installation's namespace. If there are too
# few agents, servers and controllers report too.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "rollcall.metadata" $reporter | nindent 2 }}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "rollcall.clusterName" $reporter }}}
subjects:
  {{- range $part := concat (list "agent" "server" "controller") (ternary (list "sever") list (and (include "rollcall.severs" . | eq "true") .Values.agent.sever.askKernel)) }}
  - {kind: ServiceAccount, name: {{ include "rollcall.name" (list $ $part) }}, namespace: {{ $.Release.Namespace }}}
  {{- end }}
{{- range $role := concat (list "keeper" "prober") (ternary (list "member") list $hasMembers) }}
{{- $part := list $ $role }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
  {{- include "rollcall.beforeAll" $ | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "rollcall.clusterName" $part }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "rollcall.name" (list $ (ternary "agent" "controller" (eq $role "prober"))) }}, namespace: {{ $.Release.Namespace }}}
{{- end }}
{{- if .Values.rbac.aggregate }}
{{- $view := list . "view" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "rollcall.clusterMetadata" $view | nindent 2 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [rollcall.dev]
    resources: [presences, failovers]
    verbs: [get, list, watch]
{{- $edit := list . "edit" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "rollcall.clusterMetadata" $edit | nindent 2 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [rollcall.dev]
    resources: [presences, failovers]
    verbs: [create, update, patch, delete, deletecollection]
{{- $admin := list . "admin" }}
---
# For users who can create RoleBindings in a namespace. They can only grant permissions that they
# have, so this lets them allow their pods to connect.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "rollcall.clusterMetadata" $admin | nindent 2 }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [rollcall.dev]
    resources: [presences/clients]
    verbs: [connect, impersonate, watch]
{{- end }}
