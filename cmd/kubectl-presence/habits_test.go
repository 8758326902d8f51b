package main

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestCommandsTakeAServiceOrAWorkload(t *testing.T) {
	w := newTestEnv(t)
	w.createTroubledPod("web", v1alpha1.TroubledPod{Name: "web-0", Symptom: v1alpha1.SymptomHangs})
	w.createProtectedService("cart", 2, "")
	w.createServiceOf("cart-metrics", "cart", nil)
	labels := map[string]string{"app": "cart"}
	w.create(&appsv1.Deployment{Namespace: w.namespace, Name: "carts", Spec: appsv1.DeploymentSpec{
		Selector: &metav1.LabelSelector{MatchLabels: labels},
		Template: corev1.PodTemplateSpec{Labels: labels, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "none"}}}},
	}})
	const aboutCart = "no faulty pod in Presence cart.derived of namespace im"
	for args, want := range map[string]string{
		"why web":              "Pod web-0 of Presence web hangs",
		"why web-0":            "Server im/web-0 hangs",
		"why cart":             aboutCart,
		"why svc/cart":         aboutCart,
		"why svc/cart-metrics": aboutCart,
		"why deploy/carts":     aboutCart,
		"why deploy/cart":      `there is no Deployment "cart" in namespace im`,
		"why nothing":          "there is no pod nothing in namespace im",
		"hangs deploy/carts":   "no hang in im/carts",
		"check deploy/carts":   "cart: In a hang",
		"check -A":             "im/cart ",
		"wy":                   `unknown command "wy". Did you mean`,
		"hang":                 "Did you mean hangs?",
	} {
		if got := w.runAsAdmin(strings.Fields(args)...); !strings.Contains(got, want) {
			t.Errorf("want %q in\n%s", want, got)
		}
	}

	var out strings.Builder
	commandLine := []string{"/bin/" + completionProgram, "why", "--kubeconfig", w.controlPlane.AdminKubeconfig(), "-n", w.namespace, "cart-"}
	run(t.Context(), argsOf(commandLine), newPlugin(&out, &strings.Builder{}))
	if got, want := strings.Fields(out.String()), []string{"cart-0", "cart-1", "cart-metrics", ":4"}; !slices.Equal(got, want) {
		t.Errorf("the completions are %q, want %q", got, want)
	}
}

func TestAMissingNamespaceIsAnError(t *testing.T) {
	w := newTestEnv(t)
	w.namespace = "chatcoo"
	for _, args := range []string{"why", "why web", "top", "hangs", "check", "drain web-0"} {
		status, _, stderr := w.runCommand(w.controlPlane.AdminKubeconfig(), strings.Fields(args)...)
		if status != exitFailed || !strings.Contains(stderr, "there is no namespace") {
			t.Errorf("%s: status %d, %s", args, status, stderr)
		}
	}
}

// tableCounter ends a command after some tables of top.
type tableCounter struct {
	left int
	stop context.CancelFunc
}

func (c *tableCounter) Write(text []byte) (int, error) {
	if c.left -= strings.Count(string(text), "REQUESTS/S"); c.left == 0 {
		c.stop()
	}
	return len(text), nil
}

func TestTopWatchesUntilItIsInterrupted(t *testing.T) {
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	out := &tableCounter{left: 3, stop: stop}
	p := newPlugin(out, out)
	p.watchInterval = time.Millisecond
	if status := run(ctx, []string{"top", "web", "-w", "-n", "shop", "--kubeconfig", startFakeSeverers(t)}, p); status != 0 || out.left != 0 {
		t.Errorf("status %d, and %d tables are missing", status, out.left)
	}
}
