{{- if include "rollcall.prestop.admission" . }}
# Gives new pods of labelled Services a preStop hook. If the call fails, the pod starts without it.
#
# The leader adds a copy of this webhook for the namespaces in which only a Service has the label. An
# upgrade keeps that copy, and the caBundle.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ include "rollcall.prestop.configuration" . }}
  labels:
    {{- include "rollcall.labels" (list . "prestop") | nindent 4 }}
  annotations:
    {{- include "rollcall.webhook.annotations" . | nindent 4 }}
webhooks:
  - name: namespaces.prestop.rollcall.dev
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: {{ include "rollcall.name" (list . "webhook") }}, namespace: {{ .Release.Namespace }}, port: 443, path: /pods}
    failurePolicy: Ignore
    reinvocationPolicy: IfNeeded
    sideEffects: None
    timeoutSeconds: 2
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [{{ .Release.Namespace | quote }}]}
        {{- /* Without a policy to restrict it, the leader may not add its copy. So this webhook serves all namespaces. */}}
        {{- if .Values.admissionPolicy.enabled }}
        - {key: rollcall.dev/mode, operator: In, values: [Automatic, automatic]}
        {{- end }}
    objectSelector:
      matchExpressions:
        - {key: app.kubernetes.io/name, operator: NotIn, values: [rollcall]}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}
    matchConditions:
      # The second line is true while the installation exists (see admission.yaml).
      - name: is-a-replica
        expression: >-
          object.metadata.?ownerReferences.orValue([]).exists(o, o.?controller.orValue(false) && o.apiVersion == 'apps/v1' && o.kind in ['ReplicaSet', 'StatefulSet'])
          && authorizer.serviceAccount('{{ .Release.Namespace }}', 'rollcall-installation').group('rollcall.dev').resource('presences').subresource('nodes').namespace('{{ .Release.Namespace }}').check('own').allowed()
{{- end }}
