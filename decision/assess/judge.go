// Package assess turns evidence into the states of nodes and pods, and plans which clients to move. The rules
// are in packages verdict and plan. This package gathers their input, and remembers their last results. Across
// Presences, it finds the culprit in a chain of calls: see blame.go.
//
// A group is a Presence together with its members. Most nodes and groups of pods are quiet: they are healthy,
// nothing is planned for them, and they have no new input. The Judge reuses the last results of quiet nodes and
// groups, and judges all others in full. It also reuses the verdicts on dead nodes, and on their pods: see
// dead_nodes.go. This has two consequences for new code:
//
//   - A rule about such a pod that depends on the time must set Judgement.RecheckAt. Otherwise the Judge
//     doesn't run the rule again when the time has come.
//   - A new kind of input must appear in collectChanges. Otherwise the Judge doesn't notice that it has changed.
package assess

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// WarmupPeriod is how long the controller waits after its etcd watches have synced before it acts. Without
// the wait, it couldn't distinguish an unresponsive pod from a pod whose reports haven't arrived yet.
const WarmupPeriod = 2 * time.Second

// Config configures a Judge. Evidence, Endpoints, Failovers and Installation are required.
type Config struct {
	Evidence     *evidence.Cache
	Endpoints    *cluster.EndpointSlices
	Failovers    *failover.Tracker
	Installation v1alpha1.Installation
	// GossipOnHostNetwork is true if agents gossip over the nodes' network and send heartbeats over the pod
	// network.
	GossipOnHostNetwork bool
	// FallbackObserver identifies this controller when it probes pods in place of a missing agent. It is
	// nil if the controller can't probe pods.
	FallbackObserver *record.FallbackObserver
}

// Judge computes the states of nodes and pods, and remembers the last result.
type Judge struct {
	cfg       Config
	startedAt time.Time

	inventory           *cluster.Inventory
	observers           observerAssigner
	nodeJudgement       verdict.Judgement
	podJudgements       map[types.NamespacedName]verdict.Judgement // podJudgements, answerTimeBaselines and planHistories are keyed by Presence
	answerTimeBaselines map[types.NamespacedName]verdict.AnswerTimeBaseline
	planHistories       map[types.NamespacedName]plan.DecisionHistory
	lastResult          *Result // empty before the first call of Evaluate

	startedPods               map[types.UID]bool   // pods that were ready or had a record in etcd at least once
	lastAliveAt               map[string]time.Time // when each pod was last Alive
	restartCountWhenLastAlive map[string]int32     // the container restart count of each pod when it was last Alive
	// podsWithHiddenSockets are the pods that answer on a port on which the node's kernel sees no socket.
	podsWithHiddenSockets map[types.UID]bool

	shortcuts            *shortcuts
	assignmentGeneration int
	nodeGeneration       int
}

// New returns a Judge for a controller that starts now.
func New(cfg Config, now time.Time) *Judge {
	return &Judge{
		cfg: cfg, startedAt: now, lastResult: &Result{},
		observers:                 observerAssigner{answeredObserversByPod: map[string]*answeredObservers{}},
		podJudgements:             map[types.NamespacedName]verdict.Judgement{},
		planHistories:             map[types.NamespacedName]plan.DecisionHistory{},
		answerTimeBaselines:       map[types.NamespacedName]verdict.AnswerTimeBaseline{},
		startedPods:               map[types.UID]bool{},
		podsWithHiddenSockets:     map[types.UID]bool{},
		lastAliveAt:               map[string]time.Time{},
		restartCountWhenLastAlive: map[string]int32{},
	}
}

// LastVerdicts returns the verdicts of the last call of Evaluate: those on pods by Presence, and those on nodes under
// the empty key. The inner maps never change.
func (j *Judge) LastVerdicts() map[types.NamespacedName]map[string]verdict.Verdict {
	all := map[types.NamespacedName]map[string]verdict.Verdict{{}: j.nodeJudgement.Verdicts}
	for presence, judgement := range j.podJudgements {
		all[presence] = judgement.Verdicts
	}
	return all
}

// SetLastVerdicts lets a new Judge continue from an entry of another Judge's LastVerdicts.
func (j *Judge) SetLastVerdicts(presence types.NamespacedName, verdicts map[string]verdict.Verdict) {
	if presence == (types.NamespacedName{}) {
		j.nodeJudgement.Verdicts = verdicts
	} else {
		j.podJudgements[presence] = verdict.Judgement{Verdicts: verdicts}
	}
}

