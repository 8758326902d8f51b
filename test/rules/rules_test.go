package rules

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const modulePath = "github.com/rollcall-dev/rollcall"

// A goFile is a Go file of this module.
type goFile struct {
	name        string // relative to the root, with slashes
	source      []byte
	syntax      *ast.File
	isGenerated bool
}

func (f goFile) isTest() bool { return strings.HasSuffix(f.name, "_test.go") }

func (f goFile) imports(pkg string) bool {
	return slices.ContainsFunc(f.syntax.Imports, func(i *ast.ImportSpec) bool { return i.Path.Value == `"`+pkg+`"` })
}

const repoRoot = "../.."

// listGoFiles returns all Go files that Git tracks or doesn't ignore.
func listGoFiles(t *testing.T) []goFile {
	t.Helper()
	cmd := exec.Command("git", "ls-files", "-co", "--exclude-standard", "*.go")
	cmd.Dir = repoRoot
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("listing the repository's files: %v", err)
	}
	var all []goFile
	for name := range strings.FieldsSeq(string(out)) {
		if strings.HasPrefix(name, "hack/kube/") {
			continue
		}
		source, err := os.ReadFile(filepath.Join(repoRoot, name))
		if errors.Is(err, os.ErrNotExist) {
			continue // Git lists deleted files until the deletion is staged
		}
		if err != nil {
			t.Fatal(err)
		}
		syntax, err := parser.ParseFile(token.NewFileSet(), name, source, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, goFile{name: name, source: source, syntax: syntax, isGenerated: ast.IsGenerated(syntax)})
	}
	if len(all) == 0 {
		t.Fatal("there are no files")
	}
	return all
}

// Tests with testing/synctest may sleep, because they use a fake clock. Benchmarks may wait while they measure.
func TestNoTestSleeps(t *testing.T) {
	for _, f := range listGoFiles(t) {
		has := func(text string) bool { return bytes.Contains(f.source, []byte(text)) }
		hasOnlyBenchmarks := has("*testing.B)") && !has("*testing.T)")
		if !f.isTest() || !f.imports("time") || f.imports("testing/synctest") || hasOnlyBenchmarks {
			continue
		}
		if has("time.Sleep") || has("\t<-time.After(") { // in a select, the line begins with "case"
			t.Errorf("%s sleeps: wait for a condition with harness.Eventually, or use testing/synctest", f.name)
		}
	}
}

func TestPackagesHaveCommentAndSpecificName(t *testing.T) {
	commented := map[string]bool{} // by directory; directories with only tests or generated code are left out
	for _, f := range listGoFiles(t) {
		if f.isTest() || f.isGenerated {
			continue
		}
		dir := path.Dir(f.name)
		commented[dir] = commented[dir] || f.syntax.Doc != nil
		if vague := regexp.MustCompile(`^(utils?|common|helpers?|types|misc)$`); vague.MatchString(f.syntax.Name.Name) {
			t.Errorf("%s: rename package %s after what it contains", f.name, f.syntax.Name.Name)
		}
	}
	for dir, ok := range commented {
		if !ok {
			t.Errorf("%s has no package comment: write what the package is for", dir)
		}
	}
}

// A layerRule forbids a set of packages to import others, either directly or through other packages of this
// module. It doesn't apply to tests. Each path includes the packages below it.
type layerRule struct {
	name             string
	packages         []string // the packages of the layer
	exemptPackages   []string // packages of the layer to which the rule doesn't apply
	forbiddenImports []string // packages that the layer must not import
	allowedImports   []string // exceptions from forbiddenImports
}

// ours returns the import paths of folders.
func ours(folders ...string) (paths []string) {
	for _, folder := range folders {
		paths = append(paths, modulePath+"/"+folder)
	}
	return paths
}

var (
	ioPackages        = []string{"os", "net", "syscall", "log", "go.etcd.io", "golang.org/x/sys", "golang.org/x/net", "github.com/hashicorp", "github.com/prometheus"}
	addressPackages   = []string{"net/netip", "net/url"}
	kubernetesClients = []string{"k8s.io/client-go", "sigs.k8s.io/controller-runtime"}

	// shipped are the folders of the programs and the SDK.
	shipped = ours("agent", "api", "client", "cmd", "controllers", "decision", "internal", "plugin", "server", "severer")
	// testHelpers are in these folders, but only tests import them.
	testHelpers = ours("agent/agenttest", "decision/fake", "decision/verdict/scenario", "internal/certificate/certificatetest", "internal/store/storetest",
		"internal/wire/wiretest", "plugin/plugintest", "severer/cgroup/cgrouptest", "severer/cilium/ciliumtest", "severer/outcomes/outcomestest", "severer/sockets/namespacetest")
	// severerShells are the parts of the severer that talk to Kubernetes and to the heartbeat servers.
	severerShells = ours("severer/sampler", "severer/sever", "severer/channel")
)

