{{- if include "rollcall.severs" . }}
{{- $part := list . "sever" }}
# This is separate from the agent, so that the agent needs none of these privileges. The namespace
# must allow hostPath volumes and its capabilities: Pod Security level "privileged".
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "rollcall.selector" $part | nindent 6 }}
  updateStrategy:
    rollingUpdate: {maxUnavailable: {{ .Values.agent.maxUnavailable }}}
  template:
    metadata:
      labels:
        {{- include "rollcall.podLabels" (list . (last $part) .Values.agent.sever.podAnnotations) | nindent 8 }}
      annotations:
        {{- include "rollcall.podAnnotations" .Values.agent.sever.podAnnotations | nindent 8 }}
    spec:
      {{- include "rollcall.podSpec" $part | nindent 6 }}
      terminationGracePeriodSeconds: 10
      {{- if .Values.agent.sever.handover }}
      # The severer can copy a socket only from a process of its own PID namespace.
      hostPID: true
      {{- end }}
      containers:
        - name: sever
          image: {{ include "rollcall.rollcallImage" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            # Root, because other users lose the capabilities when the program starts.
            runAsNonRoot: false
            runAsUser: 0
            runAsGroup: 0
            {{- with .Values.agent.sever.seLinuxType }}
            # The default SELinux context can't enter the network namespaces of other pods, or close sockets.
            seLinuxOptions: {type: {{ . | quote }}}
            {{- end }}
            {{- if or .Values.agent.sever.nodeNamespaces .Values.agent.sever.processes }}
            # The default profiles forbid looking into the node's other processes.
            appArmorProfile: {type: Unconfined}
            {{- end }}
            capabilities:
              drop: [ALL]
              # SYS_ADMIN: enter the network namespace of a server's pod.
              # NET_ADMIN: make the kernel close a connection there.
              # SYS_PTRACE: open the node's own network namespace, for its conntrack table.
              # SYS_PTRACE and DAC_READ_SEARCH: see which process of a pod holds a connection.
              # NET_RAW and NET_BIND_SERVICE: follow a connection, and take it over.
              # NET_RAW: attach the eBPF program that counts requests.
              add: {{ include "rollcall.sever.capabilities" . }}
          args:
            - sever
            - --node=$(NODE_NAME)
            - --zone=$(POD_ZONE)
            - --namespace=$(POD_NAMESPACE)
            - --default-installation={{ .Values.installation.default }}
            - --netns=/run/netns
            - --controller=http://{{ include "rollcall.host" (list . "controller") }}:8080
            {{- with .Values.agent.sever.proxyDelay }}
            - --proxy-delay={{ . }}
            {{- end }}
            {{- if .Values.agent.sever.nodeNamespaces }}
            - --node-netns=/host/ns/net
            {{- end }}
            {{- if .Values.agent.sever.processes }}
            - --proc=/host/proc
            {{- end }}
            {{- if .Values.agent.sever.handover }}
            - --handover
            {{- end }}
            {{- if .Values.agent.sever.askKernel }}
            - --servers={{ include "rollcall.server.clientAddress" . }}
            - --token-file=/var/run/secrets/rollcall/token
            {{- if .Values.agent.sever.countRequests }}
            - --count-requests
            {{- end }}
            {{- if .Values.agent.sever.cgroups }}
            - --cgroups=/host/cgroup
            {{- end }}
            {{- include "rollcall.tlsClientFlags" . | trim | nindent 12 }}
            {{- end }}
            {{- include "rollcall.flags" $part | nindent 12 }}
          env:
            {{- include "rollcall.identity" . | nindent 12 }}
          ports:
            - {name: http, containerPort: 8080}
            - {name: severers, containerPort: 8081}
          {{- include "rollcall.httpProbes" . | nindent 10 }}
          resources:
            {{- include "rollcall.sever.resources" . | nindent 12 }}
          volumeMounts:
            # HostToContainer: also see the namespaces of pods that start later.
            - {name: netns, mountPath: /run/netns, readOnly: true, mountPropagation: HostToContainer}
            - {name: token, mountPath: /var/run/secrets/rollcall, readOnly: true}
            {{- if .Values.agent.sever.nodeNamespaces }}
            - {name: node-ns, mountPath: /host/ns, readOnly: true}
            {{- end }}
            {{- if .Values.agent.sever.processes }}
            - {name: proc, mountPath: /host/proc, readOnly: true}
            {{- end }}
            {{- if .Values.agent.sever.askKernel }}
            {{- if .Values.agent.sever.cgroups }}
            # The cgroups of other pods show what keeps their servers from running. A new cgroup is no
            # mount, so this needs no propagation, which a node with private mounts would refuse.
            - {name: cgroups, mountPath: /host/cgroup, readOnly: true}
            {{- end }}
            - {name: tls, mountPath: /etc/rollcall/tls, readOnly: true}
            {{- end }}
      volumes:
        {{- if not .Values.agent.sever.askKernel }}
        # Only the token for other severers, because this one reports nothing to the heartbeat servers.
        - name: token
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {audience: rollcall-routes, expirationSeconds: 3600, path: relay-token}
        {{- else }}
        {{- include "rollcall.tokenVolume" . | nindent 8 }}
        {{- include "rollcall.secretVolume" (list "tls" (include "rollcall.name" (list . "agent-tls"))) | nindent 8 }}
        {{- with .Values.agent.sever.cgroups }}
        - name: cgroups
          hostPath: {path: {{ . | quote }}, type: Directory}
        {{- end }}
        {{- end }}
        {{- with .Values.agent.sever.nodeNamespaces }}
        - name: node-ns
          hostPath: {path: {{ . | quote }}, type: Directory}
        {{- end }}
        {{- with .Values.agent.sever.processes }}
        - name: proc
          hostPath: {path: {{ . | quote }}, type: Directory}
        {{- end }}
        - name: netns
          hostPath: {path: {{ .Values.agent.sever.networkNamespaces | quote }}, type: DirectoryOrCreate}
{{- if .Values.networkPolicies.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "rollcall.metadata" $part | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "rollcall.selector" $part | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8080}]
      {{- with .Values.networkPolicies.http }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports: [{port: 8081}]
      from:
        - podSelector:
            matchLabels:
              {{- include "rollcall.selector" $part | nindent 14 }}
{{- end }}
{{- if .Values.admissionPolicy.enabled }}
---
# RBAC can't restrict fields. This policy does: in the status of a Failover, a severer can only
# report how many connections it has closed. So a compromised node can't move clients.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- include "rollcall.clusterMetadata" $part | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [rollcall.dev]
        apiVersions: ["*"]
        resources: [failovers/status]
        operations: [UPDATE]
  matchConditions:
    - name: by-the-severer
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ include "rollcall.name" $part }}'
  validations:
    - expression: >-
        {{- range $i, $field := list "observedGeneration" "receivers" "moved" "movedBy" "pending" "lost" "detectedAt" "decidedAt" "firstMovedAt" "completedAt" "sever" "handover" "node" "cause" "impact" }}
        {{ if $i }}&& {{ end }}object.status.?{{ $field }} == oldObject.?status.?{{ $field }}
        {{- end }}
      message: "of a Failover's status the severer may write severed and the condition Severing only"
      reason: Forbidden
    - expression: >-
        object.status.?conditions.orValue([]).filter(c, c.type != 'Severing') == oldObject.?status.?conditions.orValue([]).filter(c, c.type != 'Severing')
      message: "of a Failover's conditions the severer may write Severing only"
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
{{- end }}
