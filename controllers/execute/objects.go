package execute

import (
	"context"
	"strings"

	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	ac "github.com/rollcall-dev/rollcall/api/applyconfiguration/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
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
	fo := &v1alpha1.Failover{Namespace: e.Failover.Namespace, Name: e.Failover.Name}
	return client.IgnoreNotFound(x.cfg.Client.Delete(ctx, fo, client.Preconditions{UID: &e.UID}))
}

// applyFailoverStatus writes a status by server-side apply.
func (x *Executor) applyFailoverStatus(ctx context.Context, e effect.WriteFailoverStatus) (r effect.Result, err error) {
	fo := e.Failover
	status, err := failoverStatusConfig(fo.Status)
	if err != nil {
		return r, err
	}
	config := ac.Failover(fo.Name, fo.Namespace).WithUID(fo.UID).WithStatus(status)
	if err := x.cfg.Client.Status().Apply(ctx, config, fieldOwner, client.ForceOwnership); err != nil {
		return r, err
	}
	updated := fo.DeepCopy()
	if config.ResourceVersion != nil {
		updated.ResourceVersion = *config.ResourceVersion
	}
	// Don't count node Failovers with the outcome Advised. Users alert on that outcome, but node
	// failures are routine, and by default Rollcall only advises on them. The same holds for derived Presences.
	isRoutine := updated.OfNode() || derivation.IsDerivedName(updated.Spec.Presence)
	if outcome := failover.ProcessingReason(updated); failover.IsFinished(updated) && !e.FailoverAlreadyEnded && (!isRoutine || outcome != v1alpha1.ReasonAdvised) {
		x.metrics.failoversFinished.WithLabelValues(outcome).Inc()
	}
	if e.IsUrgentChange {
		x.cfg.Logger.Info("Failover changed", "failover", fo.Namespace+"/"+fo.Name, "state", failover.ProcessingReason(updated),
			"moved", fo.Status.Moved, "pending", fo.Status.Pending, "lost", fo.Status.Lost)
	}
	return effect.Result{Failover: updated}, nil
}

func (x *Executor) applyPresenceStatus(ctx context.Context, e effect.WritePresenceStatus) (r effect.Result, err error) {
	if e.OverwrittenByManager != "" {
		x.cfg.Retrier.Count("presenceRepair")
		x.cfg.Logger.Warn("Another program has overwritten the status of a Presence. The controller writes it again", "presence", e.Presence.String(), "program", e.OverwrittenByManager)
	}
	r.ResourceVersion, err = WritePresence(ctx, x.cfg.Client, e)
	return r, err
}

// WritePresence writes the status of a Presence by server-side apply. It returns the Presence's new resource
// version.
func WritePresence(ctx context.Context, api client.Client, e effect.WritePresenceStatus) (version string, err error) {
	status, err := presenceStatusConfig(e.Status)
	if err != nil {
		return "", err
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

// tryEmitLogOrEvent carries out an effect that only writes to the log or records an Event. It returns false
// for all other effects.
func (x *Executor) tryEmitLogOrEvent(e effect.Effect) bool {
	switch e := e.(type) {
	case effect.StateChanged:
		x.cfg.Logger.Info("State changed", "presence", e.Presence, "server", e.Pod, "from", e.OldState, "to", e.NewState, "reason", e.Reason, "evidence", e.Evidence)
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
	o := &metav1.PartialObjectMetadata{Namespace: r.Namespace, Name: r.Name, UID: r.UID}
	kind := schema.GroupVersionKind{Version: "v1", Kind: r.Kind}
	if r.Kind == "Presence" || r.Kind == "Failover" {
		kind = v1alpha1.GroupVersion.WithKind(r.Kind)
	}
	o.SetGroupVersionKind(kind)
	return o
}
