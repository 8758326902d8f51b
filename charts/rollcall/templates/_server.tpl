{{/* Addresses of servers. */}}

{{/* The port for clients. Either all clients use TLS or none does, because servers send clients to
each other's addresses. */}}
{{- define "rollcall.server.port" -}}
{{- ternary 8883 1883 .Values.server.tls.enabled -}}
{{- end -}}

{{- define "rollcall.server.clientAddress" -}}
{{- printf "%s:%s" (include "rollcall.clientHost" .) (include "rollcall.server.port" .) -}}
{{- end -}}

{{/* Flags for parts that connect to servers. Agents connect to the IPs of pods, which aren't in the
certificates. So they expect the name of the Service. */}}
{{- define "rollcall.tlsClientFlags" -}}
{{- if .Values.server.tls.enabled -}}
- --tls
- --tls-ca=/etc/rollcall/tls/ca.crt
- --tls-server-name={{ include "rollcall.server.tlsName" . }}
{{- if not .Values.access.clientCertificates.secretName }}
- --tls-cert=/etc/rollcall/tls/tls.crt
- --tls-key=/etc/rollcall/tls/tls.key
{{- end }}
{{- end -}}
{{- end -}}

{{/* rollcall.tokenVolume: a token that identifies this pod and its node, only for heartbeat servers. With
the second token, a controller reads the routes of the other parts (route-access.yaml). */}}
{{- define "rollcall.tokenVolume" -}}
- name: token
  projected:
    defaultMode: 0440
    sources:
      - serviceAccountToken: {audience: {{ .Values.access.audience }}, expirationSeconds: 3600, path: token}
      - serviceAccountToken: {audience: rollcall-routes, expirationSeconds: 3600, path: relay-token}
{{- end -}}