// Input holds the arguments of Judge.Evaluate that don't come from the evidence cache.
type Input struct {
	Now      time.Time
	IsLeader bool
	// StoreUnavailableFor is how long etcd hasn't answered.
	StoreUnavailableFor time.Duration
	Inventory           *cluster.Inventory
	// FindDependency returns the Service or the pod that has an address.
	FindDependency func(address netip.AddrPort, namespace string) cluster.Dependency
	// PodsWithIP returns the pods that have an address.
	PodsWithIP func(ip string) []*corev1.Pod
	// IsNodeRetiring reports whether a node was drained or is marked for removal.
	IsNodeRetiring func(node string) bool
	// ObjectsChanged is true if any pod, node, Service or Presence has changed since the last call.
	ObjectsChanged bool
	// SkipsNothing makes the Judge treat no member as quiet. Tests compare the results with and without it.
	SkipsNothing bool
	// PodStatusWriteForbidden is true if the controller may not write the status of pods.
	PodStatusWriteForbidden bool
	// AdmissionProblem explains why EndpointSlices can't take pods out of service, if that is known.
	AdmissionProblem problem.Problem
	// WorkloadsRequiringLabel has the workloads whose selector requires the label AcceptingLabel, by UID.
	WorkloadsRequiringLabel map[types.UID]bool
	// RecentRestarts has the evictions that count toward failover.restart.maxPerHour, by the UID of the Presence.
	RecentRestarts map[types.UID][]v1alpha1.Restart
}

// Evaluate computes the current state of all nodes and pods, and plans which clients to move.
func (j *Judge) Evaluate(in Input) *Result {
	if in.ObjectsChanged {
		j.cfg.Evidence.Prune(in.Now, func(pod string) bool { return in.Inventory.SelectedPods[pod] })
	}
	r := &Result{
		Controller:          j.controllerState(in),
		Inventory:           in.Inventory,
		Groups:              make(map[types.NamespacedName]*MemberGroup, len(in.Inventory.Presences)),
		Servers:             j.cfg.Evidence.Servers(in.Now),
		FallbackAssignments: map[string]record.FallbackProbeAssignment{},
		FailoverPause:       j.cfg.Evidence.Paused(),
		DuplicateClients:    j.cfg.Evidence.DuplicateClients(),
		Directives:          maps.Clone(j.cfg.Evidence.Directives()),
		PutBackAt:           j.lastResult.PutBackAt,
	}
	if in.SkipsNothing {
		j.shortcuts, j.observers.pool = nil, nil
		j.cfg.Failovers.ForgetOwned()
		j.cfg.Evidence.ForgetSweepReporters()
	}
	changed := j.collectChanges(r)
	nodes, judgedNodes := j.judgeNodes(r.Controller, changed, in.IsNodeRetiring)
	j.nodeJudgement, r.NodeJudgement, r.NodeGeneration, r.AssignmentGeneration = nodes, nodes, j.nodeGeneration, j.assignmentGeneration
	r.HasLostMinority = j.hasLostMinority(r)
	owned := j.cfg.Failovers.Owned(in.Now)
	r.Failovers, r.NodeFailovers, r.RecentFailovers = owned.OfPods, owned.OfNodes, owned.Recent
	j.reuseQuietGroups(r, in, changed, owned.ByPresence)
	var judgedGroups []*MemberGroup
	for i := range in.Inventory.Presences {
		selection := &in.Inventory.Presences[i]
		key := selection.Key()
		if r.Groups[key] != nil {
			continue
		}
		group := &MemberGroup{PresenceSelection: *selection, RecentRestarts: in.RecentRestarts[selection.Presence.UID]}
		r.Groups[key], judgedGroups = group, append(judgedGroups, group)
		if group.RejectReason != "" {
			continue
		}
		switch group.MemberKind {
		case v1alpha1.SubjectNodes:
			group.Members = group.Nodes
			group.noteJudgedNodes(judgedNodes, len(in.Inventory.Nodes))
			group.Judgement = j.selectNodeVerdicts(r, group)
			group.Diversion.AdmissionProblem = in.AdmissionProblem
			r.appendTimeUntilTaint(group)
		case v1alpha1.SubjectServers:
			j.assessPods(r, in, group, owned.ByPresence[key])
		}
	}
	j.judgeOutages(r, judgedNodes, in.IsLeader)
	j.rememberRestlessNodes(r, judgedNodes, changed)
	for _, group := range judgedGroups {
		switch key := group.Key(); group.MemberKind {
		case v1alpha1.SubjectServers:
			if !in.SkipsNothing {
				j.rememberIfQuiet(r, group, owned.ByPresence[key])
			}
		case v1alpha1.SubjectClients:
			group.ClientCounts, group.AdvisedHeartbeatIntervals = countClients(r, key.String()), advisedHeartbeatIntervals(r, key.String())
		case v1alpha1.SubjectNodes:
			group.ImpairedSeverers = group.reportsFromSelectedNodes(j.shortcuts.impairedSeverers)
		}
	}
	j.traceBlame(r, in, judgedGroups)
	j.pruneDeleted(r)
	j.lastResult = r
	return r
}

