# All values with their defaults. `make chart` copies comments that begin with "--" to README.md.
#
# Where a value says that an upgrade keeps it, Helm looks at the installation in the cluster. `helm template` and
# Argo CD can't, so they always render a new installation.

# -- Replaces the chart's name, `rollcall`, in the names of the Kubernetes objects that the chart creates.
nameOverride: ""
# -- Replaces the whole prefix of the names of the Kubernetes objects that the chart creates.
fullnameOverride: ""
# -- DNS domain of the cluster.
clusterDomain: cluster.local

# -- How the chart arranges Rollcall's heartbeat servers, controllers and etcd. `small`: each pod runs one of each, and needs no volume. `full`: each of the three parts has its own pods, and etcd has volumes. `auto`: an upgrade keeps the current profile. A new installation gets `small`, unless you change a value that only `full` uses, such as `server.replicas` or `etcd.storage`.
profile: auto

# -- Make Rollcall only record what it would do, even for Services and Presences in the mode `Automatic`. Rollcall then takes none of your pods out of service, closes none of their connections, and marks no node as dead. You can still take a pod out of service yourself, with `kubectl presence drain`. All alerts then have the severity `warning`.
observeOnly: false

small:
  # -- With `profile: small`: the number of pods that each run a heartbeat server, a controller and etcd, 3 or 1. With three pods on three nodes, Rollcall survives the loss of any one node. If the cluster has fewer nodes, the pods share nodes. `auto`: 3, but 1 if your values give all heartbeat servers the same address, as a fixed `server.advertise` does.
  replicas: auto
  # -- With `profile: small`: resource requests and limits of the three containers in each pod. The pods take their other settings from `server.nodeSelector`, `.tolerations`, `.affinity`, `.podAnnotations` and `.priorityClassName`. `server.extraFlags` and `controller.extraFlags` each apply to their own container.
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

# -- Adapt the chart to OpenShift: let the cluster choose user and group IDs, and give the severer the privileges that it needs. `true`, `false`, or `auto`, which is true if the cluster has the API security.openshift.io/v1.
openshift: auto

image:
  # -- A registry from which to pull both Rollcall's image and etcd's, such as registry.example/mirror. This value replaces the registry in `image.repository` and `etcd.image.repository`.
  registry: ""
  # -- Rollcall's image.
  repository: ghcr.io/rollcall-dev/rollcall
  # -- Tag of Rollcall's image. Empty: the chart's appVersion.
  tag: ""
  # -- Digest of Rollcall's image (sha256:…). A digest takes precedence over the tag.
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
  # -- Make this the default installation of Rollcall, which handles the Presences without the label `rollcall.dev/installation`. If the cluster has several installations, set this to true in only one. Each other installation handles only the Presences on which that label names the installation's namespace.
  default: true

crds:
  # -- Install the CustomResourceDefinitions with this release.
  enabled: true
  # -- Keep the CustomResourceDefinitions, and with them all Presences and Failovers, when you uninstall the release.
  keep: true

