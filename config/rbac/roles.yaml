# The minimum permissions of each part. Bind the roles in the whole cluster, because all parts read
# the Presences of all namespaces. Comments name the exceptions.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-controller
rules:
  - apiGroups: [rollcall.dev]
    resources: [presences]
    # create: the default Presences, and derived ones. delete: derived ones, also after --watch-services is
    # turned off. The chart's ValidatingAdmissionPolicy protects the others.
    verbs: [get, list, watch, create, delete]
  - apiGroups: [rollcall.dev]
    resources: [failovers]
    verbs: [get, list, watch, create, delete] # delete: old Failovers, beyond the history limit
  - apiGroups: [rollcall.dev]
    resources: [presences/status, failovers/status]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, patch] # patch: the label rollcall.dev/accepting
  - apiGroups: [""]
    resources: [nodes, services] # Services: whether they select that label
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [namespaces] # their labels rollcall.dev/failover, /mode and /installation
    verbs: [get, list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices] # which Services route to a pod, and whether it is out of service
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses] # whether they balance the clients of a Service, or bind them to pods
    verbs: [list, watch]
  # The same for routes and their policies, if the cluster has them.
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes, grpcroutes, referencegrants]
    verbs: [list, watch]
  - apiGroups: [gateway.networking.x-k8s.io]
    resources: [xbackendtrafficpolicies]
    verbs: [list, watch]
  - apiGroups: [gateway.envoyproxy.io]
    resources: [backendtrafficpolicies]
    verbs: [list, watch]
  - apiGroups: [gateway.kgateway.dev]
    resources: [backendconfigpolicies]
    verbs: [list, watch]
  - apiGroups: [gateway.nginx.org]
    resources: [upstreamsettingspolicies]
    verbs: [list, watch]
  - apiGroups: [networking.gke.io]
    resources: [gcpbackendpolicies, gcpsessionaffinitypolicies, gcptrafficdistributionpolicies]
    verbs: [list, watch]
  - apiGroups: [traefik.io]
    resources: [ingressroutes, traefikservices]
    verbs: [list, watch]
  - apiGroups: [projectcontour.io]
    resources: [httpproxies]
    verbs: [list, watch]
  - apiGroups: [networking.istio.io]
    resources: [destinationrules]
    verbs: [list, watch]
  - apiGroups: [route.openshift.io]
    resources: [routes]
    verbs: [list, watch]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions] # when one of these kinds is installed
    verbs: [list, watch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases] # in kube-node-lease: whether the kubelet of a silent node is alive
    verbs: [get, list]
  # The selectors of workloads. The controller must not change a pod's label if a workload selects it.
  - apiGroups: ["*"]
    resources: ["*/scale"] # shows the selector and the number of replicas
    verbs: [get]
  - apiGroups: [apps]
    resources: [daemonsets] # they have no scale
    verbs: [get]
  - apiGroups: [batch]
    resources: [jobs] # they have no scale
    verbs: [get]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
# For the controller, with --divert-in-slices. The chart's ValidatingAdmissionPolicy restricts what it
# can change.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-diverter
rules:
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [patch] # the annotation out-of-service.rollcall.dev/NAMESPACE, and the label rollcall.dev/resync
  # OpenShift asks for this if an update changes endpoints with addresses of pods, also if admission has
  # changed them. Other clusters don't know this resource.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices/restricted]
    verbs: [create]
---
# For the controller, with --watch-services.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-deriver
rules:
  - apiGroups: [rollcall.dev]
    resources: [presences]
    verbs: [patch] # the mode and the owner of derived Presences
  - apiGroups: [rollcall.dev]
    resources: [failovers]
    verbs: [patch] # their owner, when a user's Presence replaces a derived one
---
# For the controller, with --prestop-delay.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-workload-reader
rules:
  - apiGroups: [apps]
    resources: [deployments, statefulsets] # whether a pod's replacement can start first
    verbs: [get, list, watch]
  - apiGroups: [apps]
    resources: [replicasets] # whether the cluster has refused a pod
    verbs: [get]
