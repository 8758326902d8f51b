package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// Presence is a group of nodes, servers or clients that Rollcall watches. It sets how they
// are observed and what Rollcall does about failures.
//
// +kubebuilder:object:root=true
// +kubebuilder:subresource:status
// +kubebuilder:resource:shortName=prs,categories=rollcall
// +kubebuilder:printcolumn:name="Mode",type=string,JSONPath=`.status.mode`
// +kubebuilder:printcolumn:name="Members",type=integer,JSONPath=`.status.counts.members`
// +kubebuilder:printcolumn:name="Alive",type=integer,JSONPath=`.status.counts.alive`
// +kubebuilder:printcolumn:name="Healthy",type=string,JSONPath=`.status.conditions[?(@.type=="Healthy")].status`
// +kubebuilder:printcolumn:name="Reason",type=string,JSONPath=`.status.reason`
// +kubebuilder:printcolumn:name="Age",type=date,JSONPath=`.metadata.creationTimestamp`
// +kubebuilder:printcolumn:name="Subject",type=string,priority=1,JSONPath=`.status.subject`
// +kubebuilder:printcolumn:name="Suspect",type=integer,priority=1,JSONPath=`.status.counts.suspect`
// +kubebuilder:printcolumn:name="Overloaded",type=integer,priority=1,JSONPath=`.status.counts.overloaded`
// +kubebuilder:printcolumn:name="Dead",type=integer,priority=1,JSONPath=`.status.counts.dead`
// +kubebuilder:printcolumn:name="Connections",type=integer,priority=1,JSONPath=`.status.counts.connections`
// +kubebuilder:printcolumn:name="Ready",type=string,priority=1,JSONPath=`.status.conditions[?(@.type=="Ready")].status`
// +kubebuilder:printcolumn:name="Hang",type=string,priority=1,JSONPath=`.status.protection.hang`
// +kubebuilder:printcolumn:name="Rollout",type=string,priority=1,JSONPath=`.status.protection.rollout`
// +kubebuilder:validation:XValidation:rule="self.metadata.name.size() <= 63",message="metadata.name must be at most 63 characters: clients send it in their MQTT user name, and it is part of every session's key"
type Presence struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// +required
	Spec PresenceSpec `json:"spec"`
	// +optional
	Status PresenceStatus `json:"status,omitempty,omitzero"`
}

// PresenceList is a list of Presences.
//
// +kubebuilder:object:root=true
type PresenceList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []Presence `json:"items"`
}

// PresenceSpec selects the members. Set exactly one of spec.nodes, spec.servers and spec.clients.
//
// +kubebuilder:validation:XValidation:rule="[has(self.nodes), has(self.servers), has(self.clients)].filter(x, x).size() == 1",message="exactly one of spec.nodes, spec.servers and spec.clients must be set: create a Presence for each"
// +kubebuilder:validation:XValidation:rule="has(self.nodes) == has(oldSelf.nodes) && has(self.servers) == has(oldSelf.servers) && has(self.clients) == has(oldSelf.clients)",message="a Presence can't change between spec.nodes, spec.servers and spec.clients: delete it and create another one"
type PresenceSpec struct {
	// Watches the cluster's nodes. Works only in the installation's namespace.
	// +optional
	Nodes *NodesSpec `json:"nodes,omitempty"`
	// Watches the pods that clients are connected to.
	// +optional
	Servers *ServersSpec `json:"servers,omitempty"`
	// Lets clients connect to the heartbeat servers, with the MQTT user name NAMESPACE/NAME of
	// this Presence.
	// +optional
	Clients *ClientsSpec `json:"clients,omitempty"`
}

// FailoverMode says what Rollcall does when a server fails.
//
// +kubebuilder:validation:Enum=Automatic;Advise;Off;false
// +kubebuilder:validation:Type=""
// +kubebuilder:pruning:PreserveUnknownFields
type FailoverMode string

// The modes of a failover.
const (
	// ModeAutomatic makes Rollcall move clients without waiting for a user.
	ModeAutomatic FailoverMode = "Automatic"
	// ModeAdvise records what Rollcall would do, and moves nothing. The default.
	ModeAdvise FailoverMode = "Advise"
	// ModeOff only reports the state of servers.
	ModeOff FailoverMode = "Off"
)

