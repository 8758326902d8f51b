{{- /* This is an ordinary Job and no hook, so that "helm template | kubectl apply", Argo CD and Flux
run it too. Pods wait for the Secrets that it creates. */}}
{{- $part := list . "certificates" }}
{{- $name := include "rollcall.name" $part }}
{{- $pod := include "rollcall.certificates.pod" . }}
apiVersion: batch/v1
kind: Job
metadata:
  # The pod template of a Job can't be changed, so a different one needs a Job with another name.
  # The name also has the revision. So each "helm upgrade" creates missing certificates again.
  name: {{ $name }}-{{ printf "%d %s" .Release.Revision $pod | sha256sum | trunc 8 }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "rollcall.labels" $part | nindent 4 }}
spec:
  backoffLimit: 20
  template:
    {{- $pod | nindent 4 }}