controller:
  # -- Number of controllers in the full profile. One is the leader, and the others are ready to take over.
  replicas: 2
  # -- Watch all Services, by creating a Presence for each one, such as `web.derived`. Such a Presence only records what Rollcall would do. The label `rollcall.dev/mode` on the Service or its namespace changes that: `Automatic` lets Rollcall act, and `Off` ends the watching. Setting this value to `false` deletes these Presences, with their history. `auto`: on in a new installation, and an upgrade keeps the current setting.
  watchServices: auto
  # -- Settings for the Services with the label `rollcall.dev/mode=Automatic`. Rollcall copies them into the Presences that it creates for these Services, including the existing ones. You can set the fields `failover`, `followEndpoints`, `interchangeable`, `overload` and `rebalance` of a Presence's `spec.servers`. The defaults move HTTP clients without a reset, and close long-lived connections such as WebSockets. If the severer or `agent.sever.handover` is off, the chart leaves out the settings that need it.
  derivedSettings:
    failover:
      handover: HTTP
      handoverToLastPod: true
      moveSessions: true
      onErrors: true
      onSlowAnswers: true
    followEndpoints: {}
  # -- Length in seconds of the `preStop` hook that Rollcall adds to new pods of Services with the label `rollcall.dev/mode=Automatic`. The hook only sleeps, so that a terminating pod keeps serving while its clients move. The pod's grace period grows by the same time. Rollcall adds no hook if this value is 0, or if `controller.watchServices` or `endpointSlices.admission` is off. `auto`: 5, but if the hook is turned off, an upgrade leaves it off.
  preStopSeconds: auto
  # -- What Rollcall does when a node fails: `Automatic`, `Advise` or `Off`. With `Automatic`, it moves the clients of all the node's pods that haven't opted out. With `Advise`, it moves only the clients of labelled Services and of Presences in the mode `Automatic`. The controller writes this value to the field `nodes.failover.mode` of the Presence `nodes`, and undoes your edits there. Empty: you can edit that field yourself, and it starts as `Advise`.
  nodeFailover: ""
  # -- Allow the controllers to patch nodes, so that they can taint dead ones. You need this if the Presence that watches the nodes sets `onDead: {mode: Taint}`.
  taintNodes: false
  # -- Allow the controllers to write the condition `rollcall.dev/Dead` to the status of nodes. Other tools can use that condition to power dead nodes off.
  nodeCondition: false
  # -- Allow the controllers to evict pods. You need this if a Presence tells Rollcall to restart hung pods, with `failover: {restart: {after}}`.
  evictServers: false
  # -- Allow the controllers to write the status of pods, so that they can set Rollcall's readiness gate. You need this if a Presence takes failed pods out of service by making them unready (`failover: {divert: ReadinessGate}`). You also need it as long as any pod has that gate. `auto`: off in a new installation, and an upgrade keeps the current setting.
  readinessGates: auto
  # -- Resource requests and limits of a controller in the full profile. The memory limit suffices for 5,000 nodes and 50,000 pods. In a cluster of that size, request 200m of CPU and 640Mi of memory.
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 1Gi}
  recording:
    # -- How far back a controller's recording reaches. Each controller records in memory what it has seen and decided, and `kubectl presence record` downloads that recording. 0: the controllers record nothing.
    time: 1h
    # -- Maximum memory for a controller's recording. If the recording would need more, it covers a shorter time than `controller.recording.time`. 0: the controllers record nothing.
    memory: 64Mi
  # -- A list of namespaces, IP addresses and CIDRs, such as [monitoring, 10.0.8.0/24]. Callers from there may read a controller's recording and evidence directly. `kubectl presence` needs no entry, because it goes through the API server.
  readers: []
  # -- More command-line flags for `rollcall controller`, as a map from a flag's name to its value, such as {log-level: debug}.
  extraFlags: {}
  # -- Node selector.
  nodeSelector: {}
  # -- Tolerations.
  tolerations: []
  # -- Replaces the chart's affinity.
  affinity: {}
  # -- Annotations of the pods.
  podAnnotations: {}
  # -- Name of an existing PriorityClass for these pods. Empty: the PriorityClass that the chart creates (`priorityClass.create`).
  priorityClassName: ""

