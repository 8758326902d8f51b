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
	c := newCluster(t)
	c.namespace(t, namespace)
	for _, o := range render(t, "--set", "agent.sever.enabled=true") {
		if o.GroupVersionKind().Group != "rbac.authorization.k8s.io" {
			continue
		}
		if err := c.apply(t, o); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.remove(t, o) })
	}
	// may reports whether a part has the permission "VERB GROUP/RESOURCE[/SUBRESOURCE] [NAMESPACE]".
	may := func(part, what string) bool {
		words := append(strings.Fields(what), "")
		group, resource, _ := strings.Cut(words[1], "/")
		resource, subresource, _ := strings.Cut(resource, "/")
		review, err := c.core.AuthorizationV1().SubjectAccessReviews().Create(t.Context(), &authorizationv1.SubjectAccessReview{
			Spec: authorizationv1.SubjectAccessReviewSpec{
				User:   "system:serviceaccount:" + namespace + ":rollcall-" + part,
				Groups: []string{"system:serviceaccounts", "system:serviceaccounts:" + namespace, "system:authenticated"},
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
	everybody := []string{
		"get /secrets " + namespace, "list /secrets", "create /serviceaccounts/token " + namespace, "get /configmaps kube-system",
		"create /pods " + namespace, "delete /pods", "create /pods/exec", "create /pods/eviction", "patch /pods/status", "get /nodes/proxy", "patch /nodes",
		"patch apps/deployments " + namespace, "patch apps/statefulsets", "patch apps/daemonsets " + namespace,
		"create rbac.authorization.k8s.io/rolebindings", "escalate rbac.authorization.k8s.io/clusterroles", "impersonate /users",
		"patch rollcall.dev/presences", "delete rollcall.dev/presences", "impersonate rollcall.dev/presences/clients",
	}
	for _, tt := range []struct {
		part    string
		needs   []string
		refused []string
	}{
		{"controller", []string{"patch rollcall.dev/presences/status", "create rollcall.dev/failovers", "patch /pods", "watch discovery.k8s.io/endpointslices", "patch discovery.k8s.io/endpointslices"},
			[]string{"patch rollcall.dev/failovers", "patch /services", "create discovery.k8s.io/endpointslices", "delete discovery.k8s.io/endpointslices"}},
		{"server", []string{"watch rollcall.dev/presences", "create authorization.k8s.io/subjectaccessreviews"}, []string{"list /pods", "list /nodes", "patch rollcall.dev/presences/status", "list rollcall.dev/failovers"}},
		{"agent", []string{"watch rollcall.dev/presences", "watch /pods"}, []string{"patch /pods", "list /services", "patch rollcall.dev/presences/status", "list rollcall.dev/failovers"}},
		{"sever", []string{"watch rollcall.dev/failovers", "patch rollcall.dev/failovers/status"}, []string{"patch /pods", "create rollcall.dev/failovers", "patch rollcall.dev/presences/status"}},
	} {
		t.Run(tt.part, func(t *testing.T) {
			for _, what := range tt.needs {
				harness.Eventually(t, "the part has the permission to "+what, func() bool { return may(tt.part, what) })
			}
			for _, what := range append(tt.refused, everybody...) {
				if may(tt.part, what) {
					t.Errorf("the %s has the unneeded permission to %s", tt.part, what)
				}
			}
		})
	}
}
