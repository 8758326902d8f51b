package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/e2e/fault"
	"github.com/rollcall-dev/rollcall/test/process"
)

const (
	releaseName       = "rollcall"
	rollcallNamespace = "rollcall-system"
)

// testEnv is the cluster, with everything that the tests need to watch it and to make faults.
type testEnv struct {
	repoRoot      string
	restConfig    *rest.Config
	kube          kubernetes.Interface
	api           client.WithWatch
	helm, kubectl string
	spawner       *process.Spawner

	// faults is nil if the tests can't break nodes in this cluster. Then noFaultsReason says why.
	faults         fault.Injector
	noFaultsReason error

	timeline         *timeline
	heartbeatClients *heartbeatClients
	sessions         *sessionWatcher
	lookups          *lookupBackEnd // nil if the tests look up no clients
	report           *faultReport
}

func newTestEnv(ctx context.Context) (*testEnv, error) {
	env := &testEnv{spawner: process.NewSpawner(), report: &faultReport{}}
	var err error
	if env.repoRoot, err = assets.RepoRoot(); err != nil {
		return nil, err
	}
	kubeconfig := os.Getenv("KUBECONFIG")
	if env.restConfig, err = clientcmd.BuildConfigFromFlags("", kubeconfig); err != nil {
		return nil, err
	}
	env.restConfig.QPS = -1
	env.restConfig.Timeout = 10 * time.Second
	if env.kube, err = kubernetes.NewForConfig(env.restConfig); err != nil {
		return nil, err
	}
	scheme := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	unlimited := rest.CopyConfig(env.restConfig)
	unlimited.Timeout = 0 // A timeout would end watches.
	if env.api, err = client.NewWithWatch(unlimited, client.Options{Scheme: scheme}); err != nil {
		return nil, err
	}
	for _, p := range []struct {
		path *string
		name string
	}{{&env.helm, "helm"}, {&env.kubectl, "kubectl"}} {
		if *p.path, err = findTool(env.repoRoot, p.name); err != nil {
			return nil, err
		}
	}
	// Assign only a Lab that isn't nil. An interface that holds a nil *Lab isn't equal to nil.
	if lab, err := fault.FindLab(ctx, env.repoRoot, kubeconfig); err != nil {
		env.noFaultsReason = err
	} else {
		env.faults = lab
	}
	return env, nil
}

// findTool finds a program on the PATH or in bin/tools, where the Makefile installs it.
func findTool(root, name string) (string, error) {
	if path, err := exec.LookPath(name); err == nil {
		return path, nil
	}
	if path, err := exec.LookPath(filepath.Join(root, "bin", "tools", name)); err == nil {
		return path, nil
	}
	return "", fmt.Errorf("%s is not installed. Put it on the PATH", name)
}

// requireFaultInjector ends the test if it can't break nodes in this cluster. It skips the test only on request, so
// that no run passes by accident.
func (env *testEnv) requireFaultInjector(t *testing.T) {
	t.Helper()
	if os.Getenv(fault.LabEnvVar) == "none" {
		t.Skipf("SKIPPED, because %s is none", fault.LabEnvVar)
	}
	if env.faults == nil {
		t.Fatalf("this test can't break nodes here: %v (see test/e2e/doc.go)", env.noFaultsReason)
	}
}

// runCommand runs a program, and returns its standard output and standard error.
func (env *testEnv) runCommand(ctx context.Context, stdin, path string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Stdin = strings.NewReader(stdin)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%s %s: %w: %s", filepath.Base(path), strings.Join(args, " "), err, strings.TrimSpace(out.String()))
	}
	return out.String(), nil
}

func (env *testEnv) applyManifest(ctx context.Context, manifest string) error {
	_, err := env.runCommand(ctx, manifest, env.kubectl, "apply", "--server-side", "-f", "-")
	return err
}

// componentPods lists the pods of a component, such as "server".
func (env *testEnv) componentPods(ctx context.Context, component string) ([]corev1.Pod, error) {
	pods, err := env.kube.CoreV1().Pods(rollcallNamespace).List(ctx, metav1.ListOptions{
		LabelSelector: "app.kubernetes.io/instance=" + releaseName + ",app.kubernetes.io/component=" + component,
	})
	if err != nil {
		return nil, fmt.Errorf("list %s pods: %w", component, err)
	}
	return pods.Items, nil
}

func (env *testEnv) getRollcallPod(t *testing.T, name string) *corev1.Pod {
	t.Helper()
	pod, err := env.kube.CoreV1().Pods(rollcallNamespace).Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return pod
}