var layerRules = []layerRule{
	{
		name: "api imports nothing of ours", packages: ours("api"),
		forbiddenImports: []string{modulePath}, allowedImports: ours("api"),
	},
	{
		name: "decision does no I/O", packages: ours("decision"), exemptPackages: testHelpers,
		forbiddenImports: slices.Concat(ioPackages, kubernetesClients), allowedImports: addressPackages,
	},
	{
		name: "verdicts, plans and formats know no Kubernetes", exemptPackages: testHelpers,
		packages:         ours("decision/verdict", "decision/plan", "decision/policy", "internal/record", "internal/mqtt"),
		forbiddenImports: slices.Concat(ioPackages, []string{"k8s.io", "sigs.k8s.io"}), allowedImports: addressPackages,
	},
	{
		name: "decision imports no other part", packages: ours("decision"),
		forbiddenImports: shipped, allowedImports: ours("api", "decision", "internal"),
	},
	{
		name: "internal imports no part but the SDK", packages: ours("internal"), exemptPackages: testHelpers,
		forbiddenImports: shipped, allowedImports: ours("api", "client", "internal"),
	},
	{
		name: "the SDK imports no other part", packages: ours("client"),
		forbiddenImports: shipped, allowedImports: ours("client", "internal"),
	},
	{
		name: "the heartbeat server imports no other part", packages: ours("server"),
		forbiddenImports: shipped, allowedImports: ours("api", "internal", "server"),
	},
	{
		name: "the product needs no test code", packages: shipped, exemptPackages: testHelpers,
		forbiddenImports: slices.Concat(ours("test", "hack"), testHelpers),
	},
	{
		name: "under internal and severer, only the shells know the Kubernetes client", packages: ours("internal", "severer"),
		exemptPackages: slices.Concat(severerShells, ours("internal/kube")), forbiddenImports: kubernetesClients,
	},
	{
		name: "transports know no MQTT", packages: ours("server/transport"),
		forbiddenImports: ours("internal/mqtt"),
	},
}

type listedPackage struct {
	ImportPath string
	Imports    []string
}

// listPackages returns the packages of this module.
func listPackages(t *testing.T) map[string]listedPackage {
	t.Helper()
	return runGoList(t, "-e", "./...")
}

func runGoList(t *testing.T, args ...string) map[string]listedPackage {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list", "-json=ImportPath,Imports"}, args...)...)
	cmd.Dir = repoRoot
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("listing the packages: %v", err)
	}
	all := map[string]listedPackage{}
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listedPackage
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all[p.ImportPath] = p
	}
}

func TestLayersHaveOnlyAllowedImports(t *testing.T) {
	all := listPackages(t)
	for _, l := range layerRules {
		t.Run(l.name, func(t *testing.T) {
			for _, from := range all {
				if !isWithin(from.ImportPath, l.packages) || isWithin(from.ImportPath, l.exemptPackages) {
					continue
				}
				for _, p := range transitiveImports(all, from) {
					for _, i := range p.Imports {
						if isWithin(i, l.forbiddenImports) && !isWithin(i, l.allowedImports) {
							t.Errorf("%s imports %s (for %s)", p.ImportPath, i, from.ImportPath)
						}
					}
				}
			}
		})
	}
}

// The severer runs as root, so it should call little code. Unlike a layerRule, this test also follows the imports of
// other modules.
func TestSevererHasNoForbiddenDependencies(t *testing.T) {
	forbidden := append(ours("agent", "controllers", "decision", "plugin", "server"), "google.golang.org/grpc", "go.etcd.io", "github.com/hashicorp/memberlist")
	isForbidden := func(name string) bool { return isWithin(name, forbidden) && name != modulePath+"/decision/policy" }
	all := runGoList(t, "-deps", "./severer/...")
	if len(all) == 0 {
		t.Fatal("the severer has no packages")
	}
	for _, p := range all {
		for _, i := range p.Imports {
			if isForbidden(i) && !isForbidden(p.ImportPath) {
				t.Errorf("the severer depends on %s, because %s imports it", i, p.ImportPath)
			}
		}
	}
}

func TestServerSubpackagesDontImportServer(t *testing.T) {
	for _, p := range listPackages(t) {
		if strings.HasPrefix(p.ImportPath, modulePath+"/server/") && slices.Contains(p.Imports, modulePath+"/server") {
			t.Errorf("%s imports %s/server", p.ImportPath, modulePath)
		}
	}
}

func TestOnlyStoreImportsEtcd(t *testing.T) {
	allowed := []string{modulePath + "/internal/store", modulePath + "/test"}
	for _, p := range listPackages(t) {
		if isWithin(p.ImportPath, allowed) {
			continue
		}
		for _, i := range p.Imports {
			if isWithin(i, []string{"go.etcd.io"}) {
				t.Errorf("%s imports %s", p.ImportPath, i)
			}
		}
	}
}

// transitiveImports returns p, and all packages of this module that it imports directly or indirectly.
func transitiveImports(all map[string]listedPackage, p listedPackage) []listedPackage {
	seen := map[string]bool{p.ImportPath: true}
	found := []listedPackage{p}
	for i := 0; i < len(found); i++ {
		for _, name := range found[i].Imports {
			if next, ours := all[name]; ours && !seen[name] {
				seen[name] = true
				found = append(found, next)
			}
		}
	}
	return found
}

// isWithin reports whether a package is one of roots, or below one.
func isWithin(name string, roots []string) bool {
	return slices.ContainsFunc(roots, func(r string) bool { return name == r || strings.HasPrefix(name, r+"/") })
}
