package uninstall

import (
	"context"
	"log/slog"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// controllers runs Around with fake controllers, which do nothing until they are stopped.
type controllers struct {
	world
	home       string
	ended      chan struct{}      // closed when the fake controllers have stopped
	result     chan error         // the result of Around
	terminated context.CancelFunc // terminates the controllers' pod
	out        *corev1.Pod        // a pod that is out of service
}

func start(t *testing.T, home string, before ...string) *controllers {
	t.Helper()
	c := &controllers{world: newCluster(t), home: controlplane.ForTest(t).Namespace(t, home), ended: make(chan struct{}), result: make(chan error, 1)}
	for _, name := range before {
		c.make(configMap(c.home, name))
	}
	c.presence(c.home, c.home)
	c.out = c.pod(c.home, "chat-0", "chat")
	ctx, cancel := context.WithCancel(t.Context())
	c.terminated = cancel
	t.Cleanup(cancel)
	begun := make(chan struct{})
	go func() {
		c.result <- Around(ctx, Config{
			RestConfig: controlplane.ForTest(t).AdminConfig(), Installation: v1alpha1.Installation{Namespace: c.home, LabelledOnly: true}, Logger: slog.New(slog.DiscardHandler),
		}, func(ctx context.Context) error {
			close(begun)
			<-ctx.Done()
			close(c.ended)
			return nil
		})
	}()
	<-begun
	return c
}

func configMap(namespace, name string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
}

func (c *controllers) inService() bool {
	c.read(c.out)
	return c.out.Labels[v1alpha1.AcceptingLabel] == "true"
}

func (c *controllers) eventually(what string, done func() bool) {
	c.t.Helper()
	err := wait.PollUntilContextTimeout(c.t.Context(), 20*time.Millisecond, time.Minute, true, func(context.Context) (bool, error) { return done(), nil })
	if err != nil {
		c.t.Fatalf("waited for %s: %v", what, err)
	}
}

func TestUninstallPutsPodsBackInService(t *testing.T) {
	c := start(t, "asked")
	// Like Helm, delete it again at once.
	request := configMap(c.home, Request)
	c.make(request)
	if err := c.Delete(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	<-c.ended
	c.eventually("the pod to be in service", c.inService)
	c.terminated()
	if err := <-c.result; err != nil {
		t.Error(err)
	}
}

// `helm template | kubectl apply` creates the Request together with everything else.
func TestOldUninstallRequestIsIgnored(t *testing.T) {
	c := start(t, "applied", Request, installationConfigMap)
	c.terminated()
	if err := <-c.result; err != nil {
		t.Error(err)
	}
	if c.inService() {
		t.Error("the pod is back in service, although Rollcall is not being uninstalled")
	}
}

// Argo CD creates no Request, but it deletes the controllers before their permissions.
func TestDeletedInstallationPutsPodsBackInService(t *testing.T) {
	c := start(t, "deleted", installationConfigMap)
	if err := c.Delete(t.Context(), configMap(c.home, installationConfigMap)); err != nil {
		t.Fatal(err)
	}
	c.terminated()
	if err := <-c.result; err != nil {
		t.Error(err)
	}
	if !c.inService() {
		t.Error("the pod is still out of service")
	}
}