// ServersSpec selects servers, and sets when they are overloaded and what Rollcall does then.
//
// +kubebuilder:validation:XValidation:rule="!has(self.failover) || !has(self.failover.divert) || self.failover.divert == 'Label' || has(self.service) || has(self.probe) && !has(self.probe.mqtt)",message="failover.divert must be Label for heartbeat servers (probe.mqtt), which their Service selects by their label: EndpointSlice, ReadinessGate and None are for servers probed by http, grpc or tcp",fieldPath=".failover.divert"
// +kubebuilder:validation:XValidation:rule="!has(self.rebalance) || has(self.service) || has(self.probe) && !has(self.probe.mqtt)",message="servers.rebalance is for servers probed by http, grpc or tcp: remove it, because heartbeat servers (probe.mqtt) always even their load",fieldPath=".rebalance"
// +kubebuilder:validation:XValidation:rule="!has(self.followEndpoints) || has(self.service) || has(self.probe) && !has(self.probe.mqtt)",message="servers.followEndpoints is for servers probed by http, grpc or tcp: remove it, because heartbeat servers (probe.mqtt) send their clients away themselves",fieldPath=".followEndpoints"
// +kubebuilder:validation:XValidation:rule="has(self.service) != has(self.selector)",message="set either servers.service, such as service: web, or servers.selector",fieldPath=".selector"
// +kubebuilder:validation:XValidation:rule="has(self.service) || has(self.port)",message="servers.port is required with servers.selector: name the container port that clients use",fieldPath=".port"
type ServersSpec struct {
	// Selects the pods to watch, by label, in the Presence's namespace. Set either this field and servers.port, or
	// servers.service.
	// +kubebuilder:validation:XValidation:rule="has(self.matchLabels) && self.matchLabels.size() > 0 || has(self.matchExpressions) && self.matchExpressions.size() > 0",message="servers.selector must not be empty: name a label of the server pods, such as matchLabels: {app: broker}"
	// +kubebuilder:validation:XValidation:rule="!has(self.matchExpressions) || self.matchExpressions.all(e, e.operator == 'In' || e.operator == 'NotIn' ? has(e.values) && e.values.size() > 0 : (e.operator == 'Exists' || e.operator == 'DoesNotExist') && (!has(e.values) || e.values.size() == 0))",message="servers.selector.matchExpressions: the operator must be In or NotIn with values, or Exists or DoesNotExist without"
	// +optional
	Selector metav1.LabelSelector `json:"selector,omitempty,omitzero"`
	// The container port that clients use, by name or number. If a pod hangs, Rollcall also closes the connections to
	// the other ports that the pod's Services route to.
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:XValidation:rule="type(self) == int ? self >= 1 && self <= 65535 : self.matches('^[a-z0-9]([-a-z0-9]{0,13}[a-z0-9])?$') && self.matches('[a-z]')",message="servers.port must be a container port: its name (at most 15 of a-z, 0-9 and -, with a letter) or its number, from 1 to 65535"
	// +optional
	Port intstr.IntOrString `json:"port,omitempty,omitzero"`
	// How agents probe the servers. Set exactly one kind of probe. You can add probe.progress to any kind
	// except probe.mqtt.
	// +kubebuilder:default={mqtt: {}}
	// +optional
	Probe ProbeSpec `json:"probe,omitempty,omitzero"`
	// When a server that accepts connections counts as overloaded.
	// +kubebuilder:default={}
	// +optional
	Overload OverloadSpec `json:"overload,omitempty,omitzero"`
	// What to do about a server that is overloaded or dead.
	// +kubebuilder:default={}
	// +optional
	Failover FailoverPolicy `json:"failover,omitempty,omitzero"`
	// Spreads connections evenly across the pods, for example when a new pod starts. Absent: Off. Not for heartbeat
	// servers, which always rebalance.
	// +optional
	Rebalance *RebalancePolicy `json:"rebalance,omitempty"`
	// Rollcall watches the pods of this Service, in the Presence's namespace. Unless you set a port and a probe, Rollcall
	// uses the Service's port and the pods' readiness probe, and ignores the default probe.mqtt. If the Service has the
	// label rollcall.dev/mode=Automatic, the label's settings apply wherever the Presence sets none.
	// +kubebuilder:validation:MaxLength=63
	// +kubebuilder:validation:XValidation:rule="self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')",message="servers.service must be the name of a Service in the Presence's namespace, such as web"
	// +optional
	Service string `json:"service,omitempty"`
	// Moves the clients of a pod that Kubernetes has taken out of a Service, because the pod terminates, isn't ready,
	// or is no longer selected. Needs failover.mode=Automatic, and either failover.handover or
	// followEndpoints.closeAfter. Absent: these clients stay with the pod. Not for heartbeat servers.
	// +optional
	FollowEndpoints *FollowEndpointsPolicy `json:"followEndpoints,omitempty"`
	// Set this to true if any pod can serve any caller. Rollcall then also moves the callers that connect to a pod's
	// own address instead of a Service. Absent: such a caller stays with its pod, which may hold its sessions or its
	// data.
	// +optional
	Interchangeable bool `json:"interchangeable,omitempty"`
}

