package ui

import (
	"context"

	authorizationv1 "k8s.io/api/authorization/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// podPermissions says which actions the page may offer for the pods of a namespace.
type podPermissions struct {
	Drain   bool `json:"drain"`
	PutBack bool `json:"putBack"`
	Pause   bool `json:"pause"`
}

// readPermissions allows what it can't check. The action then reports its own error.
func (d *Backend) readPermissions(ctx context.Context, namespace string) podPermissions {
	may := func(verb, group, resource string) bool {
		review := &authorizationv1.SelfSubjectAccessReview{Spec: authorizationv1.SelfSubjectAccessReviewSpec{
			ResourceAttributes: &authorizationv1.ResourceAttributes{Namespace: namespace, Verb: verb, Group: group, Resource: resource},
		}}
		return d.KubeClient.Create(ctx, review) != nil || review.Status.Allowed
	}
	group := v1alpha1.GroupVersion.Group
	return podPermissions{Drain: may("create", group, "failovers"), PutBack: may("delete", group, "failovers"), Pause: may("patch", "", "pods")}
}