server:
  # -- Number of heartbeat servers in the full profile.
  replicas: 3
  # -- Number of connected MQTT clients for which one heartbeat server is sized. For more than 50,000 clients with TLS, also raise the heartbeat server's memory limit.
  capacity: 100000
  tls:
    # -- Make MQTT clients and agents connect to the heartbeat servers with TLS, on port 8883. `false`: they use port 1883 without TLS, so anyone on the network path can read their tokens.
    enabled: true
    # -- Your own certificate, which the heartbeat servers show to MQTT clients. Name a Secret of type kubernetes.io/tls in Rollcall's namespace, for example one that cert-manager renews. The Secret doesn't need a ca.crt. Connections from agents keep using Rollcall's own certificate.
    secretName: ""
    # -- Also give the heartbeat servers an RSA certificate, for old clients that don't support ECDSA. These clients must trust the ca.crt in the Secret RELEASE-server-rsa.
    rsa: false
  webSocket:
    # -- Let the heartbeat servers accept MQTT over WebSocket, on port 8084, or 8083 without TLS.
    enabled: false
    # -- The host:port at which WebSocket clients reach one particular heartbeat server. Write it like `server.advertise`. Empty: the host of `server.advertise`, with the WebSocket port. If you set this value, the Services that `server.perPod` creates don't expose the WebSocket port.
    advertise: ""
  http:
    # -- Let the heartbeat servers accept HTTP requests, on port 8443, or 8081 without TLS. Clients can then send heartbeats (PUT /v1/beats/NAMESPACE/PRESENCE/CLIENT), and look up other clients (GET /v1/clients/...).
    enabled: false
    # -- The host:port at which HTTP clients reach one particular heartbeat server. It works like `server.webSocket.advertise`.
    advertise: ""
  udp:
    # -- Let the heartbeat servers accept heartbeats by UDP, on port 8884. A client first gets the key for its UDP heartbeats over its TLS connection.
    enabled: false
    # -- The host:port at which UDP heartbeats reach one particular heartbeat server. It works like `server.webSocket.advertise`.
    advertise: ""
  # -- Origins of the web pages that may connect to the heartbeat servers by WebSocket or HTTP, such as https://app.example.com. "*" allows all origins. A page with the same host and port as the heartbeat server is always allowed, for example if both are behind the same Ingress.
  allowedOrigins: []
  balanced:
    # -- Give the heartbeat servers a second Service, of type LoadBalancer, for a load balancer that sends a PROXY protocol v2 header. That header tells the heartbeat servers each client's real address. See docs/install.md for AWS, Google Cloud and Azure.
    enabled: false
    # -- Networks of the load balancer, as CIDRs. The heartbeat servers trust the PROXY headers that come from these networks. Don't add the networks of nodes or pods, because anyone who connects from a trusted network can claim any address.
    trusted: []
    # -- Set this to true if the load balancer keeps the client's address as the source of a connection. On AWS, it does so with `preserve_client_ip.enabled=true`, the default for instance targets. The heartbeat servers then also accept a connection from outside `server.balanced.trusted`, if its PROXY header names the connection's own source address.
    preservesClientAddress: false
    # -- Annotations of the load balancer's Service. On most clouds, you enable the PROXY protocol with an annotation.
    annotations: {}
    # -- The loadBalancerClass of the load balancer's Service.
    loadBalancerClass: ""
    # -- Networks that may connect to the load balancer, as CIDRs.
    loadBalancerSourceRanges: []
  limits:
    # -- Maximum number of connections to one heartbeat server. 0: 1.25 times `server.capacity`, plus 8192.
    connections: 0
    # -- Maximum number of connections from one client address (IPv6: one /64 network) to one heartbeat server. 0: no limit. Many clients can share one address, for example behind NAT, or behind a Service that replaces their source addresses.
    connectionsPerAddress: 0
    # -- Maximum number of MQTT clients of one Presence that may be connected to one heartbeat server. 0: no limit.
    sessionsPerPresence: 0
  # -- Number of clients that can connect to one heartbeat server per second. The heartbeat server tells any further clients when to try again.
  connectRate: 2000
  # -- The host:port at which MQTT clients reach one particular heartbeat server. When a client must move, Rollcall sends it this address of its new heartbeat server. Each pod fills in its own $(POD_NAME), $(POD_IP), $(HOST_IP), $(NODE_NAME) and $(POD_INDEX). Empty: the address of the pod's own Service if you use `server.perPod`, and otherwise the pod's DNS name in the headless Service.
  advertise: ""
  perPod:
    # -- Create a Service of this type for each heartbeat server, so that clients outside the cluster can reach a particular one: NodePort or LoadBalancer. None: create no such Services.
    type: None
    # -- With the type NodePort: the MQTT node port of the first heartbeat server. The number must end in 0. Each further heartbeat server gets the next port. The ports for WebSocket start at this number plus 10, those for HTTP at plus 20, and those for UDP at plus 30.
    nodePortBase: 31880
    # -- The host at which clients reach a heartbeat server's own Service. With the type NodePort, empty means $(HOST_IP). With the type LoadBalancer, you must set a host that contains $(POD_NAME), such as $(POD_NAME).mqtt.example.com.
    host: ""
    # -- Annotations of each heartbeat server's own Service, for example for external-dns. The chart replaces {{ .pod }} with the name of the heartbeat server's pod.
    annotations: {}
  # -- Grace period of the heartbeat servers' pods. A terminating heartbeat server moves its clients to the others gradually, and finishes 10 s before this period ends. 0: 30 s, plus the time that its clients need to reconnect (`server.capacity` divided by `server.connectRate`).
  terminationGracePeriodSeconds: 0
  service:
    # -- Type of the Service through which MQTT clients first connect to a heartbeat server.
    type: ClusterIP
    # -- Annotations of the heartbeat servers' Service.
    annotations: {}
    # -- The ipFamilyPolicy of all Services of the heartbeat servers, for clusters with IPv4 and IPv6: PreferDualStack or RequireDualStack. Empty: the cluster's default, SingleStack.
    ipFamilyPolicy: ""
    # -- IPv4, IPv6 or both, with the preferred one first; empty: the cluster's default.
    ipFamilies: []
    # -- The externalTrafficPolicy for the types NodePort and LoadBalancer. With `Local`, the heartbeat servers see their clients' real addresses, if the cloud's load balancer preserves them (Google Cloud, Azure). This value also applies to the Services that `server.perPod` creates. Empty: `Cluster`.
    externalTrafficPolicy: ""
    # -- For NodePort and LoadBalancer: a fixed node port; 0: any.
    nodePort: 0
    # -- For the type LoadBalancer: the Service's loadBalancerClass. This value also applies to the Services that `server.perPod` creates.
    loadBalancerClass: ""
    # -- For the type LoadBalancer: networks that may connect, as CIDRs. This value also applies to the Services that `server.perPod` creates.
    loadBalancerSourceRanges: []
  # -- Resource requests and limits of a heartbeat server in the full profile. It needs about 10 kB of memory per client with TLS, and 1 kB without. For more than 50,000 clients with TLS on one heartbeat server, raise the memory limit. A heartbeat server that lacks CPU time answers all its clients late.
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  # -- More command-line flags for `rollcall server`, as a map from a flag's name to its value.
  extraFlags: {}
  # -- Node selector.
  nodeSelector: {}
  # -- Tolerations.
  tolerations: []
  # -- Replaces the chart's affinity.
  affinity: {}
  # -- Annotations of the pods.
  podAnnotations: {}
  # -- Name of an existing PriorityClass for these pods. Empty: the PriorityClass that the chart creates (`priorityClass.create`).
  priorityClassName: ""

