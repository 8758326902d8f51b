{{- if eq (include "rollcall.certificates.provider" .) "certManager" }}
{{- /* etcd has its own authority, so that clients of heartbeat servers can't connect to it. Clients
that need RSA can't verify an ECDSA signature, so they have another authority too. */}}
{{- $ecdsa := dict "algorithm" "ECDSA" "size" 256 }}
{{- $rsa := dict "algorithm" "RSA" "size" 2048 }}
{{- $authorities := dict "ca" $ecdsa }}
{{- if .Values.server.tls.rsa }}
{{- $_ := set $authorities "rsa-ca" $rsa }}
{{- end }}
{{- if include "rollcall.etcd.own" . }}
{{- $_ := set $authorities "etcd-ca" $ecdsa }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "rollcall.metadata" (list . "self-signed") | nindent 2 }}
spec:
  selfSigned: {}
{{- range $authority, $key := $authorities }}
{{- $ca := include "rollcall.name" (list $ $authority) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "rollcall.metadata" (list $ $authority) | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $ca }}.{{ $.Release.Namespace }}
  secretName: {{ $ca }}-issuer
  duration: 87600h
  renewBefore: 26280h
  # Keep the key when the certificate is renewed. Certificates that it has signed stay valid.
  privateKey: {algorithm: {{ $key.algorithm }}, size: {{ $key.size }}, rotationPolicy: Never}
  issuerRef: {name: {{ include "rollcall.name" (list $ "self-signed") }}, kind: Issuer}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "rollcall.metadata" (list $ $authority) | nindent 2 }}
spec:
  ca: {secretName: {{ $ca }}-issuer}
{{- end }}
{{- $certificates := list
  (dict "part" "server-tls" "issuer" "ca" "names" (include "rollcall.server.names" .))
  (dict "part" "agent-tls" "issuer" "ca" "names" "agent") }}
{{- if .Values.server.tls.rsa }}
{{- $certificates = append $certificates (dict "part" "server-rsa" "issuer" "rsa-ca" "names" (include "rollcall.server.names" .)) }}
{{- end }}
{{- if include "rollcall.etcd.own" . }}
{{- $certificates = concat $certificates (list
  (dict "part" "etcd-tls" "issuer" "etcd-ca" "names" (include "rollcall.etcd.names" .))
  (dict "part" "etcd-client" "issuer" "etcd-ca" "names" "rollcall")) }}
{{- end }}
{{- if include "rollcall.webhook" . }}
{{- $certificates = append $certificates (dict "part" "webhook-tls" "issuer" "ca" "names" (include "rollcall.webhook.names" .)) }}
{{- end }}
{{- range $certificates }}
{{- $dns := list }}
{{- $ips := list }}
{{- range splitList "," .names }}
{{- if or (contains ":" .) (regexMatch "^[0-9.]+$" .) }}
{{- $ips = append $ips . }}
{{- else }}
{{- $dns = append $dns . }}
{{- end }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "rollcall.metadata" (list $ .part) | nindent 2 }}
spec:
  secretName: {{ include "rollcall.name" (list $ .part) }}
  duration: 2160h
  renewBefore: 720h
  dnsNames: {{ toJson $dns }}
  {{- with $ips }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  {{- $key := get $authorities .issuer }}
  usages: [digital signature, {{ if eq $key.algorithm "RSA" }}key encipherment, {{ end }}server auth, client auth]
  privateKey: {algorithm: {{ $key.algorithm }}, size: {{ $key.size }}, rotationPolicy: Always}
  issuerRef: {name: {{ include "rollcall.name" (list $ .issuer) }}, kind: Issuer}
{{- end }}
{{- end }}
