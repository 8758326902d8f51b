package assess

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// PutBackMessage is why a Failover ends if Judge.WasPutBack.
const PutBackMessage = "Rollcall's etcd didn't answer for a minute, so the pods have returned to service."

// StepInputs gathers the inputs for the Failovers of one decision. It computes what they have in common only once, because a
// failed zone has thousands.
type StepInputs struct {
	judge  *Judge
	result *Result
	// The maps are filled on first use.
	nodeSweeps  map[types.UID]failover.NodeSweepStatus
	drainsByPod map[string][]*v1alpha1.Failover
	totals      map[*MemberGroup]groupTotals
}

// groupTotals sums up the pods of a group.
type groupTotals struct {
	connections int
	clients     *policy.Experience // nil if no severer measures what clients get
}

// StepInputs returns the source of inputs for a result. Step the Failovers of nodes before you use it.
func (j *Judge) StepInputs(r *Result) *StepInputs {
	return &StepInputs{judge: j, result: r, totals: map[*MemberGroup]groupTotals{}}
}

// For returns the inputs for reconciling a Failover. known is false while the controller is warming up, or while etcd is
// unreachable.
func (s *StepInputs) For(fo *v1alpha1.Failover) (in failover.StepInput, known bool) {
	j, r := s.judge, s.result
	if !r.Controller.WarmedUp || r.Controller.StoreUnavailableFor >= verdict.StoreOutageLimit {
		return in, false
	}
	podKey := fo.Namespace + "/" + fo.Spec.Server
	group := r.Group(fo.Namespace, fo.Spec.Presence)
	in = failover.StepInput{Now: r.Controller.Now, Source: s.sourcePodOf(group, fo), PodState: verdict.Unknown, SevererReport: fo.Status.Severed}
	in.Cause, _ = j.NewCause(r, fo)
	if d, ok := j.cfg.Evidence.Directives()[podKey]; ok && !d.RefuseNewClients {
		in.Directive = &d
	}
	if group == nil || group.MemberKind != v1alpha1.SubjectServers || group.RejectReason != "" {
		in.CancelReason = fmt.Sprintf("Namespace %s has no Presence %q for servers, or Rollcall doesn't apply it.", fo.Namespace, fo.Spec.Presence)
		return in, true
	}
	settings := group.Presence.Spec.Servers.Failover
	in.FailoverMode, in.IsObservedOnly, in.ClientsPerSecond = settings.Mode, cluster.IsObservedOnly(group.Presence), float64(settings.ClientsPerSecond)
	v, ruling := group.Judgement.Verdicts[podKey], group.PlanDecision.Rulings[podKey]
	in.PodState, in.PodStateProven = v.State, v.FailureProven
	in.HasStoppedAnswering, in.Returns = v.HasStoppedAnswering(), ruling.Returns
	in.Check, in.Clients = r.MoveCheck(fo), s.totalsOf(group).clients
	rebalance := group.Presence.Spec.Servers.Rebalance
	if fo.Trims() {
		in.FailoverMode, in.SurplusConnections = v1alpha1.ModeAutomatic, group.rebalanceProgress(r, j.cfg.Failovers.PendingCreations())
		if rebalance != nil && !failover.IsRelief(fo) {
			in.ClientsPerSecond = float64(rebalance.ClientsPerSecond)
		}
	}
	in.Plan = failover.PlanInput{
		Policy:          group.planPolicy,
		Brake:           group.FailoverBrake(r),
		Pods:            group.PlanPodStates,
		ActiveFailovers: group.ActiveFailovers,
	}
	pod, exists := r.Pod(podKey)
	canDivert, outOfService := true, pod.AcceptingLabelValue == "false"
	if group.hasServicePods() {
		canDivert, outOfService = group.Diversion.CanDivertFrom(pod), group.Diversion.IsOutOfService(pod, j.cfg.Endpoints)
	}
	divertMode, endsSoon := group.Diversion.DivertMode, pod.Terminating && !pod.HasLongGracePeriod
	isRequestedDrain := fo.Spec.Reason == v1alpha1.FailoverDrain && failover.DrainsPod(fo) && group.mayDrain(fo)
	if endsSoon && isRequestedDrain && !outOfService {
		// Rollcall changes neither the label nor the gate of such a pod, so only its endpoints show that it has left.
		divertMode, outOfService = v1alpha1.DivertEndpointSlice, canDivert && !group.Diversion.RoutesTo(pod, j.cfg.Endpoints)
	}
	if exists && (!endsSoon || isRequestedDrain) {
		in.Sever = failover.SeverInput{
			Policy: settings.Sever, InstallationNamespace: j.cfg.Installation.Namespace, Port: group.Presence.Spec.Servers.Port,
			Node: pod.Node, PodUID: pod.UID, DivertMode: divertMode, PodOutOfService: outOfService,
			SeverAfter: group.SeverAfter(), StalledSince: v.StalledSince, MetricsShowStall: v.Reason == verdict.ReasonStalled, PodRestartEnabled: settings.Restart != nil,
			SeveringReason: failover.SeveringReason(fo), HasHungProcess: group.Evidence[podKey].Kernel.Stuck.CanClose, NodeFailed: r.OutagesByNode[pod.Node].Cause != "",
			SevererMessage: failover.SevererMessage(fo),
		}
		// A rebalance leaves the other ports alone. Peers may use these ports, and a peer would reconnect to the
		// same pod.
		if !fo.Trims() {
			in.Sever.OtherPorts = group.Diversion.OtherPorts
		}
		in.Sever.Handover, in.Sever.DrainsConnections = group.handoverStatus(fo), group.mayDrain(fo)
		in.Sever.HandsOverToLastPod = group.HandsOverToLastPod()
		in.Sever.Rule, in.Sever.Allows = ruling.Rule, ruling.Allows
		in.Sever.IsInterchangeable, in.Sever.RoutedServices = group.IsInterchangeable(), group.RoutedServices()
		in.Sever.AnswersWithErrors = v.Reason == verdict.ReasonRequestsFail && v.Outlier.Proof.AreMostFailuresErrors()
		in.Sever.Sessions = s.sessionInput(group, fo, &v)
		in.Sever.FailsNearlyAll = v.FailsNearlyAll()
	}
	if fo.ClosesStuckConnections() {
		in.Stuck = group.stuckConnections(r, podKey)
	}
	_, paused := group.Presence.Annotations[v1alpha1.PausedAnnotation]
	isMoving, hasOwnDirective := failover.IsMovingClients(fo), in.Directive != nil && in.Directive.Failover == fo.Namespace+"/"+fo.Name
	replacement := s.replacementOf(group, fo)
	switch {
	case r.FailoverPause != nil:
		in.CancelReason = strings.TrimSuffix(fmt.Sprintf("Rollcall is paused by %s: %s", r.FailoverPause.PausedBy, r.FailoverPause.Reason), ": ") + "."
	case paused:
		in.CancelReason = "The Presence is paused. To end this, run: kubectl presence resume " + group.Presence.Name + " -n " + group.Presence.Namespace
	case exists && pod.HasPausedAnnotation:
		in.CancelReason = "The server is paused. To end this, run: kubectl presence resume pod/" + fo.Spec.Server + " -n " + fo.Namespace
	case exists && group.Evidence[podKey].ExemptFromFailover:
		in.CancelReason = "The pod's node is paused. To end this, run: kubectl annotate node " + pod.Node + " " + v1alpha1.PausedAnnotation + "-"
	case j.WasPutBack(r, fo):
		in.CancelReason = PutBackMessage
	case !exists && !isMoving:
		in.CancelReason = "The Presence selects no pod of this name."
	case replacement != nil && !hasOwnDirective:
		// Until the drain has replaced its directive, the Failover goes on. Its end would put the pod back in service.
		in.CancelReason = "A user's drain has taken over: Failover " + replacement.Name + "."
	case failover.IsForHang(fo) && group.Hangs[podKey].IsDependencyShared:
		in.CancelReason = group.sharedDependencyProblem(podKey).Message()
	case fo.Trims() && pod.Terminating:
		in.CancelReason = "The pod is terminating, so all its clients leave."
	case fo.Trims() && !group.hasServicePods():
		in.CancelReason = "spec.keep doesn't work for heartbeat servers. Remove it."
	case fo.ClosesStuckConnections() && !group.hasServicePods():
		in.CancelReason = "The reason Stuck doesn't work for heartbeat servers."
	case fo.Trims() && fo.Spec.Reason == v1alpha1.FailoverRebalance && (rebalance == nil || rebalance.Mode != v1alpha1.ModeAutomatic):
		in.CancelReason = "The Presence no longer has servers.rebalance.mode Automatic."
	case fo.Spec.Reason == v1alpha1.FailoverSurplus && (!group.planPolicy.Relief.IsEnabled || !group.planPolicy.Relief.CanMoveSurplus):
		in.CancelReason = "The Presence no longer drains slow pods."
	case !canDivert && !isMoving && !fo.Trims() && !fo.ClosesStuckConnections():
		_, undiverted := group.Diversion.DivertedCondition()
		in.CancelReason = "Rollcall moves no clients. " + undiverted.Message()
	case failover.DrainsPod(fo) && !isMoving && replacement == nil:
		takesOver := group.isManualDrain(fo) && (group.hasServicePods() || hasOwnDirective)
		if o := earlierDrainName(s.runningDrainsOf(podKey), fo, takesOver); o != "" {
			in.CancelReason = "Failover " + o + " is moving the clients of this server already."
		}
	}
	// Choose target pods unless this Failover is already running with its own directive. A matching
	// directive isn't enough, because it may be left over from an earlier Failover with the same name.
	if in.CancelReason == "" && !fo.ClosesStuckConnections() && (!hasOwnDirective || !isMoving) {
		in.Receivers = chooseReceivers(r, group, fo)
	}
	return in, true
}

