// Command deletion-cost is an operator that gives each failed pod in the namespace shop a low deletion cost. When the
// Deployment shrinks, Kubernetes then prefers to remove that pod. If Rollcall undoes all moves of the pod, the operator
// removes the cost again. docs/react-to-failovers.md shows how to build it in a module of your own.
package main

import (
	"context"
	"log"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

type operator struct{ client.Client }

// Reconcile runs for each change of a Failover, and for all Failovers after a restart, in any order.
func (o operator) Reconcile(ctx context.Context, fo *v1alpha1.Failover) (ctrl.Result, error) {
	if !movesFailedPod(fo) {
		return ctrl.Result{}, nil
	}
	var all v1alpha1.FailoverList
	if err := o.List(ctx, &all, client.InNamespace(fo.Namespace)); err != nil {
		return ctrl.Result{}, err
	}
	cost := "null" // removes the annotation
	for _, other := range all.Items {
		c := meta.FindStatusCondition(other.Status.Conditions, v1alpha1.ConditionProcessing)
		if other.Spec.Server == fo.Spec.Server && movesFailedPod(&other) && (c == nil || c.Reason != v1alpha1.ReasonUndone) {
			cost = `"-100"`
		}
	}
	pod := &corev1.Pod{ObjectMeta: ctrl.ObjectMeta{Namespace: fo.Namespace, Name: fo.Spec.Server}}
	patch := `{"metadata":{"annotations":{"controller.kubernetes.io/pod-deletion-cost":` + cost + `}}}`
	return ctrl.Result{}, client.IgnoreNotFound(o.Patch(ctx, pod, client.RawPatch(types.MergePatchType, []byte(patch))))
}

func movesFailedPod(fo *v1alpha1.Failover) bool {
	r := fo.Spec.Reason
	return !fo.IsAdvice() && !fo.OfNode() && (r == v1alpha1.FailoverOverloaded || r == v1alpha1.FailoverDead || r == v1alpha1.FailoverStuck)
}

func main() {
	ctrl.SetLogger(klog.Background())
	check(v1alpha1.AddToScheme(scheme.Scheme))
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), ctrl.Options{
		Cache:   cache.Options{DefaultNamespaces: map[string]cache.Config{"shop": {}}},
		Metrics: server.Options{BindAddress: "0"}, // opens no port
	})
	check(err)
	api := manager.GetClient()
	check(ctrl.NewControllerManagedBy(manager).For(&v1alpha1.Failover{}).Complete(reconcile.AsReconciler(api, operator{api})))
	check(manager.Start(ctrl.SetupSignalHandler()))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
