package v1alpha1

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// FailoverPolicy sets what Rollcall does about servers that don't answer, and limits those actions.
type FailoverPolicy struct {
	// With Automatic, Rollcall moves the clients of a failed pod. With Advise, it only records what it would do. With
	// Off, it only reports the pod's state. Absent: Advise, unless the Service in servers.service has the label
	// rollcall.dev/mode=Automatic.
	// +optional
	Mode FailoverMode `json:"mode,omitempty"`
	// How many pods Rollcall may keep out of their Services at once, as a number or a percentage. One pod is always
	// allowed. A hung pod no longer counts once its clients have moved and no other pod has failed for a minute.
	// Absent: 10%, but no limit for your application's pods that hang or fail nearly all requests.
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:XValidation:rule="type(self) == int ? self >= 1 && self <= 1000 : self.matches('^([1-9][0-9]?|100)%$')",message="failover.maxServers must be a number from 1 to 1000, or a share from 1% to 100%, such as 10%"
	// +optional
	MaxServers intstr.IntOrString `json:"maxServers,omitempty,omitzero"`
	// How many pods may fail at once, as a number or a percentage. If more fail, the cause is probably shared, so
	// Rollcall moves no clients. One failed pod is always allowed. A failure counts for 10 minutes, or less if the
	// pod's clients have moved. Absent: 15%, but no limit for your application's pods that hang or fail nearly all
	// requests.
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:XValidation:rule="type(self) == int ? self >= 1 && self <= 1000 : self.matches('^([1-9][0-9]?|100)%$')",message="failover.maxFailed must be a number from 1 to 1000, or a share from 1% to 100%, such as 15%"
	// +optional
	MaxFailed intstr.IntOrString `json:"maxFailed,omitempty,omitzero"`
	// How many clients Rollcall moves per second when a Failover begins. If a pod hangs or terminates, its handovers
	// and drains ignore this rate, unless you lower it or set sever.clientsPerSecond.
	// +kubebuilder:default=500
	// +kubebuilder:validation:Minimum=1
	// +kubebuilder:validation:Maximum=100000
	// +optional
	ClientsPerSecond int32 `json:"clientsPerSecond,omitempty"`
	// How many pods must be healthy for Rollcall to move any clients, as a number or a percentage. A pod that refuses
	// the probe, such as with a 401, counts as healthy. Absent: 50%. If failover.maxFailed is absent too, your slow
	// pods count as healthy when Rollcall decides about a pod that hangs or fails nearly all requests.
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:XValidation:rule="type(self) == int ? self >= 1 && self <= 1000 : self.matches('^([1-9][0-9]?|100)%$')",message="failover.minHealthy must be a number from 1 to 1000, or a share from 1% to 100%, such as 50%"
	// +optional
	MinHealthy intstr.IntOrString `json:"minHealthy,omitempty,omitzero"`
	// How busy, in percent, the other pods may become when they take the clients of a failed, slow or unready pod. If
	// they would be busier, Rollcall doesn't move these clients. It estimates the load from CPU time, queues and waits.
	// Absent: 85, but Rollcall ignores that limit once a pod has hung for a minute. Once a pod has failed nearly all
	// requests for a minute, the limit is 100. Not for heartbeat servers, which report their capacity.
	// +kubebuilder:validation:XValidation:rule="self >= 10 && self <= 1000",message="failover.maxLoad must be a number from 10 to 1000, such as 90"
	// +optional
	MaxLoad int32 `json:"maxLoad,omitempty"`
	// How a failed pod is taken out of service. EndpointSlice marks its endpoints as
	// terminating. Label changes its label rollcall.dev/accepting. ReadinessGate makes it not
	// ready. None leaves it in service, so no clients are moved. Absent: Label if the Services
	// select the label, ReadinessGate if all pods have the gate, otherwise EndpointSlice.
	// Heartbeat servers: Label only.
	// +optional
	Divert DivertMode `json:"divert,omitempty"`
	// Whether and when Rollcall resets the open connections of a hung pod.
	// +optional
	Sever SeverPolicy `json:"sever,omitempty,omitzero"`
	// Makes Rollcall evict a pod that keeps hanging. Absent: it evicts none.
	// +optional
	Restart *RestartPolicy `json:"restart,omitempty"`
	// With the value HTTP, Rollcall moves cleartext HTTP/1.x and HTTP/2 clients without a reset. It passes the requests
	// that a hung pod hasn't read to another pod. It also asks the clients of a pod that is out of service to
	// reconnect. Needs sever.mode=Paced, and agent.sever.handover=true in the chart. Absent: Off. Not for heartbeat
	// servers.
	// +optional
	Handover HandoverMode `json:"handover,omitempty"`
	// If true, Rollcall takes a pod out of service if it answers clearly more requests with a 5xx status than the other
	// pods do. Rollcall sees the statuses of cleartext HTTP/1.x. Two more errors count if most of the pod's clients get
	// them: a 4xx other than 429, and a cleartext gRPC call that ends without any message. Absent: Rollcall only
	// reports such a pod. Not for heartbeat servers.
	// +optional
	OnErrors bool `json:"onErrors,omitempty"`
	// If true, Rollcall moves clients away from a pod that answers clearly more slowly than the other pods. It doesn't
	// evict the slow pod. Open connections move only if you also set failover.handover. Rollcall resets none, except
	// the sessions that failover.moveSessions covers. Absent: Rollcall only reports a slow pod. Not for heartbeat
	// servers.
	// +optional
	OnSlowAnswers bool `json:"onSlowAnswers,omitempty"`
	// If true, Rollcall closes the sessions of a pod that hangs or lags, so that their clients reconnect to another
	// pod. Sessions are WebSockets, event streams, MQTT and NATS connections, and Redis subscriptions. They close after
	// 4s, unless you change sever.after. Needs failover.handover. Absent: Rollcall treats sessions like other
	// connections. Not for heartbeat servers.
	// +optional
	MoveSessions bool `json:"moveSessions,omitempty"`
	// If true, Rollcall may pass a hung pod's requests to the last working pod, as a Service with two pods requires. An
	// HTTP/1.x request that the hung pod has read and not answered may have caused the hang, so Rollcall passes on no
	// repeat of it. If another request blocks the last pod too, the whole Service is down. Absent: a handover needs two
	// working pods.
	// +optional
	HandoverToLastPod bool `json:"handoverToLastPod,omitempty"`
}

