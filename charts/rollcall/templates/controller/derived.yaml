{{- if .Values.admissionPolicy.enabled }}
{{- $part := list . "deriver" }}
# RBAC can't tell derived Presences from users' own. This policy does: a controller can only change and
# delete derived ones. It doesn't apply to the status.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [rollcall.dev]
        apiVersions: ["*"]
        resources: [presences]
        operations: [UPDATE, DELETE]
  matchConditions:
    - name: by-the-controller
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ include "rollcall.name" (list . "controller") }}'
  validations:
    - expression: "oldObject.metadata.?labels[?'rollcall.dev/derived'].orValue('') == 'true'"
      message: Rollcall's controller may only change and delete derived Presences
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