// mustContainerID returns the ID of a pod's only container in the container runtime.
func mustContainerID(t *testing.T, pod *corev1.Pod) string {
	t.Helper()
	id, err := containerID(pod)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func containerID(pod *corev1.Pod) (string, error) {
	if len(pod.Status.ContainerStatuses) != 1 {
		return "", fmt.Errorf("the status of pod %s has %d containers, want 1", pod.Name, len(pod.Status.ContainerStatuses))
	}
	_, id, ok := strings.Cut(pod.Status.ContainerStatuses[0].ContainerID, "://")
	if !ok {
		return "", fmt.Errorf("the container of pod %s has the invalid ID %q", pod.Name, pod.Status.ContainerStatuses[0].ContainerID)
	}
	return id, nil
}

// signalPod sends a signal to a pod's process.
func (env *testEnv) signalPod(t *testing.T, pod *corev1.Pod, signal string) {
	t.Helper()
	ctx, cancel := cleanupContext(t)
	defer cancel()
	if err := fault.Signal(ctx, env.faults, pod.Spec.NodeName, mustContainerID(t, pod), signal); err != nil {
		t.Fatal(err)
	}
}

// leaderPod returns the leading pod of a component, "controller" or "etcd", according to the pods' metrics.
func (env *testEnv) leaderPod(ctx context.Context, component string) (*corev1.Pod, error) {
	pods, err := env.componentPods(ctx, component)
	if err != nil {
		return nil, err
	}
	port, metric := 8080, "rollcall_controller_leading"
	if component == "etcd" {
		port, metric = 2381, "etcd_server_is_leader"
	}
	problems := []error{fmt.Errorf("none of the %d pods of %s is the leader", len(pods), component)}
	for i := range pods {
		switch value, err := env.scrapeMetricAt(ctx, pods[i].Name, port, metric); {
		case err != nil:
			problems = append(problems, fmt.Errorf("%w (%s)", err, describePhase(&pods[i])))
		case value == 1:
			return &pods[i], nil
		}
	}
	return nil, errors.Join(problems...)
}

// describePhase returns a pod's phase, and why its containers wait.
func describePhase(pod *corev1.Pod) string {
	text := string(pod.Status.Phase)
	for _, c := range pod.Status.ContainerStatuses {
		if waiting := c.State.Waiting; waiting != nil {
			text += ", " + waiting.Reason
		}
	}
	return text
}

// describeLeadersOn describes which leaders run on a node. It returns an empty string if there are none.
func (env *testEnv) describeLeadersOn(ctx context.Context, node string) string {
	var leaders []string
	for _, l := range []struct{ part, label string }{{"controller", "the controllers'"}, {"etcd", "etcd's"}} {
		if leader, err := env.leaderPod(ctx, l.part); err == nil && leader.Spec.NodeName == node {
			leaders = append(leaders, l.label)
		}
	}
	return strings.Join(leaders, " and ")
}

// scrapeMetric returns the sum of all values of a metric in one of Rollcall's pods.
func (env *testEnv) scrapeMetric(ctx context.Context, pod, name string) (float64, error) {
	return env.scrapeMetricAt(ctx, pod, 8080, name)
}

func (env *testEnv) scrapeMetricAt(ctx context.Context, pod string, port int, name string) (float64, error) {
	raw, err := env.kube.CoreV1().RESTClient().Get().Namespace(rollcallNamespace).Resource("pods").Name(fmt.Sprintf("%s:%d", pod, port)).
		SubResource("proxy").Suffix("metrics").DoRaw(ctx)
	if err != nil {
		return 0, fmt.Errorf("metrics of %s: %w", pod, err)
	}
	sum, found := 0.0, false
	for line := range strings.Lines(string(raw)) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok || rest == "" || rest[0] != '{' && rest[0] != ' ' {
			continue
		}
		fields := strings.Fields(rest)
		var value float64
		if _, err := fmt.Sscan(fields[len(fields)-1], &value); err != nil {
			return 0, fmt.Errorf("metric %s of %s: %w", name, pod, err)
		}
		sum, found = sum+value, true
	}
	if !found {
		return 0, fmt.Errorf("%s has no metric %s", pod, name)
	}
	return sum, nil
}

// clientNode returns the name of the clients' node. The tests make no faults there.
func (env *testEnv) clientNode(t *testing.T) string {
	t.Helper()
	return env.schedulableNodes(t)[0].Name
}

// schedulableNodes returns the nodes that accept ordinary pods.
func (env *testEnv) schedulableNodes(t *testing.T) []corev1.Node {
	t.Helper()
	list, err := env.kube.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var nodes []corev1.Node
	for _, n := range list.Items {
		scheduled := !n.Spec.Unschedulable
		for _, taint := range n.Spec.Taints {
			scheduled = scheduled && taint.Effect == corev1.TaintEffectPreferNoSchedule
		}
		if scheduled {
			nodes = append(nodes, n)
		}
	}
	if len(nodes) < 3 {
		t.Fatalf("the cluster has %d nodes that accept ordinary pods, but the tests need 3", len(nodes))
	}
	return nodes
}

// victimServer returns a server that isn't on the clients' node.
func (env *testEnv) victimServer(t *testing.T) *corev1.Pod {
	t.Helper()
	servers, err := env.componentPods(t.Context(), "server")
	if err != nil {
		t.Fatal(err)
	}
	home := env.clientNode(t)
	for i := range servers {
		if servers[i].Spec.NodeName != home {
			return &servers[i]
		}
	}
	t.Fatalf("every server is on %s", home)
	return nil
}
