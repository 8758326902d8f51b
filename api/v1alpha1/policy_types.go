package v1alpha1

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// FailoverPolicy sets what Rollcall does about servers that don't answer, and limits those actions.
type FailoverPolicy struct {
	// Automatic moves the clients of a failed server. Advise records what it would do. Off
	// only reports the server's state. Absent: Advise, unless servers.service has the label rollcall.dev/mode=Automatic.
	// +optional
	Mode FailoverMode `json:"mode,omitempty"`
	// How many servers may be out of service at once, as a number or a percentage. One is
	// always allowed. A hung server doesn't count once its clients have moved and no other
	// server has failed for a minute.
	// Absent: there is no limit for an application's pods that hang or fail nearly all requests, and 10% for all others.
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:XValidation:rule="type(self) == int ? self >= 1 && self <= 1000 : self.matches('^([1-9][0-9]?|100)%$')",message="failover.maxServers must be a number from 1 to 1000, or a share from 1% to 100%, such as 10%"
	// +optional
	MaxServers intstr.IntOrString `json:"maxServers,omitempty,omitzero"`
	// How many servers may fail at once, as a number or a percentage. If more fail, they probably have a
	// common cause, and Rollcall moves no clients. One is always allowed. A failure counts for 10 minutes,
	// or less if its clients have moved.
	// Absent: there is no limit for an application's pods that hang or fail nearly all requests, and 15% for all others.
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:XValidation:rule="type(self) == int ? self >= 1 && self <= 1000 : self.matches('^([1-9][0-9]?|100)%$')",message="failover.maxFailed must be a number from 1 to 1000, or a share from 1% to 100%, such as 15%"
	// +optional
	MaxFailed intstr.IntOrString `json:"maxFailed,omitempty,omitzero"`
	// How many clients move per second at first. Unless you lower this or set sever.clientsPerSecond, it doesn't limit the
	// handovers and drains of a pod that has stalled or terminates.
	// +kubebuilder:default=500
	// +kubebuilder:validation:Minimum=1
	// +kubebuilder:validation:Maximum=100000
	// +optional
	ClientsPerSecond int32 `json:"clientsPerSecond,omitempty"`
	// How many servers must be healthy, as a number or a percentage. With fewer, Rollcall
	// moves no clients. Servers that refuse the probe count as healthy.
	// Absent: 50%. If failover.maxFailed is absent too, an application's slow pods also count as healthy,
	// but only for the failover of a pod that hangs, or fails nearly all requests.
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:XValidation:rule="type(self) == int ? self >= 1 && self <= 1000 : self.matches('^([1-9][0-9]?|100)%$')",message="failover.minHealthy must be a number from 1 to 1000, or a share from 1% to 100%, such as 50%"
	// +optional
	MinHealthy intstr.IntOrString `json:"minHealthy,omitempty,omitzero"`
	// How busy, in percent, the other pods may become with the clients of a pod that has failed, is slow or is unready.
	// Above it, these clients stay. Rollcall estimates the load from CPU time, queues and waits. Absent: 85, and a pod
	// that hangs leaves after a minute anyway. Not for heartbeat servers, which report their capacity.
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
	// What to do about the open connections of a server that hangs.
	// +optional
	Sever SeverPolicy `json:"sever,omitempty,omitzero"`
	// Evicts a server that keeps hanging. Absent: never.
	// +optional
	Restart *RestartPolicy `json:"restart,omitempty"`
	// HTTP moves the clients of HTTP/1.x and HTTP/2 without TLS instead of resetting their connections. It passes the
	// requests that a hung pod hasn't read to another pod, and drains the connections of a pod that is out of service.
	// Needs sever.mode=Paced, and agent.sever.handover=true in the chart. Absent: Off. Not for heartbeat servers.
	// +optional
	Handover HandoverMode `json:"handover,omitempty"`
	// Also takes a pod out of service if it answers clearly more requests with a 5xx status than its peers do.
	// The severer sees the statuses of plain HTTP/1.x. A 4xx other than 429, and a cleartext gRPC call that ends without
	// any message, count too if most of the pod's clients get them. Absent: Rollcall only reports a pod with such
	// statuses. Not for heartbeat servers.
	// +optional
	OnErrors bool `json:"onErrors,omitempty"`
	// Moves clients away from a pod if they wait clearly longer than those of its peers. That causes no eviction. Open
	// connections move only with failover.handover, and only failover.moveSessions resets any. Absent: Rollcall only reports
	// such a pod. Not for heartbeat servers.
	// +optional
	OnSlowAnswers bool `json:"onSlowAnswers,omitempty"`
	// Closes the sessions of a pod that hangs or lags, so that their clients reconnect to another pod. Sessions are
	// WebSockets, event streams, MQTT, NATS, and subscribers of Redis. Their deadline is 4s, unless you change sever.after.
	// Needs failover.handover. Absent: they count as other connections. Not for heartbeat servers.
	// +optional
	MoveSessions bool `json:"moveSessions,omitempty"`
	// Lets the last pod that works get the requests of a hung pod, so that a Service with two pods has a handover.
	// Rollcall hands over no repeat of an HTTP/1.x request that the hung pod has read and not answered. If another request
	// blocks the last pod too, the whole Service is down. Absent: a handover needs two pods that work.
	// +optional
	HandoverToLastPod bool `json:"handoverToLastPod,omitempty"`
}

// FollowEndpointsPolicy sets how clients leave a pod that Kubernetes has taken out of a Service. With
// failover.handover, HTTP and gRPC clients move, and their running requests finish.
type FollowEndpointsPolicy struct {
	// How long after the pod has left the Service the severer resets the connections that it can't drain, such as those
	// with TLS, WebSockets or a database's protocol. At most 1h. Absent: they stay open.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) <= duration('1h')",message="followEndpoints.closeAfter must be a duration from 0s to 1h, such as 10s"
	// +optional
	CloseAfter *metav1.Duration `json:"closeAfter,omitempty"`
	// Also resets the connections to the pod's own address, although another Service still has the pod, or gives it a
	// DNS name. A database's former primary usually has such a Service. Absent: these connections stay.
	// +optional
	IgnoreOtherServices bool `json:"ignoreOtherServices,omitempty"`
	// Turns followEndpoints off, although the Service's label turns it on.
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
	// How long a server must hang before its pod is evicted. Rollcall evicts the
	// next pod only after this one is replaced. Disruption budgets apply. Needs failover.mode=Automatic,
	// and controller.evictServers=true in the chart.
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
	// Paced closes the connections of a server that hangs. Needs agent.sever.enabled=true in
	// the chart. Off leaves them open. Absent: Paced.
	// +optional
	Mode SeverMode `json:"mode,omitempty"`
	// The deadline: how long a pod, or one of its processes, may answer no client before its connections are
	// reset. A pod also stays that long in a Service with session affinity. At most 5m. Any value other than 30s
	// also applies to sessions, and when a node dies. Absent: 30s. Heartbeat servers: 0s.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) <= duration('5m')",message="failover.sever.after must be a duration from 0s to 5m, such as 4s"
	// +optional
	After *metav1.Duration `json:"after,omitempty"`
	// The deadline for requests that the server has read, if it is longer than sever.after. Such a request
	// can still run after its reset, and overwrite newer data. At most 1h. Absent: a GET or a HEAD gets 60s,
	// and all others stay open. Not for heartbeat servers.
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
	// Automatic closes surplus connections. Advise only reports what Rollcall would do, in the condition
	// Balanced. Off does neither. Needs agent.sever.enabled=true in the chart.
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