// FollowEndpointsPolicy sets how clients leave a pod that Kubernetes has taken out of a Service. With
// failover.handover, HTTP and gRPC clients move, and their running requests finish.
type FollowEndpointsPolicy struct {
	// Rollcall can't ask some clients to reconnect, such as those with TLS, WebSockets or a database's protocol. It
	// resets their connections this long after their pod has left the Service. At most 1h. Absent: they stay open.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) <= duration('1h')",message="followEndpoints.closeAfter must be a duration from 0s to 1h, such as 10s"
	// +optional
	CloseAfter *metav1.Duration `json:"closeAfter,omitempty"`
	// If true, Rollcall resets the connections to a pod's own address even if another Service still routes to the pod,
	// or gives it a DNS name. A database's former primary usually has such a Service. Absent: these connections stay
	// open.
	// +optional
	IgnoreOtherServices bool `json:"ignoreOtherServices,omitempty"`
	// If true, turns servers.followEndpoints off, even if the Service's label rollcall.dev/mode would turn it on.
	// +optional
	Disabled bool `json:"disabled,omitempty"`
}

// HandoverMode says which requests of a hung pod go to another pod.
//
// +kubebuilder:validation:Enum=Off;HTTP;false
// +kubebuilder:validation:Type=""
// +kubebuilder:pruning:PreserveUnknownFields
type HandoverMode string

// The modes of handing requests over.
const (
	// HandoverOff hands over none.
	HandoverOff HandoverMode = "Off"
	// HandoverHTTP hands over unread requests, and drains connections. It covers HTTP/1.x and HTTP/2 without TLS.
	HandoverHTTP HandoverMode = "HTTP"
)

// HandsOver reports whether the policy lets the severer hand requests over.
func (p FailoverPolicy) HandsOver() bool { return p.Handover == HandoverHTTP && p.Sever.Severs() }

// DivertMode says how a server is taken out of service.
//
// +kubebuilder:validation:Enum=EndpointSlice;Label;ReadinessGate;None
type DivertMode string

// The ways to take a server out of service.
const (
	// DivertEndpointSlice takes a pod out of service by listing it in an annotation on its EndpointSlices
	// (see OutOfServiceAnnotation). It needs no change to the pod or its Services.
	DivertEndpointSlice DivertMode = "EndpointSlice"
	// DivertLabel changes the label AcceptingLabel of the server's pod to "false". The Services
	// of the pod must select "true".
	DivertLabel DivertMode = "Label"
	// DivertReadinessGate sets the condition AcceptingGate of the server's pod to False, which
	// makes the pod not ready. The pod needs the readiness gate. Its Services need no change. Set
	// controller.readinessGates=true in the chart, so that the controller may write the status of
	// pods. On Kubernetes 1.36 and later, the chart then also adds the gate to new pods.
	DivertReadinessGate DivertMode = "ReadinessGate"
	// DivertNone leaves a failed server in service, so Rollcall doesn't move its clients.
	DivertNone DivertMode = "None"
)