{{- define "rollcall.accessFlags" -}}
{{- with .Values.access }}
- --service-accounts
- --audience={{ .audience }}
{{- if .anonymous }}
- --anonymous
{{- end }}
{{- if .jwt.issuer }}
- --jwt-issuer={{ .jwt.issuer }}
- --jwt-audience={{ .jwt.audience }}
{{- with .jwt.keys }}
- --jwt-keys={{ . }}
{{- end }}
- --jwt-claim={{ .jwt.claim }}
{{- with .jwt.groupsClaim }}
- --jwt-groups-claim={{ . }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Listeners for clients in addition to MQTT over TCP, as {listeners: [{name, flag, port, balanced,
advertise, perPod}]}. flag is the beginning of their flags. balanced is their port behind a load
balancer with the PROXY protocol. perPod means that the Services of single servers have the port.
They don't if the user has set another address for it. */}}
{{- define "rollcall.server.listeners" -}}
{{- $s := .Values.server -}}
{{- $all := list
  (dict "name" "websocket" "values" $s.webSocket "flag" "websocket" "port" (ternary 8084 8083 $s.tls.enabled) "balanced" 8886 "nodePorts" 10)
  (dict "name" "beats-http" "values" $s.http "flag" "beats" "port" (ternary 8443 8081 $s.tls.enabled) "balanced" 8887 "nodePorts" 20)
  (dict "name" "beats" "values" $s.udp "flag" "udp" "port" 8884 "protocol" "UDP" "nodePorts" 30) -}}
{{- $on := list -}}
{{- range $all -}}
{{- if .values.enabled -}}
{{- $first := add (int $s.perPod.nodePortBase) .nodePorts | int -}}
{{- $host := regexReplaceAll ":[0-9$(){}A-Z_]+$" (include "rollcall.server.advertise" $) "" -}}
{{- $port := .port | toString -}}
{{- if and (eq $s.perPod.type "NodePort") (not $s.advertise) -}}
{{- $port = include "rollcall.server.nodePorts" $first -}}
{{- end -}}
{{- $on = append $on (dict "name" .name "flag" .flag "port" .port "protocol" (default "TCP" .protocol) "balanced" .balanced "firstNodePort" $first
  "advertise" (include "rollcall.server.address" (default (printf "%s:%s" $host $port) .values.advertise))
  "perPod" (not .values.advertise)) -}}
{{- end -}}
{{- end -}}
{{- dict "listeners" $on | toJson -}}
{{- end -}}

{{/* rollcall.server.nodePorts FIRST: the node port of each server. The last digit is the number of
the server. _checks.tpl makes sure that one digit is enough. */}}
{{- define "rollcall.server.nodePorts" -}}
{{- printf "%s$(POD_INDEX)" (. | toString | trimSuffix "0") -}}
{{- end -}}

{{/* rollcall.server.address "host:port": puts brackets around an IP address, because it may be IPv6.
Servers remove them from an IPv4 address. */}}
{{- define "rollcall.server.address" -}}
{{- regexReplaceAll "^\\$\\((POD_IP|HOST_IP)\\):" . "[$$($1)]:" -}}
{{- end -}}

{{/* The address of a server that other servers send to clients. */}}
{{- define "rollcall.server.advertise" -}}
{{- $perPod := .Values.server.perPod -}}
{{- if .Values.server.advertise -}}
{{- include "rollcall.server.address" .Values.server.advertise -}}
{{- else if eq $perPod.type "NodePort" -}}
{{- include "rollcall.server.address" (printf "%s:%s" (default "$(HOST_IP)" $perPod.host) (include "rollcall.server.nodePorts" (int $perPod.nodePortBase))) -}}
{{- else if eq $perPod.type "LoadBalancer" -}}
{{- printf "%s:%s" $perPod.host (include "rollcall.server.port" .) -}}
{{- else -}}
{{- printf "$(POD_NAME).%s:%s" (include "rollcall.host" (list . "server")) (include "rollcall.server.port" .) -}}
{{- end -}}
{{- end -}}

{{/* The server name that Rollcall's parts request, to get the chart's certificate. If the user has
another certificate for clients, no client requests this name. The wildcard for the names of pods
in the chart's certificate includes it. */}}
{{- define "rollcall.server.tlsName" -}}
{{- if .Values.server.tls.secretName -}}
{{- printf "parts.%s" (include "rollcall.host" (list . "server")) -}}
{{- else -}}
{{- include "rollcall.clientHost" . -}}
{{- end -}}
{{- end -}}

{{/* IPv4, IPv6 or both: for the spec of each Service of the servers. */}}
{{- define "rollcall.server.families" -}}
{{- with .Values.server.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
{{- end }}
{{- with .Values.server.service.ipFamilies }}
  ipFamilies: {{ toJson . }}
{{- end }}
{{- end -}}

{{- define "rollcall.server.grace" -}}
{{- if .Values.server.terminationGracePeriodSeconds -}}
{{- int .Values.server.terminationGracePeriodSeconds -}}
{{- else -}}
{{- add 30 (ceil (divf .Values.server.capacity .Values.server.connectRate)) -}}
{{- end -}}
{{- end -}}

{{/* Names in the servers' certificate, comma separated. */}}
{{- define "rollcall.server.names" -}}
{{- $service := include "rollcall.fullname" . -}}
{{- $pods := include "rollcall.name" (list . "server") -}}
{{- $names := list (include "rollcall.clientHost" .) (printf "*.%s" (include "rollcall.host" (list . "server"))) -}}
{{- $names = concat $names (list $service (printf "%s.%s" $service .Release.Namespace) (printf "%s.%s.svc" $service .Release.Namespace) (printf "*.%s.%s.svc" $pods .Release.Namespace) "localhost") -}}
{{- /* If the first label of an address has $(…), use a wildcard. Skip addresses that are IPs, because they aren't known yet. */ -}}
{{- range list .Values.server.perPod.host .Values.server.advertise .Values.server.webSocket.advertise .Values.server.http.advertise -}}
{{- $name := regexReplaceAll "^[^.]*\\$\\([A-Z_]+\\)[^.]*\\." (regexReplaceAll ":[0-9$(){}A-Z_]+$" . "") "*." -}}
{{- if and $name (not (contains "$(" $name)) -}}
{{- $names = append $names $name -}}
{{- end -}}
{{- end -}}
{{- join "," (concat $names .Values.certificates.serverNames | uniq) -}}
{{- end -}}

{{/* Settings of a Service for its load balancer, from values with the same names. */}}
{{- define "rollcall.server.balancer" -}}
{{- with .loadBalancerClass }}
loadBalancerClass: {{ . }}
{{- end }}
{{- with .loadBalancerSourceRanges }}
loadBalancerSourceRanges:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}