// FailoversToStep returns RecentFailovers, and the older ones whose move is undone now.
func (r *Result) FailoversToStep() []*v1alpha1.Failover {
	all := slices.Clip(r.RecentFailovers)
	for _, group := range r.Groups {
		for pod, check := range group.PlanDecision.MoveChecks {
			if fo := r.Failover(r.Directives[pod].Failover); check.WhyUndone != "" && !slices.Contains(all, fo) {
				all = append(all, fo)
			}
		}
	}
	return all
}

// MoveCheck returns the result of the planner's check of a Failover.
func (r *Result) MoveCheck(fo *v1alpha1.Failover) plan.MoveCheck {
	pod, group := fo.Namespace+"/"+fo.Spec.Server, r.Group(fo.Namespace, fo.Spec.Presence)
	if group == nil || r.Directives[pod].Failover != fo.Namespace+"/"+fo.Name {
		return plan.MoveCheck{}
	}
	return group.PlanDecision.MoveChecks[pod]
}

func (s *StepInputs) totalsOf(g *MemberGroup) groupTotals {
	t, isKnown := s.totals[g]
	if isKnown {
		return t
	}
	for i := range g.PlanPodStates {
		pod := &g.PlanPodStates[i]
		t.connections += max(0, g.Evidence[pod.Name].Kernel.AllConnections())
		if pod.AreWaitsMeasured {
			t.clients = cmp.Or(t.clients, &policy.Experience{})
			*t.clients = t.clients.Plus(pod.Clients)
		}
	}
	s.totals[g] = t
	return t
}