// RestartPolicy evicts the pod of a server that keeps hanging. If Rollcall can move the server's clients, it
// does that first.
type RestartPolicy struct {
	// How long a pod must hang before Rollcall evicts it. Rollcall evicts another pod only after the last one has been
	// replaced. Disruption budgets apply. Needs failover.mode=Automatic, and controller.evictServers=true in the chart.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) >= duration('10s') && duration(self) <= duration('24h')",message="failover.restart.after must be a duration from 10s to 24h, such as 60s"
	// +required
	After metav1.Duration `json:"after"`
	// How many pods Rollcall may evict per hour. Absent: 3. Not for heartbeat servers.
	// +kubebuilder:validation:Minimum=1
	// +kubebuilder:validation:Maximum=100
	// +optional
	MaxPerHour int32 `json:"maxPerHour,omitempty"`
}

// SeverMode says whether Rollcall closes the client connections of a server that hangs.
//
// +kubebuilder:validation:Enum=Off;Paced;false
// +kubebuilder:validation:Type=""
// +kubebuilder:pruning:PreserveUnknownFields
type SeverMode string

// The modes of closing connections.
const (
	// SeverOff leaves the client connections of a hung server open.
	SeverOff SeverMode = "Off"
	// SeverPaced lets the severer on the server's node close connections, a few at a time.
	SeverPaced SeverMode = "Paced"
)

// DefaultDeadline is the default of SeverPolicy.After for an application's pods.
const DefaultDeadline = 30 * time.Second

// SeverPolicy sets whether and how fast Rollcall closes the client connections of a server that
// hangs. The severer must run on the server's node (agent.sever.enabled=true in the chart).
type SeverPolicy struct {
	// With Paced, Rollcall closes a hung pod's connections at a limited rate. That needs agent.sever.enabled=true in the
	// chart. With Off, they stay open. Absent: Paced.
	// +optional
	Mode SeverMode `json:"mode,omitempty"`
	// The deadline: how long a pod, or one of its processes, may answer no client before Rollcall resets its
	// connections. If a Service has session affinity, a hung pod also stays in it for that long. Any value other than
	// 30s also applies to sessions such as WebSockets, and to the pods of a dead node. At most 5m. Absent: 30s, or 0s
	// for heartbeat servers.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) <= duration('5m')",message="failover.sever.after must be a duration from 0s to 5m, such as 4s"
	// +optional
	After *metav1.Duration `json:"after,omitempty"`
	// How long Rollcall waits before it resets a request that the hung pod has already read. It waits at least for
	// sever.after. The pod can still run such a request after the reset, and overwrite newer data. At most 1h. Absent:
	// 60s for a GET or a HEAD, and other requests get no reset. Not for heartbeat servers.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) <= duration('1h')",message="failover.sever.runningRequestsAfter must be a duration from 0s to 1h, such as 60s"
	// +optional
	RunningRequestsAfter *metav1.Duration `json:"runningRequestsAfter,omitempty"`
	// The most connections to close per second, if below the Failover's rate. Absent: that rate.
	// +kubebuilder:validation:Minimum=1
	// +kubebuilder:validation:Maximum=100000
	// +optional
	ClientsPerSecond *int32 `json:"clientsPerSecond,omitempty"`
}

// Severs reports whether the policy lets Rollcall close the client connections of a hung server.
func (p SeverPolicy) Severs() bool { return p.Mode != SeverOff }

// SessionDeadline returns how long sessions bear a hang or a lag, with FailoverPolicy.MoveSessions.
func (p SeverPolicy) SessionDeadline() time.Duration {
	if p.After == nil {
		return 4 * time.Second
	}
	return p.After.Duration
}

// RebalancePolicy closes surplus connections of servers that have more than their share, so that the
// clients reconnect through their Service. The severer must run on the servers' nodes
// (agent.sever.enabled=true in the chart).
type RebalancePolicy struct {
	// With Automatic, Rollcall closes some connections of the pods that have more than their share. With Advise, it
	// only reports what it would do, in the condition Balanced. With Off, it does neither. Needs
	// agent.sever.enabled=true in the chart.
	// +kubebuilder:default=Advise
	// +optional
	Mode FailoverMode `json:"mode,omitempty"`
	// How many connections are closed per second, on all servers together. Each busy server loses
	// at least one per second.
	// +kubebuilder:default=50
	// +kubebuilder:validation:Minimum=1
	// +kubebuilder:validation:Maximum=100000
	// +optional
	ClientsPerSecond int32 `json:"clientsPerSecond,omitempty"`
}
