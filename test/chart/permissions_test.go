package chart

import (
	"strings"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/test/harness"
)

// No component can give itself more permissions.
func TestComponentsHaveOnlyNeededPermissions(t *testing.T) {
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, releaseNamespace)
	for _, o := range renderChart(t, "--set", "agent.sever.enabled=true,profile=full,controller.watchServices=false") {
		if o.GroupVersionKind().Group != "rbac.authorization.k8s.io" {
			continue
		}
		if err := c.apply(t, o); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.deleteObject(t, o) })
	}
	// isAllowed reports whether a component has the permission "VERB GROUP/RESOURCE[/SUBRESOURCE]
	// [NAMESPACE]".
	isAllowed := func(component, permission string) bool {
		words := append(strings.Fields(permission), "")
		group, resource, _ := strings.Cut(words[1], "/")
		resource, subresource, _ := strings.Cut(resource, "/")
		review, err := c.clientset.AuthorizationV1().SubjectAccessReviews().Create(t.Context(), &authorizationv1.SubjectAccessReview{
			Spec: authorizationv1.SubjectAccessReviewSpec{
				User:   "system:serviceaccount:" + releaseNamespace + ":rollcall-" + component,
				Groups: []string{"system:serviceaccounts", "system:serviceaccounts:" + releaseNamespace, "system:authenticated"},
				ResourceAttributes: &authorizationv1.ResourceAttributes{
					Verb: words[0], Group: group, Resource: resource, Subresource: subresource, Namespace: words[2],
				},
			},
		}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return review.Status.Allowed
	}
	forbiddenForAll := []string{
		"get /secrets " + releaseNamespace, "list /secrets", "create /serviceaccounts/token " + releaseNamespace, "get /configmaps kube-system", "list /configmaps",
		"create /pods " + releaseNamespace, "delete /pods", "create /pods/exec", "create /pods/eviction", "patch /pods/status", "get /nodes/proxy", "get /pods/proxy default", "patch /nodes",
		"patch apps/deployments " + releaseNamespace, "patch apps/statefulsets", "patch apps/daemonsets " + releaseNamespace,
		"create rbac.authorization.k8s.io/rolebindings", "escalate rbac.authorization.k8s.io/clusterroles", "impersonate /users",
		"patch rollcall.dev/presences", "deletecollection rollcall.dev/presences", "impersonate rollcall.dev/presences/clients",
	}
	for _, tt := range []struct {
		component string
		needs     []string
		refused   []string
	}{
		{"controller", []string{"patch rollcall.dev/presences/status", "create rollcall.dev/failovers", "patch /pods", "watch networking.k8s.io/ingresses", "watch discovery.k8s.io/endpointslices", "patch discovery.k8s.io/endpointslices", "update /configmaps " + releaseNamespace, "get /pods/proxy " + releaseNamespace},
			[]string{"patch rollcall.dev/failovers", "patch /services", "create discovery.k8s.io/endpointslices", "delete discovery.k8s.io/endpointslices"}},
		{"server", []string{"watch rollcall.dev/presences", "create authorization.k8s.io/subjectaccessreviews"}, []string{"list /pods", "list /nodes", "patch rollcall.dev/presences/status", "list rollcall.dev/failovers"}},
		{"agent", []string{"watch rollcall.dev/presences", "watch /pods " + releaseNamespace, "watch /configmaps " + releaseNamespace}, []string{"list /pods", "patch /pods", "update /configmaps " + releaseNamespace, "list /services", "patch rollcall.dev/presences/status", "list rollcall.dev/failovers"}},
		{"sever", []string{"watch rollcall.dev/failovers", "patch rollcall.dev/failovers/status"}, []string{"patch /pods", "create rollcall.dev/failovers", "patch rollcall.dev/presences/status"}},
	} {
		t.Run(tt.component, func(t *testing.T) {
			for _, permission := range tt.needs {
				harness.Eventually(t, "the part has the permission to "+permission, func() bool { return isAllowed(tt.component, permission) })
			}
			if tt.component != "controller" { // see TestControllerCanChangeOnlyDerivedPresences
				tt.refused = append(tt.refused, "delete rollcall.dev/presences")
			}
			for _, permission := range append(tt.refused, forbiddenForAll...) {
				if isAllowed(tt.component, permission) {
					t.Errorf("the %s has the unneeded permission to %s", tt.component, permission)
				}
			}
		})
	}
}
