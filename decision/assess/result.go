package assess

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Result holds the states of all nodes and pods that one call of Evaluate has computed. It is immutable,
// so any goroutine may read it.
type Result struct {
	Controller verdict.ControllerState
	Inventory  *cluster.Inventory
	// NodeJudgement holds the states of all nodes, whether or not a Presence selects them.
	NodeJudgement verdict.Judgement
	Groups        map[types.NamespacedName]*MemberGroup // by Presence
	// Servers has the heartbeat servers, which have a record in etcd. Use the method Instance to find any pod.
	Servers map[string]evidence.ServerInfo
	// OutagesByNode describes the failure of each node that is dead, frozen or cut off. NodeFailoverBrake
	// determines whether failover is currently stopped for the clients of these nodes.
	OutagesByNode     map[string]verdict.Outage
	NodeFailoverBrake verdict.Brake
	// LoneFailedNode is the node that has failed alone, or empty. It has the only outage, or the only one that is a
	// current failure. All other outages count as one of several, so a zone stays one while it ages or returns.
	LoneFailedNode string
	// HasLostMinority is true if the only reason why the brake in NodeJudgement stops failover is that a minority of
	// the nodes is really off. Rollcall then still moves the clients of Services. See verdict.NodeLoss.
	HasLostMinority bool
	// Failovers are this installation's Failovers of pods, and NodeFailovers those of nodes.
	Failovers     []*v1alpha1.Failover
	NodeFailovers []*v1alpha1.Failover
	// RecentFailovers has at least those Failovers of pods that are unfinished, or can still get a cause or an
	// impact.
	RecentFailovers []*v1alpha1.Failover
	// FallbackAssignments are the fallback observers that should replace missing agents, by pod.
	FallbackAssignments map[string]record.FallbackProbeAssignment
	// FailoverPause is set while a user has stopped all actions with `rollcall pause`.
	FailoverPause *record.FailoverPause
	// PutBackAt is the last time at which pods were back in service for lack of etcd and a leader, or zero.
	PutBackAt time.Time
	// Directives are the directives in etcd, by pod.
	Directives map[string]record.Directive
	// DuplicateClients are the client IDs that several devices use.
	DuplicateClients []record.DuplicateClientID
	// findings says which pods wait for which: see callees.go.
	findings blames
	// These counters let a caller skip work if two results of one Judge are alike. AssignmentGeneration stays the
	// same while the nodes, the Presences, the pods and their observers stay the same. NodeGeneration stays the
	// same while the nodes and the verdicts on them stay the same.
	AssignmentGeneration int
	NodeGeneration       int
}

// MemberGroup holds a Presence, the pods, nodes or clients that it covers, and their current states.
type MemberGroup struct {
	cluster.PresenceSelection
	// Members are the names of nodes, or of pods ("namespace/pod") in the order of Pods. They are sorted.
	Members   []string
	Judgement verdict.Judgement

	// Evidence, ControllerState and Policy are the inputs from which the pods' states were computed.
	// In a group that was reused, ControllerState has the time of an earlier result.
	// AnswerTimeBaseline is how long the pods usually take to answer a probe. PlanDecision holds the moves
	// and other actions that package plan has chosen.
	Evidence           map[string]verdict.PodEvidence
	ControllerState    verdict.ControllerState
	Policy             verdict.PodPolicy
	AnswerTimeBaseline verdict.AnswerTimeBaseline
	PlanDecision       plan.Decision
	// PodsDoneWithFailback are the recovered pods that no longer wait for clients to be moved back,
	// because the move has happened or the time for it has passed.
	PodsDoneWithFailback []string
	// planPolicy, PlanPodStates and ActiveFailovers are the arguments with which the planner was called.
	planPolicy      plan.Policy
	PlanPodStates   []plan.PodState
	ActiveFailovers []plan.ActiveFailover
	// RecentRestarts are the evictions that count toward failover.restart.maxPerHour, the oldest first.
	RecentRestarts []v1alpha1.Restart

	// StuckPods are the working pods in which one process hangs, those with the most waiting connections
	// first. StuckBlockedReason says why these connections must not be closed now, and is otherwise empty.
	StuckPods          []StuckPod
	StuckBlockedReason string

	// PinnedPods are the pods that callers pick by their addresses. It is empty if the pods are interchangeable.
	PinnedPods map[types.UID]bool

	// Hangs has the pods that are Overloaded or have a hung process.
	Hangs map[string]Hang
	// TroubledPods is status.troubledPods.
	TroubledPods []v1alpha1.TroubledPod
	// Handovers says which pod receives the unread requests of the hung pods. Only the leader sets it.
	Handovers policy.Handovers
	// Turnover follows the pods that Kubernetes adds to the Services, or takes out of them.
	Turnover Turnover

	// ImpairedSeverers are the severers that would be unable to close the connections to a failed node. It is
	// only set for Presences of nodes.
	ImpairedSeverers []failover.SevererReport

	// ClientCounts is set for Presences of clients.
	ClientCounts ClientCounts
	// AdvisedHeartbeatIntervals holds, for each kind of network, the longest heartbeat interval that keeps
	// the clients' connections open, as reported by the clients.
	AdvisedHeartbeatIntervals map[string]time.Duration

	// hasReadinessGates and hasPenalties cache two facts about the pods, so that a reused group needn't scan its
	// pods again. They are only set if isQuiet is true.
	isQuiet           bool
	hasReadinessGates bool
	hasPenalties      bool
	// In a Presence of nodes, judgedNodes are the members that this call of Evaluate has judged. quietNodeCount is
	// the number of members that it has skipped because they are quiet.
	judgedNodes    []string
	quietNodeCount int
}

