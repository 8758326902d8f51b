{{- $part := list . "controller" }}
{{- if not (include "rollcall.small" .) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
spec:
  replicas: {{ .Values.controller.replicas }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels:
      {{- include "rollcall.selector" $part | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "rollcall.podLabels" (list . (last $part) .Values.controller.podAnnotations) | nindent 8 }}
      annotations:
        {{- include "rollcall.podAnnotations" .Values.controller.podAnnotations | nindent 8 }}
    spec:
      {{- include "rollcall.podSpec" $part | nindent 6 }}
      {{- include "rollcall.spread" (list . "controller" (list "pod-template-hash")) | nindent 6 }}
      containers:
        {{- include "rollcall.controller.container" . | nindent 8 }}
      volumes:
        {{- include "rollcall.tokenVolume" . | nindent 8 }}
        {{- include "rollcall.controller.volumes" . | nindent 8 }}
        {{- include "rollcall.etcd.volume" . | nindent 8 }}
{{- if and .Values.podDisruptionBudgets.enabled (gt (int .Values.controller.replicas) 1) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "rollcall.selector" $part | nindent 6 }}
{{- end }}
{{- end }}
{{- if .Values.admissionPolicy.enabled }}
---
# RBAC can't restrict fields. This policy does: a controller can only change one label of a pod. With
# permission to change the image, it could run any program.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods]
        operations: [UPDATE]
  matchConditions:
    - name: by-the-controller
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ include "rollcall.name" $part }}'
  variables:
    - name: before
      expression: oldObject.metadata.?labels.orValue({})
    - name: after
      expression: object.metadata.?labels.orValue({})
  validations:
    - expression: >-
        object.spec == oldObject.spec
        && object.metadata.?annotations == oldObject.metadata.?annotations
        && object.metadata.?finalizers == oldObject.metadata.?finalizers
        && object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences
        && variables.before.all(k, k == 'rollcall.dev/accepting' || k in variables.after)
        && variables.after.all(k, k == 'rollcall.dev/accepting' || variables.before[?k] == variables.after[?k])
      message: "of a pod Rollcall's controller may change the label rollcall.dev/accepting only"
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
