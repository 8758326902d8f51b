{{- if include "rollcall.webhook" . }}
# The ready controllers, which serve the webhooks for EndpointSlices and for pods.
apiVersion: v1
kind: Service
metadata:
  {{- include "rollcall.metadata" (list . "webhook") | nindent 2 }}
spec:
  selector:
    {{- include "rollcall.controller.serviceSelector" . | nindent 4 }}
  ports:
    - {name: https, port: 443, targetPort: webhook}
{{- end }}
