package webhook

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	registrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	registrationv1client "k8s.io/client-go/kubernetes/typed/admissionregistration/v1"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/retry"
	"github.com/rollcall-dev/rollcall/internal/optout"
)

// These names are also in the chart's templates/prestop.
const (
	// configurationPrefix and the installation's namespace name the MutatingWebhookConfiguration for pods.
	configurationPrefix = "zzzz-rollcall-prestop."
	chartsWebhook       = "namespaces.prestop.rollcall.dev"
	leadersWebhook      = "services.prestop.rollcall.dev"
)

// maxBackoff is longer than retry.Last, because an admission policy may refuse the change for good.
const maxBackoff = time.Minute

// NamespaceReconciler makes the API server call the webhook for pods in the namespaces where only a Service has the label.
// It runs on the leader.
//
// The chart's webhook selects namespaces by their own label. The reconciler keeps a copy of it that selects the others by
// name. The copy is an entry of its own in the list of webhooks, so tools that apply the chart leave it alone.
type NamespaceReconciler struct {
	Installation v1alpha1.Installation
	// Cache has the Namespaces and the Services.
	Cache  cache.Cache
	API    registrationv1client.AdmissionregistrationV1Interface
	Logger *slog.Logger
}

// Run works until the context ends.
func (r NamespaceReconciler) Run(ctx context.Context) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	name := configurationPrefix + r.Installation.Namespace
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[string](retry.First, maxBackoff))
	context.AfterFunc(ctx, queue.ShutDown)

	enqueue := func(any) { queue.Add(name) }
	for _, kind := range []client.Object{&corev1.Namespace{}, &corev1.Service{}} {
		informer, err := r.Cache.GetInformer(ctx, kind)
		if err != nil {
			return err
		}
		handler, err := informer.AddEventHandler(toolscache.FilteringResourceEventHandler{
			FilterFunc: mayAskForHook, Handler: toolscache.ResourceEventHandlerFuncs{AddFunc: enqueue, DeleteFunc: enqueue},
		})
		if err != nil {
			return err
		}
		defer func() { _ = informer.RemoveEventHandler(handler) }() // it fails only for the handler of another informer
	}
	// The permission covers only this name.
	byName := fields.OneTermEqualSelector(metav1.ObjectNameField, name)
	store, informer := toolscache.NewInformerWithOptions(toolscache.InformerOptions{
		ListerWatcher: toolscache.NewListWatchFromClient(r.API.RESTClient(), "mutatingwebhookconfigurations", "", byName),
		ObjectType:    &registrationv1.MutatingWebhookConfiguration{},
		Handler:       toolscache.ResourceEventHandlerFuncs{AddFunc: enqueue, UpdateFunc: func(_, o any) { enqueue(o) }},
	})
	watching.Go(func() { informer.RunWithContext(ctx) })

	for {
		if _, isShutDown := queue.Get(); isShutDown {
			return nil
		}
		var err error
		for _, configuration := range store.List() {
			err = r.reconcile(ctx, configuration.(*registrationv1.MutatingWebhookConfiguration))
		}
		switch {
		// After a conflict, the watch brings the newer configuration.
		case err == nil, apierrors.IsNotFound(err), apierrors.IsConflict(err):
			queue.Forget(name)
		case ctx.Err() == nil:
			r.Logger.Warn("The webhook for pods could not be updated, so new pods may get no preStop hook. The controller tries again", "error", err)
			queue.AddRateLimited(name)
		}
		queue.Done(name)
	}
}

// mayAskForHook is also true for an object whose deletion the watch has missed.
func mayAskForHook(o any) bool {
	object, isObject := o.(metav1.Object)
	return !isObject || optout.Of(object).WantsPreStop()
}

func (r NamespaceReconciler) reconcile(ctx context.Context, configuration *registrationv1.MutatingWebhookConfiguration) error {
	namespaces, err := r.askingNamespaces(ctx)
	if err != nil {
		return err
	}
	wanted := copyFor(configuration.Webhooks, namespaces)
	i := slices.IndexFunc(configuration.Webhooks, func(w registrationv1.MutatingWebhook) bool { return w.Name == leadersWebhook })
	var change map[string]any
	switch path := fmt.Sprint("/webhooks/", i); {
	case i < 0 && wanted == nil, i >= 0 && equality.Semantic.DeepEqual(&configuration.Webhooks[i], wanted):
		return nil
	case i < 0:
		change = map[string]any{"op": "add", "path": "/webhooks/-", "value": wanted}
	case wanted == nil:
		change = map[string]any{"op": "remove", "path": path}
	default:
		change = map[string]any{"op": "replace", "path": path, "value": wanted}
	}
	// With the old resourceVersion, the API server refuses the patch if the index may have changed.
	patch, err := json.Marshal([]map[string]any{{"op": "replace", "path": "/metadata/resourceVersion", "value": configuration.ResourceVersion}, change})
	if err != nil {
		return err
	}
	_, err = r.API.MutatingWebhookConfigurations().Patch(ctx, configuration.Name, types.JSONPatchType, patch, metav1.PatchOptions{})
	return err
}

// askingNamespaces returns the sorted names of the namespaces in which a label asks for the hook. It includes those with
// their own label, because the chart's webhook doesn't know each spelling.
func (r NamespaceReconciler) askingNamespaces(ctx context.Context) (names []string, err error) {
	var namespaces corev1.NamespaceList
	var services corev1.ServiceList
	for _, list := range []client.ObjectList{&namespaces, &services} {
		if err := r.Cache.List(ctx, list, client.HasLabels{v1alpha1.ModeLabel}); err != nil {
			return nil, err
		}
	}
	for i := range namespaces.Items {
		if ns := &namespaces.Items[i]; mayAskForHook(ns) {
			names = append(names, ns.Name)
		}
	}
	for i := range services.Items {
		if s := &services.Items[i]; mayAskForHook(s) {
			names = append(names, s.Namespace)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// copyFor returns a copy of the chart's webhook for those of the namespaces that it doesn't select itself. It returns nil
// if there are no namespaces, or if the chart's webhook doesn't select by the label.
func copyFor(webhooks []registrationv1.MutatingWebhook, namespaces []string) *registrationv1.MutatingWebhook {
	i := slices.IndexFunc(webhooks, func(w registrationv1.MutatingWebhook) bool { return w.Name == chartsWebhook })
	if i < 0 || len(namespaces) == 0 {
		return nil
	}
	w := webhooks[i].DeepCopy()
	selector := w.NamespaceSelector // the API server fills it in
	byLabel := slices.IndexFunc(selector.MatchExpressions, func(e metav1.LabelSelectorRequirement) bool { return e.Key == v1alpha1.ModeLabel })
	if byLabel < 0 {
		return nil
	}
	w.Name, selector.MatchExpressions[byLabel].Operator = leadersWebhook, metav1.LabelSelectorOpNotIn
	selector.MatchExpressions = append(selector.MatchExpressions,
		metav1.LabelSelectorRequirement{Key: corev1.LabelMetadataName, Operator: metav1.LabelSelectorOpIn, Values: namespaces})
	return w
}
