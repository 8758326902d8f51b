// Package uninstall undoes the controllers' changes in the cluster when Rollcall is uninstalled.
// It removes their taints from nodes, puts pods back in service, deletes the derived Presences, and
// sets the status of the others to "not running".
//
// Normally the controllers clean up themselves (see Around). If they can't, the user does it
// afterwards (see Finish).
package uninstall

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/derive"
	"github.com/rollcall-dev/rollcall/controllers/execute"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/presence"
)

// readinessGateRoleBinding is the name of a RoleBinding. New pods get Rollcall's readiness gate only while it exists.
const readinessGateRoleBinding = "rollcall-gates"

// Config identifies the Rollcall installation whose changes to the cluster are undone.
type Config struct {
	RestConfig   *rest.Config
	Installation v1alpha1.Installation
	Logger       *slog.Logger
	// needsAllPermissions turns a refusal into an error. A controller lacks some permissions on purpose.
	needsAllPermissions bool
}

func newClient(cfg Config) (client.Client, error) {
	scheme := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	rc := rest.CopyConfig(cfg.RestConfig)
	rc.QPS = -1 // no client-side rate limit, because the cleanup has little time
	// A fixed list avoids discovery requests, which would take longer than the cleanup itself.
	mapper := meta.NewDefaultRESTMapper(nil)
	mapper.Add(corev1.SchemeGroupVersion.WithKind("Pod"), meta.RESTScopeNamespace)
	mapper.Add(corev1.SchemeGroupVersion.WithKind("Node"), meta.RESTScopeRoot)
	mapper.Add(v1alpha1.GroupVersion.WithKind("Presence"), meta.RESTScopeNamespace)
	mapper.Add(discoveryv1.SchemeGroupVersion.WithKind("EndpointSlice"), meta.RESTScopeNamespace)
	mapper.Add(rbacv1.SchemeGroupVersion.WithKind("RoleBinding"), meta.RESTScopeNamespace)
	mapper.Add(rbacv1.SchemeGroupVersion.WithKind("ClusterRole"), meta.RESTScopeRoot)
	mapper.Add(corev1.SchemeGroupVersion.WithKind("ConfigMap"), meta.RESTScopeNamespace)
	return client.New(rc, client.Options{Scheme: scheme, Mapper: mapper})
}

// undoClusterChanges undoes all changes. It works in parallel, because Helm can delete the controllers'
// permissions at any time.
func undoClusterChanges(ctx context.Context, api client.Client, cfg Config) error {
	return inParallel(
		func() error { return restoreEndpoints(ctx, api, cfg) },
		func() error { return releaseReadinessGates(ctx, api, cfg) },
		func() error { return removeNodeTaints(ctx, api, cfg) },
		func() error { return newNodeTainter(api, cfg).Unmark(ctx) },
		func() error { return retirePresences(ctx, api, cfg) },
	)
}

func inParallel(steps ...func() error) error {
	return forEachParallel(steps, func(step *func() error) error { return (*step)() })
}

// restoreEndpoints puts back in service all pods that this installation has listed in the out-of-service
// annotations of EndpointSlices.
func restoreEndpoints(ctx context.Context, api client.Client, cfg Config) error {
	all := execute.SliceWriter{API: api, Installation: cfg.Installation.Namespace}
	annotated, err := all.Annotated(ctx)
	if apierrors.IsForbidden(err) && !cfg.needsAllPermissions {
		cfg.Logger.Warn("Endpoints may stay out of service until their Service changes, because the controller isn't allowed to list EndpointSlices", "error", err)
		return nil
	}
	return errors.Join(err, forEachParallel(annotated, func(slice *types.NamespacedName) error {
		if err := all.SetOutOfService(ctx, *slice, nil, true); err != nil {
			return fmt.Errorf("restoring the endpoints of EndpointSlice %s: %w", slice, err)
		}
		return nil
	}))
}

// releaseReadinessGates makes sure that no pod waits forever for a controller to set its readiness gate. New pods
// get no gate any more, and the gates of existing pods are set to true.
func releaseReadinessGates(ctx context.Context, api client.Client, cfg Config) error {
	binding := &rbacv1.RoleBinding{Namespace: cfg.Installation.Namespace, Name: readinessGateRoleBinding}
	if err := api.Delete(ctx, binding); client.IgnoreNotFound(err) != nil && !apierrors.IsForbidden(err) { // Helm may have deleted this permission already
		return fmt.Errorf("deleting RoleBinding %s: %w", readinessGateRoleBinding, err)
	}
	return execute.ReleasePods(ctx, api, cfg.Logger)
}

// forEachParallel calls do for all items in parallel, and returns all errors.
func forEachParallel[T any](items []T, do func(*T) error) error {
	failures := make([]error, len(items))
	var group errgroup.Group
	group.SetLimit(32)
	for i := range items {
		group.Go(func() error {
			failures[i] = do(&items[i])
			return nil
		})
	}
	_ = group.Wait()
	return errors.Join(failures...)
}

