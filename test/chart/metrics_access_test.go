package chart

import (
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/rollcall-dev/rollcall/test/harness"
)

func TestOnlyMonitorsAndControllersMayReadRoutes(t *testing.T) {
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, releaseNamespace)
	rendered := renderChart(t, "--api-versions", "monitoring.coreos.com/v1", "--set", "profile=full,agent.sever.enabled=true")
	for _, o := range rendered {
		if o.GroupVersionKind().Group == "rbac.authorization.k8s.io" {
			if err := c.apply(t, o); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { c.deleteObject(t, o) })
		}
	}
	isAllowed := func(account string, spec authorizationv1.SubjectAccessReviewSpec) bool {
		spec.User, spec.Groups = "system:serviceaccount:"+releaseNamespace+":"+account, []string{"system:serviceaccounts", "system:authenticated"}
		review, err := c.clientset.AuthorizationV1().SubjectAccessReviews().Create(t.Context(), &authorizationv1.SubjectAccessReview{Spec: spec}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return review.Status.Allowed
	}
	mayGet := func(account, path string) bool {
		return isAllowed(account, authorizationv1.SubjectAccessReviewSpec{NonResourceAttributes: &authorizationv1.NonResourceAttributes{Verb: "get", Path: path}})
	}
	mayCreate := func(account, group, resource string) bool {
		return isAllowed(account, authorizationv1.SubjectAccessReviewSpec{ResourceAttributes: &authorizationv1.ResourceAttributes{Verb: "create", Group: group, Resource: resource}})
	}

	harness.Eventually(t, "the controller may read both routes", func() bool {
		return mayGet("rollcall-controller", "/metrics") && mayGet("rollcall-controller", "/requests")
	})
	for _, part := range []string{"rollcall-controller", "rollcall-server", "rollcall-agent", "rollcall-sever"} {
		harness.Eventually(t, part+" may review tokens", func() bool {
			return mayCreate(part, "authentication.k8s.io", "tokenreviews") && mayCreate(part, "authorization.k8s.io", "subjectaccessreviews")
		})
		endpoints, _, _ := unstructured.NestedSlice(rendered.mustFind(t, "PodMonitor", part).Object, "spec", "podMetricsEndpoints")
		name, _, _ := unstructured.NestedString(endpoints[0].(map[string]any), "authorization", "credentials", "name")
		monitor := decodeObject[corev1.Secret](t, rendered.mustFind(t, "Secret", name)).Annotations[corev1.ServiceAccountNameKey]
		rendered.mustFind(t, "ServiceAccount", monitor)
		harness.Eventually(t, "the monitor may read metrics", func() bool { return mayGet(monitor, "/metrics") })
		if mayGet(monitor, "/requests") {
			t.Error("the monitor may read the callers of pods")
		}
		if part != "rollcall-controller" && (mayGet(part, "/metrics") || mayGet(part, "/requests")) {
			t.Errorf("%s may read the routes of other parts", part)
		}
	}
	if renderChart(t).hasObject("Secret", "rollcall-metrics") {
		t.Error("a token exists although no monitor needs it")
	}
}
