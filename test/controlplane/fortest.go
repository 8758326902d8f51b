package controlplane

import (
	"context"
	"path/filepath"
	"sync"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// sharedControlPlane starts the control plane that all tests of a package use. It ends with the process.
var sharedControlPlane = sync.OnceValues(startWithCRDs)

// maxBorrowed limits the control planes that Borrow starts, because each costs seconds of processor time.
const maxBorrowed = 3

// unborrowed holds the control planes that no test has borrowed at present. Each starts at its first use.
var unborrowed = func() chan func() (*ControlPlane, error) {
	all := make(chan func() (*ControlPlane, error), maxBorrowed)
	for range maxBorrowed {
		all <- sync.OnceValues(startWithCRDs)
	}
	return all
}()

func startWithCRDs() (*ControlPlane, error) {
	root, err := assets.RepoRoot()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*DefaultStartTimeout)
	defer cancel()
	cp, err := Start(ctx, Config{})
	if err != nil {
		return nil, err
	}
	return cp, cp.InstallCRDs(filepath.Join(root, "config", "crd", "bases"))
}

// ForTest returns a control plane with Rollcall's CRDs, which all tests of a package share. With
// -short, it skips the test. If the programs are missing, the test fails.
//
// Don't pause or kill the shared one: use Start for that. To check for leaked goroutines, call
// ForTest first and pass goleak.IgnoreCurrent.
func ForTest(t *testing.T) *ControlPlane {
	t.Helper()
	return require(t, sharedControlPlane)
}

// Borrow is like ForTest, but no other test uses the control plane until this one ends. So tests of controllers that
// watch the whole cluster can run in parallel. Later tests get the same control plane: delete what would disturb them.
func Borrow(t *testing.T) *ControlPlane {
	t.Helper()
	get := <-unborrowed
	t.Cleanup(func() { unborrowed <- get })
	return require(t, get)
}

func require(t *testing.T, get func() (*ControlPlane, error)) *ControlPlane {
	t.Helper()
	if testing.Short() {
		t.Skip("starts a kube-apiserver")
	}
	cp, err := get()
	if err != nil {
		t.Fatalf("no control plane: %v", err)
	}
	return cp
}

// RequireKubernetes skips the test if the API server is older than a version, such as 1.36. `make test` lists the
// test as left out, and fails with CI=true.
func (cp *ControlPlane) RequireKubernetes(t *testing.T, oldest string) {
	t.Helper()
	client, err := discovery.NewDiscoveryClientForConfig(cp.adminConfig)
	if err != nil {
		t.Fatal(err)
	}
	info, err := client.ServerVersion()
	if err != nil {
		t.Fatalf("asking the API server for its version: %v", err)
	}
	if version.MustParseGeneric(info.GitVersion).LessThan(version.MustParseGeneric(oldest)) {
		t.Skipf("needs Kubernetes %s, but the API server has %s: run make assets-newest", oldest, info.GitVersion)
	}
}

// CreateNamespace creates a namespace for one test, and returns its name, which begins with prefix.
// It stays until the control plane ends, because only a controller manager can delete it.
func (cp *ControlPlane) CreateNamespace(t *testing.T, prefix string) string {
	t.Helper()
	client, err := dynamic.NewForConfig(cp.adminConfig)
	if err != nil {
		t.Fatal(err)
	}
	namespace := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "v1", "kind": "Namespace",
		"metadata": map[string]any{"generateName": prefix + "-"},
	}}
	created, err := client.Resource(schema.GroupVersionResource{Version: "v1", Resource: "namespaces"}).
		Create(t.Context(), namespace, metav1.CreateOptions{})
	if err != nil {
		t.Fatalf("creating a namespace: %v", err)
	}
	return created.GetName()
}