// ClientCounts holds the number of clients of one Presence in each state.
type ClientCounts struct {
	Online   int
	Late     int
	Orphaned int
	// RecentlyMoved is how many clients of all Presences have changed servers in the last seconds. Both the
	// old and the new server may still count such a client.
	RecentlyMoved int
}

// RequeueAt returns when Evaluate must be called again, even if nothing changes. It returns zero if no such
// call is needed.
func (r *Result) RequeueAt() time.Time {
	next := r.NodeJudgement.RecheckAt
	for _, p := range r.Groups {
		next = timing.Earliest(next, p.Judgement.RecheckAt, p.PlanDecision.NextDecisionAt)
	}
	return next
}

// Group returns the member group of a Presence, or nil.
func (r *Result) Group(namespace, name string) *MemberGroup {
	return r.Groups[types.NamespacedName{Namespace: namespace, Name: name}]
}

// GroupOfPod returns the member group of a pod. It returns nil if no Presence of this installation
// selects the pod.
func (r *Result) GroupOfPod(pod string) *MemberGroup {
	if r.Inventory == nil {
		return nil
	}
	return r.Groups[r.presenceOf(pod)]
}

func (r *Result) presenceOf(pod string) types.NamespacedName {
	namespace, name, _ := strings.Cut(r.Inventory.PresenceByPod[pod], "/")
	return types.NamespacedName{Namespace: namespace, Name: name}
}

// Pod finds a pod that a Presence of this installation selects.
func (r *Result) Pod(pod string) (cluster.Pod, bool) {
	if group := r.GroupOfPod(pod); group != nil {
		if p := group.findPod(pod); p != nil {
			return *p, true
		}
	}
	return cluster.Pod{}, false
}

// Instance returns the present run of a heartbeat server or a selected pod.
func (r *Result) Instance(podKey string) failover.Instance {
	if pod, isSelected := r.Pod(podKey); isSelected && r.IsServicePod(podKey) {
		kernel := r.GroupOfPod(podKey).Evidence[podKey].Kernel
		return instanceOfPod(&pod, &kernel)
	}
	info := r.Servers[podKey]
	return failover.InstanceOf(&info)
}

// IsServicePod reports whether a Presence selects the pod as a user's pod, and not as a heartbeat server.
func (r *Result) IsServicePod(pod string) bool {
	group := r.GroupOfPod(pod)
	return group != nil && group.hasServicePods()
}

// GetsClientsDespiteDirective reports whether the planner wants a pod in service. Ask only about a pod with a
// directive, because a working pod without one has no ruling.
func (r *Result) GetsClientsDespiteDirective(pod string) bool {
	group := r.GroupOfPod(pod)
	return group != nil && group.PlanDecision.Rulings[pod].GetsClients
}

// ClientsBeforeMove returns the client counts against which the progress of a move is measured. If all clients leave a
// heartbeat server, these are the counts from when it was last healthy. If they leave a pod, all its ports count.
func (r *Result) ClientsBeforeMove(m plan.ClientMove) evidence.ClientBaseline {
	switch {
	case m.ClientsToMove > 0:
		return evidence.ClientBaseline{ClientCount: r.Instance(m.Pod).Clients, TakenOverClients: r.Servers[m.Pod].TakenOverClients}
	case r.IsServicePod(m.Pod):
		return evidence.ClientBaseline{ClientCount: max(0, r.GroupOfPod(m.Pod).Evidence[m.Pod].Kernel.AllConnections())}
	}
	return r.Servers[m.Pod].ClientsWhenLastHealthy
}

