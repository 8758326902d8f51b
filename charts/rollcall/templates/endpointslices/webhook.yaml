{{- if eq (include "rollcall.slices.admission" .) "Webhook" }}
{{- $part := list . "out-of-service" }}
# Marks the endpoints of the pods that an EndpointSlice's annotation names. If both calls fail, the
# update passes unchanged.
#
# It has no caBundle here, so an upgrade keeps the one that cert-manager or the Job for certificates
# has written.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
  annotations:
    {{- include "rollcall.webhook.annotations" . | nindent 4 }}
webhooks:
  {{- range $service, $timeout := dict "webhook" 1 "webhook-fallback" 2 }}
  - name: {{ $service }}.out-of-service.rollcall.dev
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: {{ include "rollcall.name" (list $ $service) }}, namespace: {{ $.Release.Namespace }}, port: 443, path: /endpointslices}
    failurePolicy: Ignore
    sideEffects: None
    timeoutSeconds: {{ $timeout }}
    rules:
      {{- include "rollcall.slices.updates" $ | nindent 6 }}
    matchConditions:
      - name: names-a-pod
        expression: >-
          {{- include "rollcall.slices.applies" $ | nindent 10 }}
      # So the fallback isn't called after the first webhook has marked the endpoints. The lists with
      # one item stand in for variables, which webhooks don't have.
      - name: not-marked-yet
        expression: >-
          object.metadata.?annotations[?'{{ include "rollcall.slices.annotation" $ }}'].hasValue()
          && [{{ include "rollcall.slices.uids" $ }}].exists(uids,
          [{{ include "rollcall.slices.noneIsReady" "object" }}].exists(noneIsReady,
          object.endpoints.exists(e, (!{{ include "rollcall.slices.marked" $ }} || noneIsReady && e.?conditions.?serving.orValue(true))
          && e.?targetRef.?uid.orValue('') in uids)))
  {{- end }}
---
# All controllers. One that waits for etcd isn't ready, but serves the webhook. This can't be the only
# Service, because it also keeps the pods of dead nodes.
apiVersion: v1
kind: Service
metadata:
  {{- include "rollcall.metadata" (list . "webhook-fallback") | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "rollcall.podSelector" (list . "controller") | nindent 4 }}
  ports:
    - {name: https, port: 443, targetPort: webhook}
{{- end }}
