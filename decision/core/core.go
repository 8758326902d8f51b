// Package core decides everything that Rollcall's controller does. It is a state machine: Apply takes an input, and
// Decide returns what to do. It has no clock, no locks and no I/O, so the simulator runs it too, and the same
// inputs always lead to the same effects.
//
// The packages below it have one subject each:
//
//   - evidence and cluster hold the data from etcd and the Kubernetes API.
//   - assess finds the state of nodes and pods, and plans which clients to move.
//   - failover carries the moves out, and serving takes pods out of service.
//   - nodes moves the clients of failed nodes, and taints dead nodes.
//   - presence writes all of this into the statuses of Presences, with their lists of hangs.
//   - effect has the actions that a decision returns.
//
// The core itself finds the clients of lost heartbeat servers that are offline (orphans.go), and stores what the next
// leader must know (checkpoint.go). It also writes and reads recordings (record.go, replay.go and version1.go).
package core

import (
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/nodes"
	"github.com/rollcall-dev/rollcall/decision/presence"
	"github.com/rollcall-dev/rollcall/decision/serving"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// minLeaderDecisionInterval is the shortest time between two calls of Decide on the leader. After an idle
	// period, the first change is handled at once. Further changes within this interval are batched into the
	// next call.
	minLeaderDecisionInterval = 20 * time.Millisecond
	// minStandbyDecisionInterval is the shortest time between two calls of Decide on a controller that isn't
	// the leader. Such a controller only acts if the leader's node dies, or etcd stays away.
	minStandbyDecisionInterval = 100 * time.Millisecond
	// maxDecisionInterval is the longest time between two decisions. Periodic decisions are needed because no
	// watch event signals that etcd is down.
	maxDecisionInterval = time.Second
	// leaderPreemptionWindow is how long after a node's death a standby may revoke the leadership of a controller on
	// that node.
	leaderPreemptionWindow = 10 * time.Second
)

// Config configures a Core. Only Installation is required.
type Config struct {
	Installation v1alpha1.Installation `json:"Installation"`
	// GossipOnHostNetwork is true if agents gossip over the host network and send heartbeats over the pod
	// network. In that case, the status of a node can name which of the two networks has failed.
	GossipOnHostNetwork bool `json:"Apart"`
	// InjectsReadinessGate is true if an admission policy adds the readiness gate to new pods.
	InjectsReadinessGate bool `json:"GatesNewPods"`
	// HasEndpointSliceAdmission is true if an admission policy or webhook marks endpoints as not ready when
	// Rollcall lists their pods in an annotation of the EndpointSlice.
	HasEndpointSliceAdmission bool `json:"DivertsInSlices,omitempty"`
	// ObserveOnly makes all Presences advise, whatever their modes say: see cluster.ObserveOnly.
	ObserveOnly bool `json:"ObserveOnly,omitempty"`
	// DerivedSettings are the settings that the label gives to a derived Presence, for derivation.ParseTemplate.
	DerivedSettings string `json:"DerivedSettings,omitempty"`
	// PreStopDelay is the length of the preStop hook that admission adds to new pods of labelled Services, or 0 if it adds
	// none. A Presence's status.fromService.preStop says whether its pods are eligible.
	PreStopDelay time.Duration `json:"PreStopDelay,omitempty"`
	// FallbackObserver identifies this controller when it probes pods in place of a missing agent. It is
	// nil if the controller can't probe pods.
	FallbackObserver *record.FallbackObserver `json:"StandIn"`
}

// Core is the state machine that makes all decisions of the controller. It isn't safe for concurrent use.
type Core struct {
	cfg            Config
	startedAt      time.Time
	lastDecisionAt time.Time
	nextDecisionAt time.Time

	evidence          *evidence.Cache
	objects           *cluster.ObjectCache
	endpoints         *cluster.EndpointSlices
	inventory         *cluster.Inventory // that of the last decision
	failovers         *failover.Tracker
	judge             *assess.Judge
	servingReconciler serving.Reconciler
	evictions         serving.Evictions
	nodes             nodes.Reconciler
	outages           nodes.OutageReconciler
	checkpoints       checkpointReconciler
	orphans           orphansReconciler
	presence          presence.Reconciler

	leaderTerm        int64     // the leadership term; zero while this controller isn't the leader
	storeDataLostAt   time.Time // when the controller last noticed that etcd had lost data
	lastJudgeResult   *assess.Result
	permissions       permissionCache
	admission         admissionTester
	workloadSelectors selectorCache
	duplicateIDEvents duplicateIDEventTimes
	inflightEffects   effectTracker
	pendingEvents     []effect.Effect // Kubernetes Events about finished effects, to be sent with the next decision
	objectsChanged    bool            // an object has changed since the last decision, watched or not

	builder       *cluster.InventoryBuilder // all changes of objects must pass through it
	labelSettings derivation.Template       // Config.DerivedSettings, parsed
	skipsNothing  bool                      // see assess.Input.SkipsNothing
}