agent:
  gossip:
    # -- Run the agents with `hostNetwork`. The agents then gossip over the nodes' network, but still send their heartbeats over the pod network. Rollcall can then report which of a node's two networks has failed. Rollcall's namespace must allow privileged pods.
    hostNetwork: false
    # -- Port on which the agents gossip with each other, for both UDP and TCP.
    port: 7946
    # -- With `hostNetwork`: the port on each node at which the agent serves its metrics and health checks.
    httpPort: 17946
  # -- Resource requests and limits of an agent. An idle agent uses far less CPU time than it requests. The request keeps the agent from being delayed on a busy node, because Rollcall ignores the reports of a delayed agent. Don't set a CPU limit, because throttling delays the agent too.
  resources:
    requests: {cpu: 100m, memory: 48Mi}
    limits: {memory: 128Mi}
  # -- More command-line flags for `rollcall agent`, as a map from a flag's name to its value.
  extraFlags: {}
  # -- Node selector of the agents. Rollcall shows a node without an agent in the state Unknown. To avoid that, also exclude such nodes with spec.nodes.selector of the Presence `nodes`.
  nodeSelector: {}
  # -- Tolerations. By default, the agents tolerate all taints.
  tolerations:
    - operator: Exists
  # -- Replaces the chart's affinity, which keeps agents and severers off AWS Fargate and virtual nodes.
  affinity: {}
  # -- Maximum number of agents that an upgrade restarts at the same time.
  maxUnavailable: 1
  # -- Annotations of the pods.
  podAnnotations: {}
  # -- Name of an existing PriorityClass for these pods. Empty: the PriorityClass that the chart creates (`priorityClass.create`).
  priorityClassName: ""
  sever:
    # -- Run the severer on all watched nodes. This privileged DaemonSet moves or closes the connections of hung pods, and SECURITY.md lists its privileges. A Presence that has connections reset (`failover.sever.mode: Paced`) needs the severer. `auto`: on in a new installation, and an upgrade keeps the current setting. With `auto`, setting `agent.sever.handover` to true also turns the severer on.
    enabled: auto
    # -- Let the severer ask its node's kernel whether each watched pod accepts and reads its connections, and how many connections the pod has. The severer reports these figures to a heartbeat server. It doesn't measure Rollcall's own heartbeat servers in this way.
    askKernel: true
    # -- Let the severer count with eBPF how the requests to watched pods end, so that Rollcall finds a pod that fails only some requests. This needs `agent.sever.askKernel`, and gives the severer CAP_NET_RAW. The counting copies no content of a request out of the kernel, and the severer reports only counters.
    countRequests: true
    # -- How long kube-proxy may need to apply a change of an EndpointSlice, from 1s to 30s. After a pod has left its Service, Rollcall waits that long before it drains the pod's connections or moves them with `followEndpoints`. Otherwise the clients could reconnect to the same pod. Set this value to kube-proxy's `minSyncPeriod`. Empty: 1s.
    proxyDelay: ""
    # -- Directory where the node's container runtime binds the network namespaces of pods.
    networkNamespaces: /run/netns
    # -- Directory with the Linux namespaces of the node itself, through which the severer reads the node's conntrack table. That table shows which connections lead through a Service to a pod, for example to a pod of a failed node. The severer gets CAP_SYS_PTRACE for this, and runs without an AppArmor profile. Empty: the severer doesn't read the table.
    nodeNamespaces: /proc/1/ns
    # -- Directory with the node's processes. It lets the severer close only the connections of a hung process, if the pod's other processes still work. The severer also finds Cilium's eBPF maps through this directory. The severer gets CAP_SYS_PTRACE and CAP_DAC_READ_SEARCH for this, and runs without an AppArmor profile. Empty: the severer does neither.
    processes: /proc
    # -- Give the severer hostPID, CAP_NET_RAW and CAP_NET_BIND_SERVICE, so that it can pass a hung pod's unread requests to another pod. The severer uses these privileges on the pods whose Presence sets `failover.handover`. It reads the HTTP traffic of these pods, and stops their processes for a moment with ptrace. This value has no effect without `agent.sever.enabled`, `.askKernel` and `.processes`. `auto`: on in a new installation, and an upgrade keeps the current setting.
    handover: auto
    # -- SELinux type of the severer's container. With the type of ordinary containers, SELinux wouldn't let the severer close connections. Nodes without SELinux ignore this value. Empty: the container runtime's default.
    seLinuxType: spc_t
    # -- Directory where the node's cgroups are mounted (version 1 or 2). The severer reads them to report pods that a CPU limit throttles, or that wait for CPU time or memory. This needs `agent.sever.askKernel`. Empty: the severer doesn't read cgroups.
    cgroups: /sys/fs/cgroup
    # -- Resource requests and limits of the severer. The CPU request `auto` means 100m if `agent.sever.handover` is on and you set no CPU limit, and otherwise 10m. Handovers need the higher request because the severer stops your pod's process for a moment, and a busy node would lengthen that stop.
    resources:
      requests: {cpu: auto, memory: 48Mi}
      limits: {memory: 128Mi}
    # -- More command-line flags for `rollcall sever`, as a map from a flag's name to its value.
    extraFlags: {}
    # -- Annotations of the pods.
    podAnnotations: {}

