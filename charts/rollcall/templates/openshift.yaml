{{- if include "rollcall.openshift" . }}
{{- if include "rollcall.severs" . }}
{{- $part := list . "sever" }}
# The severer needs its capabilities, root, directories of the node, and an SELinux context that
# can enter the network namespaces of other pods. All of OpenShift's own constraints that allow this
# allow more.
apiVersion: security.openshift.io/v1
kind: SecurityContextConstraints
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
# The cluster requires these three fields.
priority: 0
defaultAddCapabilities: []
requiredDropCapabilities: []
allowPrivilegedContainer: false
allowPrivilegeEscalation: false
allowHostDirVolumePlugin: true
allowHostIPC: false
allowHostNetwork: false
allowHostPID: {{ .Values.agent.sever.handover | default false }}
allowHostPorts: false
allowedCapabilities: {{ include "rollcall.sever.capabilities" . }}
readOnlyRootFilesystem: true
runAsUser: {type: RunAsAny}
seLinuxContext: {type: RunAsAny}
fsGroup: {type: RunAsAny}
supplementalGroups: {type: RunAsAny}
seccompProfiles: [runtime/default]
volumes: [hostPath, projected, secret]
users:
  - system:serviceaccount:{{ .Release.Namespace }}:{{ include "rollcall.name" $part }}
---
{{- end }}
{{- if .Values.agent.gossip.hostNetwork }}
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "rollcall.name" (list . "agent") }}-host-network
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "rollcall.labels" (list . "agent") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: system:openshift:scc:hostnetwork-v2}
subjects:
  - {kind: ServiceAccount, name: {{ include "rollcall.name" (list . "agent") }}, namespace: {{ .Release.Namespace }}}
{{- end }}
{{- end }}
