package controlplane

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// startControlPlane starts a control plane for one test.
func startControlPlane(t *testing.T) *ControlPlane {
	t.Helper()
	if testing.Short() {
		t.Skip("starts a kube-apiserver")
	}
	cp, err := Start(t.Context(), Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cp.Stop(); err != nil {
			t.Error(err)
		}
		if _, err := os.Stat(cp.Dir()); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("Stop left the directory: %v", err)
		}
	})
	return cp
}

func TestControlPlaneSupportsPodsTokensAndCRDs(t *testing.T) {
	cp := startControlPlane(t)
	ctx := t.Context()
	client, err := kubernetes.NewForConfig(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	namespace := cp.CreateNamespace(t, "does")

	pod := &corev1.Pod{
		Name: "server-0",
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "server", Image: "none"}}},
	}
	if _, err := client.CoreV1().Pods(namespace).Create(ctx, pod, metav1.CreateOptions{}); err != nil {
		t.Errorf("creating a pod without a service account: %v", err)
	}

	account := &corev1.ServiceAccount{Name: "phone"}
	if _, err := client.CoreV1().ServiceAccounts(namespace).Create(ctx, account, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{Audiences: []string{"rollcall"}}}
	request, err = client.CoreV1().ServiceAccounts(namespace).CreateToken(ctx, "phone", request, metav1.CreateOptions{})
	if err != nil || request.Status.Token == "" {
		t.Errorf("requesting a token for a service account: %v", err)
	}

	unprivilegedConfig, err := cp.RESTConfig("nobody")
	if err != nil {
		t.Fatal(err)
	}
	unprivileged, err := kubernetes.NewForConfig(unprivilegedConfig)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := unprivileged.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{}); !apierrors.IsForbidden(err) {
		t.Errorf("a user without permissions listed pods: got %v, want Forbidden", err)
	}

	if err := cp.InstallCRDs("testdata"); err != nil {
		t.Fatal(err)
	}
	kubectl := exec.CommandContext(ctx, cp.KubectlPath(), "--kubeconfig", cp.AdminKubeconfig(), "get", "widgets", "-A")
	if out, err := kubectl.CombinedOutput(); err != nil || !strings.Contains(string(out), "No resources found") {
		t.Errorf("kubectl get, for a kind that was just installed: %v: %s", err, out)
	}
	if err := cp.InstallCRDs(t.TempDir()); err == nil || !strings.Contains(err.Error(), "no CustomResourceDefinition") {
		t.Errorf("a directory without CRDs: got %v", err)
	}
}

func TestAPIServerCanBePausedAndRestarted(t *testing.T) {
	cp := startControlPlane(t)
	ctx := t.Context()
	config := cp.AdminConfig()
	config.Timeout = time.Minute
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	config.Timeout = time.Second
	shortTimeoutClient, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	namespace := cp.CreateNamespace(t, "survives")
	getNamespaceWith := func(client kubernetes.Interface) error {
		_, err := client.CoreV1().Namespaces().Get(ctx, namespace, metav1.GetOptions{})
		return err
	}
	getNamespace := func() error { return getNamespaceWith(client) }

	if err := cp.APIServer.Pause(); err != nil {
		t.Fatal(err)
	}
	err = getNamespaceWith(shortTimeoutClient)
	if timeout := net.Error(nil); !errors.As(err, &timeout) || !timeout.Timeout() {
		t.Errorf("calling a paused API server: got %v, want a timeout", err)
	}
	if err := cp.APIServer.Resume(); err != nil {
		t.Fatal(err)
	}
	if err := getNamespace(); err != nil {
		t.Errorf("calling a resumed API server: %v", err)
	}

	before := cp.APIServer.PID()
	cp.APIServer.Kill()
	if err := getNamespace(); err == nil || !strings.Contains(err.Error(), "connection refused") {
		t.Errorf("calling a killed API server: got %v, want connection refused", err)
	}
	if err := cp.APIServer.Restart(ctx); err != nil {
		t.Fatal(err)
	}
	if err := getNamespace(); err != nil {
		t.Errorf("reading old data from a restarted API server: %v", err)
	}
	if cp.APIServer.PID() == before {
		t.Error("the restarted API server is the old process")
	}
}

func TestEtcdStartsWithoutAPIServer(t *testing.T) {
	if testing.Short() {
		t.Skip("starts an etcd")
	}
	etcd, err := StartEtcd(t.Context(), EtcdConfig{})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := etcd.Stop(); err != nil {
			t.Error(err)
		}
	}()
	if err := etcd.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	var port int
	if _, err := fmt.Sscanf(etcd.Endpoint(), "http://127.0.0.1:%d", &port); err != nil {
		t.Fatal(err)
	}
	if _, err := StartEtcd(t.Context(), EtcdConfig{Port: port}); !errors.Is(err, errPortTaken) {
		t.Errorf("starting etcd on a port that is in use: got %v", err)
	}
}

func TestConfigIsChecked(t *testing.T) {
	for _, c := range []struct {
		name   string
		config Config
		want   string
	}{
		{"a port out of range", Config{EtcdPort: 70000}, "EtcdPort is 70000"},
		{"a negative time", Config{StartTimeout: -1}, "StartTimeout"},
		{"a directory without programs", Config{AssetsDir: t.TempDir()}, "has no etcd"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if _, err := Start(context.Background(), c.config); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want it to name %q", err, c.want)
			}
		})
	}
}