access:
  # -- The audience that a ServiceAccount token must have to connect to a heartbeat server. RBAC decides which ServiceAccounts may connect.
  audience: rollcall
  # -- Let the heartbeat servers accept MQTT clients without a credential. Use this only to try Rollcall out.
  anonymous: false
  clientCertificates:
    # -- Name of a Secret. Its key ca.crt holds the CA of your MQTT clients' certificates. Empty: the heartbeat servers accept only the agents' certificates.
    secretName: ""
  jwt:
    # -- Let the heartbeat servers accept JSON Web Tokens (JWTs) from this issuer (iss), for MQTT clients outside the cluster. Empty: they accept no such tokens.
    issuer: ""
    # -- The audience (aud) that the JWTs of `access.jwt.issuer` must have.
    audience: ""
    # -- https URL of the issuer's keys (JWKS); empty: the URL that the issuer publishes.
    keys: ""
    # -- The JWT claim that holds the client's name.
    claim: sub
    # -- The JWT claim that holds the client's groups. Empty: Rollcall reads no groups from the token.
    groupsClaim: ""

etcd:
  # -- The endpoints of your own etcd, as a list of https://host:port. If you set them, the chart installs no etcd.
  endpoints: []
  tls:
    # -- With `etcd.endpoints`: a Secret with the ca.crt, tls.crt and tls.key that Rollcall uses to connect to your etcd.
    secretName: ""
  # -- Number of etcd members in the full profile: 1, 3 or 5.
  members: 3
  # -- Run a single etcd member without a volume, to try Rollcall out. When its pod ends, Rollcall loses its records of all MQTT clients, and these clients connect again.
  ephemeral: false
  # -- Set this to `existing` only while an etcd member that has lost its volume rejoins the other members (see docs/operations.md).
  initialClusterState: new
  image:
    # -- etcd's image.
    repository: gcr.io/etcd-development/etcd
    # -- Tag of etcd's image. Rollcall needs at least v3.6.
    tag: v3.7.5
    # -- Digest of etcd's image (sha256:…). A digest takes precedence over the tag.
    digest: ""
    # -- Always, IfNotPresent or Never.
    pullPolicy: IfNotPresent
  storage:
    # -- Size of each etcd member's volume. It must be at least 1.2 times `etcd.quota`.
    size: 10Gi
    # -- StorageClass of etcd's volumes. Empty: the cluster's default. Use fast disks, because etcd writes every change of an MQTT client's state to disk at once.
    className: ""
  # -- Size of the database at which etcd accepts no more writes, at most 8Gi.
  quota: 8Gi
  # -- How long etcd keeps the old revisions of its keys. Rollcall needs them only for a short time.
  compaction: 1m
  defragmentation:
    # -- Run a CronJob that defragments etcd, one member at a time. Defragmenting shrinks etcd's database file by the space that is no longer used.
    enabled: true
    # -- Schedule of the CronJob that defragments etcd.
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
  # -- Name of an existing PriorityClass for these pods. Empty: the PriorityClass that the chart creates (`priorityClass.create`).
  priorityClassName: ""

