package execute

import (
	"context"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	acmeta "k8s.io/client-go/applyconfigurations/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	ac "github.com/rollcall-dev/rollcall/api/applyconfiguration/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/derive"
)

const fieldOwner = client.FieldOwner(effect.FieldManager)

// parseObjectKey splits "namespace/name".
func parseObjectKey(s string) types.NamespacedName {
	namespace, name, _ := strings.Cut(s, "/")
	return types.NamespacedName{Namespace: namespace, Name: name}
}

// createFailover creates a Failover. If the Failover already exists, an earlier attempt created it and the
// response was lost.
func (x *Executor) createFailover(ctx context.Context, e effect.CreateFailover) (r effect.Result, err error) {
	created := e.Failover.DeepCopy()
	err = x.cfg.Client.Create(ctx, created)
	if apierrors.IsAlreadyExists(err) {
		if getErr := x.cfg.APIReader.Get(ctx, client.ObjectKeyFromObject(created), created); getErr != nil {
			return r, getErr
		}
		if !equality.Semantic.DeepEqual(created.Spec, e.Failover.Spec) {
			return r, err
		}
	} else if err != nil {
		return r, err
	}
	x.metrics.failoversCreated.WithLabelValues(string(created.Spec.Reason)).Inc()
	x.cfg.Logger.Info("Failover created", "failover", created.Namespace+"/"+created.Name, "presence", created.Spec.Presence, "server", created.Spec.Server,
		"reason", string(created.Spec.Reason), "evidence", created.Spec.Evidence, "clients", created.Spec.Clients, "targets", len(created.Spec.Targets))
	return effect.Result{Failover: created}, nil
}

// deleteFailover deletes a Failover. The UID precondition protects a newer Failover with the same name.
func (x *Executor) deleteFailover(ctx context.Context, e effect.DeleteFailover) error {
	fo := &v1alpha1.Failover{ObjectMeta: metav1.ObjectMeta{Namespace: e.Failover.Namespace, Name: e.Failover.Name}}
	return client.IgnoreNotFound(x.cfg.Client.Delete(ctx, fo, client.Preconditions{UID: &e.UID}))
}

// applyFailoverStatus writes a status by server-side apply.
func (x *Executor) applyFailoverStatus(ctx context.Context, e effect.WriteFailoverStatus) (r effect.Result, err error) {
	fo, s := e.Failover, e.Failover.Status.DeepCopy() // copy, because Apply decodes the response into the same memory
	status := ac.FailoverStatus().
		WithObservedGeneration(s.ObservedGeneration).
		WithReceivers(s.Receivers).WithMoved(s.Moved).WithPending(s.Pending).WithLost(s.Lost).
		WithMovedBy(ac.MovedBy().
			WithDirective(s.MovedBy.Directive).WithOwnTimeout(s.MovedBy.OwnTimeout).WithSevered(s.MovedBy.Severed)).
		WithConditions(conditionApplyConfigs(slices.DeleteFunc(slices.Clone(s.Conditions), func(c metav1.Condition) bool {
			return c.Type == v1alpha1.ConditionSevering // the severer owns this condition
		}))...)
	if o := s.Sever; o != nil {
		order := ac.SeverOrder().
			WithInstallation(o.Installation).WithNode(o.Node).WithPodUID(o.PodUID).WithPort(o.Port).
			WithClientsPerSecond(o.ClientsPerSecond).WithFirstWave(o.FirstWave).WithRenewedAt(o.RenewedAt)
		if o.Divert != "" {
			order.WithDivert(o.Divert)
		}
		if o.GentlePerSecond > 0 {
			order.WithGentlePerSecond(o.GentlePerSecond)
		}
		if h := o.Handover; h.RequestsPerSecond > 0 {
			order.Handover = &ac.HandoverOrderApplyConfiguration{ReceiverUID: &h.ReceiverUID, RequestsPerSecond: &h.RequestsPerSecond}
		}
		if d := o.Drain; d.ConnectionsPerSecond > 0 {
			order.WithDrain(ac.DrainOrder().WithConnectionsPerSecond(d.ConnectionsPerSecond).WithToAnyPod(d.ToAnyPod))
		}
		order.After, order.StuckAfter, order.RunningRequestsAfter, order.OtherPorts = o.After, o.StuckAfter, o.RunningRequestsAfter, o.OtherPorts
		status.WithSever(order)
	}
	status.Handover = handoverApplyConfig(s.Handover)
	if c := s.Cause; c != nil {
		status.WithCause(ac.HangCause().WithReason(c.Reason).WithMessage(c.Message))
	}
	if s.Node != nil {
		status.WithNode(nodeStatusApplyConfig(s.Node))
	}
	status.DetectedAt, status.DecidedAt = s.DetectedAt, s.DecidedAt
	status.FirstMovedAt, status.CompletedAt = s.FirstMovedAt, s.CompletedAt
	config := ac.Failover(fo.Name, fo.Namespace).WithUID(fo.UID).WithStatus(status)
	if err := x.cfg.Client.Status().Apply(ctx, config, fieldOwner, client.ForceOwnership); err != nil {
		return r, err
	}
	updated := fo.DeepCopy()
	if config.ResourceVersion != nil {
		updated.ResourceVersion = *config.ResourceVersion
	}
	// Don't count node Failovers with the outcome Advised. That outcome raises a critical alert, but node
	// failures are routine, and by default Rollcall only advises on them. The same holds for derived Presences.
	isRoutine := updated.OfNode() || derive.IsDerivedName(updated.Spec.Presence)
	if outcome := failover.ProcessingReason(updated); failover.IsFinished(updated) && !e.FailoverAlreadyEnded && (!isRoutine || outcome != v1alpha1.ReasonAdvised) {
		x.metrics.failoversFinished.WithLabelValues(outcome).Inc()
	}
	if e.IsUrgentChange {
		x.cfg.Logger.Info("Failover changed", "failover", fo.Namespace+"/"+fo.Name, "state", failover.ProcessingReason(updated),
			"moved", s.Moved, "pending", s.Pending, "lost", s.Lost)
	}
	return effect.Result{Failover: updated}, nil
}

