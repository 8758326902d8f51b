package controllers

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const nginxAffinity = "nginx.ingress.kubernetes.io/affinity"

// createStickyService creates the Service web with its Presence, behind an Ingress with a cookie.
func (env *testEnv) createStickyService() ([]*fakeServer, *networkingv1.Ingress) {
	env.createServiceSelecting("web", map[string]string{"app": "web", v1alpha1.AcceptingLabel: "true"})
	var pods []*fakeServer
	for _, id := range []string{"0", "1", "2"} {
		pod := env.createServicePod("web-"+id, "far-"+id)
		env.reportFromZones(pod, wire.ProbeOK, agentZones...)
		pods = append(pods, pod)
	}
	env.createWebPresence(func(p *v1alpha1.FailoverPolicy) { p.Sever.After = &metav1.Duration{Duration: 5 * time.Minute} })
	in := &networkingv1.Ingress{Namespace: env.namespace, Name: "shop", Annotations: map[string]string{nginxAffinity: "cookie"}}
	in.Spec.DefaultBackend = &networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}}}
	env.create(in)
	return pods, in
}

// waitForAffinities waits until the status has these affinities, and the condition Diverted has the words.
func (env *testEnv) waitForAffinities(words string, want ...v1alpha1.SessionAffinity) {
	env.t.Helper()
	env.eventually("the status says: "+words, func() bool {
		s := env.getPresence("web").Status
		c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionDiverted)
		return c != nil && strings.Contains(c.Message, words) && slices.Equal(s.SessionAffinities, want)
	})
}

func TestAHungPodStaysWhileAnIngressBindsItsClients(t *testing.T) {
	const traefikCookie = "traefik.ingress.kubernetes.io/service.sticky.cookie"
	env := newTestEnv(t, 0)
	pods, ingress := env.createStickyService()
	setCookie := func(value string) {
		patch := client.RawPatch(types.MergePatchType, []byte(`{"metadata": {"annotations": {"`+traefikCookie+`": "`+value+`"}}}`))
		if err := env.api.Patch(t.Context(), &corev1.Service{Namespace: env.namespace, Name: "web"}, patch); err != nil {
			t.Fatal(err)
		}
	}
	stays := func() bool { return env.acceptingLabel("web-1") == "true" }
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.reportFromZones(pods[1], wire.ProbeHung, agentZones...)
	env.consistently("the Ingress keeps the pod in service", 2*time.Second, stays)
	env.waitForAffinities("of Ingress shop", v1alpha1.SessionAffinity{Service: "web", Ingress: "shop", Annotation: nginxAffinity})

	setCookie("true")
	env.waitForAffinities(traefikCookie, v1alpha1.SessionAffinity{Service: "web", Annotation: traefikCookie})
	if err := env.api.Delete(t.Context(), ingress); err != nil {
		t.Fatal(err)
	}
	env.consistently("the Service's annotation keeps the pod in service", time.Second, stays)

	setCookie("false")
	env.eventually("the pod leaves", func() bool { return !stays() })
	env.waitForAffinities("")
}

func TestAControllerRunsWithoutTheRightToReadIngresses(t *testing.T) {
	env := newTestEnv(t, 0)
	env.createStickyService()
	user := metav1.ObjectMeta{Name: env.namespace}
	role := &rbacv1.ClusterRole{ObjectMeta: user, Rules: []rbacv1.PolicyRule{{
		APIGroups: []string{"", "rollcall.dev", "discovery.k8s.io", "events.k8s.io", "coordination.k8s.io"}, Resources: []string{"*"}, Verbs: []string{"*"},
	}}}
	env.create(role)
	env.create(&rbacv1.ClusterRoleBinding{
		ObjectMeta: user, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role.Name}, Subjects: []rbacv1.Subject{{Kind: "User", Name: user.Name}},
	})
	config, err := env.controlPlane.RESTConfig(user.Name)
	if err != nil {
		t.Fatal(err)
	}
	env.startControllerAs("one", config)
	env.waitForAffinities("can't read Ingresses")

	role.Rules = append(role.Rules, rbacv1.PolicyRule{APIGroups: []string{"networking.k8s.io"}, Resources: []string{"ingresses"}, Verbs: []string{"list", "watch"}})
	if err := env.api.Update(t.Context(), role); err != nil {
		t.Fatal(err)
	}
	env.waitForAffinities("of Ingress shop", v1alpha1.SessionAffinity{Service: "web", Ingress: "shop", Annotation: nginxAffinity})
}
