package derive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	ac "github.com/rollcall-dev/rollcall/api/applyconfiguration/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/execute"
	"github.com/rollcall-dev/rollcall/decision/derivation"
)

// +kubebuilder:rbac:groups=rollcall.dev,resources=presences,verbs=create;patch;delete
// +kubebuilder:rbac:groups=rollcall.dev,resources=failovers,verbs=patch
// +kubebuilder:rbac:groups=rollcall.dev,resources=presences/status,verbs=patch

const (
	// fieldOwner differs from the core's field manager. With server-side apply, each keeps the other's fields.
	fieldOwner = client.FieldOwner("rollcall-derive")
	// requestTimeout keeps one request from holding up all namespaces.
	requestTimeout = 10 * time.Second
	// maxNoteBytes is the API server's limit for the message of an Event.
	maxNoteBytes = 1024
)

// errUnread means that pods or Presences have changed during a reconciliation. That is normal in a rollout.
var errUnread = errors.New("some objects aren't read yet")

// reconcile carries out the plan for a namespace. It plans again after it has created Presences, because their pods
// must then be read. It also plans again after it has read pods, because the statuses depend on them. An error doesn't
// stop the other changes.
func (d *deriver) reconcile(ctx context.Context, namespace string) error {
	plan := d.plan(namespace)
	// Lost history is no reason to keep a Presence that would go on acting with the wrong settings.
	errs := []error{forEach(ctx, plan.Bequeath, d.bequeath), forEach(ctx, plan.Delete, d.deletePresence), forEach(ctx, plan.Update, d.updatePresence)}
	if len(plan.Create) > 0 {
		errs = append(errs, forEach(ctx, plan.Create, d.createPresence))
		plan = d.plan(namespace)
	}
	if plan.NeedsReads() {
		errs = append(errs, forEach(ctx, plan.Read, func(ctx context.Context, pod string) error {
			return d.readPod(ctx, client.ObjectKey{Namespace: namespace, Name: pod})
		}), forEach(ctx, plan.ReadJSON, func(ctx context.Context, presence string) error {
			return d.readJSON(ctx, client.ObjectKey{Namespace: namespace, Name: presence})
		}))
		plan = d.plan(namespace)
	}
	err := errors.Join(append(errs, forEach(ctx, plan.Statuses, d.writeStatus))...)
	if err == nil && plan.NeedsReads() {
		return errUnread
	}
	return err
}

// plan returns the plan for a namespace, and reports its notices.
func (d *deriver) plan(namespace string) (plan derivation.Plan) {
	d.withPlanner(func(p *derivation.Planner) { plan = p.Plan(namespace) })
	for _, n := range plan.Notices {
		d.report(namespace, n)
	}
	return plan
}

// report logs a notice, and records it as an Event.
func (d *deriver) report(namespace string, n derivation.Notice) {
	d.Logger.Warn("Rollcall doesn't do what the labels of an object ask for", "namespace", namespace, "name", n.Object.GetName(), "reason", n.Reason, "message", n.Message)
	var regarding runtime.Object = n.Object
	if ns, isNamespace := n.Object.(*corev1.Namespace); isNamespace {
		// The Event would otherwise be in the namespace default, where the owner doesn't look.
		regarding = &corev1.ObjectReference{APIVersion: "v1", Kind: "Namespace", Namespace: ns.Name, Name: ns.Name, UID: ns.UID, ResourceVersion: ns.ResourceVersion}
	}
	note := strings.ToValidUTF8(n.Message[:min(len(n.Message), maxNoteBytes)], "")
	d.Recorder.Eventf(regarding, n.Related, corev1.EventTypeWarning, n.Reason, "Derive", "%s", note)
}

// forEach sends a request for each item. It returns the first error, because the others usually have the same
// cause.
func forEach[T any](ctx context.Context, items []T, request func(context.Context, T) error) (first error) {
	for _, item := range items {
		requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
		if err := request(requestCtx, item); first == nil {
			first = err
		}
		cancel()
	}
	return first
}

func (d *deriver) createPresence(ctx context.Context, p *v1alpha1.Presence) error {
	switch err := d.API.Create(ctx, p, fieldOwner); {
	case apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
		return nil
	case err != nil:
		return fmt.Errorf("creating Presence %s: %w", p.Name, err)
	}
	d.withPlanner(func(planner *derivation.Planner) { planner.Put(p) }) // it counts toward the limit before the watch shows it
	d.Logger.Info("Presence derived", "presence", p.Namespace+"/"+p.Name, "mode", string(p.Spec.Servers.Failover.Mode))
	return nil
}

func (d *deriver) updatePresence(ctx context.Context, u derivation.Update) error {
	p := u.Presence
	if err := d.API.Patch(ctx, p, client.RawPatch(types.MergePatchType, u.MergePatch), fieldOwner); client.IgnoreNotFound(err) != nil {
		return fmt.Errorf("changing Presence %s: %w", p.Name, err)
	}
	d.Logger.Info("Derived Presence changed", "presence", p.Namespace+"/"+p.Name, "mode", string(p.Spec.Servers.Failover.Mode))
	return nil
}

