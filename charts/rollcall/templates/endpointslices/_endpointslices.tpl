{{/* To take a pod out of service, the controller names its UID in an annotation of its EndpointSlices.
Admission then marks the pod's endpoints in every update, including those of Kubernetes. */}}

{{/* "true" if the cluster has MutatingAdmissionPolicies (Kubernetes 1.36). */}}
{{- define "rollcall.hasMutatingPolicies" -}}
{{- if .Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy" }}true{{ end -}}
{{- end -}}

{{/* "Policy", "Webhook", or empty if the feature is off. Without admissionPolicy.enabled, nothing
restricts what the controller writes to EndpointSlices, so "auto" doesn't give it that permission.
YAML reads Off without quotes as false. */}}
{{- define "rollcall.slices.admission" -}}
{{- $asked := toString .Values.endpointSlices.admission -}}
{{- if has $asked (list "Policy" "Webhook") -}}
{{- $asked -}}
{{- else if and (eq $asked "auto") .Values.admissionPolicy.enabled -}}
{{- ternary "Policy" "Webhook" (include "rollcall.hasMutatingPolicies" . | eq "true") -}}
{{- end -}}
{{- end -}}

{{/* The names of the MutatingWebhookConfigurations, separated by commas. */}}
{{- define "rollcall.webhook.configurations" -}}
{{- $names := list -}}
{{- if eq (include "rollcall.slices.admission" .) "Webhook" -}}
{{- $names = append $names (include "rollcall.clusterName" (list . "out-of-service")) -}}
{{- end -}}
{{- if include "rollcall.prestop.admission" . -}}
{{- $names = append $names (include "rollcall.prestop.configuration" .) -}}
{{- end -}}
{{- join "," $names -}}
{{- end -}}

{{/* "true" if the controllers serve a webhook. */}}
{{- define "rollcall.webhook" -}}
{{- if include "rollcall.webhook.configurations" . }}true{{ end -}}
{{- end -}}

{{/* The annotations of a MutatingWebhookConfiguration. */}}
{{- define "rollcall.webhook.annotations" -}}
# Otherwise AKS changes the namespaceSelector, and hides kube-system with its CoreDNS from the webhook.
admissions.enforcer/disabled: "true"
{{- if eq (include "rollcall.certificates.provider" .) "certManager" }}
cert-manager.io/inject-ca-from: {{ .Release.Namespace }}/{{ include "rollcall.name" (list . "webhook-tls") }}
{{- end }}
{{- end -}}

{{/* The names in the webhook's certificate. The API server checks them without the cluster's domain. */}}
{{- define "rollcall.webhook.names" -}}
{{- printf "%[1]s.%[2]s.svc,%[1]s-fallback.%[2]s.svc" (include "rollcall.name" (list . "webhook")) .Release.Namespace -}}
{{- end -}}

{{/* The same key as v1alpha1.OutOfServiceAnnotation. */}}
{{- define "rollcall.slices.annotation" -}}
out-of-service.rollcall.dev/{{ .Release.Namespace }}
{{- end -}}

{{/* CEL: the UIDs in the annotation. */}}
{{- define "rollcall.slices.uids" -}}
object.metadata.annotations['{{ include "rollcall.slices.annotation" . }}'].split(',').filter(uid, uid != '')
{{- end -}}

{{/* CEL: whether the slice names a pod, and the installation still exists (see admission.yaml). It is one
expression, because the API server evaluates all match conditions, and would ask the authorizer for every
slice of the cluster. */}}
{{- define "rollcall.slices.applies" -}}
object.metadata.?annotations[?'{{ include "rollcall.slices.annotation" . }}'].orValue('') != ''
&& has(object.endpoints) && object.endpoints != null
&& authorizer.serviceAccount('{{ .Release.Namespace }}', 'rollcall-installation').group('rollcall.dev').resource('presences').subresource('nodes').namespace('{{ .Release.Namespace }}').check('own').allowed()
{{- end -}}

{{/* CEL: whether the endpoint e looks like that of a pod that is out of service. */}}
{{- define "rollcall.slices.marked" -}}
(!e.?conditions.?ready.orValue(true) && e.?conditions.?terminating.orValue(false))
{{- end -}}

{{/* CEL: whether no endpoint of a slice is ready. The argument is "object" or "oldObject". */}}
{{- define "rollcall.slices.noneIsReady" -}}
{{ . }}.endpoints.all(other, !other.?conditions.?ready.orValue(true))
{{- end -}}

{{- define "rollcall.slices.updates" -}}
- apiGroups: [discovery.k8s.io]
  apiVersions: [v1]
  resources: [endpointslices]
  operations: [UPDATE]
{{- end -}}
