{{- if .Values.admissionPolicy.enabled }}
{{- $part := list . "keeper" }}
# RBAC can't restrict a name to a prefix. This policy does: a controller can only write the lists of
# pods that agents probe, and annotate the installation's ConfigMap. It can't change that one's data, because
# the next upgrade grants the privileges that the data names.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [configmaps]
        operations: [CREATE, UPDATE, DELETE]
  matchConditions:
    - name: by-the-controller
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ include "rollcall.name" (list . "controller") }}'
  validations:
    - expression: >-
        request.name.matches('^rollcall-probes[.-]') || request.name == 'rollcall-installation' && request.operation == 'UPDATE'
        && object.?data == oldObject.?data
      message: "Rollcall's controller may write only the ConfigMaps rollcall-probes.NODE, and annotate rollcall-installation"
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
