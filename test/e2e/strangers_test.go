package e2e

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	rollcallpods "github.com/rollcall-dev/rollcall/internal/pods"
)

// strangerScript asks the controller at the address $1 and the agent at $2, and prints the last HTTP status of each request. It runs as soon
// as its pod starts, so the pod's status may still lack its address.
const strangerScript = `get() { timeout 10 wget -S -O /dev/null "$@" 2>&1 | awk '$1 ~ /^HTTP/ { status = $2 } END { printf "%s ", status }'; }
get "http://$1/recording"
get --header 'X-Forwarded-Uri: /recording' "http://$1/recording?repeats=99"
get "http://$1/overview"
get "http://$1/metrics"
get "http://$1/healthz"
get --header "Authorization: Bearer $(cat /var/run/secrets/kubernetes.io/serviceaccount/token)" "http://$1/metrics"
get "http://$1/requests"
get "http://$2/metrics"
get "http://$2/healthz"`

// testStrangersReadNothing checks that a pod of the namespace default gets only health checks from a controller and
// an agent, while the plugin gets the recording from each controller.
func (env *testEnv) testStrangersReadNothing(t *testing.T) {
	ctx, pods := t.Context(), env.kube.CoreV1().Pods(metav1.NamespaceDefault)
	controllers, err := env.componentPods(ctx, "controller")
	if err != nil || len(controllers) == 0 {
		t.Fatalf("found %d controllers: %v", len(controllers), err)
	}
	for i := range controllers {
		out, err := env.runCommand(ctx, "", filepath.Join(env.repoRoot, "bin", "kubectl-presence"), "record", "--replica", controllers[i].Name)
		if err != nil || !strings.Contains(out, `"inputs":`) {
			t.Errorf("the plugin gets no recording from %s: %v", controllers[i].Name, err)
		}
	}
	agents, err := env.componentPods(ctx, "agent")
	if err != nil || len(agents) == 0 {
		t.Fatalf("found %d agents: %v", len(agents), err)
	}
	agent, _ := rollcallpods.AddressOf(&agents[0], intstr.FromString("http"))
	stranger, err := pods.Create(ctx, &corev1.Pod{
		GenerateName: "stranger-",
		Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{
			Name: "wget", Image: "busybox:stable", Command: []string{"sh", "-c", strangerScript, "sh", net.JoinHostPort(controllers[0].Status.PodIP, "8080"), agent},
		}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cleanupCtx, cancel := cleanupContext(t)
		defer cancel()
		if err := pods.Delete(cleanupCtx, stranger.Name, metav1.DeleteOptions{}); err != nil {
			t.Error(err)
		}
	})
	if err := poll(ctx, "the stranger's pod to end", 2*time.Minute, func() (bool, error) {
		pod, err := pods.Get(ctx, stranger.Name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		return pod.Status.Phase == corev1.PodSucceeded, fmt.Errorf("it is %s", describePhase(pod))
	}); err != nil {
		t.Fatal(err)
	}
	const want = "403 403 403 401 200 403 403 401 200"
	if got, err := pods.GetLogs(stranger.Name, &corev1.PodLogOptions{}).DoRaw(ctx); err != nil || strings.TrimSpace(string(got)) != want {
		t.Errorf("the stranger gets the statuses %q, want %q: %v", got, want, err)
	}
}

// testOwnerRunsTop checks what a user gets who has only the role edit in one namespace.
func (env *testEnv) testOwnerRunsTop(t *testing.T) {
	const manifest = `{"apiVersion": "v1", "kind": "List", "items": [
		{"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": "owner", "namespace": "default"},
		 "roleRef": {"kind": "ClusterRole", "name": "edit"}, "subjects": [{"kind": "User", "name": "owner"}]},
		{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "owned", "namespace": "default", "labels": {"app": "owned"}},
		 "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "web", "image": "busybox:stable", "command": ["httpd", "-f"]}]}},
		{"apiVersion": "rollcall.dev/v1alpha1", "kind": "Presence", "metadata": {"name": "owned", "namespace": "default"},
		 "spec": {"servers": {"selector": {"matchLabels": {"app": "owned"}}, "port": 80, "probe": {"kernel": {}}}}}]}`
	if err := env.applyManifest(t.Context(), manifest); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if _, err := env.runCommand(ctx, "", env.kubectl, "delete", "-n", "default", "rolebinding/owner", "pod/owned", "presence/owned"); err != nil {
			t.Error(err)
		}
	})
	// This installation has no severers. The message below comes from the controller, so it proves that the controller
	// has admitted the owner.
	const controllersAnswer = "the node has no severer to count requests"
	if err := poll(t.Context(), "the controller's answer to the owner", time.Minute, func() (bool, error) {
		out, err := env.runCommand(t.Context(), "", filepath.Join(env.repoRoot, "bin", "kubectl-presence"), "top", "-n", "default", "--as", "owner", "-o", "json")
		return err == nil && strings.Contains(out, controllersAnswer), fmt.Errorf("top prints %s: %w", out, err)
	}); err != nil {
		t.Error(err)
	}
}
