package uninstall

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// clientWithoutPatch has lost a permission, as the controllers do during an uninstall.
type clientWithoutPatch struct{ client.Client }

func (clientWithoutPatch) Patch(context.Context, client.Object, client.Patch, ...client.PatchOption) error {
	return apierrors.NewForbidden(schema.GroupResource{}, "", errors.New("the role is gone"))
}

func TestATaintThatTheUserMayNotRemoveIsAnError(t *testing.T) {
	c, home := newTestCluster(t), controlplane.ForTest(t).CreateNamespace(t, "home")
	c.createTaintedNode(home, home)
	cfg := Config{Installation: v1alpha1.Installation{Namespace: home}, Logger: slog.New(slog.DiscardHandler), needsAllPermissions: true}
	if err := removeNodeTaints(t.Context(), clientWithoutPatch{c}, cfg); !apierrors.IsForbidden(err) {
		t.Errorf("got %v, want the refusal", err)
	}
}

func TestFinishCompletesAnInterruptedCleanup(t *testing.T) {
	c, cp, log := newTestCluster(t), controlplane.ForTest(t), slog.New(slog.DiscardHandler)
	home, tenant := cp.CreateNamespace(t, "home"), cp.CreateNamespace(t, "tenant")
	derived := &v1alpha1.Presence{
		Namespace: tenant, Name: "chat.derived", Labels: map[string]string{v1alpha1.DerivedLabel: "true"},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: "chat"}},
	}
	c.mustCreate(derived, func() {
		derived.Status.FromService = &v1alpha1.ServiceSettings{Service: "chat", Selector: map[string]string{"app": "chat"}}
	})
	pod := c.createOutOfServicePod(tenant, "chat-0", "chat")
	if undoClusterChanges(t.Context(), clientWithoutPatch{c}, Config{Installation: v1alpha1.Installation{Namespace: home}, Logger: log}) == nil {
		t.Fatal("the cleanup reports no error")
	}

	if err := Finish(t.Context(), cp.AdminConfig(), home, log); err != nil {
		t.Fatal(err)
	}
	if c.mustGet(pod); pod.Labels[v1alpha1.AcceptingLabel] != "true" {
		t.Error("the pod is still out of service")
	}
	if err := c.Get(t.Context(), client.ObjectKeyFromObject(derived), derived); !apierrors.IsNotFound(err) {
		t.Errorf("the derived Presence still exists: %v", err)
	}
}
