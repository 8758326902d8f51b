{{/* The small profile: the pods of the heartbeat servers also run a controller and an etcd member.
StatefulSet, Services and pods keep their names, so clients and agents need no other settings. */}}

{{/* "true" in the small profile. */}}
{{- define "rollcall.small" -}}
{{- if eq .Values.profile "small" -}}true{{- end -}}
{{- end -}}

{{/* The values that only the full profile uses, and that the user has changed, comma separated. */}}
{{- define "rollcall.small.ignoredValues" -}}
{{- $changed := list -}}
{{- range $path, $default := .Files.Get "files/full-profile.yaml" | fromYaml -}}
{{- $keys := splitList "." $path -}}
{{- $section := get $.Values (first $keys) -}}
{{- if and (hasKey $section (last $keys)) (ne (get $section (last $keys) | toJson) (toJson $default)) -}}
{{- $changed = append $changed $path -}}
{{- end -}}
{{- end -}}
{{- join ", " $changed -}}
{{- end -}}

{{/* "true" if a heartbeat server or etcd has the port that the webhook in the same pod would need. */}}
{{- define "rollcall.small.usesWebhookPort" -}}
{{- if has (int .Values.endpointSlices.webhookPort) (list 1883 2379 2380 2381 8080 8081 8083 8084 8090 8443 8883 8885 8886 8887) }}true{{ end -}}
{{- end -}}

{{- define "rollcall.server.replicas" -}}
{{- if not (include "rollcall.small" .) -}}
{{- int .Values.server.replicas -}}
{{- else if ne (.Values.small.replicas | default "auto" | toString) "auto" -}}
{{- int .Values.small.replicas -}}
{{- else -}}
{{- ternary 1 3 (include "rollcall.small.oneAddress" . | ne "") -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the values leave no address or node port for a second and third server. rollcall.checks
would refuse them with three. */}}
{{- define "rollcall.small.oneAddress" -}}
{{- $s := .Values.server -}}
{{- range list (ternary $s.advertise "" (eq $s.perPod.type "None")) $s.webSocket.advertise $s.http.advertise $s.udp.advertise -}}
{{- if and . (not (contains "$(" .)) }}true{{ end -}}
{{- end -}}
{{- if and (eq $s.perPod.type "LoadBalancer") (not $s.advertise) (not (regexMatch "\\$\\(POD_(NAME|INDEX)\\)" $s.perPod.host)) }}true{{ end -}}
{{- $offset := sub (int $s.service.nodePort) (int $s.perPod.nodePortBase) | int -}}
{{- if and (eq $s.perPod.type "NodePort") (has $offset (list 1 2 11 12 21 22 31 32)) }}true{{ end -}}
{{- end -}}

{{/* rollcall.podSelector (list $ "part"): selects the pods in which a part runs. */}}
{{- define "rollcall.podSelector" -}}
{{- $shared := and (include "rollcall.small" (first .)) (has (last .) (list "controller" "etcd")) -}}
{{- include "rollcall.selector" (list (first .) (ternary "server" (last .) (not (not $shared)))) -}}
{{- end -}}

{{/* rollcall.account (list $ "part"): the ServiceAccount of a part. The small profile has only one
per pod, and the controller's permissions are bound to it. */}}
{{- define "rollcall.account" -}}
{{- $shared := and (include "rollcall.small" (first .)) (eq (last .) "server") -}}
{{- include "rollcall.name" (list (first .) (ternary "controller" (last .) (not (not $shared)))) -}}
{{- end -}}

{{/* rollcall.resources (list $ "part"): requests and limits of a part's container. */}}
{{- define "rollcall.resources" -}}
{{- $ := first . -}}
{{- $resources := (index $.Values (last .)).resources -}}
{{- if include "rollcall.small" $ -}}
{{- $resources = index $.Values.small.resources (last .) -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end -}}

{{/* What the heartbeat servers' pods have in addition in the small profile. */}}
{{- define "rollcall.small.initContainers" -}}
{{- if and (include "rollcall.small" .) (include "rollcall.etcd.own" .) -}}
initContainers:
  {{- if gt (int (include "rollcall.etcd.members" .)) 1 }}
  # Pulls the image first, because a new member must start soon after it is added to etcd.
  - name: etcd-image
    image: {{ include "rollcall.image" (list . .Values.etcd.image "") | quote }}
    imagePullPolicy: {{ .Values.etcd.image.pullPolicy }}
    securityContext:
      {{- include "rollcall.containerSecurity" . | nindent 6 }}
    command: [/usr/local/bin/etcd, --version]
  {{- end }}
  {{- include "rollcall.etcd.preparation" . | nindent 2 }}
  {{- include "rollcall.etcd.container" . | nindent 2 }}
{{- end -}}
{{- end -}}
{{- define "rollcall.small.annotations" -}}
{{- if and (include "rollcall.small" .) (include "rollcall.etcd.own" .) -}}
# The cluster autoscaler keeps a node with an emptyDir. This one can go: the next pod gets etcd's data from
# the other members, and the PodDisruptionBudget keeps their quorum.
cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: data
{{- end -}}
{{- end -}}
{{- define "rollcall.small.containers" -}}
{{- if include "rollcall.small" . -}}
{{- include "rollcall.controller.container" . -}}
{{- end -}}
{{- end -}}
{{- define "rollcall.small.volumes" -}}
{{- if include "rollcall.small" . -}}
{{- include "rollcall.controller.volumes" . -}}
{{- if include "rollcall.etcd.own" . -}}
{{- include "rollcall.etcd.volumes" . | nindent 0 -}}
{{- end -}}
{{- end -}}
{{- end -}}
