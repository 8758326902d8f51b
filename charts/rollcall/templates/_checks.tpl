{{/* Checks that values.schema.json can't express: combinations of values, and conflicts with objects in
the cluster. Each message says what to change. */}}
{{- define "rollcall.checks" -}}
{{- $e := .Values.etcd -}}
{{- $s := .Values.server -}}
{{- $servers := include "rollcall.server.replicas" . | int -}}
{{- if and $e.endpoints $e.ephemeral -}}
{{- fail "etcd.endpoints uses your own etcd, and etcd.ephemeral installs one: give only one of the two" -}}
{{- end -}}
{{- range $e.endpoints -}}
{{- if not (regexMatch "^https?://[^\\s/]+:[0-9]+$" .) -}}
{{- fail (printf "etcd.endpoints has %q: write https://host:port" .) -}}
{{- end -}}
{{- end -}}
{{- if and $e.tls.secretName (not $e.endpoints) -}}
{{- fail "etcd.tls.secretName is only for your own etcd: give etcd.endpoints too, or remove etcd.tls.secretName. The chart creates certificates for its own etcd" -}}
{{- end -}}
{{- if and $e.tls.secretName (hasPrefix "http://" (first $e.endpoints)) -}}
{{- fail "etcd.tls.secretName does nothing for http:// endpoints: write etcd.endpoints with https://" -}}
{{- end -}}
{{- if not $e.endpoints -}}
{{- $quota := include "rollcall.bytes" $e.quota | int64 -}}
{{- if gt $quota 8589934592 -}}
{{- fail (printf "etcd.quota is %s: etcd supports at most 8Gi" $e.quota) -}}
{{- end -}}
{{- if lt (mul 5 (include "rollcall.bytes" $e.storage.size | int64)) (mul 6 $quota) -}}
{{- fail (printf "etcd.storage.size is %s, too small for a database of up to %s (etcd.quota) and its log: make it a fifth larger than the quota at least, or lower the quota" $e.storage.size $e.quota) -}}
{{- end -}}
{{- end -}}
{{- $a := .Values.access -}}
{{- if and $a.jwt.issuer (not (and $a.jwt.audience $a.jwt.claim)) -}}
{{- fail "access.jwt.issuer needs access.jwt.audience and access.jwt.claim too" -}}
{{- end -}}
{{- if and $a.jwt.issuer (not $a.jwt.keys) (not (hasPrefix "https://" $a.jwt.issuer)) -}}
{{- fail "access.jwt.issuer needs access.jwt.keys too, unless the issuer is an https:// URL that publishes its keys" -}}
{{- end -}}
{{- if and (not $a.jwt.issuer) (or $a.jwt.audience $a.jwt.keys) -}}
{{- fail "access.jwt.audience and access.jwt.keys do nothing without access.jwt.issuer: give it too" -}}
{{- end -}}
{{- if and $a.clientCertificates.secretName (not $s.tls.enabled) -}}
{{- fail "access.clientCertificates.secretName needs TLS: set server.tls.enabled=true" -}}
{{- end -}}
{{- if and (eq $s.perPod.type "LoadBalancer") (not $s.advertise) (not $s.perPod.host) -}}
{{- fail "server.perPod.type is LoadBalancer, and the addresses of load balancers aren't known in advance: set server.perPod.host to a name for each server, with $(POD_NAME) in it, and add these names to your DNS" -}}
{{- end -}}
{{- if and (eq $s.perPod.type "LoadBalancer") (not $s.advertise) (gt $servers 1) (not (regexMatch "\\$\\(POD_(NAME|INDEX)\\)" $s.perPod.host)) -}}
{{- fail (printf "server.perPod.host is %q for all servers: put $(POD_NAME) or $(POD_INDEX) in it, so that each server has its own name" $s.perPod.host) -}}
{{- end -}}
{{- if and $s.balanced.enabled (not $s.balanced.trusted) -}}
{{- fail "server.balanced.enabled needs server.balanced.trusted: the networks of the load balancer, such as [10.0.0.0/24]. Anyone in these networks can claim any client address" -}}
{{- end -}}
{{- if and $s.balanced.preservesClientAddress (not $s.balanced.enabled) -}}
{{- fail "server.balanced.preservesClientAddress does nothing without server.balanced.enabled: set it to true" -}}
{{- end -}}
{{- if and $s.service.externalTrafficPolicy (eq $s.service.type "ClusterIP") (eq $s.perPod.type "None") -}}
{{- fail "server.service.externalTrafficPolicy needs server.service.type NodePort or LoadBalancer" -}}
{{- end -}}
{{- if and $s.balanced.trusted (not $s.balanced.enabled) -}}
{{- fail "server.balanced.trusted does nothing without server.balanced.enabled: set it to true" -}}
{{- end -}}
{{- range $name, $l := dict "webSocket" $s.webSocket "http" $s.http "udp" $s.udp -}}
{{- if and $l.advertise (not $l.enabled) -}}
{{- fail (printf "server.%s.advertise does nothing without server.%s.enabled: set it to true" $name $name) -}}
{{- end -}}
{{- if and $l.advertise (gt $servers 1) (not (contains "$(" $l.advertise)) -}}
{{- fail (printf "server.%s.advertise is %q for all servers, but it must lead to one of them: put $(POD_NAME), $(POD_IP), $(HOST_IP), $(NODE_NAME) or $(POD_INDEX) in it" $name $l.advertise) -}}
{{- end -}}
{{- if and $l.enabled (not $l.advertise) $s.advertise (eq $s.perPod.type "NodePort") -}}
{{- fail (printf "server.%s.enabled with server.advertise and node ports needs server.%s.advertise too: the address at which clients reach this port of each server" $name $name) -}}
{{- end -}}
{{- end -}}
{{- if and $s.tls.secretName (not $s.tls.enabled) -}}
{{- fail "server.tls.secretName does nothing without TLS: set server.tls.enabled=true" -}}
{{- end -}}
{{- if and $s.tls.rsa (not $s.tls.enabled) -}}
{{- fail "server.tls.rsa does nothing without TLS: set server.tls.enabled=true" -}}
{{- end -}}
{{- if and $s.udp.enabled (not $s.tls.enabled) -}}
{{- fail "server.udp.enabled needs TLS, because clients get the key for UDP over TLS: set server.tls.enabled=true" -}}
{{- end -}}
{{- if eq $s.perPod.type "NodePort" -}}
{{- if ne (mod (int $s.perPod.nodePortBase) 10) 0 -}}
{{- fail (printf "server.perPod.nodePortBase is %d: it must end in 0, because the number of the server replaces the last digit" (int $s.perPod.nodePortBase)) -}}
{{- end -}}
{{- if gt $servers 10 -}}
{{- fail (printf "server.replicas is %d: with server.perPod.type NodePort, 10 is the maximum: use LoadBalancer for more" $servers) -}}
{{- end -}}
{{- end -}}
{{- if and $s.advertise (eq $s.perPod.type "None") (gt $servers 1) (not (contains "$(" $s.advertise)) -}}
{{- fail (printf "server.advertise is %q for all servers, but it must lead to one of them: put $(POD_NAME), $(POD_IP), $(HOST_IP), $(NODE_NAME) or $(POD_INDEX) in it" $s.advertise) -}}
{{- end -}}
{{- $first := list (int $s.perPod.nodePortBase) -}}
{{- range get (include "rollcall.server.listeners" . | fromJson) "listeners" -}}
{{- if .perPod -}}
{{- $first = append $first (int .firstNodePort) -}}
{{- end -}}
{{- end -}}
{{- range $first -}}
{{- $number := sub (int $s.service.nodePort) . -}}
{{- if and (eq $s.perPod.type "NodePort") (ge $number 0) (lt $number (int64 $servers)) -}}
{{- fail (printf "server.service.nodePort is %d, which server.perPod.nodePortBase gives to server %d: a node port leads to one Service, so choose another" (int $s.service.nodePort) $number) -}}
{{- end -}}
{{- end -}}
{{- $grace := int $s.terminationGracePeriodSeconds -}}
{{- if and $grace (lt $grace 5) -}}
{{- fail (printf "server.terminationGracePeriodSeconds is %d, too short to move any clients: give it 5 at least, or 0 to compute it from the number of clients" $grace) -}}
{{- end -}}
{{- if and (eq $s.service.type "ClusterIP") $s.service.nodePort -}}
{{- fail "server.service.nodePort needs server.service.type NodePort or LoadBalancer" -}}
{{- end -}}
{{- if and (eq .Values.certificates.provider "certManager") (not (.Capabilities.APIVersions.Has "cert-manager.io/v1")) -}}
{{- fail "certificates.provider is certManager, but cert-manager isn't installed in the cluster: install cert-manager first, or set it to auto or job (helm template: add --api-versions cert-manager.io/v1)" -}}
{{- end -}}
{{- if and (eq (include "rollcall.slices.admission" .) "Policy") (not .Values.admissionPolicy.enabled) -}}
{{- fail "endpointSlices.admission is Policy, but admissionPolicy.enabled is false: set it to true, or set endpointSlices.admission to Webhook" -}}
{{- end -}}
{{- $port := int .Values.endpointSlices.webhookPort -}}
{{- if and (include "rollcall.webhook" .) (or (has $port (list 8080 8091)) (and (include "rollcall.small" .) (include "rollcall.small.usesWebhookPort" .))) -}}
{{- fail (printf "endpointSlices.webhookPort is %d, which the controllers' pods use for something else: choose another port, such as 10250" $port) -}}
{{- end -}}
{{- range list .Values.controller .Values.server .Values.agent .Values.agent.sever -}}
{{- range $name, $_ := .extraFlags -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]*$" $name) -}}
{{- fail (printf "extraFlags has %q: write a flag's name without dashes in front, as in {log-level: debug}" $name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $g := .Values.agent.gossip -}}
{{- if eq (int $g.port) (include "rollcall.httpPort" (list . "agent") | int) -}}
{{- fail (printf "agent.gossip.port is %d, where an agent has its metrics and health: choose another port" (int $g.port)) -}}
{{- end -}}
{{- if and $g.hostNetwork .Values.networkPolicies.enabled .Values.networkPolicies.clients (not (contains "ipBlock" (toJson .Values.networkPolicies.clients))) -}}
{{- fail "with agent.gossip.hostNetwork, agents connect from their nodes' addresses, which pod selectors don't match: add the nodes' network to networkPolicies.clients, as {ipBlock: {cidr: 10.0.0.0/24}}" -}}
{{- end -}}
{{- include "rollcall.checkCluster" . -}}
{{- end -}}

{{/* Conflicts with objects in the cluster. With "helm template" there is no cluster, and nothing is found. */}}
{{- define "rollcall.checkCluster" -}}
{{- if and (include "rollcall.etcd.own" .) (not (include "rollcall.small" .)) -}}
{{- include "rollcall.checkEtcd" . -}}
{{- end -}}
{{- include "rollcall.checkPrivileges" . -}}
{{- $other := lookup "v1" "ConfigMap" .Release.Namespace "rollcall-installation" -}}
{{- if $other -}}
{{- $release := dig "data" "release" "" $other -}}
{{- if and $release (ne $release .Release.Name) -}}
{{- fail (printf "namespace %s already has an installation, the release %s, and a namespace holds one at most: choose another namespace with --namespace" .Release.Namespace $release) -}}
{{- end -}}
{{- end -}}
{{- if .Values.installation.default -}}
{{- $claim := lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "rollcall-default-installation" -}}
{{- if $claim -}}
{{- $namespace := dig "metadata" "labels" "rollcall.dev/installation" "" $claim -}}
{{- if ne $namespace .Release.Namespace -}}
{{- fail (printf "namespace %s has the cluster's default installation of Rollcall already, and both would look after the same Presences: set installation.default=false and crds.enabled=false, and add the label rollcall.dev/installation: %s to the Presences for this installation. If the other installation no longer exists, run: kubectl delete clusterrole rollcall-default-installation" $namespace .Release.Namespace) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if .Values.crds.enabled -}}
{{- $crd := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "presences.rollcall.dev" -}}
{{- if $crd -}}
{{- $a := dig "metadata" "annotations" dict $crd -}}
{{- $release := get $a "meta.helm.sh/release-name" -}}
{{- $namespace := get $a "meta.helm.sh/release-namespace" -}}
{{- if and $release (or (ne $release .Release.Name) (ne $namespace .Release.Namespace)) -}}
{{- fail (printf "the CRDs belong to the release %s in namespace %s: set crds.enabled=false to share them. If that release no longer exists, run: kubectl annotate crd presences.rollcall.dev failovers.rollcall.dev --overwrite meta.helm.sh/release-name=%s meta.helm.sh/release-namespace=%s" $release $namespace .Release.Name .Release.Namespace) -}}
{{- end -}}
{{- if not $release -}}
{{- fail "the CRDs are already in the cluster, and Helm doesn't manage them: set crds.enabled=false" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Conflicts of etcd in the full profile. */}}
{{- define "rollcall.checkEtcd" -}}
{{- $etcd := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "rollcall.name" (list . "etcd")) -}}
{{- $members := include "rollcall.etcd.members" . | int -}}
{{- if $etcd -}}
{{- $is := dig "spec" "replicas" 1 $etcd | int -}}
{{- if ne $is $members -}}
{{- fail (printf "etcd has %d members, and would have %d with these values. The chart can't change that while etcd is running. Restore the old values of etcd.members and etcd.ephemeral, or start with an empty etcd: see etcd in docs/operations.md" $is $members) -}}
{{- end -}}
{{- else if not .Values.etcd.ephemeral -}}
{{- $volumes := list -}}
{{- range dig "items" list (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" | default dict) -}}
{{- if hasPrefix (printf "data-%s-" (include "rollcall.name" (list $ "etcd"))) .metadata.name -}}
{{- $volumes = append $volumes .metadata.name -}}
{{- end -}}
{{- end -}}
{{- if and $volumes (ne (len $volumes) $members) -}}
{{- fail (printf "an earlier etcd with %d members has left its volumes (%s), and this one would have %d members: set etcd.members=%d to use the volumes, or delete them to start with an empty etcd: kubectl delete pvc --namespace %s %s" (len $volumes) (join ", " $volumes) $members (len $volumes) .Release.Namespace (join " " $volumes)) -}}
{{- end -}}
{{- if not (or $volumes .Values.etcd.storage.className) -}}
{{- include "rollcall.checkStorageClass" . -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Without a default StorageClass, only existing volumes without a class can be used. */}}
{{- define "rollcall.checkStorageClass" -}}
{{- $classes := lookup "storage.k8s.io/v1" "StorageClass" "" "" -}}
{{- $names := list -}}
{{- $default := false -}}
{{- range $class := dig "items" list ($classes | default dict) -}}
{{- $names = append $names $class.metadata.name -}}
{{- range list "storageclass.kubernetes.io/is-default-class" "storageclass.beta.kubernetes.io/is-default-class" -}}
{{- if eq "true" (dig "metadata" "annotations" . "" $class) -}}
{{- $default = true -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $classes (not $default) -}}
{{- $volumes := 0 -}}
{{- range dig "items" list (lookup "v1" "PersistentVolume" "" "" | default dict) -}}
{{- if and (eq "" (dig "spec" "storageClassName" "" .)) (eq "Available" (dig "status" "phase" "" .)) -}}
{{- $volumes = add1 $volumes -}}
{{- end -}}
{{- end -}}
{{- if not $volumes -}}
{{- fail (printf "the cluster has no default StorageClass, so etcd would wait for its volumes forever. Install Rollcall without volumes (--set profile=small), or name a StorageClass (--set etcd.storage.className=NAME; this cluster has %s)" (ternary "none" (join ", " $names) (empty $names))) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Whether the namespace allows privileged pods. If they are already running, it isn't checked, because
a cluster can exempt a namespace. */}}
{{- define "rollcall.checkPrivileges" -}}
{{- $severs := include "rollcall.severs" . -}}
{{- if $severs -}}
{{- if and .Release.IsUpgrade (lookup "apps/v1" "DaemonSet" .Release.Namespace (include "rollcall.name" (list . "sever"))) -}}
{{- $severs = "" -}}
{{- end -}}
{{- end -}}
{{- if or $severs (and .Release.IsInstall .Values.agent.gossip.hostNetwork) -}}
{{- $level := dig "metadata" "labels" "pod-security.kubernetes.io/enforce" "" (lookup "v1" "Namespace" "" .Release.Namespace | default dict) -}}
{{- $level = $level | default (include "rollcall.defaultPodSecurity" .) -}}
{{- if has $level (list "baseline" "restricted") -}}
{{- $value := ternary "agent.sever.enabled" "agent.gossip.hostNetwork" (eq $severs "true") -}}
{{- $what := ternary "the severer, which closes the connections of hung pods," "gossip on the nodes' network" (eq $severs "true") -}}
{{- $create := ternary (printf "kubectl create namespace %s; " .Release.Namespace) "" (empty (lookup "v1" "Namespace" "" .Release.Namespace)) -}}
{{- fail (printf "namespace %s only admits pods of the Pod Security level %q, and %s needs \"privileged\". Run: %skubectl label namespace %s pod-security.kubernetes.io/enforce=privileged --overwrite. Or do without it: --set %s=false" .Release.Namespace $level $what $create .Release.Namespace $value) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The Pod Security level of a namespace without a label, if it is known. No API shows it, but Talos
enforces "baseline" outside kube-system. */}}
{{- define "rollcall.defaultPodSecurity" -}}
{{- $level := "" -}}
{{- if ne .Release.Namespace "kube-system" -}}
{{- range dig "items" list (lookup "v1" "Node" "" "" | default dict) -}}
{{- if hasPrefix "Talos" (dig "status" "nodeInfo" "osImage" "" .) }}{{ $level = "baseline" }}{{ end -}}
{{- end -}}
{{- end -}}
{{- $level -}}
{{- end -}}