---
# For the controller, if a Presence of nodes has onDead: {mode: Taint}.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-tainter
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, patch] # the taint rollcall.dev/unreachable:NoExecute
---
# For the controller, if other tools fence dead nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-marker
rules:
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch] # the condition rollcall.dev/Dead
---
# For the controller, if a Presence of servers has failover.restart.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-evicter
rules:
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create] # evict servers that stay overloaded
---
# For the controller, if a Presence of servers has failover.divert: ReadinessGate, or if pods have the
# readiness gate.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-gatekeeper
rules:
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch] # the condition rollcall.dev/accepting
---
# For the controller, through a RoleBinding in the installation's namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-keeper
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [rollcall-installation]
    verbs: [get, patch] # annotations: the pause, and which pods have etcd's data
  # The lists of pods that agents probe, one for each node. The chart's ValidatingAdmissionPolicy
  # restricts the names.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list, watch, create, update, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create] # one of Rollcall's own pods, if too many share a node
  - apiGroups: [""]
    resources: [pods/proxy]
    verbs: [get] # its own pod, to see from which addresses the API server connects
---
# For the controller, likewise, if etcd's members have no volumes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-member
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, delete] # delete: a pod whose etcd can never have a quorum again
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-server
rules:
  - apiGroups: [rollcall.dev]
    resources: [presences]
    verbs: [get, list, watch] # all Presences, and their intervals
  # The rules below are for --service-accounts, --jwt-issuer and --tls-client-ca. The server watches
  # RBAC rules to decide who may connect, and asks the API server to confirm.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings, clusterroles, clusterrolebindings]
    verbs: [list, watch]
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create] # once for each additional ServiceAccount issuer of the cluster
  - nonResourceURLs: [/.well-known/openid-configuration, /openid/v1/jwks]
    verbs: [get] # the keys that sign tokens of ServiceAccounts
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-agent
rules:
  - apiGroups: [rollcall.dev]
    resources: [presences]
    verbs: [get, list, watch] # how to probe servers
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
---
# For agents, through a RoleBinding in the installation's namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-prober
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list, watch] # the list of pods that the agent probes
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch] # the heartbeat servers, and the other agents
---
# For the severer (SECURITY.md). The chart's ValidatingAdmissionPolicy restricts what it can
# write to a status.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-sever
rules:
  - apiGroups: [rollcall.dev]
    resources: [failovers]
    verbs: [get, list, watch] # pods whose connections must be closed
  - apiGroups: [rollcall.dev]
    resources: [failovers/status]
    verbs: [patch] # the number of closed connections
  - apiGroups: [rollcall.dev]
    resources: [presences]
    verbs: [list, watch] # servers about which it asks the kernel
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch] # addresses and ports of servers, and addresses of observers
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch] # Services that route to the pods of its node
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch] # whether a pod has left them, and where its clients can go
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list] # whether the receiver of a handover has the hung pod's policies
  - nonResourceURLs: [/nodes]
    verbs: [get] # a route of the controller: on which node a caller's address is
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
# For the ServiceAccounts of agents and severers, through a RoleBinding in the installation's
# namespace. Each can connect and report for the node in its token.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-reporter
rules:
  - apiGroups: [rollcall.dev]
    resources: [presences/clients]
    resourceNames: [nodes]
    verbs: [connect, report]
---
# For the ServiceAccounts of clients, through a RoleBinding in the namespace of their Presence. Each
# client can connect under its own name or its pod's name. docs/reference/access.md shows how to
# allow a single Presence.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-client
rules:
  - apiGroups: [rollcall.dev]
    resources: [presences/clients]
    verbs: [connect]
---
# For gateways, which connect on behalf of clients with any name.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rollcall-gateway
rules:
  - apiGroups: [rollcall.dev]
    resources: [presences/clients]
    verbs: [connect, impersonate]
