package access

import (
	"context"
	"fmt"
	"log/slog"
	"sync"

	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	rbacclient "k8s.io/client-go/kubernetes/typed/rbac/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

// +kubebuilder:rbac:groups=rbac.authorization.k8s.io,resources=roles;rolebindings;clusterroles;clusterrolebindings,verbs=list;watch

// rbacWatcher keeps an rbacPolicy up to date with informers. While the API server is down, the policy keeps
// its last state.
type rbacWatcher struct {
	informers     []cache.SharedInformer
	registrations []cache.ResourceEventHandlerRegistration
}

func newRBACWatcher(config *rest.Config, p *rbacPolicy, log *slog.Logger) (*rbacWatcher, error) {
	client, err := rbacclient.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	w := &rbacWatcher{}
	for _, kind := range []struct {
		resource string
		object   runtime.Object
	}{
		{"roles", &rbacv1.Role{}}, {"clusterroles", &rbacv1.ClusterRole{}},
		{"rolebindings", &rbacv1.RoleBinding{}}, {"clusterrolebindings", &rbacv1.ClusterRoleBinding{}},
	} {
		source := cache.NewListWatchFromClient(client.RESTClient(), kind.resource, "", fields.Everything())
		i := cache.NewSharedInformer(source, kind.object, 0)
		if err := i.SetTransform(stripMetadata); err != nil {
			return nil, err
		}
		err := i.SetWatchErrorHandlerWithContext(func(_ context.Context, _ *cache.Reflector, err error) {
			log.Warn("Can't watch RBAC rules, trying again", "resource", kind.resource, "error", err)
		})
		if err != nil {
			return nil, err
		}
		registration, err := i.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc:    p.putObject,
			UpdateFunc: func(_, o any) { p.putObject(o) },
			DeleteFunc: func(o any) {
				if last, ok := o.(cache.DeletedFinalStateUnknown); ok {
					o = last.Obj
				}
				p.removeObject(o)
			},
		})
		if err != nil {
			return nil, err
		}
		w.informers, w.registrations = append(w.informers, i), append(w.registrations, registration)
	}
	return w, nil
}

// stripMetadata removes the managed fields and annotations from an object, to save memory.
func stripMetadata(o any) (any, error) {
	m, err := meta.Accessor(o)
	if err != nil {
		return nil, fmt.Errorf("a role without metadata: %w", err)
	}
	m.SetManagedFields(nil)
	m.SetAnnotations(nil)
	return o, nil
}

func (w *rbacWatcher) run(ctx context.Context) error {
	var running sync.WaitGroup
	for _, i := range w.informers {
		running.Go(func() { i.RunWithContext(ctx) })
	}
	running.Wait()
	return nil
}

// hasSynced reports whether the policy has received the initial list of all roles and bindings.
func (w *rbacWatcher) hasSynced() bool {
	for _, h := range w.registrations {
		if !h.HasSynced() {
			return false
		}
	}
	return true
}
