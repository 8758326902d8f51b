{{- /* All ports are numbers. Network plugins differ in which names they resolve: Cilium doesn't find those
of a sidecar, such as etcd in the small profile. */}}
{{- if .Values.networkPolicies.enabled }}
{{- $controller := list . "controller" }}
{{- $server := list . "server" }}
{{- $agent := list . "agent" }}
{{- $listeners := get (include "rollcall.server.listeners" . | fromJson) "listeners" }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "rollcall.metadata" $controller | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "rollcall.podSelector" $controller | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: {{ include "rollcall.httpPort" $controller }}}{{ if .Values.rbac.aggregate }}, {port: 8091}{{ end }}]
      {{- with .Values.networkPolicies.http }}
      from:
        {{- toYaml . | nindent 8 }}
        # Severers ask on which node an address is.
        - podSelector:
            matchLabels:
              {{- include "rollcall.selector" (list $ "sever") | nindent 14 }}
      {{- end }}
    {{- if include "rollcall.webhook" . }}
    # No selector matches the API server. The webhook for EndpointSlices only computes an answer from the
    # request. The webhook for pods reads from the API server, so it refuses calls from other pods.
    - ports: [{port: {{ int .Values.endpointSlices.webhookPort }}}]
    {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "rollcall.metadata" $server | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "rollcall.selector" $server | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: {{ include "rollcall.server.port" . }}}
        {{- range $listeners }}
        - {port: {{ .port }}, protocol: {{ .protocol }}}
        {{- end }}
      {{- with .Values.networkPolicies.clients }}
      from:
        {{- toYaml . | nindent 8 }}
        {{- range $part := list "agent" "server" "controller" "sever" "test" }}
        - podSelector:
            matchLabels:
              {{- include "rollcall.selector" (list $ $part) | nindent 14 }}
        {{- end }}
      {{- end }}
    {{- with .Values.server.balanced }}
    {{- if .enabled }}
    - ports:
        - {port: 8885}
        {{- range $listeners }}
        {{- if .balanced }}
        - {port: {{ .balanced }}}
        {{- end }}
        {{- end }}
      {{- if not .preservesClientAddress }}
      from:
        {{- range .trusted }}
        - ipBlock: {cidr: {{ . | quote }}}
        {{- end }}
      {{- end }}
    {{- end }}
    {{- end }}
    - ports: [{port: {{ include "rollcall.httpPort" $server }}}]
      {{- with .Values.networkPolicies.http }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "rollcall.metadata" $agent | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "rollcall.selector" $agent | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- $gossip := int .Values.agent.gossip.port }}
    - ports: [{port: {{ $gossip }}}, {port: {{ $gossip }}, protocol: UDP}]
      from:
        - podSelector:
            matchLabels:
              {{- include "rollcall.selector" $agent | nindent 14 }}
    - ports: [{port: {{ include "rollcall.httpPort" $agent }}}]
      {{- with .Values.networkPolicies.http }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- if include "rollcall.etcd.own" . }}
{{- $etcd := list . "etcd" }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "rollcall.metadata" $etcd | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "rollcall.podSelector" $etcd | nindent 6 }}
  policyTypes: [Ingress{{ if not (include "rollcall.small" .) }}, Egress{{ end }}]
  ingress:
    # Clients.
    - ports: [{port: 2379}]
      from:
        {{- range list "controller" "server" "etcd-defragmentation" "etcd" }}
        - podSelector:
            matchLabels:
              {{- include "rollcall.selector" (list $ .) | nindent 14 }}
        {{- end }}
    # Other members.
    - ports: [{port: 2380}]
      from:
        - podSelector:
            matchLabels:
              {{- include "rollcall.podSelector" $etcd | nindent 14 }}
    # Metrics and health.
    - ports: [{port: 2381}]
      {{- with .Values.networkPolicies.http }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
  {{- if not (include "rollcall.small" .) }}
  egress:
    - ports: [{port: 2379}, {port: 2380}]
      to:
        - podSelector:
            matchLabels:
              {{- include "rollcall.podSelector" $etcd | nindent 14 }}
    # DNS.
    - ports: [{port: 53}, {port: 53, protocol: UDP}]
  {{- end }}
{{- end }}
{{- end }}