certificates:
  # -- What issues Rollcall's TLS certificates: `certManager`, or `job` for the chart's own Job. `auto`: cert-manager if it is installed, unless the Job has already issued the certificates.
  provider: auto
  # -- More DNS names and IP addresses for the heartbeat servers' certificate, which already has the names of their Services. Add the hosts that you have set in `server.perPod.host` and `server.advertise`.
  serverNames: []
  # -- Schedule of the CronJob that renews certificates. A certificate is valid for 90 days, and the CronJob renews it 30 days before it expires.
  schedule: 41 */6 * * *

rbac:
  # -- Add Presences and Failovers to Kubernetes' ClusterRoles `view` and `edit`. A user with `edit` in a namespace can then also run `kubectl presence top` for that namespace.
  aggregate: true

endpointSlices:
  # -- How Rollcall marks a failed pod as not ready in its EndpointSlices, which takes the pod out of service. `Policy`: with a MutatingAdmissionPolicy (Kubernetes 1.36). `Webhook`: with a webhook that the controllers serve. `Off`: Rollcall doesn't change EndpointSlices, so it needs another way to take a pod out of service: a readiness gate, or a label that the Service selects (see `kubectl presence adopt`). `auto`: `Policy` if the cluster supports it, and otherwise `Webhook`. If `admissionPolicy.enabled` is false, `auto` means `Off`.
  admission: auto
  # -- Port on which the controllers serve their webhooks, the one for EndpointSlices and the one that adds the `preStop` hook. The API server must be able to reach this port. The default is the kubelet's port number, because firewalls such as that of a private GKE cluster leave it open.
  webhookPort: 10250

