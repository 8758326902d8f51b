{{- if include "rollcall.webhook" . }}
# The ready controllers, which serve the webhooks for EndpointSlices and for pods.
apiVersion: v1
kind: Service
metadata:
  {{- include "rollcall.metadata" (list . "webhook") | nindent 2 }}
spec:
  selector:
    {{- include "rollcall.podSelector" (list . "controller") | nindent 4 }}
    {{- if include "rollcall.small" . }}
    # Rollcall removes a pod on a dead node within seconds. Kubernetes takes most of a minute.
    rollcall.dev/accepting: "true"
    {{- end }}
  ports:
    - {name: https, port: 443, targetPort: webhook}
{{- end }}