// New returns the Core of a controller that starts now.
func New(cfg Config, now time.Time) *Core {
	cache, objects, endpoints := evidence.New(), cluster.NewObjectCache(), cluster.NewEndpointSlices()
	failovers := failover.New(cfg.Installation, objects)
	labelSettings, _ := derivation.ParseTemplate(cfg.DerivedSettings) // a controller doesn't start with invalid settings
	return &Core{
		builder: newInventoryBuilder(cfg, objects), labelSettings: labelSettings,
		cfg: cfg, startedAt: now, nextDecisionAt: now, evidence: cache, objects: objects, endpoints: endpoints, failovers: failovers,
		judge: assess.New(assess.Config{
			Evidence: cache, Endpoints: endpoints, Failovers: failovers, Installation: cfg.Installation, GossipOnHostNetwork: cfg.GossipOnHostNetwork, FallbackObserver: cfg.FallbackObserver,
		}, now),
		nodes:       nodes.Reconciler{InstallationNamespace: cfg.Installation.Namespace},
		permissions: permissionCache{}, workloadSelectors: selectorCache{}, duplicateIDEvents: duplicateIDEventTimes{}, inflightEffects: effectTracker{},
	}
}

func newInventoryBuilder(cfg Config, objects *cluster.ObjectCache) *cluster.InventoryBuilder {
	admission := cluster.AdmissionFeatures{HasEndpointSliceAdmission: cfg.HasEndpointSliceAdmission, InjectsReadinessGate: cfg.InjectsReadinessGate}
	return cluster.NewInventoryBuilder(objects, cfg.Installation, admission)
}

// HasSynced reports whether all etcd watches have delivered their initial contents.
func (c *Core) HasSynced() bool { return !c.evidence.SyncedAt().IsZero() }

// Decision lists the effects to start and to stop now.
type Decision struct {
	// JudgeResult holds the states of all nodes and pods on which this decision is based.
	JudgeResult *assess.Result
	// EffectsToStart are the effects to begin. Effects that are already in progress aren't listed.
	EffectsToStart []effect.Effect
	// EffectKeysToStop are the keys of effects in progress that aren't wanted any more.
	EffectKeysToStop []string
	// PodsLeavingWithNode has the pods that leave the EndpointSlices because of their node, without a Failover of their own.
	PodsLeavingWithNode map[types.UID]bool
}

// NextDecisionAt returns when to call Decide next. A call of Apply can make this time earlier.
func (c *Core) NextDecisionAt() time.Time { return c.nextDecisionAt }

func (c *Core) minDecisionInterval() time.Duration {
	if c.leaderTerm != 0 {
		return minLeaderDecisionInterval
	}
	return minStandbyDecisionInterval
}

// Decide computes the state of all nodes and pods, and returns the effects to start and to stop.
// storeUnavailableFor is how long etcd has been unreachable.
func (c *Core) Decide(now time.Time, storeUnavailableFor time.Duration) Decision {
	objectsChanged := c.objectsChanged || c.inventory == nil
	c.inventory, c.objectsChanged = c.builder.Inventory(), false
	r := c.judge.Evaluate(assess.Input{
		Now: now, IsLeader: c.leaderTerm != 0, StoreUnavailableFor: storeUnavailableFor, Inventory: c.inventory, ObjectsChanged: objectsChanged, SkipsNothing: c.skipsNothing,
		PodStatusWriteForbidden: c.permissions.isDenied(podStatusPermission), AdmissionProblem: c.admission.problem(), WorkloadsRequiringLabel: c.workloadSelectors.workloadsRequiringLabel(),
		RecentRestarts: c.evictions.RecentRestarts(now, c.objects), FindDependency: c.objects.FindDependency, IsNodeRetiring: c.objects.IsNodeRetiring,
		PodsWithIP: c.objects.PodsWithIP,
	})
	if c.arePodsPutBack(r) {
		c.judge.NotePutBack()
	}
	c.lastJudgeResult = r
	wanted, leaving, next := c.desiredEffects(r)
	start, stop, nextRepeatAt := c.inflightEffects.diff(now, wanted)
	next = timing.Earliest(next, r.RequeueAt(), nextRepeatAt, now.Add(maxDecisionInterval))
	if syncedAt := c.evidence.SyncedAt(); !r.Controller.WarmedUp && !syncedAt.IsZero() {
		next = timing.Earliest(next, syncedAt.Add(assess.WarmupPeriod))
	}
	c.lastDecisionAt, c.nextDecisionAt = now, timing.Latest(next, now.Add(c.minDecisionInterval()))
	return Decision{JudgeResult: r, EffectsToStart: start, EffectKeysToStop: stop, PodsLeavingWithNode: leaving}
}