admissionPolicy:
  # -- Create admission policies that restrict what Rollcall can change in pods, in EndpointSlices and in its webhook's configuration. The policies also reject a Presence that watches nodes, unless it is in a namespace where Rollcall is installed.
  enabled: true
  # -- Add Rollcall's readiness gate to new pods automatically, so that you needn't change their Deployment. This needs `controller.readinessGates`, and applies to the pods of Presences with `divert: ReadinessGate`. With `endpointSlices.admission: Off`, it also applies to Presences that don't set `divert`. `auto`: on if the cluster supports it (Kubernetes 1.36). After you upgrade Kubernetes, run `helm upgrade` once, so that the chart notices the new version.
  readinessGates: auto

priorityClass:
  # -- Create a PriorityClass for all of Rollcall's pods, so that Kubernetes evicts them later than the pods that they watch.
  create: true
  # -- The priority of Rollcall's PriorityClass.
  value: 900000000
  # -- `Never`: on a full node, Rollcall's pods wait for room, ahead of other pods. `PreemptLowerPriority`: the scheduler evicts other pods for them.
  preemptionPolicy: Never

podDisruptionBudgets:
  # -- Create PodDisruptionBudgets that let Kubernetes evict at most one controller, one heartbeat server and one etcd member at the same time.
  enabled: true

networkPolicies:
  # -- Create NetworkPolicies for Rollcall's pods, which allow only the connections that each part of Rollcall needs.
  enabled: true
  # -- Who may connect to the heartbeat servers, written like the `from` list of a NetworkPolicy. Empty: everybody.
  clients: []
  # -- Who may connect to Rollcall's ports for metrics, health checks and `kubectl presence`, written like the `from` list of a NetworkPolicy. Empty: everybody. Include the API server, because `kubectl presence` connects through it.
  http: []

monitoring:
  # -- Create PodMonitors for the Prometheus operator: `auto` (if the operator is installed), `true` or `false`.
  podMonitors: auto
  # -- Create a ServiceMonitor for etcd: `auto` (if the Prometheus operator is installed), `true` or `false`.
  serviceMonitor: auto
  # -- Create a PrometheusRule with Rollcall's alerts: `auto` (if the Prometheus operator is installed), `true` or `false`.
  rules: auto
  # -- Base URL of the runbooks (docs/runbooks). Each alert links to its own page under this URL.
  runbooks: https://github.com/rollcall-dev/rollcall/blob/main/docs/runbooks
  # -- Labels for the PodMonitors, the ServiceMonitor and the PrometheusRule, so that the Prometheus operator's selectors match them.
  labels: {}
  # -- Time between two scrapes.
  interval: 15s
  dashboard:
    # -- Create a ConfigMap with a dashboard for Grafana's sidecar.
    enabled: false
    # -- Labels of the dashboard's ConfigMap, by which Grafana's sidecar finds it.
    labels: {grafana_dashboard: "1"}

tests:
  # -- Seconds that `helm test` waits for its test client to connect to a heartbeat server and be counted as online. After that time, the test fails.
  timeout: 60
