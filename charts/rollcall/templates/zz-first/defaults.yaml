{{- /* This template completes the values. It must come first, so that all others see them. Helm renders the deepest
directories first, in reverse order of their names.

"helm upgrade --reuse-values" uses the values of the old release, which lack new ones. */}}
{{- range $path, $default := .Files.Get "files/defaults.yaml" | fromYaml }}
{{- $keys := splitList "." $path }}
{{- $section := $.Values }}
{{- range initial $keys }}
{{- $section = get $section . }}
{{- end }}
{{- if not (hasKey $section (last $keys)) }}
{{- $_ := set $section (last $keys) $default }}
{{- end }}
{{- end }}
{{- include "rollcall.auto.resolve" . }}
