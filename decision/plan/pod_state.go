package plan

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// PodState is what the plan needs to know about one pod.
type PodState struct {
	Name        string // "namespace/pod"
	Incarnation string
	Address     string // where clients connect. Only the clients of heartbeat servers are sent there.
	Sessions    int    // the number of clients
	Capacity    int    // the highest number of clients. Zero: not known.
	Verdict     verdict.Verdict
	// CannotReceive is true if no client would reach the pod. For example, no Service routes to the pod.
	CannotReceive bool
	// AreWaitsMeasured is true if a severer measures how long clients wait. A slow AnswerTime then doesn't keep the pod
	// from receiving the clients of a failed pod. Instead, checkMoves shows afterwards whether it can handle them.
	AreWaitsMeasured bool
	// Clients says what the pod's clients get. HasAnswers is true if some have recently got an answer, even a bad one.
	Clients    policy.Experience
	HasAnswers bool
	Move       Move
	IsUnready  bool
	// HasMostlySessions is true if most clients are WebSockets or the like, which move only by a reset.
	HasMostlySessions bool
	// IsWithdrawing is true if the pod terminates or isn't ready, and doesn't hang. Such a pod may refuse its probes.
	IsWithdrawing bool
	// IsIndispensable is true if one of the pod's Services has no other ready pod in service.
	IsIndispensable bool
	// HungProcess is set if one process of a pod hangs, while the others work.
	HungProcess     HungProcess
	BlockingRequest BlockingRequest
	PinnedCallers   PinnedCallers
	// IsDependencyShared is true if the pod or its hung process waits for a dependency that other pods use too.
	// IsDependencyUndecided is true while the severers find that out.
	IsDependencyShared, IsDependencyUndecided bool
	// BusyConnections is how many of the pod's connections are long-lived and carry requests all the time.
	// The severer counts them only for a pod with few connections. Zero: none, or not known.
	BusyConnections int
	// RoutingNode and RoutingZone are the pod's node and zone, if its Services keep clients there while they
	// can. Otherwise they are empty.
	RoutingNode string
	RoutingZone string
	// FailedNode is the name of the pod's node, if the node is dead, cut off or frozen. All pods on
	// that node count as one for Policy.MaxOutOfService.
	FailedNode string
	// ExemptFromFailover is true if the pod is starting, terminating, or exempt by annotation. No clients move
	// from or to it.
	ExemptFromFailover bool
	// IsPaused is true if a user has paused the pod, or the node of a Service's pod.
	IsPaused bool
	// WasPutBack is true if the pod has returned to service while etcd was away, so that its directive is outdated.
	WasPutBack bool
	// ServiceLacksAcceptingLabel is true if Rollcall can't remove the pod from its Services, for any reason (see
	// cluster.Diversion.CanDivertFrom). For example, a Service doesn't select the label rollcall.dev/accepting.
	// Rollcall then moves no clients off the pod, because they would reconnect to it.
	ServiceLacksAcceptingLabel bool
	// OutOfService is true if a Failover has taken the pod out of service, and it isn't back yet.
	OutOfService bool
	// Drained is true if an operator has taken the pod out of service, and that Failover still exists.
	// Then only the operator puts it back.
	Drained bool
	// FailbackPending is true if the pod is back in service after a Failover, and hasn't got its share of
	// clients yet.
	FailbackPending bool
	// HasAdvisoryFailover is true if the mode is Advise and a Failover for the present failure exists already.
	HasAdvisoryFailover bool
	// QueueDelay is how long the server's work queue delays requests, according to the server. AnswerTime is
	// the median answer time that observers measure. Zero: not known.
	QueueDelay time.Duration
	AnswerTime time.Duration
	// RefusingNewClients is true while the server has the order to refuse new clients.
	RefusingNewClients bool
	// IsNewestRevision is true if the pod has the newest revision. During a rollout, clients move to these pods
	// first, because the others will be replaced soon.
	IsNewestRevision bool
	// ProcessNotRestarted is true if the process runs and hasn't restarted since the pod was last Alive.
	ProcessNotRestarted bool
	// BeingReplaced is true while the pod starts for the first time, or is about to end.
	BeingReplaced bool
	// Terminating is true if the pod is being deleted, however long that takes.
	Terminating bool
	// IsLastEndpoint is true if a Service keeps routing to the pod after a Failover, usually because it has
	// no other pod.
	IsLastEndpoint bool
	// KeepsSessionsUntil is when a failed pod may leave its Services, if it has PinnedCallers or one of them has
	// session affinity. Zero: at once.
	KeepsSessionsUntil time.Time
	// HasAffinity is true if a failed pod would leave a Service with session affinity.
	HasAffinity bool
	// WhyNotReplaced explains why no new pod would follow an eviction. Empty: one would.
	WhyNotReplaced string
	// MayRejectOnlyProbes is true if the pod is Dead, but neither its kernel nor its readiness confirms that.
	// A NetworkPolicy that rejects the agents looks the same.
	MayRejectOnlyProbes bool
}

// isHeld reports whether a pod is still in its Services in spite of its Failover.
func (s *PodState) isHeld() bool {
	return s.isHeldForCallers() || s.BlockingRequest.HasRecovered || !s.BlockingRequest.LeavesAt.IsZero()
}

func (s *PodState) mayWaitForSharedDependency() bool {
	return s.IsDependencyShared || s.IsDependencyUndecided
}
