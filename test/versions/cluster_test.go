package versions

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/rollcall-dev/rollcall/test/chart/helm"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

const releaseNamespace = "rollcall-system"

// cluster is an API server for one test, without Rollcall's CRDs.
type cluster struct {
	controlPlane *controlplane.ControlPlane
	clientset    kubernetes.Interface
	helmProgram  *helm.Helm
}

func startCluster(t *testing.T, apiServerPath string) *cluster {
	t.Helper()
	cp, err := controlplane.Start(t.Context(), controlplane.Config{
		APIServerPath: apiServerPath,
		// The API server then looks for a webhook's endpoints and finds none. Otherwise it would connect to
		// the address of the Service, which can belong to another machine.
		APIServerFlags: []string{"--enable-aggregator-routing"},
	})
	requireNoError(t, err)
	t.Cleanup(func() { cp.Stop() })
	clientset, err := kubernetes.NewForConfig(cp.AdminConfig())
	requireNoError(t, err)
	h, err := helm.Find()
	requireNoError(t, err)
	return &cluster{cp, clientset, h}
}

// helm runs Helm in the release's namespace, and returns its output.
func (c *cluster) helm(t *testing.T, args ...string) string {
	t.Helper()
	out, err := c.tryHelm(t, args...)
	requireNoError(t, err)
	return out
}

func (c *cluster) tryHelm(t *testing.T, args ...string) (string, error) {
	args = append(args, "--kubeconfig", c.controlPlane.AdminKubeconfig(), "--namespace", releaseNamespace)
	return c.helmProgram.Run(t.Context(), args...)
}

// tryApply applies manifests in a dry run.
func (c *cluster) tryApply(t *testing.T, manifests string, args ...string) error {
	return c.dryRun(t, manifests, append([]string{"apply", "-f", "-"}, args...)...)
}

// dryRun runs kubectl. The API server checks the objects but stores nothing, because several examples have the
// same name.
func (c *cluster) dryRun(t *testing.T, input string, args ...string) error {
	cmd := exec.CommandContext(t.Context(), c.controlPlane.KubectlPath(), append(args, "--dry-run=server", "--validate=strict",
		"--kubeconfig", c.controlPlane.AdminKubeconfig(), "--cache-dir", filepath.Join(c.controlPlane.Dir(), "kubectl"))...)
	var stderr strings.Builder
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("kubectl %s: %w: %s", args[0], err, &stderr)
	}
	return nil
}

// createDefaultStorageClass creates the StorageClass that the full profile insists on.
func (c *cluster) createDefaultStorageClass(t *testing.T) {
	t.Helper()
	_, err := c.clientset.StorageV1().StorageClasses().Create(t.Context(), &storagev1.StorageClass{
		Name: "default", Annotations: map[string]string{"storageclass.kubernetes.io/is-default-class": "true"},
		Provisioner: "example.com/none",
	}, metav1.CreateOptions{})
	requireNoError(t, err)
}

func (c *cluster) createNamespace(t *testing.T, name string) {
	t.Helper()
	_, err := c.clientset.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{Name: name}, metav1.CreateOptions{})
	requireNoError(t, err)
}

func requireNoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