// removeNodeTaints removes the taint of this installation from every node.
func removeNodeTaints(ctx context.Context, api client.Client, cfg Config) error {
	var all corev1.NodeList
	if err := api.List(ctx, &all); err != nil {
		return fmt.Errorf("listing nodes: %w", err)
	}
	nodes := newNodeTainter(api, cfg)
	return forEachParallel(all.Items, func(n *corev1.Node) error {
		if cluster.NodeMarkersOf(n).TaintedBy != cfg.Installation.Namespace {
			return nil
		}
		changed, err := nodes.Release(ctx, n.Name)
		if changed {
			cfg.Logger.Info("Taint removed", "node", n.Name)
		}
		if apierrors.IsForbidden(err) && !cfg.needsAllPermissions { // The controller lacks the permission to change nodes, because the Helm value controller.taintNodes was turned off.
			cfg.Logger.Warn("A node stays tainted, because the controller isn't allowed to patch nodes", "node", n.Name, "taint", v1alpha1.UnreachableTaint, "error", err)
			return nil
		}
		if err != nil {
			return fmt.Errorf("removing the taint of node %s: %w", n.Name, err)
		}
		return nil
	})
}

func newNodeTainter(api client.Client, cfg Config) execute.NodeWriter {
	return execute.NodeWriter{API: api, Live: api, Installation: cfg.Installation.Namespace}
}

// listOwnedPresences returns the Presences of this installation. It returns none if the CRD is deleted.
func listOwnedPresences(ctx context.Context, api client.Client, cfg Config) ([]v1alpha1.Presence, error) {
	var all v1alpha1.PresenceList
	if err := api.List(ctx, &all); apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("listing Presences: %w", err)
	}
	return slices.DeleteFunc(all.Items, func(p v1alpha1.Presence) bool { return !cfg.Installation.Owns(&p) }), nil
}

// retirePresences puts the pods of all Presences back in service. It deletes the derived Presences, and writes into the
// status of the others that Rollcall is no longer running.
func retirePresences(ctx context.Context, api client.Client, cfg Config) error {
	presences, err := listOwnedPresences(ctx, api, cfg)
	if err != nil {
		return err
	}
	// A cluster can have hundreds of Presences that only advise. They go last, because time may run out.
	var acting, others []v1alpha1.Presence
	for _, p := range presences {
		if p.Spec.Servers != nil && p.Resolved().Spec.Servers.Failover.Mode == v1alpha1.ModeAutomatic {
			acting = append(acting, p)
		} else {
			others = append(others, p)
		}
	}
	return forEachParallel(slices.Concat(acting, others), func(p *v1alpha1.Presence) error {
		if !derive.IsManaged(p) {
			return inParallel(func() error { return restorePods(ctx, api, p) }, func() error { return reportNotRunning(ctx, api, p) })
		}
		// Keep the Presence until its pods are back, because the next attempt finds them only through it.
		if err := restorePods(ctx, api, p); err != nil {
			return err
		}
		_, err := derive.Delete(ctx, api, p)
		return err
	})
}

func reportNotRunning(ctx context.Context, api client.Client, p *v1alpha1.Presence) error {
	_, err := execute.WritePresence(ctx, api, effect.WritePresenceStatus{Presence: client.ObjectKeyFromObject(p), UID: p.UID, Status: presence.UninstalledStatus(p, time.Now())})
	if client.IgnoreNotFound(err) != nil {
		return fmt.Errorf("writing the status of Presence %s/%s: %w", p.Namespace, p.Name, err)
	}
	return nil
}

// restorePods puts the pods that a Presence selects back in service.
func restorePods(ctx context.Context, api client.Client, p *v1alpha1.Presence) error {
	if p.Spec.Servers == nil || p.ServiceProblem() != "" {
		return nil
	}
	selector, err := metav1.LabelSelectorAsSelector(&p.Resolved().Spec.Servers.Selector)
	if err != nil {
		return nil //nolint:nilerr // An invalid selector never selected a pod.
	}
	var pods corev1.PodList
	if err := api.List(ctx, &pods, client.InNamespace(p.Namespace), client.MatchingLabelsSelector{Selector: selector}); err != nil {
		return fmt.Errorf("listing the pods that Presence %s/%s selects: %w", p.Namespace, p.Name, err)
	}
	return forEachParallel(pods.Items, func(pod *corev1.Pod) error {
		if pod.Labels[v1alpha1.AcceptingLabel] != "false" && v1alpha1.GateOf(pod) != corev1.ConditionFalse {
			return nil
		}
		if err := (execute.PodWriter{API: api, Live: api}).Restore(ctx, p.Namespace+"/"+pod.Name); err != nil {
			return fmt.Errorf("putting pod %s/%s back in service: %w", p.Namespace, pod.Name, err)
		}
		return nil
	})
}
