{{/* "job" or "certManager". If one of them has already issued the certificates, it stays
responsible. Otherwise both would keep replacing each other's certificates. */}}
{{- define "rollcall.certificates.provider" -}}
{{- $provider := .Values.certificates.provider -}}
{{- if ne $provider "auto" -}}
{{- $provider -}}
{{- else if lookup "v1" "Secret" .Release.Namespace (include "rollcall.name" (list . "ca-key")) -}}
job
{{- else if .Capabilities.APIVersions.Has "cert-manager.io/v1" -}}
certManager
{{- else -}}
job
{{- end -}}
{{- end -}}

{{- define "rollcall.etcd.names" -}}
{{- $host := include "rollcall.host" (list . "etcd") -}}
{{- $short := printf "%s.%s.svc" (include "rollcall.name" (list . "etcd")) .Release.Namespace -}}
{{- /* The last name is for members in the small profile. */ -}}
{{- printf "%s,*.%s,%s,*.%s,localhost,127.0.0.1,::1,*.%s" $host $host $short $short (include "rollcall.host" (list . "server")) -}}
{{- end -}}

{{/* Secrets that the Job creates. With cert-manager, it only creates the gossip key. */}}
{{- define "rollcall.certificates.secrets" -}}
{{- $parts := list "gossip" -}}
{{- if eq (include "rollcall.certificates.provider" .) "job" -}}
{{- $parts = concat $parts (list "ca-key" "server-tls" "agent-tls" "rsa-ca-key" "server-rsa") -}}
{{- if include "rollcall.etcd.own" . -}}
{{- $parts = concat $parts (list "etcd-ca-key" "etcd-tls" "etcd-client") -}}
{{- end -}}
{{- if include "rollcall.webhook" . -}}
{{- $parts = append $parts "webhook-tls" -}}
{{- end -}}
{{- end -}}
{{- include "rollcall.certificates.names" (list . $parts) -}}
{{- end -}}

{{/* Secrets that cert-manager issues, and their Certificates. */}}
{{- define "rollcall.certificates.issued" -}}
{{- $parts := list "ca-issuer" "server-tls" "agent-tls" -}}
{{- if .Values.server.tls.rsa -}}
{{- $parts = concat $parts (list "rsa-ca-issuer" "server-rsa") -}}
{{- end -}}
{{- if include "rollcall.etcd.own" . -}}
{{- $parts = concat $parts (list "etcd-ca-issuer" "etcd-tls" "etcd-client") -}}
{{- end -}}
{{- if include "rollcall.webhook" . -}}
{{- $parts = append $parts "webhook-tls" -}}
{{- end -}}
{{- include "rollcall.certificates.names" (list . $parts) -}}
{{- end -}}

{{/* rollcall.certificates.names (list $ (list "part" …)): the names of the Secrets, as JSON. */}}
{{- define "rollcall.certificates.names" -}}
{{- $names := list -}}
{{- range last . -}}
{{- $names = append $names (include "rollcall.name" (list (first $) .)) -}}
{{- end -}}
{{- toJson $names -}}
{{- end -}}

{{/* Pod of the Jobs that create and renew certificates. */}}
{{- define "rollcall.certificates.pod" -}}
{{- /* Kubernetes deletes the Secrets together with this ConfigMap: see installation.yaml. */ -}}
{{- $args := list "certificates" (printf "--prefix=%s" (include "rollcall.fullname" .)) (printf "--instance=%s" .Release.Name) "--owner=rollcall-installation" -}}
{{- if eq (include "rollcall.certificates.provider" .) "certManager" -}}
{{- $args = append $args "--gossip-only" -}}
{{- $args = append $args (printf "--issued=%s" (include "rollcall.certificates.issued" . | fromJsonArray | join ",")) -}}
{{- else -}}
{{- $args = append $args (printf "--server-names=%s" (include "rollcall.server.names" .)) -}}
{{- if .Values.server.tls.rsa -}}
{{- $args = append $args "--rsa" -}}
{{- end -}}
{{- if include "rollcall.etcd.own" . -}}
{{- $args = append $args (printf "--etcd-names=%s" (include "rollcall.etcd.names" .)) -}}
{{- end -}}
{{- if include "rollcall.webhook" . -}}
{{- $args = append $args (printf "--webhook-names=%s" (include "rollcall.webhook.names" .)) -}}
{{- $args = append $args (printf "--webhook-configuration=%s" (include "rollcall.webhook.configurations" .)) -}}
{{- end -}}
{{- end -}}
{{- include "rollcall.jobPod" (list . "certificates" (include "rollcall.name" (list . "certificates")) $args) -}}
{{- end -}}
