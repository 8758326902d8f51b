{{/* controller.derivedSettings as JSON, or nothing. It lacks the settings that can't work with the other values, so that
one value can turn a privilege off. Otherwise each labelled Service would report a problem. */}}
{{- define "rollcall.derived.settings" -}}
{{- $sever := .Values.agent.sever -}}
{{- $settings := deepCopy (.Values.controller.derivedSettings | default dict) -}}
{{- if $settings -}}
{{- include "rollcall.derived.check" . -}}
{{- end -}}
{{- $failover := $settings.failover | default dict -}}
{{- $closes := not (has (toString ($failover.sever).mode) (list "Off" "false")) -}}
{{- if not (and $sever.handover $closes (eq (toString $failover.handover) "HTTP")) -}}
{{- $failover = omit $failover "handover" "handoverToLastPod" "moveSessions" -}}
{{- if not ($settings.followEndpoints).closeAfter -}}
{{- $settings = omit $settings "followEndpoints" -}}
{{- end -}}
{{- end -}}
{{- if not (and $sever.enabled $sever.askKernel) -}}
{{- $failover = omit $failover "onErrors" "onSlowAnswers" -}}
{{- end -}}
{{- $settings = omit $settings "failover" -}}
{{- with $failover -}}
{{- $_ := set $settings "failover" . -}}
{{- end -}}
{{- with $settings }}{{ toJson . }}{{ end -}}
{{- end -}}

{{/* Checks controller.derivedSettings against the CRD. Otherwise the API server would refuse a wrong value only
when a Service gets its label, and that Service would stay without protection. */}}
{{- define "rollcall.derived.check" -}}
{{- $settings := .Values.controller.derivedSettings -}}
{{- $crd := .Files.Get "files/crds/rollcall.dev_presences.yaml" | fromYaml -}}
{{- $servers := (first $crd.spec.versions).schema.openAPIV3Schema.properties.spec.properties.servers -}}
{{- $schema := dict "properties" (pick $servers.properties "failover" "followEndpoints" "interchangeable" "overload" "rebalance") -}}
{{- $failover := $settings.failover | default dict -}}
{{- if and (kindIs "map" $failover) (not (kindIs "invalid" $failover.mode)) -}}
{{- fail "controller.derivedSettings can't set failover.mode: the label rollcall.dev/mode of a Service or namespace does that" -}}
{{- end -}}
{{- $_ := unset $schema.properties.failover.properties "mode" -}}
{{- include "rollcall.derived.checkSection" (list "controller.derivedSettings" $settings $schema) -}}
{{- if and $failover.restart (not .Values.controller.evictServers) -}}
{{- fail "controller.derivedSettings.failover.restart needs controller.evictServers=true: set that, or set the first to null" -}}
{{- end -}}
{{- end -}}

{{/* rollcall.derived.checkSection (list path value schema). A field that is null counts as absent. */}}
{{- define "rollcall.derived.checkSection" -}}
{{- $path := first . -}}
{{- $section := index . 1 -}}
{{- $schema := last . -}}
{{- $known := keys $schema.properties | sortAlpha | join ", " -}}
{{- if not (kindIs "map" $section) -}}
{{- fail (printf "%s is %s: it must be a map, which can have %s" $path (toJson $section) $known) -}}
{{- end -}}
{{- range $name, $value := $section -}}
{{- $field := get $schema.properties $name -}}
{{- if not $field -}}
{{- fail (printf "%s has no setting %q: use %s" $path $name $known) -}}
{{- else if not (kindIs "invalid" $value) -}}
{{- include (ternary "rollcall.derived.checkSection" "rollcall.derived.checkValue" (hasKey $field "properties")) (list (printf "%s.%s" $path $name) $value $field) -}}
{{- end -}}
{{- end -}}
{{- range $schema.required -}}
{{- if not (get $section .) -}}
{{- fail (printf "%s.%s is missing" $path .) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* rollcall.derived.checkValue (list path value schema). Helm can't run CEL, so this reads the pattern and the
bounds from the text of a rule. A test compares the result with the API server's. */}}
{{- define "rollcall.derived.checkValue" -}}
{{- $value := index . 1 -}}
{{- $json := toJson $value -}}
{{- $schema := last . -}}
{{- $bounds := dict "rule" (printf "self >= %d && self <= %d" (int $schema.minimum) (int $schema.maximum)) "message" (printf "must be a number from %d to %d" (int $schema.minimum) (int $schema.maximum)) -}}
{{- $validation := get $schema "x-kubernetes-validations" | default (list $bounds) | first -}}
{{- $rule := $validation.rule -}}
{{- $demand := regexFind "must be .*" $validation.message -}}
{{- $isValid := false -}}
{{- if $schema.enum -}}
{{- $isValid = has $value $schema.enum -}}
{{- $demand = printf "must be one of %s" (without $schema.enum false | join ", ") -}}
{{- else if eq (get $schema "type") "boolean" -}}
{{- $isValid = kindIs "bool" $value -}}
{{- $demand = "must be true or false" -}}
{{- else if and (regexMatch "^[0-9]+$" $json) (contains "self <= " $rule) -}}
{{- $min := regexFind "self >= [0-9]+" $rule | trimPrefix "self >= " | int -}}
{{- $max := regexFind "self <= [0-9]+" $rule | trimPrefix "self <= " | int -}}
{{- $isValid = and (ge (int $value) $min) (le (int $value) $max) -}}
{{- else if and (kindIs "string" $value) (contains "matches(" $rule) -}}
{{- $isValid = regexMatch (regexFind "matches\\('[^']+" $rule | trimPrefix "matches('") $value -}}
{{- $start := toDate "2006" "2000" -}}
{{- range regexFindAll "[<>]= duration\\('[^']+" $rule -1 -}}
{{- $order := (dateModify $value $start).Compare (dateModify (splitList "'" . | last) $start) -}}
{{- $isValid = and $isValid (ne $order (ternary 1 -1 (hasPrefix "<" .))) -}}
{{- end -}}
{{- end -}}
{{- if not $isValid -}}
{{- fail (printf "%s is %s: it %s" (first .) $json $demand) -}}
{{- end -}}
{{- end -}}