// PodState returns the state of a pod, and Unknown if no Presence selects it.
func (r *Result) PodState(pod string) verdict.State { return r.PodVerdict(pod).State }

// PodVerdict returns the verdict on a pod. Its state is Unknown if no Presence selects the pod.
func (r *Result) PodVerdict(pod string) verdict.Verdict {
	if group := r.GroupOfPod(pod); group != nil {
		return group.Judgement.Verdicts[pod]
	}
	return verdict.Verdict{State: verdict.Unknown}
}

// Failover finds one of Failovers by its "namespace/name". It returns nil if there is none.
func (r *Result) Failover(key string) *v1alpha1.Failover {
	namespace, name, isKey := strings.Cut(key, "/")
	if !isKey {
		return nil
	}
	compare := func(fo *v1alpha1.Failover, name string) int {
		return cmp.Or(strings.Compare(fo.Namespace, namespace), strings.Compare(fo.Name, name))
	}
	if i, found := slices.BinarySearchFunc(r.Failovers, name, compare); found {
		return r.Failovers[i]
	}
	return nil
}

// ClientPresences returns the Presences for clients, as "namespace/name", sorted.
func (r *Result) ClientPresences() (all []string) {
	for key, p := range r.Groups {
		if p.MemberKind == v1alpha1.SubjectClients {
			all = append(all, key.String())
		}
	}
	slices.Sort(all)
	return all
}

// findPod returns nil if the group has no pod of that name.
func (g *MemberGroup) findPod(pod string) *cluster.Pod {
	if i, found := slices.BinarySearch(g.Members, pod); found {
		return &g.Pods[i]
	}
	return nil
}

// hasServicePods reports whether Rollcall applies the Presence to the pods of an application.
func (g *MemberGroup) hasServicePods() bool {
	return g.MemberKind == v1alpha1.SubjectServers && g.RejectReason == "" && !g.Presence.Spec.Servers.Probe.Heartbeats()
}

// FailoverBrake returns whether failover is stopped for the members of a Presence, and why. Failover stops if
// too many pods or too many nodes have failed.
func (g *MemberGroup) FailoverBrake(r *Result) verdict.Brake {
	if g.MemberKind == v1alpha1.SubjectNodes {
		return r.NodeFailoverBrake
	}
	if g.hasServicePods() {
		return g.Judgement.Brake.Combine(r.nodeBrakeForClients())
	}
	return g.Judgement.Brake.Combine(r.NodeJudgement.Brake)
}

// KernelReports returns, by pod, the state of its TCP sockets as reported by the severer on its node. It
// returns nil for heartbeat servers.
func (g *MemberGroup) KernelReports() map[string]verdict.KernelObservation {
	if !g.hasServicePods() {
		return nil
	}
	all := make(map[string]verdict.KernelObservation, len(g.Evidence))
	for name, e := range g.Evidence {
		all[name] = e.Kernel
	}
	return all
}

// ProbeRefusals returns an error message for each pod whose probe is misconfigured, for example because
// the pod rejects it. The message comes from the first observer that reports the problem.
func (g *MemberGroup) ProbeRefusals() map[string]string {
	return g.firstReasonByPod(func(o *verdict.Observation) string {
		if o.Result != string(wire.ProbeMisconfigured) {
			return ""
		}
		return o.Detail
	})
}

// ProgressMetricErrors returns an error message for each pod whose metrics can't be used to check that it
// makes progress. The message comes from the first observer that reports the problem.
func (g *MemberGroup) ProgressMetricErrors() map[string]string {
	return g.firstReasonByPod(func(o *verdict.Observation) string { return o.Progress.Detail })
}

// firstReasonByPod returns, for each pod, the first non-empty message that reasonOf extracts from the
// reports of online observers. It ignores missing metrics of a pod that has never been ready, because they
// may appear later.
func (g *MemberGroup) firstReasonByPod(reasonOf func(*verdict.Observation) string) map[string]string {
	all := map[string]string{}
	for name, e := range g.Evidence {
		for i := range e.Observations {
			o := &e.Observations[i]
			if why := reasonOf(o); why != "" && o.ObserverOnline && (!e.Starting || o.Progress.Detail == "") {
				all[name] = why
				break
			}
		}
	}
	return all
}