// ProbePort returns the port of the health check.
func (s *ServersSpec) ProbePort() intstr.IntOrString {
	if s.Probe.Port != nil {
		return *s.Probe.Port
	}
	return s.Port
}

// OverloadSpec sets when a server counts as overloaded.
type OverloadSpec struct {
	// How long a healthy server may take to answer a probe.
	// +kubebuilder:default="500ms"
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) >= duration('10ms') && duration(self) <= duration('60s')",message="overload.answerTime must be a duration from 10ms to 60s, such as 500ms"
	// +optional
	AnswerTime metav1.Duration `json:"answerTime,omitempty,omitzero"`
	// How long a pod must answer the probe late before an agent reports it as slow.
	// +kubebuilder:default="1s"
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) >= duration('200ms') && duration(self) <= duration('5m')",message="overload.window must be a duration from 200ms to 5m, such as 1s"
	// +optional
	Window metav1.Duration `json:"window,omitempty,omitzero"`
	// How long a failed pod must answer in time before Rollcall puts it back in service.
	// +kubebuilder:default="5s"
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) >= duration('1s') && duration(self) <= duration('1h')",message="overload.recovery must be a duration from 1s to 1h, such as 5s"
	// +optional
	Recovery metav1.Duration `json:"recovery,omitempty,omitzero"`
	// How many agents probe each server, from different zones if possible.
	// +kubebuilder:default=3
	// +kubebuilder:validation:Minimum=1
	// +kubebuilder:validation:Maximum=9
	// +optional
	Observers int32 `json:"observers,omitempty"`
}

// Values of status.subject.
const (
	SubjectNodes   = "Nodes"
	SubjectServers = "Servers"
	SubjectClients = "Clients"
)

// The API server rejects a whole status, or a whole Failover, that exceeds one of these limits.
// Shorten the list or text before you write it.
const (
	// MaxNotAlive is the maximum number of members in status.notAlive.
	MaxNotAlive = 32
	// MaxEvacuations is the maximum number of nodes in status.evacuations.
	MaxEvacuations = 8
	// MaxMessage is the maximum length of a member's message and of a Failover's evidence, in
	// Unicode characters.
	MaxMessage = 1024
	// MaxAdvised is the maximum number of networks in status.advisedIntervals.
	MaxAdvised = 40
	// MaxTargets is the maximum number of spec.targets in a Failover.
	MaxTargets = 64
	// MaxOtherPorts is the maximum number of ports in status.otherPorts.
	MaxOtherPorts = 128
	// MaxRestarts is the maximum number of entries in status.restarts.
	MaxRestarts = 100
	// MaxHangs is the maximum number of entries in status.hangs.
	MaxHangs = 16
)

