package chart

import (
	"context"
	"log/slog"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/uninstall"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// Helm deletes the controllers' permissions at once, so the controllers must clean up before that.
// This works without an image for a cleanup Job.
func TestHelmUninstallPutsPodsBackInService(t *testing.T) {
	c, cp := newTestCluster(t), controlplane.ForTest(t)
	ns := cp.CreateNamespace(t, "uninstalled")
	helm := c.helmRunner(t, ns)
	helm("install", "rollcall", requireHelm(t).ChartDir(), "--set", "etcd.storage.className=fast")
	token, err := c.clientset.CoreV1().ServiceAccounts(ns).CreateToken(t.Context(), "rollcall-controller", &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	account := rest.AnonymousClientConfig(cp.AdminConfig())
	account.BearerToken = token.Status.Token

	_, err = c.dynamicClient.Resource(presenceResource).Namespace(ns).Create(t.Context(), &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "rollcall.dev/v1alpha1", "kind": "Presence",
		"metadata": map[string]any{"name": "chat", "labels": map[string]any{v1alpha1.InstallationLabel: ns}},
		"spec":     map[string]any{"servers": map[string]any{"selector": map[string]any{"matchLabels": map[string]any{"app": "chat"}}, "port": int64(80), "probe": map[string]any{"http": map[string]any{}}}},
	}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	template := podTemplate(t, renderChart(t).mustFind(t, "DaemonSet", "rollcall-agent"))
	pods := c.clientset.CoreV1().Pods(ns)
	for _, name := range []string{"chat-0", "chat-1", "chat-2"} {
		pod := &corev1.Pod{
			Name: name, Labels: map[string]string{"app": "chat", v1alpha1.AcceptingLabel: "false"},
			Spec: corev1.PodSpec{SecurityContext: template.Spec.SecurityContext, Containers: []corev1.Container{
				{Name: "chat", Image: "chat", SecurityContext: template.Spec.Containers[0].SecurityContext},
			}},
		}
		if _, err := pods.Create(t.Context(), pod, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}

	ctx, terminate := context.WithCancel(t.Context())
	defer terminate()
	started, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		ended <- uninstall.Around(ctx, uninstall.Config{
			RestConfig: account, Installation: v1alpha1.Installation{Namespace: ns, LabelledOnly: true}, Logger: slog.New(slog.DiscardHandler),
		}, func(ctx context.Context) error {
			close(started)
			<-ctx.Done()
			return nil
		})
	}()
	<-started
	helm("uninstall", "rollcall")
	terminate()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	all, err := pods.List(t.Context(), metav1.ListOptions{LabelSelector: v1alpha1.AcceptingLabel + "=true"})
	if err != nil || len(all.Items) != 3 {
		t.Errorf("%d of 3 pods are back in service (%v)", len(all.Items), err)
	}
	p, err := c.dynamicClient.Resource(presenceResource).Namespace(ns).Get(t.Context(), "chat", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if reason, _, _ := unstructured.NestedString(p.Object, "status", "reason"); reason != v1alpha1.ReasonNotRunning {
		t.Errorf("the Presence gives the reason %q", reason)
	}
	releases, err := c.clientset.CoreV1().Secrets(ns).List(t.Context(), metav1.ListOptions{LabelSelector: "owner=helm"})
	if err != nil || len(releases.Items) > 0 {
		t.Errorf("Helm still has the release (%v)", err)
	}
}
