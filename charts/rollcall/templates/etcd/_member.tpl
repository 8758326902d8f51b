{{/* Settings of a member, named like etcd's flags. */}}
{{- define "rollcall.etcd.settings" -}}
{{- $host := include "rollcall.etcd.memberHost" . -}}
name: $(POD_NAME)
data-dir: /var/lib/etcd/data
listen-client-urls: https://0.0.0.0:2379
advertise-client-urls: https://$(POD_NAME).{{ $host }}:2379
listen-peer-urls: https://0.0.0.0:2380
initial-advertise-peer-urls: https://$(POD_NAME).{{ $host }}:2380
initial-cluster: {{ include "rollcall.etcd.initialCluster" . }}
# No TLS: this port only has metrics and health, for Prometheus and the kubelet.
listen-metrics-urls: http://0.0.0.0:2381
client-cert-auth: true
trusted-ca-file: /etc/etcd/tls/ca.crt
cert-file: /etc/etcd/tls/tls.crt
key-file: /etc/etcd/tls/tls.key
peer-client-cert-auth: true
peer-trusted-ca-file: /etc/etcd/tls/ca.crt
peer-cert-file: /etc/etcd/tls/tls.crt
peer-key-file: /etc/etcd/tls/tls.key
# When a member connects, its address may not be in DNS yet. So the others check that the name in
# its certificate is a member's.
peer-skip-client-san-verification: true
peer-cert-allowed-hostname: {{ include "rollcall.host" (list . "etcd") }}
auto-compaction-mode: periodic
auto-compaction-retention: {{ .Values.etcd.compaction | quote }}
quota-backend-bytes: {{ include "rollcall.bytes" .Values.etcd.quota }}
max-request-bytes: 1572864
log-level: warn
{{- end -}}

{{/* etcd's configuration file in the small profile, as JSON. */}}
{{- define "rollcall.etcd.file" -}}
{{- $file := dict "client-transport-security" dict "peer-transport-security" dict -}}
{{- range $name, $value := include "rollcall.etcd.settings" . | fromYaml -}}
{{- $key := trimPrefix "peer-" $name -}}
{{- if eq $key "cert-allowed-hostname" -}}
{{- $_ := set (get $file "peer-transport-security") "allowed-hostname" (list $value) -}}
{{- else if has $key (list "cert-file" "key-file" "client-cert-auth" "trusted-ca-file" "skip-client-san-verification") -}}
{{- $_ := set (get $file (ternary "client-transport-security" "peer-transport-security" (eq $key $name))) $key $value -}}
{{- else -}}
{{- $_ := set $file $name $value -}}
{{- end -}}
{{- end -}}
{{- /* These save wake-ups. An election still starts after a second, and each write reaches the log at once. */ -}}
{{- merge $file (dict "heartbeat-interval" 200 "backend-batch-interval" 2000000000) | toJson -}}
{{- end -}}

{{/* Prepares a member without a volume: it continues with the data in its pod, joins the other
members, or starts a new cluster. */}}
{{- define "rollcall.etcd.preparation" -}}
{{- $clients := list -}}
{{- range until (int (include "rollcall.etcd.members" .)) -}}
{{- $name := printf "%s-%d" (include "rollcall.etcd.memberSet" $) . -}}
{{- $clients = append $clients (printf "%s=https://%s.%s:2379" $name $name (include "rollcall.etcd.memberHost" $)) -}}
{{- end -}}
- name: etcd-member
  image: {{ include "rollcall.rollcallImage" . | quote }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  terminationMessagePolicy: FallbackToLogsOnError
  securityContext:
    {{- include "rollcall.containerSecurity" . | nindent 4 }}
  args:
    - etcd
    - --namespace=$(POD_NAMESPACE)
    - {{ printf "--settings=%s" (include "rollcall.etcd.file" .) | quote }}
    - --client-urls={{ join "," $clients }}
    - --out=/var/lib/etcd/etcd.yaml
    - --log-level={{ .Values.logLevel }}
    - --log-format={{ .Values.logFormat }}
  env:
    - name: POD_NAME
      valueFrom: {fieldRef: {fieldPath: metadata.name}}
    - name: POD_NAMESPACE
      valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
  volumeMounts:
    - {name: data, mountPath: /var/lib/etcd}
    - {name: etcd-tls, mountPath: /etc/etcd/tls, readOnly: true}
{{- end -}}

{{/* Container of an etcd member. In the small profile, it is a sidecar: it starts before the pod's
other containers and ends after them. */}}
{{- define "rollcall.etcd.container" -}}
{{- $part := list . "etcd" -}}
- name: etcd
  image: {{ include "rollcall.image" (list . .Values.etcd.image "") | quote }}
  imagePullPolicy: {{ .Values.etcd.image.pullPolicy }}
  terminationMessagePolicy: FallbackToLogsOnError
  securityContext:
    {{- include "rollcall.containerSecurity" . | nindent 4 }}
  command: [/usr/local/bin/etcd]
  args:
    {{- if include "rollcall.small" . }}
    - --config-file=/var/lib/etcd/etcd.yaml
    {{- else }}
    {{- range $name, $value := include "rollcall.etcd.settings" . | fromYaml }}
    - --{{ $name }}={{ ternary (int64 $value) $value (kindIs "float64" $value) }}
    {{- end }}
    - --initial-cluster-state={{ .Values.etcd.initialClusterState }}
    - --initial-cluster-token={{ .Release.Namespace }}-{{ include "rollcall.name" $part }}
    {{- end }}
  env:
    - name: POD_NAME
      valueFrom: {fieldRef: {fieldPath: metadata.name}}
    {{- if include "rollcall.small" . }}
    # With more processors, Go wakes a second thread for each timer and packet.
    - {name: GOMAXPROCS, value: "1"}
    {{- end }}
  ports:
    - {name: client, containerPort: 2379}
    - {name: peer, containerPort: 2380}
    - {name: metrics, containerPort: 2381}
  startupProbe:
    {{- if include "rollcall.small" . }}
    # A startup probe and no readiness probe: heartbeat servers accept clients while etcd is down.
    httpGet: {path: /readyz, port: metrics}
    periodSeconds: 1
    timeoutSeconds: 2
    failureThreshold: 600
    {{- else }}
    httpGet: {path: /livez, port: metrics}
    periodSeconds: 2
    timeoutSeconds: 2
    failureThreshold: 300
    {{- end }}
  livenessProbe:
    httpGet: {path: /livez, port: metrics}
    periodSeconds: 10
    timeoutSeconds: 10
    failureThreshold: 6
  {{- if not (include "rollcall.small" .) }}
  readinessProbe:
    httpGet: {path: /readyz, port: metrics}
    periodSeconds: 2
    timeoutSeconds: 5
    failureThreshold: 5
  {{- end }}
  resources:
    {{- include "rollcall.resources" $part | nindent 4 }}
  volumeMounts:
    - {name: data, mountPath: /var/lib/etcd}
    - {name: etcd-tls, mountPath: /etc/etcd/tls, readOnly: true}
  {{- if include "rollcall.small" . }}
  restartPolicy: Always
  {{- end }}
{{- end -}}

{{- define "rollcall.etcd.volumes" -}}
{{ include "rollcall.secretVolume" (list "etcd-tls" (include "rollcall.name" (list . "etcd-tls"))) }}
{{- if or .Values.etcd.ephemeral (include "rollcall.small" .) }}
- name: data
  emptyDir: {sizeLimit: {{ .Values.etcd.storage.size }}}
{{- end }}
{{- end -}}
