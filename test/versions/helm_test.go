package versions

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/apimachinery/pkg/util/wait"
)

const (
	// oldestHelm is the oldest supported version. The docs need its flag --reset-then-reuse-values.
	oldestHelm = "3.14.4"
	// recentHelm3 has another library for schemas, and deletes hooks in another order.
	recentHelm3 = "3.19.0"
)

func TestDocsNameTheOldestHelm(t *testing.T) {
	requirement := regexp.MustCompile(`Helm (\d+\.\d+) or newer`)
	for _, page := range []string{"docs/install.md", "charts/rollcall/README.md"} {
		text, err := os.ReadFile(filepath.Join(repoRoot, page))
		requireNoError(t, err)
		match := requirement.FindStringSubmatch(string(text))
		if match == nil || match[1] != minorVersion(oldestHelm) {
			t.Errorf(`%s must ask for "Helm %s or newer", got %q`, page, minorVersion(oldestHelm), match)
		}
	}
}

func TestDocumentedCommandsWorkWithEachHelm(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a kube-apiserver")
	}
	t.Run("pinned", func(t *testing.T) { runHelmCommands(t, startCluster(t, "")) })
	if !*withOlder {
		return
	}
	for _, release := range []string{oldestHelm, recentHelm3} {
		t.Run(release, func(t *testing.T) {
			c := startCluster(t, "")
			c.helmProgram = c.helmProgram.WithBinary(installHelm(t, release))
			if got := c.helm(t, "version", "--short"); minorVersion(got) != minorVersion(release) {
				t.Fatalf("Helm has the version %s", got)
			}
			runHelmCommands(t, c)
		})
	}
}

// runHelmCommands installs, tests, upgrades and uninstalls a release.
func runHelmCommands(t *testing.T, c *cluster) {
	chart := c.helmProgram.ChartDir()
	c.createDefaultStorageClass(t)
	c.helm(t, "template", "rollcall", chart, "--kube-version", "1.30.0")
	if _, err := c.tryHelm(t, "install", "rollcall", chart, "--set", "logLevel=loud"); err == nil || !strings.Contains(err.Error(), "logLevel") {
		t.Fatalf("got %v, want the schema to refuse logLevel", err)
	}
	c.helm(t, "install", "rollcall", chart, "--create-namespace", "--set", "observeOnly=true")
	waitForAdmissionPolicies(t, c)

	_, err := c.testRelease(t, "rollcall-check")
	if err == nil || !strings.Contains(err.Error(), "rollcall-check") || strings.Contains(err.Error(), "unable to get") {
		t.Errorf("got %v, want helm test to read the logs and to report the failed pod", err)
	}
	c.helm(t, "upgrade", "rollcall", chart, "--reset-then-reuse-values", "--set", "profile=full,observeOnly=false")
	out, err := c.testRelease(t, "")
	requireNoError(t, err)
	for _, pod := range []string{"rollcall-test", "rollcall-check"} {
		if !strings.Contains(out, "POD LOGS: "+pod) {
			t.Errorf("helm test doesn't print the log of %s:\n%s", pod, out)
		}
	}

	c.helm(t, "uninstall", "rollcall")
	roles, err := c.clientset.RbacV1().Roles(releaseNamespace).List(t.Context(), metav1.ListOptions{})
	requireNoError(t, err)
	for _, role := range roles.Items {
		t.Errorf("Role %s still exists after helm uninstall", role.Name)
	}
}

// testRelease runs `helm test --logs`. Meanwhile, it does the work of the kubelet and the controller manager.
func (c *cluster) testRelease(t *testing.T, failingPod string) (string, error) {
	var background sync.WaitGroup
	defer background.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	background.Go(func() {
		wait.UntilWithContext(ctx, func(ctx context.Context) {
			c.finishPods(ctx, failingPod)
			c.finalizeNamespaces(ctx)
		}, 100*time.Millisecond)
	})
	return c.tryHelm(t, "test", "rollcall", "--logs", "--timeout", "1m")
}

// finishPods lets each new pod succeed, except failingPod. After an error, the next call tries again.
func (c *cluster) finishPods(ctx context.Context, failingPod string) {
	pods := c.clientset.CoreV1().Pods(releaseNamespace)
	pending, err := pods.List(ctx, metav1.ListOptions{FieldSelector: "status.phase=Pending"})
	if err != nil {
		return
	}
	for _, pod := range pending.Items {
		pod.Status.Phase = corev1.PodSucceeded
		if pod.Name == failingPod {
			pod.Status.Phase = corev1.PodFailed
		}
		_, _ = pods.UpdateStatus(ctx, &pod, metav1.UpdateOptions{})
	}
}

// finalizeNamespaces completes the deletion of namespaces. After an error, the next call tries again.
func (c *cluster) finalizeNamespaces(ctx context.Context) {
	namespaces := c.clientset.CoreV1().Namespaces()
	deleted, err := namespaces.List(ctx, metav1.ListOptions{FieldSelector: "status.phase=Terminating"})
	if err != nil {
		return
	}
	for _, namespace := range deleted.Items {
		namespace.Spec.Finalizers = nil
		_, _ = namespaces.Finalize(ctx, &namespace, metav1.UpdateOptions{})
	}
}

// installHelm installs a release of Helm 3 into bin/tools once, and returns its path. It takes the program
// from conda-forge if micromamba is installed. Otherwise it builds the program, which takes minutes.
func installHelm(t *testing.T, release string) string {
	t.Helper()
	prefix, err := filepath.Abs(filepath.Join(repoRoot, "bin", "tools", "helm-"+release))
	requireNoError(t, err)
	path := filepath.Join(prefix, "bin", "helm")
	if _, err := os.Stat(path); err == nil {
		return path
	}
	requireNoError(t, os.RemoveAll(prefix)) // of an interrupted run
	cmd := exec.CommandContext(t.Context(), "micromamba", "create", "--yes", "--no-deps", "--prefix", prefix,
		"--override-channels", "--channel", "conda-forge", "kubernetes-helm="+release)
	if cmd.Err != nil {
		cmd = exec.CommandContext(t.Context(), "go", "install", "helm.sh/helm/v3/cmd/helm@v"+release)
		cmd.Env = append(os.Environ(), "GOBIN="+filepath.Dir(path))
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("Can't install Helm %s. Copy it to %s. %s: %v\n%s", release, path, cmd, err, out)
	}
	return path
}

// minorVersion returns 3.14 for v3.14.4.
func minorVersion(release string) string {
	v := version.MustParseGeneric(strings.TrimSpace(release))
	return fmt.Sprintf("%d.%d", v.Major(), v.Minor())
}
