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
	for _, name := range strings.Fields(string(out)) {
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

var ioPackages = []string{"os", "net", "syscall", "log", "k8s.io", "sigs.k8s.io", "go.etcd.io", "golang.org/x/sys", "golang.org/x/net", "github.com/hashicorp", "github.com/prometheus"}

// scenarioPackage is the package that reads scenario files for tests.
const scenarioPackage = modulePath + "/internal/controller/verdict/scenario"

// severerShells are the parts of the severer that talk to Kubernetes and to the heartbeat servers.
var severerShells = []string{
	modulePath + "/internal/severer/sampler", modulePath + "/internal/severer/sever",
	modulePath + "/internal/severer/channel", modulePath + "/internal/agent/reporter",
}

var layerRules = []layerRule{
	{
		name: "api imports nothing of ours", packages: []string{modulePath + "/api"},
		forbiddenImports: []string{modulePath}, allowedImports: []string{modulePath + "/api"},
	},
	{
		name:             "pure packages do no I/O",
		packages:         []string{modulePath + "/internal/controller/verdict", modulePath + "/internal/controller/plan", modulePath + "/internal/record", modulePath + "/internal/policy", modulePath + "/internal/mqtt"},
		exemptPackages:   []string{scenarioPackage},
		forbiddenImports: ioPackages, allowedImports: []string{"net/netip", "net/url"},
	},
	{
		name: "the core and replays need no etcd", packages: []string{modulePath + "/internal/controller"},
		forbiddenImports: []string{"go.etcd.io", modulePath + "/internal/store"},
	},
	{
		name: "internal packages import neither the SDK nor the server", packages: []string{modulePath + "/internal"},
		exemptPackages:   append([]string{modulePath + "/internal/client", modulePath + "/internal/sim"}, severerShells...), // the first two run the real SDK and server, for tests
		forbiddenImports: []string{modulePath + "/client", modulePath + "/server"},
	},
	{
		name: "under internal, only the severer's shells know the Kubernetes client", packages: []string{modulePath + "/internal"},
		exemptPackages:   append([]string{modulePath + "/internal/sim/services"}, severerShells...), // the simulator runs these shells
		forbiddenImports: []string{"k8s.io/client-go", "sigs.k8s.io/controller-runtime"},
	},
	{
		name: "transports know no MQTT", packages: []string{modulePath + "/server/transport"},
		forbiddenImports: []string{modulePath + "/internal/mqtt"},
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
	forbidden := []string{
		modulePath + "/internal/controller", modulePath + "/internal/probe",
		"google.golang.org/grpc", "go.etcd.io", "github.com/hashicorp/memberlist",
	}
	isForbidden := func(name string) bool {
		return isWithin(name, forbidden) && name != modulePath+"/internal/probe/pausedetector" // every observer needs it
	}
	all := runGoList(t, "-deps", "./internal/severer/...")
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

func TestOnlyTestsImportScenarios(t *testing.T) {
	for _, p := range listPackages(t) {
		if slices.Contains(p.Imports, scenarioPackage) {
			t.Errorf("%s imports %s, which is for tests", p.ImportPath, scenarioPackage)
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