func handoverApplyConfig(h v1alpha1.HandoverStatus) *ac.HandoverStatusApplyConfiguration {
	if h == (v1alpha1.HandoverStatus{}) {
		return nil
	}
	config := &ac.HandoverStatusApplyConfiguration{}
	if h.Receiver != "" {
		config.Receiver, config.ReceiverUID = &h.Receiver, &h.ReceiverUID
		config.ReceiverRestarts, config.ReceiverFailed = &h.ReceiverRestarts, &h.ReceiverFailed
	}
	if h.Message != "" {
		config.Message = &h.Message
	}
	return config
}

func nodeStatusApplyConfig(s *v1alpha1.NodeFailoverStatus) *ac.NodeFailoverStatusApplyConfiguration {
	node := ac.NodeFailoverStatus().WithPods(s.Pods).WithEndpointsRemoved(s.EndpointsRemoved)
	node.ReturnedAt = s.ReturnedAt
	for _, n := range s.Severed {
		node.WithSevered(ac.NodeSevered().WithNode(n.Node).WithConnections(n.Connections).WithFlows(n.Flows))
	}
	if o := s.Sweep; o != nil {
		node.WithSweep(ac.SweepOrder().WithRound(o.Round).WithAddresses(o.Addresses...).WithExcept(o.Except...).WithServices(o.Services...).
			WithSilentFor(o.SilentFor).WithFrozen(o.Frozen).WithRenewedAt(o.RenewedAt))
	}
	return node
}

func (x *Executor) applyPresenceStatus(ctx context.Context, e effect.WritePresenceStatus) (r effect.Result, err error) {
	if e.OverwrittenByManager != "" {
		x.cfg.Retrier.Count("presenceRepair")
		x.cfg.Logger.Warn("Another program has overwritten the status of a Presence. The controller writes it again", "presence", e.Presence.String(), "program", e.OverwrittenByManager)
	}
	if err := x.statusWrites.enter(ctx, statusRank(e.Status)); err != nil {
		return r, err
	}
	defer x.statusWrites.leave()
	r.ResourceVersion, err = WritePresence(ctx, x.cfg.Client, e)
	return r, err
}