// pruneDeleted removes the Judge's state about Presences and pods that no longer exist.
func (j *Judge) pruneDeleted(r *Result) {
	for key, before := range j.lastResult.Groups {
		if r.Groups[key] == before {
			continue
		}
		for i := range before.Pods {
			old := &before.Pods[i]
			current, isSelected := r.Pod(old.Name)
			if current.UID != old.UID || !isSelected {
				delete(j.startedPods, old.UID)
				delete(j.podsWithHiddenSockets, old.UID)
			}
			if !isSelected {
				delete(j.lastAliveAt, old.Name)
				delete(j.restartCountWhenLastAlive, old.Name)
			}
		}
		if r.Groups[key] == nil {
			delete(j.podJudgements, key)
			delete(j.answerTimeBaselines, key)
			delete(j.planHistories, key)
			delete(j.shortcuts.nodeSelections, key)
		}
	}
}

// controllerState returns the controller's own situation, for example whether etcd answers.
func (j *Judge) controllerState(in Input) verdict.ControllerState {
	last := &j.lastResult.Controller
	recoveredAt := last.StoreRecoveredAt
	if last.StoreUnavailableFor >= verdict.StoreOutageLimit && in.StoreUnavailableFor < verdict.StoreOutageLimit {
		recoveredAt = in.Now
	}
	syncedAt := j.cfg.Evidence.SyncedAt()
	return verdict.ControllerState{
		Now: in.Now, StartedAt: j.startedAt,
		WarmedUp:            !syncedAt.IsZero() && !in.Now.Before(timing.Latest(syncedAt, j.startedAt).Add(WarmupPeriod)),
		StoreUnavailableFor: in.StoreUnavailableFor, StoreRecoveredAt: recoveredAt,
		FailoverPaused: j.cfg.Evidence.Paused() != nil, GossipOnHostNetwork: j.cfg.GossipOnHostNetwork,
	}
}

// lastPodState returns the state of a pod from the previous call of Evaluate. For a failed pod that
// is exempt from failover, it returns the failed state that the pod would otherwise have.
func (j *Judge) lastPodState(pod string) verdict.State {
	v := j.lastResult.PodVerdict(pod)
	if isFirst := j.lastResult.Inventory == nil; isFirst { // SetLastVerdicts may have supplied one
		for _, judgement := range j.podJudgements {
			if last, known := judgement.Verdicts[pod]; known {
				v = last
			}
		}
	}
	if v.StateWithoutExemption.IsFailed() {
		return v.StateWithoutExemption
	}
	return v.State
}

// holderState is a faster lastPodState for the heartbeat servers that hold sessions of agents.
func (j *Judge) holderState(pod string) verdict.State {
	if j.shortcuts != nil {
		if holder, known := j.shortcuts.sessionHolders[pod]; known {
			return holder.state
		}
	}
	return j.lastPodState(pod)
}

// isPodFailing reports whether the previous call of Evaluate found a pod suspect or failed. It returns
// false if the given agent was one of the observers that reported the failure. It implements
// evidence.ServerFailingFunc.
func (j *Judge) isPodFailing(pod, agent string) bool {
	state := j.holderState(pod)
	return (state == verdict.Suspect || state.IsFailed()) && !slices.Contains(j.lastResult.PodVerdict(pod).EvidenceSources, agent)
}

// hasPodStarted reports whether a pod has ever been ready, or has ever registered in etcd.
func (j *Judge) hasPodStarted(p cluster.Pod, s evidence.ServerInfo) bool {
	// A pod that is out of service has started, even if it isn't ready any more: Rollcall only takes started
	// pods out of service.
	if p.WasEverReady || p.ReadinessGateStatus == corev1.ConditionFalse ||
		p.AcceptingLabelValue == "false" || s.RecordEverSeen && !p.IsOtherPodsIncarnation(s.Record.Incarnation) {
		j.startedPods[p.UID] = true
	}
	return j.startedPods[p.UID]
}

// isRestarting reports whether a container of a pod is still starting after a restart. A container with a
// startupProbe is starting until it passes that probe. Any restarted container is also starting until it is ready,
// or until the pod has been Alive again.
func (j *Judge) isRestarting(p cluster.Pod) bool {
	restarts, wasAlive := j.restartCountWhenLastAlive[p.Name]
	return p.AwaitsStartupProbe || p.IsUnreadyAfterRestart && wasAlive && p.Restarts != restarts
}
