package execute

import (
	"context"

	authorizationv1 "k8s.io/api/authorization/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/controllers/owners"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/plugin/adoption"
)

// remedies are the Helm values that grant a permission, by resource. If another permission is missing,
// there is no warning.
var remedies = map[string]string{
	"pods/status":   "controller.readinessGates=true",
	"pods/eviction": "controller.evictServers=true",
	"nodes/":        "controller.taintNodes=true",
}

// ask asks the API server about a permission.
func (x *Executor) ask(ctx context.Context, e effect.AskPermission) (bool, error) {
	review := &authorizationv1.SelfSubjectAccessReview{Spec: authorizationv1.SelfSubjectAccessReviewSpec{
		ResourceAttributes: &authorizationv1.ResourceAttributes{Verb: e.Verb, Resource: e.Resource, Subresource: e.Subresource},
	}}
	if err := x.cfg.API.Create(ctx, review); err != nil {
		return false, err
	}
	what := e.Resource + "/" + e.Subresource
	if remedy := remedies[what]; remedy != "" && !review.Status.Allowed && x.first(e.Key()) {
		x.cfg.Logger.Warn("The controller lacks a permission that a Presence needs", "verb", e.Verb, "resource", what, "helmValue", remedy)
	}
	return review.Status.Allowed, nil
}

// readWorkload reads whether the selector of a workload requires the label AcceptingLabel.
func (x *Executor) readWorkload(ctx context.Context, e effect.ReadWorkload) (r effect.Result, err error) {
	of := metav1.OwnerReference{APIVersion: e.APIVersion, Kind: e.Kind, Name: e.Name, UID: e.UID}
	selector, fixed, err := x.cfg.Workloads.Selector(ctx, e.Namespace, of)
	switch {
	case err == nil:
		return effect.Result{Yes: selector != nil && adoption.DependsOnLabel(selector), Fixed: fixed}, nil
	case owners.Passing(err):
		return r, err
	}
	if apierrors.IsForbidden(err) && x.first("selector "+e.Kind) {
		x.cfg.Logger.Warn("The controller isn't allowed to read by which labels a workload selects its pods. If rollcall.dev/accepting is among them, the workload loses each pod that is taken out of service. Allow the controller's ServiceAccount to get this kind of workload",
			"kind", e.Kind, "workload", e.Namespace+"/"+e.Name, "error", err)
	}
	return effect.Result{Final: true}, nil
}

// first tells whether a warning is logged for the first time.
func (x *Executor) first(what string) bool {
	_, said := x.said.LoadOrStore(what, true)
	return !said
}
