package kube

import (
	"context"
	"errors"
	"fmt"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
)

// This file reads the label selectors of workloads such as Deployments. The controller
// takes a pod out of service by changing the pod's label rollcall.dev/accepting. If a workload
// selected its pods by this label, it would lose the pod and start a new one.

// Workloads that can be scaled have their selector in the subresource "scale". Permission to read
// this subresource reveals nothing else about them. For the others, the whole object is read.
//
// +kubebuilder:rbac:groups="*",resources="*/scale",verbs=get
// +kubebuilder:rbac:groups=apps,resources=daemonsets,verbs=get
// +kubebuilder:rbac:groups=batch,resources=jobs,verbs=get

// WorkloadReader reads selectors from the API server.
type WorkloadReader struct {
	dynamicClient dynamic.Interface
	discovery     discovery.DiscoveryInterface
}

// NewWorkloadReader returns a WorkloadReader. It sends no request yet.
func NewWorkloadReader(config *rest.Config) (*WorkloadReader, error) {
	objects, err := dynamic.NewForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("owners: %w", err)
	}
	d, err := discovery.NewDiscoveryClientForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("owners: %w", err)
	}
	return &WorkloadReader{dynamicClient: objects, discovery: d}, nil
}

// workloadResource describes the API resource of a workload kind.
type workloadResource struct {
	resourceName         string // for example "deployments"; empty for kinds without a selector
	hasScaleSubresource  bool
	isClusterScoped      bool
	hasImmutableSelector bool
}

// builtinWorkloads lists the built-in kinds that own pods. A Node owns its static pods.
var builtinWorkloads = map[schema.GroupKind]workloadResource{
	{Group: "apps", Kind: "ReplicaSet"}:        {resourceName: "replicasets", hasScaleSubresource: true, hasImmutableSelector: true},
	{Group: "apps", Kind: "StatefulSet"}:       {resourceName: "statefulsets", hasScaleSubresource: true, hasImmutableSelector: true},
	{Group: "apps", Kind: "Deployment"}:        {resourceName: "deployments", hasScaleSubresource: true, hasImmutableSelector: true},
	{Group: "apps", Kind: "DaemonSet"}:         {resourceName: "daemonsets", hasImmutableSelector: true},
	{Group: "batch", Kind: "Job"}:              {resourceName: "jobs", hasImmutableSelector: true},
	{Group: "", Kind: "ReplicationController"}: {resourceName: "replicationcontrollers", hasScaleSubresource: true},
	{Group: "", Kind: "Node"}:                  {hasImmutableSelector: true},
}

// Selector returns the label selector of a workload that owns pods in the namespace. It returns nil if the
// workload has none. If immutable is true, the selector can never change.
func (r *WorkloadReader) Selector(ctx context.Context, namespace string, owner metav1.OwnerReference) (s labels.Selector, immutable bool, err error) {
	gv, err := schema.ParseGroupVersion(owner.APIVersion)
	if err != nil {
		return nil, false, fmt.Errorf("the API version %q of %s %s can't be read: %w", owner.APIVersion, owner.Kind, owner.Name, err)
	}
	resource, known := builtinWorkloads[gv.WithKind(owner.Kind).GroupKind()]
	if !known {
		if resource, err = r.discoverResource(gv, owner.Kind); err != nil {
			return nil, false, err
		}
	}
	if resource.resourceName == "" {
		return nil, resource.hasImmutableSelector, nil
	}
	objects := r.dynamicClient.Resource(gv.WithResource(resource.resourceName)).Namespace(namespace)
	if resource.isClusterScoped {
		objects = r.dynamicClient.Resource(gv.WithResource(resource.resourceName))
	}
	if resource.hasScaleSubresource {
		scale, err := objects.Get(ctx, owner.Name, metav1.GetOptions{}, "scale")
		if err == nil && scale.GetUID() != "" && scale.GetUID() != owner.UID {
			return nil, false, newOwnerRecreatedError(owner)
		}
		if err == nil {
			if text, _, _ := unstructured.NestedString(scale.Object, "status", "selector"); text != "" {
				s, err := labels.Parse(text)
				return s, resource.hasImmutableSelector, err
			}
		} else if !apierrors.IsForbidden(err) && !apierrors.IsNotFound(err) {
			return nil, false, err
		}
	}
	o, err := objects.Get(ctx, owner.Name, metav1.GetOptions{})
	if err != nil {
		return nil, false, err
	}
	if o.GetUID() != owner.UID {
		return nil, false, newOwnerRecreatedError(owner)
	}
	s, err = parseSpecSelector(o)
	return s, resource.hasImmutableSelector, err
}

func newOwnerRecreatedError(owner metav1.OwnerReference) error {
	return fmt.Errorf("%s %s was deleted and recreated", owner.Kind, owner.Name)
}

// discoverResource asks the API server for the resource of a kind that isn't built in.
func (r *WorkloadReader) discoverResource(gv schema.GroupVersion, kind string) (workloadResource, error) {
	list, err := r.discovery.ServerResourcesForGroupVersion(gv.String())
	if err != nil {
		return workloadResource{}, fmt.Errorf("looking for the resource of %s in %s: %w", kind, gv, err)
	}
	var found workloadResource
	scalable := map[string]bool{}
	for _, a := range list.APIResources {
		name, sub, _ := strings.Cut(a.Name, "/")
		switch {
		case sub == "scale":
			scalable[name] = true
		case sub == "" && a.Kind == kind:
			found.resourceName, found.isClusterScoped = name, !a.Namespaced
		}
	}
	if found.resourceName == "" {
		return workloadResource{}, fmt.Errorf("%s has no resource of kind %s", gv, kind)
	}
	found.hasScaleSubresource = scalable[found.resourceName]
	return found, nil
}

// parseSpecSelector reads spec.selector. In most kinds it is a LabelSelector, and in some a plain map of
// labels.
func parseSpecSelector(o *unstructured.Unstructured) (labels.Selector, error) {
	value, found, err := unstructured.NestedFieldNoCopy(o.Object, "spec", "selector")
	if err != nil || !found || value == nil {
		return nil, err
	}
	fields, ok := value.(map[string]any)
	if !ok {
		return nil, errors.New("spec.selector is not a label selector")
	}
	_, hasMatchLabels := fields["matchLabels"].(map[string]any)
	_, hasMatchExpressions := fields["matchExpressions"].([]any)
	if !hasMatchLabels && !hasMatchExpressions {
		set := labels.Set{}
		for key, v := range fields {
			text, ok := v.(string)
			if !ok {
				return nil, errors.New("spec.selector is not a label selector")
			}
			set[key] = text
		}
		return labels.SelectorFromSet(set), nil
	}
	var s metav1.LabelSelector
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(fields, &s); err != nil {
		return nil, fmt.Errorf("reading spec.selector: %w", err)
	}
	return metav1.LabelSelectorAsSelector(&s)
}
