# All values with their defaults. `make chart` copies comments that begin with "--" to README.md.
#
# Where a value says that an upgrade keeps it, Helm looks at the installation in the cluster. `helm template` and
# Argo CD can't, so they always render a new installation.

# -- Replaces the chart's name in the names of objects.
nameOverride: ""
# -- Replaces the whole beginning of the names of objects.
fullnameOverride: ""
# -- DNS domain of the cluster.
clusterDomain: cluster.local

# -- Where the pods run. `small`: each pod runs a heartbeat server, a controller and etcd, and needs no volume. `full`: each has its own pods, and etcd has volumes. `auto`: an upgrade keeps the profile. A new installation is `small`, unless you change a value that only `full` uses, such as `server.replicas` or `etcd.storage`.
profile: auto

# -- Only record what Rollcall would do, whatever the modes of Presences say. It then takes none of your pods out of service, closes none of their connections, and marks no node. `kubectl presence drain` still works. All alerts have the severity `warning`.
observeOnly: false

small:
  # -- With `profile: small`: number of pods, 3 or 1. Three pods on three nodes survive the loss of any one node. With fewer nodes, they share them. `auto`: 3, or 1 if there is only one address for heartbeat servers, as with a fixed `server.advertise`.
  replicas: auto
  # -- With `profile: small`: requests and limits of the containers. `server.nodeSelector`, `.tolerations`, `.affinity`, `.podAnnotations` and `.priorityClassName` apply to the pods, and each part's `extraFlags` to its container.
  resources:
    server:
      requests: {cpu: 100m, memory: 64Mi}
      limits: {memory: 512Mi}
    controller:
      requests: {cpu: 50m, memory: 64Mi}
      limits: {memory: 512Mi}
    etcd:
      requests: {cpu: 50m, memory: 64Mi}
      limits: {memory: 1Gi}

# -- OpenShift: let the cluster choose user and group IDs, and give the severer the privileges that it needs. `auto` (if the cluster has security.openshift.io/v1), `true` or `false`.
openshift: auto

image:
  # -- A registry with all images, including etcd's, such as registry.example/mirror. It replaces the registry in `image.repository` and `etcd.image.repository`.
  registry: ""
  # -- Rollcall's image.
  repository: ghcr.io/rollcall-dev/rollcall
  # -- Empty: the chart's appVersion.
  tag: ""
  # -- sha256:… It takes precedence over the tag.
  digest: ""
  # -- Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent
  # -- Names of Secrets with credentials for the registry: [{name: …}].
  pullSecrets: []

# -- Log level: debug, info, warn or error.
logLevel: info
# -- Log format: json or text.
logFormat: json

installation:
  # -- Also handle Presences without the label rollcall.dev/installation. If the cluster has several installations, set it in only one of them. The others handle Presences whose label has their namespace.
  default: true

crds:
  # -- Install the CustomResourceDefinitions with this release.
  enabled: true
  # -- Keep them, and all Presences and Failovers, when you uninstall the release.
  keep: true

