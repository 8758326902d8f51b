package adopter

import (
	"context"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/adoption"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// readState reads a Service, its pods and their workloads. It lists only the kinds of workloads
// that own one of the pods.
func (a *Adopter) readState(ctx context.Context, name string) (adoption.State, error) {
	var s adoption.State
	err := a.Get(ctx, client.ObjectKey{Namespace: a.Namespace, Name: name}, &s.Service)
	if cluster.IsObjectNotFound(err) {
		return s, output.Failuref("there is no Service %s in namespace %s. Choose the namespace with -n, or list its Services: kubectl get services -n %s", name, a.Namespace, a.Namespace)
	} else if err != nil {
		return s, a.WrapAPIError("reading service/"+name, err)
	}
	var services corev1.ServiceList
	if err := a.ListInNamespace(ctx, "Services", a.Namespace, &services); err != nil {
		return s, err
	}
	s.NamespaceServices = services.Items
	selector := adoption.SelectorWithoutAcceptingLabel(&s.Service)
	if len(selector) == 0 {
		return s, nil
	}
	var pods corev1.PodList
	if err := a.ListInNamespace(ctx, "pods", a.Namespace, &pods, client.MatchingLabels(selector)); err != nil {
		return s, err
	}
	s.Pods = pods.Items
	if err := a.readWorkloads(ctx, &s); err != nil {
		return s, err
	}
	if err := a.readOtherOwnersAndPolicies(ctx, &s); err != nil {
		return s, err
	}
	var presences v1alpha1.PresenceList
	err = a.List(ctx, &presences, client.InNamespace(a.Namespace))
	if apierrors.IsNotFound(err) && !cluster.IsObjectNotFound(err) {
		return s, nil // the Presence CRD is missing: Rollcall may be installed later
	}
	s.Presences = cluster.PodPresences(&presences)
	return s, a.WrapAPIError("listing the Presences in namespace "+a.Namespace, err)
}

// readWorkloads lists the workloads in the namespace and stores them in s. It skips a kind of workload if
// none of s.Pods is owned by that kind.
func (a *Adopter) readWorkloads(ctx context.Context, s *adoption.State) error {
	var (
		deployments  appsv1.DeploymentList
		replicaSets  appsv1.ReplicaSetList
		statefulSets appsv1.StatefulSetList
		daemonSets   appsv1.DaemonSetList
		rollouts     unstructured.UnstructuredList
	)
	kinds := map[string]bool{}
	for i := range s.Pods {
		if owner := metav1.GetControllerOf(&s.Pods[i]); owner != nil {
			kinds[owner.Kind] = true
		}
	}
	for _, l := range []struct {
		shouldList bool
		kindName   string
		list       client.ObjectList
	}{
		{kinds["ReplicaSet"], "ReplicaSets", &replicaSets},
		{kinds["ReplicaSet"], "Deployments", &deployments},
		{kinds["StatefulSet"], "StatefulSets", &statefulSets},
		{kinds["DaemonSet"], "DaemonSets", &daemonSets},
	} {
		if l.shouldList {
			if err := a.ListInNamespace(ctx, l.kindName, a.Namespace, l.list); err != nil {
				return err
			}
		}
	}
	if slices.ContainsFunc(replicaSets.Items, isOwnedByRollout) {
		rollouts.SetGroupVersionKind(adoption.RolloutKind)
		if err := a.ListInNamespace(ctx, "Rollouts", a.Namespace, &rollouts); err != nil {
			return err
		}
	}
	s.Deployments, s.ReplicaSets, s.Rollouts = deployments.Items, replicaSets.Items, rollouts.Items
	s.StatefulSets, s.DaemonSets = statefulSets.Items, daemonSets.Items
	return nil
}

// isOwnedByRollout reports whether a ReplicaSet belongs to an Argo Rollout.
func isOwnedByRollout(rs appsv1.ReplicaSet) bool {
	owner := metav1.GetControllerOf(&rs)
	return owner != nil && owner.Kind == adoption.RolloutKind.Kind && strings.HasPrefix(owner.APIVersion, adoption.RolloutKind.Group+"/")
}

// readOtherOwnersAndPolicies reads the remaining objects whose selectors may use the label
// rollcall.dev/accepting: pod owners outside the apps API group, PodDisruptionBudgets and NetworkPolicies. A
// missing permission to read them isn't an error.
func (a *Adopter) readOtherOwnersAndPolicies(ctx context.Context, s *adoption.State) error {
	s.OtherWorkloadSelectors = map[types.UID]adoption.WorkloadSelector{}
	for i := range s.Pods {
		owner := metav1.GetControllerOf(&s.Pods[i])
		if owner == nil || owner.APIVersion == appsv1.SchemeGroupVersion.String() {
			continue // no owner, or a built-in workload that was already listed
		}
		if _, done := s.OtherWorkloadSelectors[owner.UID]; done {
			continue
		}
		selector, _, err := a.ownerSelectorReader.Selector(ctx, a.Namespace, *owner)
		b := adoption.WorkloadSelector{Selector: selector}
		if err != nil {
			b.ReadError = kube.DescribeError(*owner, err)
		}
		s.OtherWorkloadSelectors[owner.UID] = b
	}
	var budgets policyv1.PodDisruptionBudgetList
	var policies networkingv1.NetworkPolicyList
	for kindName, list := range map[string]client.ObjectList{"PodDisruptionBudgets": &budgets, "NetworkPolicies": &policies} {
		if err := a.List(ctx, list, client.InNamespace(a.Namespace)); err != nil && !apierrors.IsForbidden(err) {
			return a.WrapAPIError("listing the "+kindName+" in namespace "+a.Namespace, err)
		}
	}
	s.DisruptionBudgets, s.NetworkPolicies = budgets.Items, policies.Items
	return nil
}
