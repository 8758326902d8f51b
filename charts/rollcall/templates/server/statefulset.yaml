{{- $part := list . "server" }}
{{- $listeners := get (include "rollcall.server.listeners" . | fromJson) "listeners" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
spec:
  replicas: {{ include "rollcall.server.replicas" . }}
  serviceName: {{ include "rollcall.name" $part }}
  # Servers don't depend on each other. An upgrade still restarts one at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "rollcall.selector" $part | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "rollcall.podLabels" (list . (last $part) .Values.server.podAnnotations) | nindent 8 }}
        # The controller sets it to "false" while it moves the server's clients away.
        rollcall.dev/accepting: "true"
      annotations:
        {{- include "rollcall.podAnnotations" (merge dict (default dict .Values.server.podAnnotations) (include "rollcall.small.annotations" . | fromYaml)) | nindent 8 }}
    spec:
      {{- include "rollcall.podSpec" $part | nindent 6 }}
      {{- include "rollcall.spread" (list . "server" list) | nindent 6 }}
      terminationGracePeriodSeconds: {{ include "rollcall.server.grace" . }}
      {{- with include "rollcall.small.initContainers" . }}
      {{- . | nindent 6 }}
      {{- end }}
      containers:
        - name: server
          image: {{ include "rollcall.rollcallImage" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            {{- include "rollcall.containerSecurity" . | nindent 12 }}
          args:
            - server
            - --name=$(POD_NAME)
            - --namespace=$(POD_NAMESPACE)
            - --default-installation={{ .Values.installation.default }}
            - --pod-uid=$(POD_UID)
            - --node=$(NODE_NAME)
            - --zone=$(POD_ZONE)
            {{- if .Values.server.tls.enabled }}
            - --listen=
            - --tls-listen=:8883
            - --tls-cert=/etc/rollcall/tls/tls.crt
            - --tls-key=/etc/rollcall/tls/tls.key
            - --tls-client-ca=/etc/rollcall/{{ ternary "client-ca" "tls" (ne .Values.access.clientCertificates.secretName "") }}/ca.crt
            {{- if .Values.server.tls.secretName }}
            - --tls-public-cert=/etc/rollcall/public/tls.crt
            - --tls-public-key=/etc/rollcall/public/tls.key
            {{- end }}
            {{- if .Values.server.tls.rsa }}
            - --tls-rsa-cert=/etc/rollcall/rsa/tls.crt
            - --tls-rsa-key=/etc/rollcall/rsa/tls.key
            {{- end }}
            {{- else }}
            - --listen=:1883
            {{- end }}
            {{- range $listeners }}
            - --{{ .flag }}-{{ ternary "tls-" "" (and $.Values.server.tls.enabled (eq .protocol "TCP")) }}listen=:{{ .port }}
            - {{ printf "--%s-advertise=%s" .flag .advertise | quote }}
            {{- end }}
            {{- if or .Values.server.allowedOrigins .Values.server.webSocket.enabled }}
            - {{ printf "--allowed-origins=%s" (join "," .Values.server.allowedOrigins) | quote }}
            {{- end }}
            {{- if .Values.server.balanced.enabled }}
            - --balanced-listen=:8885
            {{- range $listeners }}
            {{- if .balanced }}
            - --balanced-{{ .flag }}-listen=:{{ .balanced }}
            {{- end }}
            {{- end }}
            - --proxy-trusted={{ join "," .Values.server.balanced.trusted }}
            {{- if .Values.server.balanced.preservesClientAddress }}
            - --proxy-preserves-address
            {{- end }}
            {{- end }}
            {{- with .Values.server.limits }}
            - --max-connections={{ int .connections }}
            - --connections-per-address={{ int .connectionsPerAddress }}
            - --sessions-per-presence={{ int .sessionsPerPresence }}
            {{- end }}
            {{- include "rollcall.accessFlags" . | trim | nindent 12 }}
            # If there are too few agents, servers observe each other too.
            - --peer-token-file=/var/run/secrets/rollcall/token
            {{- if .Values.server.tls.enabled }}
            - --peer-tls
            - --peer-tls-ca=/etc/rollcall/tls/ca.crt
            - --peer-tls-server-name={{ include "rollcall.server.tlsName" . }}
            {{- end }}
            - {{ printf "--advertise=%s" (include "rollcall.server.advertise" .) | quote }}
            - --capacity={{ int .Values.server.capacity }}
            - --connect-rate={{ .Values.server.connectRate }}
            - --drain-for={{ max 1 (sub (int (include "rollcall.server.grace" .)) 15) }}s
            {{- include "rollcall.flags" $part | nindent 12 }}
          env:
            {{- include "rollcall.identity" . | nindent 12 }}
            {{- include "rollcall.etcd.env" . | nindent 12 }}
            - name: POD_INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
          ports:
            - {name: mqtt, containerPort: {{ include "rollcall.server.port" . }}}
            {{- range $listeners }}
            - {name: {{ .name }}, containerPort: {{ .port }}, protocol: {{ .protocol }}}
            {{- end }}
            {{- if .Values.server.balanced.enabled }}
            - {name: mqtt-balanced, containerPort: 8885}
            {{- range $listeners }}
            {{- if .balanced }}
            - {containerPort: {{ .balanced }}}
            {{- end }}
            {{- end }}
            {{- end }}
            - {name: http, containerPort: 8080}
          {{- include "rollcall.httpProbes" . | nindent 10 }}
          # Keep listening until Services no longer route to this pod.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          resources:
            {{- include "rollcall.resources" $part | nindent 12 }}
          volumeMounts:
            - {name: token, mountPath: /var/run/secrets/rollcall, readOnly: true}
            - {name: tls, mountPath: /etc/rollcall/tls, readOnly: true}
            {{- if .Values.server.tls.secretName }}
            - {name: public, mountPath: /etc/rollcall/public, readOnly: true}
            {{- end }}
            {{- if .Values.server.tls.rsa }}
            - {name: rsa, mountPath: /etc/rollcall/rsa, readOnly: true}
            {{- end }}
            {{- if .Values.access.clientCertificates.secretName }}
            - {name: client-ca, mountPath: /etc/rollcall/client-ca, readOnly: true}
            {{- end }}
            {{- include "rollcall.etcd.mount" . | nindent 12 }}
        {{- with include "rollcall.small.containers" . }}
        {{- . | nindent 8 }}
        {{- end }}
      volumes:
        {{- include "rollcall.tokenVolume" . | nindent 8 }}
        {{- include "rollcall.secretVolume" (list "tls" (include "rollcall.name" (list . "server-tls"))) | nindent 8 }}
        {{- with .Values.server.tls.secretName }}
        {{- include "rollcall.secretVolume" (list "public" .) | nindent 8 }}
        {{- end }}
        {{- if .Values.server.tls.rsa }}
        {{- include "rollcall.secretVolume" (list "rsa" (include "rollcall.name" (list . "server-rsa"))) | nindent 8 }}
        {{- end }}
        {{- with .Values.access.clientCertificates.secretName }}
        - name: client-ca
          secret:
            secretName: {{ . }}
            items: [{key: ca.crt, path: ca.crt}]
            defaultMode: 0440
        {{- end }}
        {{- include "rollcall.etcd.volume" . | nindent 8 }}
        {{- with include "rollcall.small.volumes" . }}
        {{- . | nindent 8 }}
        {{- end }}
{{- if and .Values.podDisruptionBudgets.enabled (gt (int (include "rollcall.server.replicas" .)) 1) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "rollcall.selector" $part | nindent 6 }}
{{- end }}