controller:
  # -- Number of controllers in the full profile. One leads, and the others are ready to take over.
  replicas: 2
  # -- Derive a Presence from each Service. It advises, unless the label `rollcall.dev/mode` of the Service or its namespace is `Automatic` or `Off`. `false` deletes these Presences, with their history. `auto`: true, but an upgrade keeps it off.
  watchServices: auto
  # -- Settings of the derived Presences in mode `Automatic`: `failover`, `followEndpoints`, `interchangeable`, `overload` and `rebalance`, as in `spec.servers` of a Presence. Changes reach the existing ones. The defaults move HTTP clients without a reset, and close sessions such as WebSockets. The chart leaves out those that need the severer or `agent.sever.handover` while that is off.
  derivedSettings:
    failover:
      handover: HTTP
      handoverToLastPod: true
      moveSessions: true
      onErrors: true
      onSlowAnswers: true
    followEndpoints: {}
  # -- Give new pods of Services with the label `rollcall.dev/mode=Automatic` a `preStop` hook that sleeps for this many seconds, and as much more grace. It has no effect without `watchServices`, or while `endpointSlices.admission` is off. 0: no hook. `auto`: 5, but an upgrade keeps 0.
  preStopSeconds: auto
  # -- The mode for failed nodes: `Automatic`, `Advise` or `Off`. With `Advise`, only the clients of labelled Services and of Presences in mode `Automatic` move. The controller keeps `nodes.failover.mode` of the Presence `nodes` at this value. Empty: that field is yours to edit, and starts as `Advise`.
  nodeFailover: ""
  # -- Allow the controllers to patch nodes. `onDead: {mode: Taint}` of a Presence of nodes needs it.
  taintNodes: false
  # -- Allow the controllers to write the condition rollcall.dev/Dead to the status of nodes. Other tools can use it to fence dead nodes.
  nodeCondition: false
  # -- Allow the controllers to evict pods. `failover: {restart: {after}}` of a Presence of servers needs it.
  evictServers: false
  # -- Allow the controllers to write the status of pods. `failover: {divert: ReadinessGate}` of a Presence of servers needs it, and so do all pods with the readiness gate. `auto`: false, but an upgrade keeps it on.
  readinessGates: auto
  # -- Requests and limits. The limit suffices for 5,000 nodes and 50,000 pods. In such a cluster, request 200m and 640Mi.
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 1Gi}
  recording:
    # -- How much of what it has seen and decided each controller keeps in memory, for `kubectl presence record`. 0: nothing.
    time: 1h
    # -- The most memory for it. A controller keeps less than `recording.time` if that takes more. 0: it records nothing.
    memory: 64Mi
  # -- Namespaces, IP addresses and CIDRs that may read recordings and evidence directly from a controller: [monitoring, 10.0.8.0/24]. `kubectl presence` needs no entry, because it goes through the API server.
  readers: []
  # -- More flags for `rollcall controller`, by name: {log-level: debug}.
  extraFlags: {}
  # -- Node selector.
  nodeSelector: {}
  # -- Tolerations.
  tolerations: []
  # -- Replaces the chart's affinity.
  affinity: {}
  # -- Annotations of the pods.
  podAnnotations: {}
  # -- An existing PriorityClass; empty: the one of `priorityClass`.
  priorityClassName: ""

