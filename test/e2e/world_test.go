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
	"sync"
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
	release   = "rollcall"
	namespace = "rollcall-system"
)

// world is the cluster, with everything that the tests need to watch it and to make faults.
type world struct {
	root          string
	config        *rest.Config
	kube          kubernetes.Interface
	api           client.WithWatch
	helm, kubectl string
	spawner       *process.Spawner
	// small is true if the chart's profile is small. Then the heartbeat server, the controller and etcd
	// share each of three pods.
	small bool

	// faults is nil if the tests can't break nodes in this cluster. Then noFaults says why.
	faults   fault.Injector
	noFaults error

	// turn is locked while a test makes a fault, or creates or deletes pods. The tests of several
	// services run in parallel, and this keeps them from changing each other's measurements.
	turn sync.Mutex

	line    *timeline
	people  *people
	witness *witness
	report  *report
}

func newWorld(ctx context.Context) (*world, error) {
	w := &world{spawner: process.NewSpawner(), report: &report{}}
	var err error
	if w.root, err = assets.RepoRoot(); err != nil {
		return nil, err
	}
	kubeconfig := os.Getenv("KUBECONFIG")
	if w.config, err = clientcmd.BuildConfigFromFlags("", kubeconfig); err != nil {
		return nil, err
	}
	w.config.QPS = -1
	w.config.Timeout = 10 * time.Second
	if w.kube, err = kubernetes.NewForConfig(w.config); err != nil {
		return nil, err
	}
	scheme := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	unlimited := rest.CopyConfig(w.config)
	unlimited.Timeout = 0 // A timeout would end watches.
	if w.api, err = client.NewWithWatch(unlimited, client.Options{Scheme: scheme}); err != nil {
		return nil, err
	}
	for _, p := range []struct {
		path *string
		name string
	}{{&w.helm, "helm"}, {&w.kubectl, "kubectl"}} {
		if *p.path, err = program(w.root, p.name); err != nil {
			return nil, err
		}
	}
	// Assign only a Lab that isn't nil. Otherwise w.faults == nil would be false.
	if lab, err := fault.FindLab(ctx, w.root, kubeconfig); err != nil {
		w.noFaults = err
	} else {
		w.faults = lab
	}
	return w, nil
}

// program finds a program on the PATH or in bin/tools, where the Makefile installs it.
func program(root, name string) (string, error) {
	if path, err := exec.LookPath(name); err == nil {
		return path, nil
	}
	if path, err := exec.LookPath(filepath.Join(root, "bin", "tools", name)); err == nil {
		return path, nil
	}
	return "", fmt.Errorf("%s is not installed. Put it on the PATH", name)
}

// needFaults skips the test if it can't break nodes in this cluster.
func (w *world) needFaults(t *testing.T) {
	t.Helper()
	if w.faults == nil {
		t.Skipf("SKIPPED, because this test can't break nodes here: %v (see test/e2e/doc.go)", w.noFaults)
	}
}

// run runs a program, and returns its standard output and standard error.
func (w *world) run(ctx context.Context, stdin, path string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Stdin = strings.NewReader(stdin)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%s %s: %w: %s", filepath.Base(path), strings.Join(args, " "), err, strings.TrimSpace(out.String()))
	}
	return out.String(), nil
}

func (w *world) apply(ctx context.Context, manifest string) error {
	_, err := w.run(ctx, manifest, w.kubectl, "apply", "--server-side", "-f", "-")
	return err
}

// part lists the pods of a component, such as "server".
func (w *world) part(ctx context.Context, component string) ([]corev1.Pod, error) {
	if w.small && (component == "controller" || component == "etcd") {
		component = "server"
	}
	pods, err := w.kube.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{
		LabelSelector: "app.kubernetes.io/instance=" + release + ",app.kubernetes.io/component=" + component,
	})
	if err != nil {
		return nil, fmt.Errorf("list %s pods: %w", component, err)
	}
	return pods.Items, nil
}

func (w *world) pod(t *testing.T, name string) *corev1.Pod {
	t.Helper()
	pod, err := w.kube.CoreV1().Pods(namespace).Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return pod
}

