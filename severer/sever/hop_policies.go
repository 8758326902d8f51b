package sever

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/discovery"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/severer/memo"
)

// +kubebuilder:rbac:groups=networking.k8s.io,resources=networkpolicies,verbs=list

// maxReadPolicies is how many NetworkPolicies the severer reads. With more, it can't tell that two pods have the same.
const maxReadPolicies = 1000

// policyComparer makes sure that a receiver admits each client that the hung pod has admitted.
type policyComparer struct {
	// policies has the NetworkPolicies of a namespace, or of all for "".
	policies *memo.Memo[string, *networkingv1.NetworkPolicyList]
	// foreignKind has the result of findForeignPolicyKind.
	foreignKind *memo.Memo[struct{}, string]
}

// resourceLister returns the kinds that the cluster has.
type resourceLister func() ([]*metav1.APIResourceList, error)

func newPolicyComparer(api client.Reader, listResources resourceLister) *policyComparer {
	return &policyComparer{
		policies: memo.New(maxGrants, v1alpha1.SeverOrderGood, func(ctx context.Context, namespace string) (*networkingv1.NetworkPolicyList, error) {
			var list networkingv1.NetworkPolicyList
			return &list, api.List(ctx, &list, client.InNamespace(namespace), client.Limit(maxReadPolicies))
		}),
		foreignKind: memo.New(1, v1alpha1.SeverOrderGood, func(context.Context, struct{}) (string, error) {
			all, err := listResources()
			return findForeignPolicyKind(all), ignoreMetricsAPIs(err)
		}),
	}
}

// ignoreMetricsAPIs returns nil if discovery has failed only for APIs of metrics. They are often down, and have no policies.
func ignoreMetricsAPIs(err error) error {
	failed, isPartial := discovery.GroupDiscoveryFailedErrorGroups(err)
	for version := range failed {
		isPartial = isPartial && strings.HasSuffix(version.Group, "metrics.k8s.io")
	}
	if isPartial {
		return nil
	}
	return err
}

// findForeignPolicyKind returns a resource that may be a policy of a network plugin or a mesh, or "". No list of these
// could be complete, so any resource with such a name counts.
func findForeignPolicyKind(all []*metav1.APIResourceList) string {
	for _, list := range all {
		group, _, _ := strings.Cut(list.GroupVersion, "/")
		for _, r := range list.APIResources {
			if strings.Contains(r.Name, "polic") && group != networkingv1.GroupName && group != admissionregistrationv1.GroupName {
				return r.Name + "." + group
			}
		}
	}
	return ""
}

// check reads only Kubernetes' own NetworkPolicies. If the cluster has other kinds, the pods must be alike in all that
// users let policies select by.
func (c *policyComparer) check(ctx context.Context, hung, receiver *corev1.Pod) error {
	switch {
	case hung.Spec.ServiceAccountName != receiver.Spec.ServiceAccountName:
		return errors.New("the receiver has another ServiceAccount than the hung pod, so its network policies may differ")
	case maps.Equal(hung.Labels, receiver.Labels):
		return nil
	case maps.Equal(pods.OwnLabels(hung.Labels), pods.OwnLabels(receiver.Labels)):
		return c.checkNetworkPolicies(ctx, hung.Namespace, hung, receiver)
	}
	if kind, err := c.foreignKind.Get(ctx, struct{}{}); err != nil {
		return fmt.Errorf("list the kinds of policies: %w", err)
	} else if kind != "" {
		return fmt.Errorf("the receiver has other labels than the hung pod, and Rollcall can't read whether %s tell them apart. "+
			"Run at least two pods with the same labels", kind)
	}
	return c.checkNetworkPolicies(ctx, metav1.NamespaceAll, hung, receiver) // a client's policy for egress can be anywhere
}

func (c *policyComparer) checkNetworkPolicies(ctx context.Context, namespace string, hung, receiver *corev1.Pod) error {
	list, err := c.policies.Get(ctx, namespace)
	if err != nil {
		return fmt.Errorf("list the NetworkPolicies: %w", err)
	} else if list.Continue != "" {
		return fmt.Errorf("the receiver has other labels than the hung pod, and there are over %d NetworkPolicies to check", maxReadPolicies)
	}
	for i := range list.Items {
		for _, s := range selectorsOfTargets(&list.Items[i], hung.Namespace) {
			selector, err := metav1.LabelSelectorAsSelector(s)
			switch {
			case err == nil && selector.Matches(labels.Set(hung.Labels)) == selector.Matches(labels.Set(receiver.Labels)):
			case list.Items[i].Namespace == hung.Namespace:
				return fmt.Errorf("NetworkPolicy %s selects only one of the hung pod and the receiver", list.Items[i].Name)
			default: // the pod's owner reads the error, and may not know that namespace
				return errors.New("a NetworkPolicy of another namespace selects only one of the hung pod and the receiver")
			}
		}
	}
	return nil
}

// selectorsOfTargets returns the selectors by which a policy may decide who reaches the pods of a namespace.
func selectorsOfTargets(p *networkingv1.NetworkPolicy, namespace string) (all []*metav1.LabelSelector) {
	if p.Namespace == namespace {
		all = append(all, &p.Spec.PodSelector)
	}
	for _, rule := range p.Spec.Egress {
		for _, peer := range rule.To {
			if peer.PodSelector != nil && (peer.NamespaceSelector != nil || p.Namespace == namespace) {
				all = append(all, peer.PodSelector)
			}
		}
	}
	return all
}
