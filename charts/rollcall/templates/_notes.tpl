{{/* What NOTES.txt reads from the cluster. */}}

{{/* The mode for nodes after this installation or upgrade. Without controller.nodeFailover, the Presence keeps its own. */}}
{{- define "rollcall.notes.nodeMode" -}}
{{- if include "rollcall.nodeMode" . -}}
{{- include "rollcall.nodeMode" . -}}
{{- else if .Capabilities.APIVersions.Has "rollcall.dev/v1alpha1/Presence" -}}
{{- dig "spec" "nodes" "failover" "mode" "" (lookup "rollcall.dev/v1alpha1" "Presence" .Release.Namespace "nodes" | default dict) -}}
{{- end -}}
{{- end -}}

{{/* "true" if the running controllers give derived Presences other settings than these values do. */}}
{{- define "rollcall.notes.settingsChange" -}}
{{- $flags := include "rollcall.installedFlags" . | fromJsonArray -}}
{{- $installed := "" -}}
{{- range $flags -}}
{{- if hasPrefix "--derived-settings=" . }}{{ $installed = trimPrefix "--derived-settings=" . }}{{ end -}}
{{- end -}}
{{- if and (has "--watch-services" $flags) (ne $installed (include "rollcall.derived.settings" .)) }}true{{ end -}}
{{- end -}}
