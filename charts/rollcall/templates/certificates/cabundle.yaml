{{- if and (include "rollcall.webhook" .) (eq (include "rollcall.certificates.provider" .) "job") }}
{{- $part := list . "certificates" }}
{{- $account := include "rollcall.name" $part }}
# The Jobs for certificates write the authority into the webhooks' configurations.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [{{ include "rollcall.webhook.configurations" . }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "rollcall.clusterName" $part }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ .Release.Namespace }}}
{{- if .Values.admissionPolicy.enabled }}
---
# They can't change anything else. With other rules, a webhook could change every object of the cluster.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [admissionregistration.k8s.io]
        apiVersions: [v1]
        resources: [mutatingwebhookconfigurations]
        operations: [UPDATE]
  matchConditions:
    - name: by-the-job
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ $account }}'
  validations:
    - expression: >-
        has(object.webhooks) &&
        {{- range list "labels" "annotations" "finalizers" "ownerReferences" }}
        object.metadata.?{{ . }} == oldObject.metadata.?{{ . }} &&
        {{- end }}
        {{- range list "clientConfig.?service" "clientConfig.?url" "rules" "matchPolicy" "matchConditions" "namespaceSelector" "objectSelector" "failurePolicy" "sideEffects" "timeoutSeconds" "reinvocationPolicy" "admissionReviewVersions" }}
        object.webhooks.map(w, w.?{{ . }}) == oldObject.webhooks.map(w, w.?{{ . }}) &&
        {{- end }}
        object.webhooks.map(w, w.name) == oldObject.webhooks.map(w, w.name)
      message: "Rollcall's Job for certificates may change only the caBundle of a webhook"
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
spec:
  policyName: {{ include "rollcall.clusterName" $part }}
  validationActions: [Deny]
{{- end }}
{{- end }}
