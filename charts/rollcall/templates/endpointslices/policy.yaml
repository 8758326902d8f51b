{{- if eq (include "rollcall.slices.admission" .) "Policy" }}
{{- $part := list . "out-of-service" }}
# Marks the endpoints of the pods that an EndpointSlice's annotation names, like those of pods in a
# rolling update. The package controllers/webhook does the same before Kubernetes 1.36.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules:
      {{- include "rollcall.slices.updates" . | nindent 6 }}
  matchConditions:
    - name: names-a-pod
      expression: >-
        {{- include "rollcall.slices.applies" . | nindent 8 }}
  variables:
    - name: uids
      expression: >-
        {{ include "rollcall.slices.uids" . }}
    # This costs endpoints times UIDs, so it is computed once. CEL's limit allows 900 UIDs in the
    # largest slice, which has 1,000 endpoints.
    - name: named
      expression: object.endpoints.map(e, e.?targetRef.?uid.orValue('') in variables.uids)
    # A Service never loses its last endpoint, even if no controller removes the annotation.
    - name: anotherIsReady
      expression: object.endpoints.exists(i, e, !variables.named[i] && e.?conditions.?ready.orValue(true))
    - name: paths
      expression: >-
        object.endpoints.transformList(i, e, variables.named[i] && variables.anotherIsReady, '/endpoints/' + string(i) + '/conditions')
    # Without a ready endpoint, kube-proxy falls back to terminating endpoints that serve.
    - name: noneIsReady
      expression: >-
        {{ include "rollcall.slices.noneIsReady" "object" }}
    - name: fallbackPaths
      expression: >-
        object.endpoints.transformList(i, e, variables.named[i] && variables.noneIsReady && {{ include "rollcall.slices.marked" . }},
        '/endpoints/' + string(i) + '/conditions')
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          variables.paths.map(path, JSONPatch{op: 'add', path: path + '/ready', value: false})
          + variables.paths.map(path, JSONPatch{op: 'add', path: path + '/terminating', value: true})
          + variables.fallbackPaths.map(path, JSONPatch{op: 'add', path: path + '/serving', value: false})
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
spec:
  policyName: {{ include "rollcall.clusterName" $part }}
{{- end }}
