{{- $controller := list . "controller" }}
# The ready controllers, which tell severers on which node a caller's address is.
apiVersion: v1
kind: Service
metadata:
  {{- include "rollcall.metadata" $controller | nindent 2 }}
spec:
  selector:
    {{- include "rollcall.controller.serviceSelector" . | nindent 4 }}
  ports:
    - {name: http, port: 8080, targetPort: {{ include "rollcall.controller.httpName" . }}}