// PresenceStatus is the state of the members as counts, conditions and a short list of failures.
// The controller writes it only when something changes, never for a heartbeat.
type PresenceStatus struct {
	// The generation of the spec that this status belongs to.
	// +optional
	ObservedGeneration int64 `json:"observedGeneration,omitempty"`
	// What the Presence watches: Nodes, Servers (pods) or Clients (of MQTT).
	// +kubebuilder:validation:Enum=Nodes;Servers;Clients
	// +optional
	Subject string `json:"subject,omitempty"`
	// What Rollcall may do about a failure. For pods, this is servers.failover.mode. For nodes, it is Taint if
	// nodes.onDead.mode is Taint, else Automatic if nodes.failover.mode is Automatic, else nodes.onDead.mode. Absent
	// for MQTT clients.
	// +kubebuilder:validation:Enum=Automatic;Taint;Advise;Off
	// +optional
	Mode string `json:"mode,omitempty"`
	// The Presence's most urgent problem. If it has none: why Rollcall wouldn't act on a failure. Absent if there is
	// neither.
	// +kubebuilder:validation:MaxLength=64
	// +optional
	Reason string `json:"reason,omitempty"`
	// The numbers that kubectl get presence prints.
	// +optional
	Counts PresenceCounts `json:"counts,omitempty,omitzero"`
	// Up to 32 nodes or servers that aren't alive. Never clients.
	// +listType=map
	// +listMapKey=name
	// +kubebuilder:validation:MaxItems=32
	// +optional
	NotAlive []MemberStatus `json:"notAlive,omitempty"`
	// Up to 32 pods that are dead, hang, fail requests or are slow. Those that are the cause come first.
	// +listType=map
	// +listMapKey=name
	// +kubebuilder:validation:MaxItems=32
	// +optional
	TroubledPods []TroubledPod `json:"troubledPods,omitempty"`
	// Up to 8 nodes that Rollcall has tainted, and how long it took to replace their pods.
	// +listType=map
	// +listMapKey=node
	// +kubebuilder:validation:MaxItems=8
	// +optional
	Evacuations []Evacuation `json:"evacuations,omitempty"`
	// For each kind of network, the longest heartbeat interval that 99 % of the connections survive,
	// according to clients. You can set it as clients.interval.max.
	// +listType=map
	// +listMapKey=network
	// +kubebuilder:validation:MaxItems=40
	// +optional
	AdvisedIntervals []AdvisedInterval `json:"advisedIntervals,omitempty"`
	// How long Rollcall waits before it closes connections. Absent for heartbeat servers, and if
	// failover.sever.mode is Off.
	// +optional
	Sever *SeverStatus `json:"sever,omitempty"`
	// The TCP ports besides servers.port that Services route to. Rollcall counts their connections, and
	// closes them if a pod hangs.
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=128
	// +optional
	OtherPorts []int32 `json:"otherPorts,omitempty"`
	// The evictions of the last hour that count toward servers.failover.restart.maxPerHour.
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=100
	// +optional
	Restarts []Restart `json:"restarts,omitempty"`
	// The settings that Rollcall has taken from servers.service and its pods.
	// +optional
	FromService *ServiceSettings `json:"fromService,omitempty"`
	// The last 16 hangs of servers, the oldest first.
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=16
	// +optional
	Hangs []Hang `json:"hangs,omitempty"`
	// The problems that the conditions report, each with its cause and its fix.
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=16
	// +optional
	Problems []Problem `json:"problems,omitempty"`
	// The conditions of the Presence.
	// +listType=map
	// +listMapKey=type
	// +optional
	Conditions []metav1.Condition `json:"conditions,omitempty"`
	// True while the severers may act on servers.followEndpoints: the mode is Automatic, and Rollcall isn't paused.
	// +optional
	FollowsEndpoints bool `json:"followsEndpoints,omitempty"`
	// Whether the other pods can take the clients of the unready pods. With Doubtful, the severers move a few at a time.
	// With None, they move none. Absent: the other pods have room, or no unready pod has clients.
	// +optional
	RoomForUnready Room `json:"roomForUnready,omitempty"`
	// Up to 128 Services of the servers that bind each client to one pod, by themselves or through an ingress.
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=128
	// +optional
	SessionAffinities []SessionAffinity `json:"sessionAffinities,omitempty"`
	// The pods' Services that an Ingress or a route of the Gateway API leads to, without any sign of affinity. An
	// ingress or a gateway that calls the pods by their addresses counts as a client of these Services.
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=128
	// +optional
	RoutedServices []string `json:"routedServices,omitempty"`
	// What clients get if a pod hangs and in a rollout, and the step that would improve that most. Absent for
	// heartbeat servers, in the mode Off, and while no pod serves.
	// +optional
	Protection *Protection `json:"protection,omitempty"`
}

// Room says how far pods can take more clients.
//
// +kubebuilder:validation:Enum=Doubtful;None
type Room string