// desiredEffects collects everything that should be done now. If two effects have the same key, only the
// first is used.
func (c *Core) desiredEffects(r *assess.Result) (wanted []effect.Effect, leavingWithNode map[types.UID]bool, next time.Time) {
	now := r.Controller.Now
	statuses := presence.Input{
		Result: r, LeaderTerm: c.leaderTerm, Objects: c.objects, Nodes: &c.nodes, Evictions: &c.evictions, EvictionPermissionDenied: c.permissions.isDenied(evictPodsPermission),
		LabelSettings: c.labelSettings, PreStopDelay: c.cfg.PreStopDelay,
	}
	failedNodes := nodes.OutageInput{
		Result: r, Judge: c.judge, LeaderTerm: c.leaderTerm, Objects: c.objects, Endpoints: c.endpoints, Failovers: c.failovers,
		InstallationNamespace: c.cfg.Installation.Namespace, HasEndpointSliceAdmission: c.cfg.HasEndpointSliceAdmission,
	}
	if c.leaderTerm == 0 {
		c.outages.TrackPods(failedNodes)
		wanted, next = c.standbyEffects(r, statuses)
		return wanted, nil, next
	}
	wanted, c.pendingEvents = c.pendingEvents, nil
	add := func(effects []effect.Effect, requeueAt time.Time) {
		wanted, next = append(wanted, effects...), timing.Earliest(next, requeueAt)
	}
	c.failovers.DropCreationsForRecovered(r.PodState)
	for _, group := range r.Groups {
		for _, m := range group.PlanDecision.Moves {
			if fo := c.failovers.QueueCreation(now, group.Presence, m, r.ClientsBeforeMove(m)); fo != nil {
				setNodeShard(fo, r)
			}
			c.failovers.NoteCause(m.Pod, group.Hangs[m.Pod].Cause)
		}
	}
	var outages nodes.OutageDecision
	if r.Controller.WarmedUp {
		outages = c.outages.Decide(failedNodes)
		add(outages.Effects, outages.RequeueAt)
	}
	add(c.failovers.PendingCreationEffects(now), time.Time{})
	stepInputs := c.judge.StepInputs(r)
	for _, fo := range r.FailoversToStep() {
		cause, recheckAt := c.judge.NewCause(r, fo)
		impactAt := failover.ImpactDueAt(now, fo.Status.Impact)
		isImpactDue := !impactAt.IsZero() && !now.Before(impactAt)
		if !isImpactDue {
			recheckAt = timing.Earliest(recheckAt, impactAt)
		}
		add(nil, recheckAt)
		if failover.IsFinished(fo) && cause == nil && !isImpactDue && r.MoveCheck(fo).WhyUndone == "" {
			continue
		}
		if input, known := stepInputs.For(fo); known {
			add(c.failovers.Step(fo, c.leaderTerm, input))
		}
	}
	add(c.failovers.FinalStatusWrites(c.leaderTerm, now), time.Time{})
	if r.Controller.WarmedUp {
		add(c.effectsAfterWarmup(r, outages))
	}
	add(c.duplicateIDEvents.dueEvents(r), time.Time{})
	add(c.workloadSelectors.refreshEffects(now, r.Inventory), time.Time{})
	add(c.presence.Decide(statuses))
	for i, e := range wanted {
		// Package serving puts a pod back in service only if a Presence selects it. For any other pod, the effect
		// that deletes the directive must do that.
		if w, ok := e.(effect.DeleteDirective); ok {
			_, selected := r.Pod(w.Pod)
			w.ReturnPodToService = !selected
			wanted[i] = w
		}
	}
	return wanted, outages.LeavingPods, next
}