// WritePresence writes the status of a Presence by server-side apply. It returns the Presence's new resource
// version.
func WritePresence(ctx context.Context, api client.Client, e effect.WritePresenceStatus) (version string, err error) {
	s := e.Status.DeepCopy() // copy, because Apply decodes the response into the same memory
	counts := ac.PresenceCounts().
		WithMembers(s.Counts.Members).WithAlive(s.Counts.Alive).WithSuspect(s.Counts.Suspect).WithDead(s.Counts.Dead)
	counts.Overloaded, counts.Connections = s.Counts.Overloaded, s.Counts.Connections
	status := ac.PresenceStatus().
		WithObservedGeneration(s.ObservedGeneration).WithSubject(s.Subject).WithCounts(counts).
		WithConditions(conditionApplyConfigs(s.Conditions)...)
	if s.Mode != "" {
		status.WithMode(s.Mode)
	}
	if s.Reason != "" {
		status.WithReason(s.Reason)
	}
	if s.Sever != nil {
		status.WithSever(ac.SeverStatus().WithAfter(s.Sever.After))
	}
	status.WithOtherPorts(s.OtherPorts...)
	for _, r := range s.Restarts {
		status.WithRestarts(ac.Restart().WithServer(r.Server).WithEvictedAt(r.EvictedAt))
	}
	status.WithHangs(hangApplyConfigs(s.Hangs)...)
	for _, m := range s.NotAlive {
		status.WithNotAlive(ac.MemberStatus().WithName(m.Name).WithState(m.State).WithSince(m.Since).WithMessage(m.Message))
	}
	for _, a := range s.AdvisedIntervals {
		status.WithAdvisedIntervals(ac.AdvisedInterval().WithNetwork(a.Network).WithMax(a.Max))
	}
	for _, v := range s.Evacuations {
		a := ac.Evacuation().WithNode(v.Node).WithTaintedAt(v.TaintedAt).WithPods(v.Pods).WithElsewhere(v.Elsewhere)
		a.UntaintedAt, a.Took = v.UntaintedAt, v.Took
		if v.Message != "" {
			a.WithMessage(v.Message)
		}
		status.WithEvacuations(a)
	}
	// Include the UID, so that the write fails if the Presence was recreated with the same name.
	config := ac.Presence(e.Presence.Name, e.Presence.Namespace).WithUID(e.UID).WithStatus(status)
	if err := api.Status().Apply(ctx, config, fieldOwner, client.ForceOwnership); err != nil {
		return "", err
	}
	if config.ResourceVersion != nil {
		version = *config.ResourceVersion
	}
	return version, nil
}

func conditionApplyConfigs(list []metav1.Condition) []*acmeta.ConditionApplyConfiguration {
	all := make([]*acmeta.ConditionApplyConfiguration, 0, len(list))
	for _, c := range list {
		all = append(all, acmeta.Condition().
			WithType(c.Type).WithStatus(c.Status).WithReason(c.Reason).WithMessage(c.Message).
			WithObservedGeneration(c.ObservedGeneration).WithLastTransitionTime(c.LastTransitionTime))
	}
	return all
}

// tryEmitLogOrEvent carries out an effect that only writes to the log or records an Event. It returns false
// for all other effects.
func (x *Executor) tryEmitLogOrEvent(e effect.Effect) bool {
	switch e := e.(type) {
	case effect.StateChanged:
		x.cfg.Logger.Info("State changed", "presence", e.Presence, "server", e.Server, "from", e.OldState, "to", e.NewState, "reason", e.Reason, "evidence", e.Evidence)
		if e.Event != nil {
			x.recordEvent(*e.Event)
		}
	case effect.Event:
		x.recordEvent(e)
	default:
		return false
	}
	return true
}

func (x *Executor) recordEvent(e effect.Event) {
	regarding := objectMetadataForEvent(e.Regarding)
	if e.Related.Name == "" { // pass an untyped nil, because an interface holding a nil pointer isn't nil
		x.cfg.Recorder.Eventf(regarding, nil, e.Type, e.Reason, e.Action, "%s", e.Note)
		return
	}
	x.cfg.Recorder.Eventf(regarding, objectMetadataForEvent(e.Related), e.Type, e.Reason, e.Action, "%s", e.Note)
}

// objectMetadataForEvent returns the fields of an object that an Event needs.
func objectMetadataForEvent(r effect.ObjectRef) *metav1.PartialObjectMetadata {
	o := &metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Namespace: r.Namespace, Name: r.Name, UID: r.UID}}
	kind := schema.GroupVersionKind{Version: "v1", Kind: r.Kind}
	if r.Kind == "Presence" || r.Kind == "Failover" {
		kind = v1alpha1.GroupVersion.WithKind(r.Kind)
	}
	o.SetGroupVersionKind(kind)
	return o
}
