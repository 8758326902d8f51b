{{/* New pods of labelled Services get a preStop hook. The package internal/prestop has the rules. */}}

{{/* "true" if pods get the hook. */}}
{{- define "rollcall.prestop.admission" -}}
{{- if and (int .Values.controller.preStopSeconds) .Values.controller.watchServices (not .Values.observeOnly) (include "rollcall.slices.admission" .) }}true{{ end -}}
{{- end -}}

{{/* The name of the MutatingWebhookConfiguration, which controllers/webhook has too. The API server calls
webhooks in the order of these names, and Rollcall must see what the others do to a pod. */}}
{{- define "rollcall.prestop.configuration" -}}
zzzz-rollcall-prestop.{{ .Release.Namespace }}
{{- end -}}