// container returns the ID of a pod's only container in the container runtime.
func container(t *testing.T, pod *corev1.Pod) string {
	t.Helper()
	id, err := containerOf(pod)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func containerOf(pod *corev1.Pod) (string, error) {
	if len(pod.Status.ContainerStatuses) != 1 {
		return "", fmt.Errorf("the status of pod %s has %d containers, want 1", pod.Name, len(pod.Status.ContainerStatuses))
	}
	_, id, ok := strings.Cut(pod.Status.ContainerStatuses[0].ContainerID, "://")
	if !ok {
		return "", fmt.Errorf("the container of pod %s has the invalid ID %q", pod.Name, pod.Status.ContainerStatuses[0].ContainerID)
	}
	return id, nil
}

// turns locks w.turn, and returns a function that unlocks it. The end of the test unlocks it, too.
func (w *world) turns(t *testing.T) (over func()) {
	w.turn.Lock()
	over = sync.OnceFunc(w.turn.Unlock)
	t.Cleanup(over)
	return over
}

// signal sends a signal to a pod's process.
func (w *world) signal(t *testing.T, pod *corev1.Pod, signal string) {
	t.Helper()
	ctx, cancel := lasting(t)
	defer cancel()
	if err := fault.Signal(ctx, w.faults, pod.Spec.NodeName, container(t, pod), signal); err != nil {
		t.Fatal(err)
	}
}

// leader returns the leading pod of a part, "controller" or "etcd". It finds it by its metrics.
func (w *world) leader(ctx context.Context, part string) (*corev1.Pod, error) {
	pods, err := w.part(ctx, part)
	if err != nil {
		return nil, err
	}
	port, metric := 8080, "rollcall_controller_leading"
	if w.small {
		port = 8090
	}
	if part == "etcd" {
		port, metric = 2381, "etcd_server_is_leader"
	}
	for i := range pods {
		if v, err := w.metricAt(ctx, pods[i].Name, port, metric); err == nil && v == 1 {
			return &pods[i], nil
		}
	}
	return nil, fmt.Errorf("no pod of %s is the leader", part)
}

// ledFrom describes which leaders run on a node. It returns an empty string if there are none.
func (w *world) ledFrom(ctx context.Context, node string) string {
	var led []string
	for _, l := range []struct{ part, says string }{{"controller", "the controllers'"}, {"etcd", "etcd's"}} {
		if leader, err := w.leader(ctx, l.part); err == nil && leader.Spec.NodeName == node {
			led = append(led, l.says)
		}
	}
	return strings.Join(led, " and ")
}

// metric returns the sum of all values of a metric in one of Rollcall's pods.
func (w *world) metric(ctx context.Context, pod, name string) (float64, error) {
	return w.metricAt(ctx, pod, 8080, name)
}

func (w *world) metricAt(ctx context.Context, pod string, port int, name string) (float64, error) {
	raw, err := w.kube.CoreV1().RESTClient().Get().Namespace(namespace).Resource("pods").Name(fmt.Sprintf("%s:%d", pod, port)).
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
		var v float64
		if _, err := fmt.Sscan(fields[len(fields)-1], &v); err != nil {
			return 0, fmt.Errorf("metric %s of %s: %w", name, pod, err)
		}
		sum, found = sum+v, true
	}
	if !found {
		return 0, fmt.Errorf("%s has no metric %s", pod, name)
	}
	return sum, nil
}

// home returns the name of the clients' node. The tests make no faults there.
func (w *world) home(t *testing.T) string {
	t.Helper()
	return w.nodes(t)[0].Name
}

// nodes returns the nodes that accept ordinary pods.
func (w *world) nodes(t *testing.T) []corev1.Node {
	t.Helper()
	list, err := w.kube.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{})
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

// victim returns a server that isn't on the clients' node.
func (w *world) victim(t *testing.T) *corev1.Pod {
	t.Helper()
	servers, err := w.part(t.Context(), "server")
	if err != nil {
		t.Fatal(err)
	}
	home := w.home(t)
	for i := range servers {
		if servers[i].Spec.NodeName != home {
			return &servers[i]
		}
	}
	t.Fatalf("every server is on %s", home)
	return nil
}
