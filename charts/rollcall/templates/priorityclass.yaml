{{- if .Values.priorityClass.create }}
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: {{ include "rollcall.priorityClassName" (list . "") }}
  labels:
    {{- include "rollcall.labels" (list . "priority") | nindent 4 }}
value: {{ int .Values.priorityClass.value }}
preemptionPolicy: {{ .Values.priorityClass.preemptionPolicy }}
description: Rollcall, which must outlive what it watches
{{- end }}