server:
  # -- Number of heartbeat servers in the full profile.
  replicas: 3
  # -- Number of sessions for which one server is sized. Above 50,000 with TLS, also raise its memory limit.
  capacity: 100000
  tls:
    # -- Use TLS for all clients and agents, on port 8883. `false`: use port 1883 without TLS, where anyone on the path can read the tokens.
    enabled: true
    # -- Your own certificate for clients: a Secret of type kubernetes.io/tls in this namespace, for example one that cert-manager renews. It doesn't need a ca.crt. Agents keep using Rollcall's own certificate.
    secretName: ""
    # -- Also create an RSA certificate, for old clients without ECDSA. They need the ca.crt of the Secret RELEASE-server-rsa.
    rsa: false
  webSocket:
    # -- Accept MQTT over WebSocket, on port 8084, or 8083 without TLS.
    enabled: false
    # -- host:port that leads WebSocket clients to exactly one server, as in `server.advertise`. Empty: the host of that address, with the port above. If you set it, the Services of `server.perPod` don't have this port.
    advertise: ""
  http:
    # -- Accept heartbeats by HTTP (PUT /v1/beats/NAMESPACE/PRESENCE/CLIENT), and lookups of clients (GET /v1/clients/...), on port 8443, or 8081 without TLS.
    enabled: false
    # -- host:port that leads HTTP clients to exactly one server, as in `server.webSocket.advertise`.
    advertise: ""
  udp:
    # -- Accept heartbeats by UDP, on port 8884. Clients get the key for them over TLS.
    enabled: false
    # -- host:port that leads UDP heartbeats to exactly one server, as in `server.webSocket.advertise`.
    advertise: ""
  # -- Origins of web pages that may use WebSocket and HTTP, such as https://app.example.com. "*" allows all. Pages from the server's own host and port are always allowed, for example behind the same Ingress.
  allowedOrigins: []
  balanced:
    # -- Create a second Service of type LoadBalancer, for a load balancer that sends a PROXY protocol v2 header. Servers then know their clients' addresses. See docs/install.md for AWS, Google Cloud and Azure.
    enabled: false
    # -- Networks of the load balancer, as CIDRs. Don't add the networks of nodes or pods: anyone who connects from a trusted network can claim any address.
    trusted: []
    # -- The load balancer forwards connections under the client's own address (on AWS: `preserve_client_ip.enabled=true`, the default for instance targets). Servers then also accept connections from outside `trusted` if the header names the address that they come from.
    preservesClientAddress: false
    # -- Annotations of the Service. On most clouds, one of them enables the PROXY protocol.
    annotations: {}
    # -- Its loadBalancerClass.
    loadBalancerClass: ""
    # -- Networks that may connect to it, as CIDRs.
    loadBalancerSourceRanges: []
  limits:
    # -- Maximum number of connections of one server; 0: 1.25 times `server.capacity`, plus 8192.
    connections: 0
    # -- Maximum number of connections from one client address (IPv6: one /64 network) to one server; 0: no limit. Clients share an address behind NAT, and behind Services that hide addresses.
    connectionsPerAddress: 0
    # -- Maximum number of sessions of one Presence on one server; 0: no limit.
    sessionsPerPresence: 0
  # -- Number of clients that can connect to one server per second. The server tells others when to try again.
  connectRate: 2000
  # -- host:port that leads clients to exactly one server. Servers send it to clients that must move. $(POD_NAME), $(POD_IP), $(HOST_IP), $(NODE_NAME) and $(POD_INDEX) are replaced in each pod. Empty: the address of `server.perPod`, or the pod's name in the headless Service.
  advertise: ""
  perPod:
    # -- Create a Service for each server, for clients outside the cluster: None, NodePort or LoadBalancer.
    type: None
    # -- NodePort: port of the first server. The next servers have the next ports. It must end in 0. The ports for WebSocket start at 10 more, for HTTP at 20 more and for UDP at 30 more.
    nodePortBase: 31880
    # -- Host in the address that clients get. NodePort: $(HOST_IP) if empty. LoadBalancer: required, and must contain $(POD_NAME), such as $(POD_NAME).mqtt.example.com.
    host: ""
    # -- Annotations of these Services, for example for external-dns. {{ .pod }} is replaced by the server's name.
    annotations: {}
  # -- terminationGracePeriodSeconds. A server that ends moves its clients over this time, minus 10 s. 0: 30 s, plus the time that its clients need to connect to other servers (capacity / connectRate).
  terminationGracePeriodSeconds: 0
  service:
    # -- Type of the Service through which clients find their first server.
    type: ClusterIP
    # -- Annotations of the Service.
    annotations: {}
    # -- For clusters with IPv4 and IPv6: PreferDualStack or RequireDualStack, for all Services of the servers; empty: the cluster's default, SingleStack.
    ipFamilyPolicy: ""
    # -- IPv4, IPv6 or both, with the preferred one first; empty: the cluster's default.
    ipFamilies: []
    # -- For NodePort and LoadBalancer: `Local` shows servers their clients' addresses if the cloud's load balancer preserves them (Google Cloud, Azure). It also applies to the Services of `server.perPod`; empty: `Cluster`.
    externalTrafficPolicy: ""
    # -- For NodePort and LoadBalancer: a fixed node port; 0: any.
    nodePort: 0
    # -- For LoadBalancer: the loadBalancerClass, also of `server.perPod`.
    loadBalancerClass: ""
    # -- For LoadBalancer: networks that may connect, as CIDRs, also for `server.perPod`.
    loadBalancerSourceRanges: []
  # -- Requests and limits. A server needs about 10 kB per client with TLS, and 1 kB without. For more than 50,000 clients with TLS on one server, raise the limit. If it has to wait for the processor, it answers all clients late.
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  # -- More flags for `rollcall server`, by name.
  extraFlags: {}
  # -- Node selector.
  nodeSelector: {}
  # -- Tolerations.
  tolerations: []
  # -- Replaces the chart's affinity.
  affinity: {}
  # -- Annotations of the pods.
  podAnnotations: {}
  # -- An existing PriorityClass; empty: the one of `priorityClass`.
  priorityClassName: ""

