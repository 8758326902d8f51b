package main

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
	"github.com/rollcall-dev/rollcall/controllers/owners"
	"github.com/rollcall-dev/rollcall/internal/plugin/adoption"
)

// adoptionReader reads the objects that an adoption depends on.
type adoptionReader struct {
	*clusterClient
	selectorReader *owners.Reader
}

func (p *plugin) newAdoptionReader() (*adoptionReader, error) {
	c, err := p.newClusterClient()
	if err != nil {
		return nil, err
	}
	selectors, err := owners.NewReader(c.restConfig)
	return &adoptionReader{c, selectors}, err
}

// readState reads a Service, its pods and their workloads. It lists only the kinds of workloads
// that own one of the pods.
func (a *adoptionReader) readState(ctx context.Context, name string) (adoption.State, error) {
	var s adoption.State
	err := a.Get(ctx, client.ObjectKey{Namespace: a.namespace, Name: name}, &s.Service)
	if apierrors.IsNotFound(err) && isObjectNotFound(err) {
		return s, commandErrorf("there is no Service %s in namespace %s. Choose the namespace with -n, or list its Services: kubectl get services -n %s", name, a.namespace, a.namespace)
	} else if err != nil {
		return s, a.wrapAPIError("reading service/"+name, err)
	}
	var services corev1.ServiceList
	if err := a.listInNamespace(ctx, "Services", a.namespace, &services); err != nil {
		return s, err
	}
	s.Services = services.Items
	selector := adoption.BaseSelector(&s.Service)
	if len(selector) == 0 {
		return s, nil
	}
	var pods corev1.PodList
	if err := a.listInNamespace(ctx, "pods", a.namespace, &pods, client.MatchingLabels(selector)); err != nil {
		return s, err
	}
	s.Pods = pods.Items
	if err := a.readWorkloads(ctx, &s); err != nil {
		return s, err
	}
	if err := a.readDependents(ctx, &s); err != nil {
		return s, err
	}
	var presences v1alpha1.PresenceList
	err = a.List(ctx, &presences, client.InNamespace(a.namespace))
	if apierrors.IsNotFound(err) && !isObjectNotFound(err) {
		return s, nil // the Presence CRD is missing: Rollcall may be installed later
	}
	s.Presences = serverPresences(&presences)
	return s, a.wrapAPIError("listing the Presences in namespace "+a.namespace, err)
}

// readWorkloads lists the kinds of workloads that own one of the pods.
func (a *adoptionReader) readWorkloads(ctx context.Context, s *adoption.State) error {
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
		needed   bool
		kindName string
		list     client.ObjectList
	}{
		{kinds["ReplicaSet"], "ReplicaSets", &replicaSets},
		{kinds["ReplicaSet"], "Deployments", &deployments},
		{kinds["StatefulSet"], "StatefulSets", &statefulSets},
		{kinds["DaemonSet"], "DaemonSets", &daemonSets},
	} {
		if l.needed {
			if err := a.listInNamespace(ctx, l.kindName, a.namespace, l.list); err != nil {
				return err
			}
		}
	}
	if slices.ContainsFunc(replicaSets.Items, isOwnedByRollout) {
		rollouts.SetGroupVersionKind(adoption.RolloutKind)
		if err := a.listInNamespace(ctx, "Rollouts", a.namespace, &rollouts); err != nil {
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

// readDependents reads other objects that can select the label rollcall.dev/accepting: workloads of other
// kinds, and policies. A user without permission to read them can still adopt a Service.
func (a *adoptionReader) readDependents(ctx context.Context, s *adoption.State) error {
	s.OtherWorkloads = map[types.UID]adoption.WorkloadSelector{}
	for i := range s.Pods {
		owner := metav1.GetControllerOf(&s.Pods[i])
		if owner == nil || owner.APIVersion == appsv1.SchemeGroupVersion.String() {
			continue // readWorkloads has listed this owner
		}
		if _, done := s.OtherWorkloads[owner.UID]; done {
			continue
		}
		selector, _, err := a.selectorReader.Selector(ctx, a.namespace, *owner)
		b := adoption.WorkloadSelector{Selector: selector}
		if err != nil {
			b.ReadError = owners.DescribeError(*owner, err)
		}
		s.OtherWorkloads[owner.UID] = b
	}
	var budgets policyv1.PodDisruptionBudgetList
	var policies networkingv1.NetworkPolicyList
	for kindName, list := range map[string]client.ObjectList{"PodDisruptionBudgets": &budgets, "NetworkPolicies": &policies} {
		if err := a.List(ctx, list, client.InNamespace(a.namespace)); err != nil && !apierrors.IsForbidden(err) {
			return a.wrapAPIError("listing the "+kindName+" in namespace "+a.namespace, err)
		}
	}
	s.DisruptionBudgets, s.NetworkPolicies = budgets.Items, policies.Items
	return nil
}
