{{- if include "rollcall.prestop.admission" . }}
{{- $part := list . "namespace-selector" }}
{{- $account := include "rollcall.name" (list . "controller") }}
# The leader keeps a copy of the webhook for pods, which names the namespaces with labelled Services.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [{{ include "rollcall.prestop.configuration" . }}]
    verbs: [list, watch{{ if .Values.admissionPolicy.enabled }}, patch{{ end }}]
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
# It can't change anything else. With other rules, a webhook could change every object of the cluster.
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
    - name: by-the-controller
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ $account }}'
  variables:
    - name: originals
      expression: oldObject.webhooks.filter(w, w.name != 'services.prestop.rollcall.dev')
  validations:
    # The first expression of the selector leaves out Rollcall's own namespace.
    - expression: >-
        has(object.webhooks) &&
        {{- range list "labels" "annotations" "finalizers" "ownerReferences" }}
        object.metadata.?{{ . }} == oldObject.metadata.?{{ . }} &&
        {{- end }}
        object.webhooks.filter(w, w.name != 'services.prestop.rollcall.dev') == variables.originals &&
        object.webhooks.all(w, variables.originals.exists(original,
        {{- range list "clientConfig" "rules" "matchPolicy" "matchConditions" "objectSelector" "failurePolicy" "sideEffects" "timeoutSeconds" "reinvocationPolicy" "admissionReviewVersions" }}
        w.?{{ . }} == original.?{{ . }} &&
        {{- end }}
        w.?namespaceSelector.?matchExpressions[?0] == original.?namespaceSelector.?matchExpressions[?0]))
      message: "Rollcall's controller may change only the namespaces of the webhook services.prestop.rollcall.dev"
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