// sourcePodOf returns the pod of a Failover. Its kind follows from the Presence, because the pod may be gone. group is nil
// if the Presence is gone too.
func (s *StepInputs) sourcePodOf(group *MemberGroup, fo *v1alpha1.Failover) failover.SourcePod {
	j, r := s.judge, s.result
	pod := fo.Namespace + "/" + fo.Spec.Server
	if group == nil || !group.hasServicePods() {
		return &failover.HeartbeatServer{ServerInfo: r.Servers[pod], TakeoversFrom: j.cfg.Evidence.Takeovers}
	}
	if s.nodeSweeps == nil {
		s.nodeSweeps = j.cfg.Failovers.NodeSweeps(r.NodeFailovers)
	}
	return &failover.Pod{
		Instance: r.Instance(pod), Connections: group.connectionCounts(pod, s.totalsOf(group).connections),
		NodeSweep: s.nodeSweeps[types.UID(cmp.Or(fo.Spec.Incarnation, r.Instance(pod).Incarnation))],
	}
}

// runningDrainsOf returns the unfinished Failovers that take a pod out of service.
func (s *StepInputs) runningDrainsOf(pod string) []*v1alpha1.Failover {
	if s.drainsByPod == nil {
		s.drainsByPod = map[string][]*v1alpha1.Failover{}
		for _, fo := range s.result.RecentFailovers {
			if name := fo.Namespace + "/" + fo.Spec.Server; !failover.IsFinished(fo) && failover.DrainsPod(fo) {
				s.drainsByPod[name] = append(s.drainsByPod[name], fo)
			}
		}
	}
	return s.drainsByPod[pod]
}

