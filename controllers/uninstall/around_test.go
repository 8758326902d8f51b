package uninstall

import (
	"context"
	"log/slog"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// fakeControllers runs Around with fake controllers, which do nothing until they are stopped.
type fakeControllers struct {
	testCluster
	namespace       string
	stopped         chan struct{} // closed when the fake controllers have stopped
	result          chan error    // the result of Around
	terminatePod    context.CancelFunc
	outOfServicePod *corev1.Pod
}

func startFakeControllers(t *testing.T, home string, existingConfigMaps ...string) *fakeControllers {
	t.Helper()
	c := &fakeControllers{testCluster: newTestCluster(t), namespace: controlplane.ForTest(t).CreateNamespace(t, home), stopped: make(chan struct{}), result: make(chan error, 1)}
	for _, name := range existingConfigMaps {
		c.mustCreate(newConfigMap(c.namespace, name))
	}
	c.createPresence(c.namespace, c.namespace)
	c.outOfServicePod = c.createOutOfServicePod(c.namespace, "chat-0", "chat")
	ctx, cancel := context.WithCancel(t.Context())
	c.terminatePod = cancel
	t.Cleanup(cancel)
	begun := make(chan struct{})
	go func() {
		c.result <- Around(ctx, Config{
			RestConfig: controlplane.ForTest(t).AdminConfig(), Installation: v1alpha1.Installation{Namespace: c.namespace, LabelledOnly: true}, Logger: slog.New(slog.DiscardHandler),
		}, func(ctx context.Context) error {
			close(begun)
			<-ctx.Done()
			close(c.stopped)
			return nil
		})
	}()
	<-begun
	return c
}

func newConfigMap(namespace, name string) *corev1.ConfigMap {
	return &corev1.ConfigMap{Namespace: namespace, Name: name}
}

func (c *fakeControllers) isPodInService() bool {
	c.mustGet(c.outOfServicePod)
	return c.outOfServicePod.Labels[v1alpha1.AcceptingLabel] == "true"
}

func (c *fakeControllers) eventually(what string, done func() bool) {
	c.t.Helper()
	err := wait.PollUntilContextTimeout(c.t.Context(), 20*time.Millisecond, time.Minute, true, func(context.Context) (bool, error) { return done(), nil })
	if err != nil {
		c.t.Fatalf("waited for %s: %v", what, err)
	}
}

func TestUninstallPutsPodsBackInService(t *testing.T) {
	c := startFakeControllers(t, "asked")
	// Like Helm, delete the ConfigMap again at once.
	request := newConfigMap(c.namespace, Request)
	c.mustCreate(request)
	if err := c.Delete(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	<-c.stopped
	c.eventually("the pod to be in service", c.isPodInService)
	c.terminatePod()
	if err := <-c.result; err != nil {
		t.Error(err)
	}
}

// `helm template | kubectl apply` creates the Request together with everything else.
func TestOldUninstallRequestIsIgnored(t *testing.T) {
	c := startFakeControllers(t, "applied", Request, installationConfigMap)
	c.terminatePod()
	if err := <-c.result; err != nil {
		t.Error(err)
	}
	if c.isPodInService() {
		t.Error("the pod is back in service, although Rollcall is not being uninstalled")
	}
}

// Argo CD creates no Request, but it deletes the controllers before their permissions.
func TestDeletedInstallationPutsPodsBackInService(t *testing.T) {
	c := startFakeControllers(t, "deleted", installationConfigMap)
	if err := c.Delete(t.Context(), newConfigMap(c.namespace, installationConfigMap)); err != nil {
		t.Fatal(err)
	}
	c.terminatePod()
	if err := <-c.result; err != nil {
		t.Error(err)
	}
	if !c.isPodInService() {
		t.Error("the pod is still out of service")
	}
}
