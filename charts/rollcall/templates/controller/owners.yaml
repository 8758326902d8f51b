{{- if .Values.rbac.aggregate }}
{{- $owners := list . "owners" }}
# The owner of a namespace runs kubectl presence top through this Service. Its name is fixed, because owners can't
# list the Services here.
apiVersion: v1
kind: Service
metadata:
  name: rollcall-owners
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "rollcall.labels" $owners | nindent 4 }}
spec:
  selector:
    {{- include "rollcall.controller.serviceSelector" . | nindent 4 }}
  ports:
    - {port: 8091, targetPort: owners}
---
# Every user may reach that port. The controller demands a token of the namespace that the user asks about.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "rollcall.metadata" $owners | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [services/proxy], resourceNames: ["rollcall-owners"], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "rollcall.metadata" $owners | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "rollcall.name" $owners }}}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:authenticated"}
{{- end }}
