package gateways

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/affinity"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// controllerRole returns the role that the chart gives the controller.
func controllerRole(t *testing.T) *rbacv1.ClusterRole {
	for document := range bytes.SplitSeq(must(os.ReadFile("../../config/rbac/roles.yaml"))(t), []byte("\n---\n")) {
		if role := new(rbacv1.ClusterRole); yaml.Unmarshal(document, role) == nil && role.Name == "rollcall-controller" {
			return role
		}
	}
	t.Fatal("the controller has no role")
	return nil
}

func TestTheControllersRoleAllowsAllKinds(t *testing.T) {
	rules := controllerRole(t).Rules
	for _, k := range affinity.Kinds {
		if !slices.ContainsFunc(rules, func(r rbacv1.PolicyRule) bool {
			return slices.Contains(r.APIGroups, k.Group) && slices.Contains(r.Resources, k.Resource) && slices.Equal(r.Verbs, []string{"list", "watch"})
		}) {
			t.Errorf("the controller may not list and watch %s", crdNameOf(k))
		}
	}
}

// observer has the Graph that the inputs of a Watcher make.
type observer struct {
	mu       sync.Mutex
	graph    affinity.Graph
	isDenied bool
}

func (o *observer) apply(in core.Input) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch in := in.(type) {
	case core.GatewayObjectUpdate:
		o.graph.Set(in.Ref, in.Object)
	case core.GatewayAccessChange:
		o.isDenied = in.IsDenied
	}
}

func (o *observer) sees(effect affinity.Effect, isDenied bool) func() bool {
	return func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		return o.graph.Find(affinity.ServiceRef("default", "web"), affinity.Finding{}).Effect == effect && o.isDenied == isDenied
	}
}

func startObserver(t *testing.T, cp *controlplane.ControlPlane, user string, rules []rbacv1.PolicyRule) *observer {
	rbac, name := must(kubernetes.NewForConfig(cp.AdminConfig()))(t).RbacV1(), metav1.ObjectMeta{Name: user}
	must(rbac.ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{ObjectMeta: name, Rules: rules}, metav1.CreateOptions{}))(t)
	must(rbac.ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: name, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: user}, Subjects: []rbacv1.Subject{{Kind: "User", Name: user}},
	}, metav1.CreateOptions{}))(t)
	o := &observer{}
	w := must(New(must(cp.RESTConfig(user))(t), o.apply, slog.New(slog.NewTextHandler(t.Output(), nil))))(t)
	harness.Start(t, w)
	ctx, cancel := context.WithTimeout(t.Context(), firstListTimeout)
	defer cancel()
	if err := w.WaitForSync(ctx); err != nil {
		t.Fatal(err)
	}
	return o
}

func TestRoutesAreWatchedWhileTheirCRDExists(t *testing.T) {
	cp := controlplane.Borrow(t)
	api := must(dynamic.NewForConfig(cp.AdminConfig()))(t)
	apply := func(client dynamic.ResourceInterface, text string) {
		u := &unstructured.Unstructured{}
		if err := yaml.Unmarshal([]byte(text), u); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, "the API server accepts the "+u.GetKind(), func() bool {
			_, err := client.Apply(t.Context(), u.GetName(), u, metav1.ApplyOptions{FieldManager: "test"})
			return err == nil
		})
	}
	const group, crd = "gateway.networking.k8s.io", "httproutes.gateway.networking.k8s.io"
	serve := func(version string) {
		const open = "schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}"
		apply(api.Resource(crdResource), fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
metadata: {name: %s, annotations: {api-approved.kubernetes.io: unapproved}}, spec: {group: %s, scope: Namespaced, names: {kind: HTTPRoute, plural: httproutes},
versions: [{name: v1beta1, served: %t, storage: true, %s}, {name: v1, served: %t, storage: false, %[4]s}]}}`, crd, group, version == "v1beta1", open, version == "v1"))
	}
	applyRoute := func(version, rule string) {
		apply(api.Resource(schema.GroupVersionResource{Group: group, Version: version, Resource: "httproutes"}).Namespace("default"),
			fmt.Sprintf(`{apiVersion: %s/%s, kind: HTTPRoute, metadata: {name: shop}, spec: {rules: [{backendRefs: [{name: web}], %s}]}}`, group, version, rule))
	}
	early := startObserver(t, cp, "early", controllerRole(t).Rules)
	serve("v1beta1")
	applyRoute("v1beta1", "name: plain")
	createdAt := time.Now()
	harness.Eventually(t, "the route is seen", early.sees(affinity.Balances, false))
	if delay := time.Since(createdAt); delay > 10*time.Second {
		t.Errorf("that took %v", delay)
	}

	if late := startObserver(t, cp, "late", controllerRole(t).Rules); !late.sees(affinity.Balances, false)() {
		t.Error("a Watcher has synced without the route")
	}
	if denied := startObserver(t, cp, "denied", nil); !denied.sees(affinity.Unrouted, true)() {
		t.Error("a Watcher without permissions has synced, and reports no denial")
	}

	serve("v1")
	applyRoute("v1", "sessionPersistence: {type: Cookie}")
	harness.Eventually(t, "the route is seen in the new version", early.sees(affinity.Binds, false))

	if err := api.Resource(crdResource).Delete(t.Context(), crd, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the route is gone", early.sees(affinity.Unrouted, false))
}

func TestKindsAreUnreadableUntilADiscoverySucceeds(t *testing.T) {
	var works atomic.Bool
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !works.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte(`{"kind": "APIGroupList", "apiVersion": "v1", "groups": []}`))
	}))
	defer api.Close()
	var graph affinity.Graph
	w := must(New(&rest.Config{Host: api.URL}, func(in core.Input) {
		if change, isChange := in.(core.GatewayAccessChange); isChange {
			graph.SetDenied(change.Kind, change.IsDenied)
		}
	}, slog.New(slog.DiscardHandler)))(t)
	for i, step := range []struct {
		works bool
		want  affinity.Effect
	}{{false, affinity.MayBind}, {false, affinity.MayBind}, {true, affinity.Balances}, {false, affinity.Balances}} {
		works.Store(step.works)
		err := w.discoverKinds(t.Context())
		got := graph.Find(affinity.ServiceRef("default", "web"), affinity.Finding{Effect: affinity.Balances}).Effect
		if got != step.want || (err == nil) != step.works {
			t.Errorf("after discovery %d (%v), an Ingress has the effect %v, want %v", i, err, got, step.want)
		}
	}
}
