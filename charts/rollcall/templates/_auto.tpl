{{/* The values that choose the profile, the privileges and what the label does have the default "auto". A new
installation then gets what the label needs, and an upgrade keeps what the installation has. */}}

{{/* Replaces "auto" in .Values, so that all other templates read plain values. templates/zz-first calls it. */}}
{{- define "rollcall.auto.resolve" -}}
{{- $sever := .Values.agent.sever -}}
{{- $controller := .Values.controller -}}
{{- $auto := include "rollcall.auto.installed" . | default (include "rollcall.auto.new" .) | fromYaml -}}
{{- if eq (.Values.profile | default "auto") "auto" -}}
{{- $_ := set .Values "profile" $auto.profile -}}
{{- end -}}
{{- /* Handover needs the severer, so agent.sever.handover=true turns both on. */ -}}
{{- $severs := include "rollcall.auto.isOn" (list $sever.enabled (or $auto.severer (eq (toString $sever.handover) "true"))) -}}
{{- $_ := set $sever "enabled" (not (empty $severs)) -}}
{{- $handsOver := and (include "rollcall.auto.isOn" (list $sever.handover $auto.handover)) $severs $sever.askKernel $sever.processes -}}
{{- $_ = set $sever "handover" (not (empty $handsOver)) -}}
{{- range $name := list "watchServices" "readinessGates" -}}
{{- $_ = set $controller $name (include "rollcall.auto.isOn" (list (get $controller $name) (get $auto $name)) | eq "true") -}}
{{- end -}}
{{- if eq (toString $controller.preStopSeconds) "auto" -}}
{{- $_ = set $controller "preStopSeconds" (ternary 5 0 $auto.preStop) -}}
{{- end -}}
{{- end -}}

{{/* rollcall.auto.isOn (list value whatAutoMeans) */}}
{{- define "rollcall.auto.isOn" -}}
{{- if or (eq (toString (first .)) "true") (and (eq (toString (first .)) "auto") (last .)) }}true{{ end -}}
{{- end -}}

{{/* What "auto" means in a new installation. */}}
{{- define "rollcall.auto.new" -}}
profile: {{ if or (include "rollcall.small.ignoredValues" .) (include "rollcall.small.usesWebhookPort" .) }}full{{ else }}small{{ end }}
severer: true
handover: true
watchServices: true
preStop: true
readinessGates: false
{{- end -}}

{{/* What "auto" will mean in the next upgrade. The ConfigMap rollcall-installation keeps it. */}}
{{- define "rollcall.auto.record" -}}
profile: {{ .Values.profile }}
severer: {{ .Values.agent.sever.enabled }}
handover: {{ .Values.agent.sever.handover }}
watchServices: {{ .Values.controller.watchServices }}
preStop: {{ gt (int .Values.controller.preStopSeconds) 0 }}
readinessGates: {{ .Values.controller.readinessGates }}
{{- end -}}

{{/* The record of the existing installation. It is empty if there is none, and with "helm template". */}}
{{- define "rollcall.auto.installed" -}}
{{- $data := dig "data" dict (lookup "v1" "ConfigMap" .Release.Namespace "rollcall-installation" | default dict) -}}
{{- if eq (get $data "release") .Release.Name -}}
{{- get $data "features" | default (include "rollcall.auto.fromObjects" .) -}}
{{- end -}}
{{- end -}}

{{/* The record for an installation that has written none, such as one of 0.7.0. Its roles show its features. */}}
{{- define "rollcall.auto.fromObjects" -}}
{{- $roles := list -}}
{{- range dig "items" list (lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "") -}}
{{- if and (hasSuffix (printf ".%s" $.Release.Namespace) .metadata.name) (eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" .) $.Release.Name) -}}
{{- $roles = append $roles (dig "metadata" "labels" "app.kubernetes.io/component" "" .) -}}
{{- end -}}
{{- end -}}
{{- $flags := include "rollcall.installedFlags" . | fromJsonArray -}}
profile: {{ ternary "small" "full" (has "member" $roles) }}
severer: {{ has "sever" $roles }}
handover: {{ has "--handover" $flags }}
watchServices: {{ has "deriver" $roles }}
{{- /* While the label does nothing, a missing hook is no choice against it. */}}
preStop: {{ or (has "workload-reader" $roles) (not (has "deriver" $roles)) (has "--observe-only" $flags) }}
readinessGates: {{ has "gatekeeper" $roles }}
{{- end -}}

{{/* The flags of all containers that the release has in the cluster, as a JSON list. */}}
{{- define "rollcall.installedFlags" -}}
{{- $flags := list -}}
{{- range $kind := list "Deployment" "StatefulSet" "DaemonSet" -}}
{{- range dig "items" list (lookup "apps/v1" $kind $.Release.Namespace "" | default dict) -}}
{{- if eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" .) $.Release.Name -}}
{{- range .spec.template.spec.containers -}}
{{- $flags = concat $flags (.args | default list) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toJson $flags -}}
{{- end -}}

{{/* "true" if the severer runs. */}}
{{- define "rollcall.severs" -}}
{{- if .Values.agent.sever.enabled }}true{{ end -}}
{{- end -}}

{{/* "true" if the controller may set the readiness gate of pods. */}}
{{- define "rollcall.gates" -}}
{{- if .Values.controller.readinessGates }}true{{ end -}}
{{- end -}}
