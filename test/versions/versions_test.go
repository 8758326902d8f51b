package versions

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	"k8s.io/apiserver/pkg/cel/openapi/resolver"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/restmapper"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/docs"
	"github.com/rollcall-dev/rollcall/test/harness"
)

const repoRoot = "../.."

var withOlder = flag.Bool("older", false, "also test older versions of Helm, and those of Kubernetes that `hack/assets -older` has installed")

func TestChartInstallsOnEachVersion(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a kube-apiserver")
	}
	root, err := assets.RepoRoot()
	requireNoError(t, err)
	var versions, missing []string
	if *withOlder {
		versions, err = assets.OlderVersions(root)
		requireNoError(t, err)
	}
	for i, version := range versions {
		t.Run(version, func(t *testing.T) {
			path := assets.OlderAPIServerPath(root, version)
			if _, err := os.Stat(path); err != nil {
				missing = append(missing, version)
				if i == 0 {
					t.Fatalf("The oldest version that the chart supports must be tested. Install micromamba, or copy a kube-apiserver to %s", path)
				}
				t.Skip(err)
			}
			testProfiles(t, version, path)
		})
	}
	// The version of `make assets` depends on whether it could download one.
	t.Run("assets", func(t *testing.T) { testProfiles(t, "1", "") })
	if len(missing) > 0 {
		t.Logf("NOT TESTED: KUBERNETES %s. `hack/assets -older` couldn't get its kube-apiserver.", strings.Join(missing, ", "))
	}
}

func testProfiles(t *testing.T, version, apiServerPath string) {
	for _, profile := range []string{"small", "full"} {
		t.Run(profile, func(t *testing.T) {
			c := startCluster(t, apiServerPath)
			info, err := c.clientset.Discovery().ServerVersion()
			requireNoError(t, err)
			t.Logf("Kubernetes %s", info.GitVersion)
			if !strings.HasPrefix(info.GitVersion, "v"+version+".") {
				t.Fatalf("the API server has the version %s", info.GitVersion)
			}
			c.createDefaultStorageClass(t)
			// Hooks would wait for pods, so the API server only checks them. Readiness gates add policies to check.
			c.helm(t, "install", "rollcall", filepath.Join(repoRoot, "charts", "rollcall"), "--create-namespace", "--no-hooks", "--set", "controller.readinessGates=true,profile="+profile)
			checkHooks(t, c)

			waitForAdmissionPolicies(t, c)
			checkPolicyTypes(t, c)
			checkExamples(t, c)
			checkProbeRules(t, c)
		})
	}
}

// checkHooks has the API server check the hooks. Some of them are in a namespace that another one creates.
func checkHooks(t *testing.T, c *cluster) {
	t.Helper()
	hooks := c.helm(t, "get", "hooks", "rollcall")
	namespace := &corev1.Namespace{Name: regexp.MustCompile(`rollcall-check-helm-\w+`).FindString(hooks)}
	_, err := c.clientset.CoreV1().Namespaces().Create(t.Context(), namespace, metav1.CreateOptions{})
	requireNoError(t, err)
	requireNoError(t, c.tryApply(t, hooks))
}

// waitForAdmissionPolicies waits until the API server serves Presences and applies the policies to them.
func waitForAdmissionPolicies(t *testing.T, c *cluster) {
	t.Helper()
	harness.Eventually(t, "only the installation's namespace accepts a Presence of nodes", func() bool {
		err := c.tryApply(t, presenceManifest("default", "{nodes: {}}"))
		return err != nil && strings.Contains(err.Error(), "spec.nodes is for the namespace of a Rollcall installation only") &&
			c.tryApply(t, presenceManifest(releaseNamespace, "{nodes: {}}")) == nil
	})
}