// replacementOf returns the user's drain that takes over from a Failover of the controller, or nil. That happens only
// to the pod of a Service. A Failover with the reason Stuck has no directive, so it can run beside a drain.
func (s *StepInputs) replacementOf(group *MemberGroup, fo *v1alpha1.Failover) *v1alpha1.Failover {
	if !group.hasServicePods() || fo.Spec.Reason == v1alpha1.FailoverDrain || fo.ClosesStuckConnections() {
		return nil
	}
	drains := s.runningDrainsOf(fo.Namespace + "/" + fo.Spec.Server)
	if i := slices.IndexFunc(drains, group.isManualDrain); i >= 0 {
		return drains[i]
	}
	return nil
}

// earlierDrainName returns the name of one of a pod's running drains that comes before a Failover, or "". With
// onlyOfUsers, it ignores the Failovers that the controller has created.
func earlierDrainName(drains []*v1alpha1.Failover, fo *v1alpha1.Failover, onlyOfUsers bool) string {
	for _, o := range drains {
		if o.UID == fo.UID || onlyOfUsers && o.Spec.Reason != v1alpha1.FailoverDrain {
			continue
		}
		before := o.CreationTimestamp.Compare(fo.CreationTimestamp.Time)
		if failover.IsMovingClients(o) || before < 0 || before == 0 && o.Name < fo.Name {
			return o.Name
		}
	}
	return ""
}

// chooseReceivers returns the pods to which a Failover should move its clients. It uses the targets in the
// Failover's spec. If none of them can accept clients, it lets package plan choose other pods.
func chooseReceivers(r *Result, group *MemberGroup, fo *v1alpha1.Failover) failover.ReceiverChoice {
	pod := fo.Namespace + "/" + fo.Spec.Server
	clients := int(fo.Spec.Clients)
	if clients == 0 {
		clients = r.Instance(pod).Clients
	}
	if fo.Spec.Count != nil {
		clients = int(*fo.Spec.Count)
	}
	fromSpec := failover.ReceiverChoice{
		ClientsPerSecond: group.planPolicy.InitialRate(string(fo.Spec.Reason)),
		FirstWaveSize:    max(1, clients*plan.FirstWavePercent/100),
	}
	for _, t := range fo.Spec.Targets {
		name := fo.Namespace + "/" + t.Server
		if s := r.Instance(name); s.AcceptsClients && t.Weight > 0 {
			fromSpec.Targets = append(fromSpec.Targets, plan.MoveTarget{Pod: name, Address: s.Address, Weight: int(t.Weight)})
		}
	}
	if len(fromSpec.Targets) > 0 {
		return fromSpec
	}
	pods := slices.Clone(group.PlanPodStates)
	for i := range pods {
		if pods[i].Name == pod {
			pods[i].Sessions = clients
		}
	}
	m, blocked := plan.DrainMove(group.planPolicy, pod, pods, group.ActiveFailovers)
	return failover.ReceiverChoice{Targets: m.Targets, ClientsPerSecond: m.Rate, FirstWaveSize: m.FirstWaveSize, BlockedReason: blocked}
}

// connectionCounts counts the connections of a pod, and those of the other pods of its Presence. total is the sum for
// all pods.
func (g *MemberGroup) connectionCounts(pod string, total int) failover.ConnectionCounts {
	e := g.Evidence[pod]
	s := failover.ConnectionCounts{OnSourcePod: -1, OnOtherPods: total - max(0, e.Kernel.AllConnections())}
	if !e.Kernel.ObserverOnline {
		return s
	}
	s.OnSourcePod, s.HasShutDown = e.Kernel.AllConnections(), e.Terminating && e.Kernel.Result == string(wire.ProbePortClosed)
	// Prometheus keeps a connection to each pod, even to one that is out of service. That connection must
	// not keep a drain from ending. So if the pod hasn't failed, ignore a few connections to other ports.
	if !g.Judgement.Verdicts[pod].State.IsFailed() && e.Kernel.OtherPortConnections <= policy.MaxMonitoringConnections {
		s.OnSourcePod = e.Kernel.Connections
	}
	if e.Kernel.Result == string(wire.ProbeSocketsUnreadable) {
		s.UnreadableReason = e.Kernel.Detail
	}
	return s
}