// standbyEffects returns what a controller does while it doesn't lead. After a minute without etcd, it puts the pods back
// in service, unless another controller leads.
func (c *Core) standbyEffects(r *assess.Result, statuses presence.Input) (wanted []effect.Effect, next time.Time) {
	if r.Controller.StoreUnavailableFor >= verdict.PutBackAfter {
		putBack := serving.PutBackAll(r, c.endpoints, c.cfg.Installation.Namespace)
		statuses.WouldPutPodsBack = len(putBack) > 0
		if presence.LacksLeader(r.Controller.Now, r.Inventory, c.objects) {
			wanted = putBack
		}
	}
	writes, next := c.presence.Decide(statuses)
	return slices.Concat(wanted, writes, c.preemptDeadLeader(r)), next
}

// arePodsPutBack reports whether the pods have returned to service for lack of etcd and a leader.
func (c *Core) arePodsPutBack(r *assess.Result) bool {
	// A controller that leads from its first decision must check once, because it has missed the time without a leader.
	if c.leaderTerm != 0 && c.lastJudgeResult != nil || !presence.LacksLeader(r.Controller.Now, r.Inventory, c.objects) {
		return false
	}
	// If this controller doesn't put the pods back itself, another one may have. Then no pod is left to put back.
	return r.Controller.StoreUnavailableFor >= verdict.PutBackAfter || len(serving.PutBackAll(r, c.endpoints, c.cfg.Installation.Namespace)) == 0
}

// effectsAfterWarmup returns the effects that are only safe once the leader has received all reports about
// pods and nodes, such as tainting nodes and taking pods out of service.
func (c *Core) effectsAfterWarmup(r *assess.Result, outages nodes.OutageDecision) (wanted []effect.Effect, next time.Time) {
	now := r.Controller.Now
	if wantsEvictions(r) && c.permissions.checkAllowed(now, evictPodsPermission, &wanted) {
		wanted = append(wanted, c.evictions.DueTests(r)...)
	}
	canSetGates := false
	if serving.NeedsReadinessGates(r) {
		canSetGates = c.permissions.checkAllowed(now, podStatusPermission, &wanted)
	}
	wanted = append(wanted, c.servingReconciler.Decide(serving.Input{
		Result: r, Directives: c.evidence.Directives(), PendingDrains: c.failovers.PendingDrains(), PendingFailovers: c.failovers.PendingCreations(),
		Workloads: c.workloadSelectors, CanSetReadinessGates: canSetGates, FailoverExists: c.failovers.Exists,
		Endpoints: c.endpoints, PodsOnFailedNodes: outages.OutOfServicePodsBySlice, InstallationNamespace: c.cfg.Installation.Namespace,
	})...)
	wanted = append(wanted, c.admission.dueTestEffects(now, r.Inventory, c.endpoints)...)
	wanted = append(wanted, c.checkpoints.decide(r, c.leaderTerm, c.evidence)...)
	wanted = append(wanted, c.failovers.Owned(now).Prune(now, c.keepsPodsOut)...)
	s := nodes.Input{Result: r, LeaderTerm: c.leaderTerm, Pods: c.objects.Pods}
	if nodes.WantsTaints(r) {
		s.CanTaint = c.permissions.checkAllowed(now, patchNodesPermission, &wanted)
		s.TaintPermissionDenied = c.permissions.isDenied(patchNodesPermission)
	}
	if c.nodes.NeedsConditionUpdates(r) {
		s.CanSetCondition = c.permissions.checkAllowed(now, nodeStatusPermission, &wanted)
	}
	effects, next := c.nodes.Decide(s)
	orphanEffects, requeueAt := c.orphans.decide(orphansInput{
		Result: r, LeaderTerm: c.leaderTerm, StoreDataLostAt: c.storeDataLostAt, LookupPod: c.lookupPod, LastTakeoverAt: c.evidence.LastTakeoverAt,
	})
	return slices.Concat(wanted, effects, orphanEffects), timing.Earliest(next, requeueAt)
}

// keepsPodsOut reports whether pods are still out of service because of a finished Failover.
func (c *Core) keepsPodsOut(fo *v1alpha1.Failover) bool {
	if fo.OfNode() {
		return !failover.IsNodeBackInService(fo)
	}
	return c.evidence.Directives()[fo.Namespace+"/"+fo.Spec.Server].Failover == fo.Namespace+"/"+fo.Name
}