agent:
  gossip:
    # -- Run agents in their nodes' network. They gossip over it, and send heartbeats to servers over the pods' network. The status of a node then names the network that failed. The namespace must allow privileged pods.
    hostNetwork: false
    # -- Port for gossip, UDP and TCP.
    port: 7946
    # -- With `hostNetwork`: the port on each node for metrics and health.
    httpPort: 17946
  # -- Requests and limits. An idle agent uses far less CPU time than it requests. The request makes a busy node run the agent soon enough, because reports of late agents don't count. Don't set a CPU limit: it delays the agent.
  resources:
    requests: {cpu: 100m, memory: 48Mi}
    limits: {memory: 128Mi}
  # -- More flags for `rollcall agent`, by name.
  extraFlags: {}
  # -- Node selector. Nodes without an agent are Unknown, unless spec.nodes.selector of the Presence `nodes` excludes them too.
  nodeSelector: {}
  # -- Tolerations: all taints by default.
  tolerations:
    - operator: Exists
  # -- Replaces the chart's affinity, which keeps agents and severers off AWS Fargate and virtual nodes.
  affinity: {}
  # -- Maximum number of agents that an upgrade restarts at the same time.
  maxUnavailable: 1
  # -- Annotations of the pods.
  podAnnotations: {}
  # -- An existing PriorityClass; empty: the one of `priorityClass`.
  priorityClassName: ""
  sever:
    # -- Run the severer on all watched nodes. This privileged DaemonSet closes the connections of hung servers. `failover.sever.mode: Paced` in a Presence needs it. SECURITY.md lists its privileges. `auto`: true, but an upgrade keeps it off, unless you set `handover` to true.
    enabled: auto
    # -- Also read from the node's kernel whether servers accept and read their connections, and how many they have. This applies to servers that aren't heartbeat servers. The severer reports it to a heartbeat server.
    askKernel: true
    # -- With `askKernel`: count with eBPF how the requests of watched pods end, to find a pod that fails only some. For that the severer gets CAP_NET_RAW. No content leaves the kernel, and the severer reports only counters.
    countRequests: true
    # -- How long kube-proxy may need to follow an EndpointSlice, from 1s to 30s. Drains and `followEndpoints` wait that long, so that clients don't reconnect to the same pod. Set it to kube-proxy's `minSyncPeriod`; empty: 1s.
    proxyDelay: ""
    # -- Directory where the node's container runtime binds the network namespaces of pods.
    networkNamespaces: /run/netns
    # -- Directory with the namespaces of the node itself. When another node fails, the severer finds connections through Services in this node's conntrack table. For that it gets CAP_SYS_PTRACE and no AppArmor profile; empty: off.
    nodeNamespaces: /proc/1/ns
    # -- Directory with the node's processes. If one process of a pod hangs while others work, the severer closes only its connections. It also finds Cilium's maps through it. For that it gets CAP_SYS_PTRACE, CAP_DAC_READ_SEARCH and no AppArmor profile; empty: off.
    processes: /proc
    # -- Grant what `failover.handover` in a Presence needs: hostPID, CAP_NET_RAW and CAP_NET_BIND_SERVICE. The severer then reads the HTTP traffic of the pods of these Presences, and pauses their servers with ptrace for a moment. It has no effect without the severer, `askKernel` and `processes`. `auto`: true, but an upgrade keeps it off.
    handover: auto
    # -- SELinux type of the severer. The type of ordinary containers can't close connections. Nodes without SELinux ignore it; empty: the runtime's default.
    seLinuxType: spc_t
    # -- With `askKernel`: directory where the node's cgroups are mounted (version 1 or 2). The severer then also reports servers that a CPU limit throttles, or that wait for a processor or memory; empty: off.
    cgroups: /sys/fs/cgroup
    # -- Requests and limits. A CPU request of `auto` is 100m with `handover` and without a CPU limit, so that a busy node doesn't lengthen the pauses of servers; otherwise 10m.
    resources:
      requests: {cpu: auto, memory: 48Mi}
      limits: {memory: 128Mi}
    # -- More flags for `rollcall sever`, by name.
    extraFlags: {}
    # -- Annotations of the pods.
    podAnnotations: {}

access:
  # -- Required audience of ServiceAccount tokens. RBAC decides which ServiceAccounts can connect.
  audience: rollcall
  # -- Accept clients without a credential, to try Rollcall out.
  anonymous: false
  clientCertificates:
    # -- A Secret whose ca.crt signs client certificates; empty: accept only the agents' certificates.
    secretName: ""
  jwt:
    # -- Accept tokens with this issuer (iss), for clients outside the cluster; empty: none.
    issuer: ""
    # -- Required audience (aud) of these tokens.
    audience: ""
    # -- https URL of the issuer's keys (JWKS); empty: the URL that the issuer publishes.
    keys: ""
    # -- Claim with the client's name.
    claim: sub
    # -- Claim with the client's groups; empty: none.
    groupsClaim: ""