// checkPolicyTypes checks the policies against the API server's schemas, as the controller manager does for
// status.typeChecking. The API server has compiled them already: it refuses a policy that doesn't compile.
func checkPolicyTypes(t *testing.T, c *cluster) {
	t.Helper()
	policies, err := c.clientset.AdmissionregistrationV1().ValidatingAdmissionPolicies().List(t.Context(), metav1.ListOptions{})
	requireNoError(t, err)
	discovery := memory.NewMemCacheClient(c.clientset.Discovery())
	checker := validating.TypeChecker{
		SchemaResolver: &resolver.ClientDiscoveryResolver{Discovery: discovery},
		RestMapper:     restmapper.NewDeferredDiscoveryRESTMapper(discovery),
	}
	// The checker silently skips resources whose schema it doesn't find.
	findsMistakes := false
	for _, policy := range policies.Items {
		for _, w := range checker.Check(&policy) {
			t.Errorf("policy %s, %s: %s", policy.Name, w.FieldRef, w.Warning)
		}
		policy.Spec.Validations = []admissionv1.Validation{{Expression: "object.noSuchField"}}
		findsMistakes = findsMistakes || len(checker.Check(&policy)) > 0
	}
	if !findsMistakes {
		t.Errorf("the type checker finds no planted mistake in any of %d policies", len(policies.Items))
	}
}

func isRollcallObject(b docs.CodeBlock) bool {
	return b.Language == "yaml" && strings.HasPrefix(b.Code, "apiVersion: rollcall.dev/")
}

// checkExamples applies the samples, the examples, and Rollcall's objects in the docs.
func checkExamples(t *testing.T, c *cluster) {
	t.Helper()
	for _, name := range []string{"shop", "im", "chat", "rollcall-try", "rollcall-stacks"} {
		c.createNamespace(t, name)
	}
	examples := filepath.Join(repoRoot, "docs", "examples")
	files, err := filepath.Glob(filepath.Join(examples, "*", "*.yaml"))
	requireNoError(t, err)
	apply := []string{"apply", "-f", examples}
	for _, file := range files {
		// The examples for GitOps need the CRDs of Argo CD and Flux, and Helm values are no objects.
		if filepath.Base(filepath.Dir(file)) != "gitops" && filepath.Base(file) != "values.yaml" {
			apply = append(apply, "-f", file)
		}
	}
	if err := errors.Join(
		c.dryRun(t, "", "create", "-f", filepath.Join(repoRoot, "config", "samples")),
		c.dryRun(t, "", apply...),
	); err != nil {
		t.Error(err)
	}
	blocks, err := docs.ReadCodeBlocks(repoRoot)
	requireNoError(t, err)
	for _, b := range blocks {
		if isRollcallObject(b) {
			if err := c.tryApply(t, b.Code); err != nil {
				t.Errorf("%s: %v", b, err)
			}
		}
	}
}

// checkProbeRules checks the rules that are written for the cost limits of older versions.
func checkProbeRules(t *testing.T, c *cluster) {
	t.Helper()
	var longestHeaders []string
	for i := range 16 {
		longestHeaders = append(longestHeaders, fmt.Sprintf("{name: H%d, value: %s}", i, strings.Repeat("x", 4096)))
	}
	for _, tt := range []struct {
		name, http string
		want       string // empty: accepted
	}{
		{"codes and ranges are accepted", `codes: ["100", "200-399", "599"]`, ""},
		{"the longest headers are accepted", "headers: [" + strings.Join(longestHeaders, ", ") + "]", ""},
		{"a class of codes is refused", `codes: [2xx]`, "must be status codes or ranges of them"},
		{"a range up to 600 is refused", `codes: ["200-600"]`, "must be status codes or ranges of them"},
		{"a code without quotes is refused", `codes: [200]`, "put each code in quotes"},
		{"a header with a line break is refused", `headers: [{name: A, value: "a\r\nB: c"}]`, "must be printable"},
		{"a header with an umlaut is refused", `headers: [{name: A, value: Köln}]`, "must have only ASCII characters"},
		{"a header without quotes is refused", `headers: [{name: A, value: 1}]`, "put the number in quotes"},
	} {
		err := c.tryApply(t, presenceManifest("default", "{servers: {selector: {matchLabels: {a: b}}, port: 80, probe: {http: {"+tt.http+"}}}}"))
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.want)
		}
	}
}

func presenceManifest(namespace, spec string) string {
	return fmt.Sprintf("apiVersion: rollcall.dev/v1alpha1\nkind: Presence\nmetadata: {name: try, namespace: %s}\nspec: %s\n", namespace, spec)
}