// wantsEvictions reports whether any Presence wants pods to be evicted.
func wantsEvictions(r *assess.Result) bool {
	for _, group := range r.Groups {
		if group.MemberKind == v1alpha1.SubjectServers && group.Presence.Spec.Servers.Failover.Restart != nil {
			return true
		}
	}
	return false
}

// lookupPod finds a pod, whether or not a Presence selects it. It is nil if the pod is gone.
func (c *Core) lookupPod(pod string) *cluster.Pod {
	namespace, name, _ := strings.Cut(pod, "/")
	found := c.objects.Pod(namespace, name)
	if found == nil || cluster.IsPodFinished(found) {
		return nil
	}
	p := cluster.PodOf(found)
	return &p
}

// preemptDeadLeader lets a standby revoke the leadership of a controller whose node has just died, so that
// another controller can take over at once. Every controller watches the health of nodes, so a standby
// detects the death as early as the leader would. While failover is stopped, the detection may be wrong, so
// the standby waits for the leader's lease to expire instead.
func (c *Core) preemptDeadLeader(r *assess.Result) (wanted []effect.Effect) {
	if !r.Controller.WarmedUp || r.NodeJudgement.Brake.FailoverStopped {
		return nil
	}
	for name := range r.OutagesByNode {
		if v := r.NodeJudgement.Verdicts[name]; v.State != verdict.Dead || !v.FailureProven || r.Controller.Now.Sub(v.Since) > leaderPreemptionWindow {
			continue
		}
		if pods := c.objects.PodNamesOnNode(c.cfg.Installation.Namespace, name); len(pods) > 0 {
			wanted = append(wanted, effect.RevokeLeadership{Node: name, Pods: pods})
		}
	}
	return wanted
}

// handleEffectResult applies the result of an effect, and returns how soon to decide again.
func (c *Core) handleEffectResult(now time.Time, r effect.Result) decisionUrgency {
	c.inflightEffects.handleResult(now, r)
	switch request := r.Request.Effect.(type) {
	case effect.CreateFailover:
		c.pendingEvents = append(c.pendingEvents, c.failovers.HandleCreateResult(now, r, request)...)
		return decideNow
	case effect.PutDirective:
		c.failovers.HandleDirectiveResult(request.Pod, request.Directive.Failover, r)
		return decideNow
	case effect.DeleteDirective:
		c.failovers.HandleDirectiveResult(request.Pod, request.FailoverName, r)
	case effect.WriteFailoverStatus:
		c.pendingEvents = append(c.pendingEvents, c.failovers.HandleStatusResult(r, request)...)
	case effect.CountSessions:
		c.failovers.HandleSessionCountResult(request, r)
	case effect.WritePresenceStatus:
		c.presence.HandleWriteResult(request, r)
		return decideLater
	case effect.ListServerInstances:
		c.orphans.handleListResult(now, r, func(name string) evidence.ServerInfo { return c.evidence.Server(now, name) })
	case effect.ExpireOrphans:
		c.failovers.HandleExpireResult(request, r)
		if c.orphans.handleExpireResult(now, request, r) {
			c.evidence.ClearSessions(request.Server, request.Incarnation)
		}
	case effect.CheckPermission:
		c.permissions.handleResult(now, request, r)
	case effect.TestAdmission:
		c.admission.handleResult(now, request, r)
	case effect.ReadWorkloadSelector:
		c.workloadSelectors.handleResult(now, request, r)
	case effect.SetReadinessGate:
		c.permissions.invalidateIfForbidden(podStatusPermission, r)
	case effect.SetNodeCondition:
		c.permissions.invalidateIfForbidden(nodeStatusPermission, r)
	case effect.UpdateTaint:
		c.permissions.invalidateIfForbidden(patchNodesPermission, r)
		if r.Confirmed {
			c.pendingEvents = append(c.pendingEvents, nodes.TaintEvents(request)...)
		}
	case effect.EvictPod:
		c.permissions.invalidateIfForbidden(evictPodsPermission, r)
		c.pendingEvents = append(c.pendingEvents, c.evictions.HandleResult(now, request, r, c.lookupPod(request.Pod))...)
	case effect.TestEviction:
		c.permissions.invalidateIfForbidden(evictPodsPermission, r)
		c.evictions.HandleTestResult(now, request, r)
	}
	return decideSoon
}

// parseNamespacedName splits "namespace/name".
func parseNamespacedName(s string) types.NamespacedName {
	namespace, name, _ := strings.Cut(s, "/")
	return types.NamespacedName{Namespace: namespace, Name: name}
}