etcd:
  # -- Your own etcd, as a list of https://host:port. The chart then installs none.
  endpoints: []
  tls:
    # -- With `endpoints`: a Secret with ca.crt, tls.crt and tls.key for them.
    secretName: ""
  # -- Number of etcd members in the full profile: 1, 3 or 5.
  members: 3
  # -- Run one member without a volume, to try Rollcall out. When its pod ends, all sessions are lost, and clients connect again.
  ephemeral: false
  # -- Set it to `existing` only while a member that has lost its volume joins again (see docs/operations.md).
  initialClusterState: new
  image:
    # -- etcd's image.
    repository: gcr.io/etcd-development/etcd
    # -- At least v3.6.
    tag: v3.7.5
    # -- sha256:… It takes precedence over the tag.
    digest: ""
    # -- Always, IfNotPresent or Never.
    pullPolicy: IfNotPresent
  storage:
    # -- Size of each member's volume. It must be at least 1.2 times the quota.
    size: 10Gi
    # -- StorageClass; empty: the cluster's default. Use fast disks, because etcd writes every change of a session to disk at once.
    className: ""
  # -- Size at which etcd accepts no more writes, at most 8Gi.
  quota: 8Gi
  # -- How much history etcd keeps. Rollcall needs very little.
  compaction: 1m
  defragmentation:
    # -- Return the space that compaction has freed to the disk, one member at a time.
    enabled: true
    # -- Schedule of the CronJob.
    schedule: 17 3 * * *
  # -- Requests and limits.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 4Gi}
  # -- Node selector.
  nodeSelector: {}
  # -- Tolerations.
  tolerations: []
  # -- Replaces the chart's affinity.
  affinity: {}
  # -- Annotations of the pods.
  podAnnotations: {}
  # -- An existing PriorityClass; empty: the one of `priorityClass`.
  priorityClassName: ""

certificates:
  # -- What issues the certificates: `auto` (cert-manager if it is installed, unless a Job has already issued them), `certManager` or `job`.
  provider: auto
  # -- More names and addresses of servers, besides those of the Services. Add the hosts of `server.perPod.host` and `server.advertise`.
  serverNames: []
  # -- Schedule of the CronJob that renews certificates. They are valid for 90 days, and it renews them 30 days before they expire.
  schedule: 41 */6 * * *

rbac:
  # -- Allow everybody with the ClusterRoles view and edit to view and edit Presences and Failovers. With edit, a user can also run `kubectl presence top` for that namespace.
  aggregate: true

endpointSlices:
  # -- What keeps a failed pod out of service in its EndpointSlices. `Policy`: a MutatingAdmissionPolicy (Kubernetes 1.36). `Webhook`: the controllers. `Off`: nothing, so pods need the label or the readiness gate. `auto`: `Policy` if the cluster supports it, otherwise `Webhook`; `Off` without `admissionPolicy.enabled`.
  admission: auto
  # -- Port of the webhooks in the controllers' pods, for EndpointSlices and for the `preStop` hook. The API server must be able to reach it. The default is the kubelet's port, which firewalls such as that of a private GKE cluster leave open.
  webhookPort: 10250

admissionPolicy:
  # -- Create admission policies. They restrict what Rollcall can change in pods, EndpointSlices and its webhook, and reject Presences of nodes outside the namespaces of installations.
  enabled: true
  # -- With `controller.readinessGates`: add the readiness gate to new pods of a Presence with `divert: ReadinessGate`, without a change to their Deployment. With `endpointSlices.admission: Off`, also of a Presence without `divert`. `auto`: if the cluster supports it (Kubernetes 1.36). After an upgrade of the cluster, run `helm upgrade` once.
  readinessGates: auto

priorityClass:
  # -- Create a PriorityClass for all parts of Rollcall, so that they outlive the pods that they watch.
  create: true
  # -- Its value.
  value: 900000000
  # -- `Never`: on a full node, Rollcall's pods wait for room, ahead of other pods. `PreemptLowerPriority`: the scheduler evicts other pods for them.
  preemptionPolicy: Never

podDisruptionBudgets:
  # -- Allow the eviction of at most one controller, server and etcd member at the same time.
  enabled: true

networkPolicies:
  # -- Allow only the connections that each part needs.
  enabled: true
  # -- Who may connect to servers, as peers of a NetworkPolicy; empty: everybody.
  clients: []
  # -- Who may connect to the ports for metrics, health and `kubectl presence`, as peers of a NetworkPolicy; empty: everybody. Include the API server, because `kubectl presence` connects through it.
  http: []

monitoring:
  # -- Create PodMonitors for the Prometheus operator: `auto` (if the operator is installed), `true` or `false`.
  podMonitors: auto
  # -- Create a ServiceMonitor for etcd, likewise.
  serviceMonitor: auto
  # -- Create a PrometheusRule with alerts, likewise.
  rules: auto
  # -- URL of the alerts' runbooks (docs/runbooks). It has a page for each alert.
  runbooks: https://github.com/rollcall-dev/rollcall/blob/main/docs/runbooks
  # -- Labels of all these objects, for the operator's selectors.
  labels: {}
  # -- Time between two scrapes.
  interval: 15s
  dashboard:
    # -- Create a ConfigMap with a dashboard for Grafana's sidecar.
    enabled: false
    # -- Its labels.
    labels: {grafana_dashboard: "1"}

tests:
  # -- `helm test` fails if the test client isn't connected and counted within this number of seconds.
  timeout: 60
