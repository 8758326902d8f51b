{{- if and (eq (include "rollcall.prestop.admission" .) "Policy") .Values.crds.enabled .Values.crds.keep }}
{{- range $kind := list "Deployment" "StatefulSet" }}
{{- $part := list $ (printf "cache-%ss" (lower $kind)) }}
---
# This policy matches nothing, and stays after an uninstallation, like the CRDs. When the last policy
# with this paramKind is deleted, kube-apiserver 1.37 stops updating its cache of these objects until
# it restarts. A later installation would then find no new workloads, and add no hooks.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
  {{- include "rollcall.prestop.kept" $ | nindent 2 }}
spec:
  paramKind: {apiVersion: apps/v1, kind: {{ $kind }}}
  failurePolicy: Ignore
  reinvocationPolicy: Never
  {{- /* This field is atomic. Without its defaults, a later installation by another tool would conflict with it. */}}
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - {apiGroups: [rollcall.dev], apiVersions: [v1alpha1], resources: [nothing], operations: [CREATE], scope: "*"}
  mutations:
    - {patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'test', path: '/kind', value: ''}]"}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
  {{- include "rollcall.prestop.kept" $ | nindent 2 }}
spec:
  policyName: {{ include "rollcall.clusterName" $part }}
{{- end }}
{{- end }}

{{- define "rollcall.prestop.kept" -}}
annotations: {helm.sh/resource-policy: keep, argocd.argoproj.io/sync-options: "Delete=false,Prune=false"}
{{- end -}}