// The values of Room. The empty one means that the pods have room.
const (
	// RoomDoubtful means that more clients may overload the pods.
	RoomDoubtful Room = "Doubtful"
	// RoomNone means that they would.
	RoomNone Room = "None"
)

// SessionAffinity says why the clients of a Service are bound to their pods.
type SessionAffinity struct {
	// The name of the Service.
	// +required
	Service string `json:"service"`
	// The annotation that turns affinity on. Absent if a field does, such as the Service's sessionAffinity.
	// +optional
	Annotation string `json:"annotation,omitempty"`
	// The Ingress with that annotation. Absent if the Service has the annotation.
	// +optional
	Ingress string `json:"ingress,omitempty"`
	// The route or policy of the Gateway API that turns affinity on, such as HTTPRoute/shop.
	// +optional
	GatewayObject string `json:"gatewayObject,omitempty"`
}

// PresenceCounts are the numbers that kubectl get presence prints.
type PresenceCounts struct {
	// How many nodes, pods or MQTT clients the Presence watches. It is the sum of counts.alive, counts.suspect,
	// counts.overloaded and counts.dead.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Members int32 `json:"members"`
	// How many nodes or pods are Alive, or how many MQTT clients are Online.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Alive int32 `json:"alive"`
	// How many nodes, pods or MQTT clients may have failed. Their state is Suspect or Unknown (nodes and pods),
	// AgentDown, Isolated or Silent (nodes), or Late or Orphaned (clients).
	// +kubebuilder:validation:Minimum=0
	// +optional
	Suspect int32 `json:"suspect"`
	// How many pods hang or are overloaded. Absent for nodes and MQTT clients.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Overloaded *int32 `json:"overloaded,omitempty"`
	// How many client connections the pods have. Absent for heartbeat servers, and if no severer counts the
	// connections.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Connections *int32 `json:"connections,omitempty"`
	// How many nodes or pods are Dead.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Dead int32 `json:"dead"`
}

// SeverStatus shows how long a server may pause without losing its connections.
type SeverStatus struct {
	// How long a server may answer no client before its connections are closed.
	After metav1.Duration `json:"after"`
}

// Restart is the eviction of a hung pod.
type Restart struct {
	// The pod, in the Presence's namespace.
	// +kubebuilder:validation:MaxLength=253
	Server string `json:"server"`
	// When Rollcall evicted the pod.
	EvictedAt metav1.Time `json:"evictedAt"`
}

// AdvisedInterval is the interval that Rollcall suggests for one kind of network.
type AdvisedInterval struct {
	// The kind of network.
	// +kubebuilder:validation:MaxLength=32
	Network string `json:"network"`
	// The longest heartbeat interval that nearly every connection on this network survives.
	Max metav1.Duration `json:"max"`
}

// Evacuation shows how many pods of a tainted node run again on other nodes.
type Evacuation struct {
	// The node.
	// +kubebuilder:validation:MaxLength=253
	Node string `json:"node"`
	// When Rollcall added the taint.
	TaintedAt metav1.MicroTime `json:"taintedAt"`
	// When the taint was removed. Absent: it is still there.
	// +optional
	UntaintedAt *metav1.MicroTime `json:"untaintedAt,omitempty"`
	// How many of the node's pods Kubernetes deleted, not counting pods without a controller.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Pods int32 `json:"pods"`
	// How many deleted pods were recreated on other nodes and are Ready.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Elsewhere int32 `json:"elsewhere"`
	// The time from the taint until all replacement pods were Ready. Absent: some are missing.
	// +optional
	Took *metav1.Duration `json:"took,omitempty"`
	// Which pods aren't Ready elsewhere yet.
	// +kubebuilder:validation:MaxLength=1024
	// +optional
	Message string `json:"message,omitempty"`
}

// MemberStatus is one member that is not alive.
type MemberStatus struct {
	// The node, or the pod in the Presence's namespace.
	// +kubebuilder:validation:MaxLength=253
	Name string `json:"name"`
	// The member's state, such as Suspect, Overloaded or Dead.
	// +kubebuilder:validation:MaxLength=64
	State string `json:"state"`
	// When the member entered this state.
	// +optional
	Since metav1.MicroTime `json:"since,omitempty,omitzero"`
	// Why the member is in this state, with the evidence.
	// +kubebuilder:validation:MaxLength=1024
	// +optional
	Message string `json:"message,omitempty"`
}
