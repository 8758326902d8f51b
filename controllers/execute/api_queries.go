package execute

import (
	"context"

	authorizationv1 "k8s.io/api/authorization/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/adoption"
	"github.com/rollcall-dev/rollcall/internal/kube"
)

// helmValueByResource maps a Kubernetes resource to the Helm value that grants the controller access to it.
// The controller warns about missing permissions only for these resources.
var helmValueByResource = map[string]string{
	"pods/status":   "controller.readinessGates=true",
	"pods/eviction": "controller.evictServers=true",
	"nodes/":        "controller.taintNodes=true",
}

// checkPermission asks the API server whether the controller has a permission.
func (x *Executor) checkPermission(ctx context.Context, e effect.CheckPermission) (bool, error) {
	review := &authorizationv1.SelfSubjectAccessReview{Spec: authorizationv1.SelfSubjectAccessReviewSpec{
		ResourceAttributes: &authorizationv1.ResourceAttributes{Verb: e.Verb, Resource: e.Resource, Subresource: e.Subresource},
	}}
	if err := x.cfg.Client.Create(ctx, review); err != nil {
		return false, err
	}
	resource := e.Resource + "/" + e.Subresource
	if helmValue := helmValueByResource[resource]; helmValue != "" && !review.Status.Allowed && x.markWarningIfNew(e.Key()) {
		x.cfg.Logger.Warn("The controller lacks a permission that a Presence needs", "verb", e.Verb, "resource", resource, "helmValue", helmValue)
	}
	return review.Status.Allowed, nil
}

// readWorkloadSelector reads a workload's selector, and reports whether it requires the label AcceptingLabel.
func (x *Executor) readWorkloadSelector(ctx context.Context, e effect.ReadWorkloadSelector) (r effect.Result, err error) {
	owner := metav1.OwnerReference{APIVersion: e.APIVersion, Kind: e.Kind, Name: e.Name, UID: e.UID}
	selector, immutable, err := x.cfg.Workloads.Selector(ctx, e.Namespace, owner)
	switch {
	case err == nil:
		return effect.Result{Confirmed: selector != nil && adoption.DependsOnAcceptingLabel(selector), SelectorImmutable: immutable}, nil
	case kube.IsTransient(err):
		return r, err
	}
	if apierrors.IsForbidden(err) && x.markWarningIfNew("selector "+e.Kind) {
		x.cfg.Logger.Warn("The controller isn't allowed to read by which labels a workload selects its pods. If rollcall.dev/accepting is among them, the workload loses each pod that is taken out of service. Allow the controller's ServiceAccount to get this kind of workload",
			"kind", e.Kind, "workload", e.Namespace+"/"+e.Name, "error", err)
	}
	return effect.Result{IsPermanentError: true}, nil
}

// markWarningIfNew reports whether the warning with this key hasn't been logged yet, and marks it as logged.
func (x *Executor) markWarningIfNew(key string) bool {
	_, logged := x.loggedWarnings.LoadOrStore(key, true)
	return !logged
}
