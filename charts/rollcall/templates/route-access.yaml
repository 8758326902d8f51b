{{- /* The routes /metrics and /requests describe all namespaces, so each part demands a token for them. */}}
{{- $reviewer := list . "reviewer" }}
{{- $relay := list . "relay" }}
{{- $metrics := list . "metrics" }}
{{- $controller := list . "controller" }}
{{- $accounts := list }}
{{- range concat (list "controller" "server" "agent") (ternary (list "sever") list (include "rollcall.severs" . | eq "true")) }}
{{- $accounts = append $accounts (include "rollcall.account" (list $ .)) }}
{{- end }}
# Each part has the API server check a request's token: who the user is, and whether RBAC allows the request.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "rollcall.clusterMetadata" $reviewer | nindent 2 }}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
rules:
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
  - {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- include "rollcall.clusterMetadata" $reviewer | nindent 2 }}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "rollcall.clusterName" $reviewer }}}
subjects:
  {{- range uniq $accounts }}
  - {kind: ServiceAccount, name: {{ . }}, namespace: {{ $.Release.Namespace }}}
  {{- end }}
---
# The controller passes requests of kubectl on to the other parts, because the API server's proxy forwards no token.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "rollcall.clusterMetadata" $relay | nindent 2 }}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
rules:
  - {nonResourceURLs: [/metrics, /requests], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- include "rollcall.clusterMetadata" $relay | nindent 2 }}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "rollcall.clusterName" $relay }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "rollcall.account" $controller }}, namespace: {{ .Release.Namespace }}}
{{- if and .Values.networkPolicies.enabled .Values.networkPolicies.http }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "rollcall.metadata" $relay | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: rollcall
      app.kubernetes.io/instance: {{ .Release.Name }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [agent, controller, server, sever]}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8080}]
      from:
        - podSelector:
            matchLabels:
              {{- include "rollcall.podSelector" $controller | nindent 14 }}
{{- end }}
---
# Bind this role to the ServiceAccount of your Prometheus, with a ClusterRoleBinding.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "rollcall.clusterMetadata" $metrics | nindent 2 }}
rules:
  - {nonResourceURLs: [/metrics], verbs: [get]}
{{- if include "rollcall.operator" (list . .Values.monitoring.podMonitors "podMonitors") }}
---
# The PodMonitors send the token of this account. It may only read metrics, because the ports have no TLS.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "rollcall.metadata" $metrics | nindent 2 }}
  {{- /* Kubernetes deletes the Secret if its account doesn't exist yet. */}}
  {{- include "rollcall.beforeAll" . | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "rollcall.metadata" $metrics | nindent 2 }}
  annotations: {kubernetes.io/service-account.name: {{ include "rollcall.name" $metrics }}}
type: kubernetes.io/service-account-token
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- include "rollcall.clusterMetadata" $metrics | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "rollcall.clusterName" $metrics }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "rollcall.name" $metrics }}, namespace: {{ .Release.Namespace }}}
{{- end }}