// bequeath changes the owner of a derived Presence's Failovers.
func (d *deriver) bequeath(ctx context.Context, b derivation.Bequest) error {
	var all v1alpha1.FailoverList
	err := d.Live.List(ctx, &all, client.InNamespace(b.From.Namespace))
	for i := range all.Items {
		if fo := &all.Items[i]; metav1.IsControlledBy(fo, b.From) {
			patch := client.MergeFrom(fo.DeepCopy())
			owner := metav1.GetControllerOfNoCopy(fo)
			owner.Name, owner.UID = b.To.Name, b.To.UID
			err = errors.Join(err, client.IgnoreNotFound(d.API.Patch(ctx, fo, patch, fieldOwner)))
		}
	}
	if err != nil {
		return fmt.Errorf("giving the Failovers of Presence %s to %s: %w", b.From.Name, b.To.Name, err)
	}
	return nil
}

func (d *deriver) deletePresence(ctx context.Context, p *v1alpha1.Presence) error {
	deleted, err := Delete(ctx, d.API, p)
	if !deleted {
		return err
	}
	d.Logger.Info("Derived Presence deleted", "presence", p.Namespace+"/"+p.Name)
	return d.restoreLabels(ctx, p)
}

// restoreLabels puts the pods of a deleted Presence back in service if AcceptingLabel keeps them out. The core
// restores EndpointSlices and readiness gates without a Presence, but not that label.
func (d *deriver) restoreLabels(ctx context.Context, p *v1alpha1.Presence) error {
	if p.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic || p.Spec.Servers.Service == "" || p.ServiceProblem() != "" {
		return nil
	}
	selector := client.MatchingLabels(labels.Merge(p.Status.FromService.Selector, labels.Set{v1alpha1.AcceptingLabel: "false"}))
	var all corev1.PodList
	err := d.Live.List(ctx, &all, client.InNamespace(p.Namespace), selector)
	for _, pod := range all.Items {
		err = errors.Join(err, execute.PodWriter{API: d.API, Live: d.Live}.SetLabel(ctx, p.Namespace+"/"+pod.Name, pod.UID, "true"))
	}
	if err != nil {
		return fmt.Errorf("setting the label %s to true on the pods of Presence %s: %w", v1alpha1.AcceptingLabel, p.Name, err)
	}
	return nil
}

// IsManaged reports whether Rollcall has created a Presence for a Service, and so may delete it.
func IsManaged(p *v1alpha1.Presence) bool { return derivation.IsManaged(p) }

// Delete deletes a derived Presence, but no newer one with the same name. It reports whether the Presence
// still existed.
func Delete(ctx context.Context, api client.Writer, p *v1alpha1.Presence) (deleted bool, err error) {
	object := &v1alpha1.Presence{Namespace: p.Namespace, Name: p.Name}
	switch err := api.Delete(ctx, object, client.Preconditions{UID: &p.UID}); {
	case apierrors.IsNotFound(err), apierrors.IsConflict(err):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("deleting Presence %s/%s: %w", p.Namespace, p.Name, err)
	}
	return true, nil
}

func (d *deriver) readPod(ctx context.Context, key client.ObjectKey) error {
	var pod corev1.Pod
	switch err := d.Live.Get(ctx, key, &pod); {
	case apierrors.IsNotFound(err):
		return nil
	case err != nil:
		return fmt.Errorf("reading pod %s: %w", key.Name, err)
	}
	d.withPlanner(func(p *derivation.Planner) { p.PutSpec(&pod) })
	return nil
}

func (d *deriver) readJSON(ctx context.Context, key client.ObjectKey) error {
	var presence unstructured.Unstructured
	presence.SetGroupVersionKind(v1alpha1.GroupVersion.WithKind("Presence"))
	switch err := d.Live.Get(ctx, key, &presence); {
	case apierrors.IsNotFound(err):
		return nil
	case err != nil:
		return fmt.Errorf("reading Presence %s: %w", key.Name, err)
	}
	d.withPlanner(func(p *derivation.Planner) { p.PutJSON(&presence) })
	return nil
}

// writeStatus writes status.fromService by server-side apply.
func (d *deriver) writeStatus(ctx context.Context, s derivation.Status) error {
	status := ac.PresenceStatus()
	raw, err := json.Marshal(s.Settings) // an apply configuration has the same JSON
	if err == nil {
		err = json.Unmarshal(raw, &status.FromService)
	}
	if err == nil {
		config := ac.Presence(s.Presence.Name, s.Presence.Namespace).WithUID(s.Presence.UID).WithStatus(status)
		err = d.API.Status().Apply(ctx, config, fieldOwner, client.ForceOwnership)
	}
	switch {
	case apierrors.IsNotFound(err):
		d.withPlanner(func(p *derivation.Planner) { p.Delete(s.Presence) })
	case err != nil:
		return fmt.Errorf("writing the status of Presence %s: %w", s.Presence.Name, err)
	default:
		d.withPlanner(func(p *derivation.Planner) { p.MarkWritten(s) })
	}
	return nil
}
