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

const (
	module   = "github.com/rollcall-dev/rollcall"
	maxLines = 500
)

// A file is a Go file of this module.
type file struct {
	name      string // relative to the root, with slashes
	source    []byte
	syntax    *ast.File
	generated bool
}

func (f file) test() bool { return strings.HasSuffix(f.name, "_test.go") }

func (f file) imports(pkg string) bool {
	return slices.ContainsFunc(f.syntax.Imports, func(i *ast.ImportSpec) bool { return i.Path.Value == `"`+pkg+`"` })
}

const root = "../.."

// files returns all Go files that Git tracks or doesn't ignore.
func files(t *testing.T) []file {
	t.Helper()
	cmd := exec.Command("git", "ls-files", "-co", "--exclude-standard", "*.go")
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("listing the repository's files: %v", err)
	}
	var all []file
	for _, name := range strings.Fields(string(out)) {
		if strings.HasPrefix(name, "hack/kube/") || strings.HasPrefix(name, "hack/tools/") {
			continue
		}
		source, err := os.ReadFile(filepath.Join(root, name))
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
		all = append(all, file{name: name, source: source, syntax: syntax, generated: ast.IsGenerated(syntax)})
	}
	if len(all) == 0 {
		t.Fatal("there are no files")
	}
	return all
}

func TestNoFileIsLongerThan500Lines(t *testing.T) {
	for _, f := range files(t) {
		if lines := bytes.Count(f.source, []byte("\n")); lines > maxLines && !f.generated {
			t.Errorf("%s has %d lines, and at most %d are allowed: split it", f.name, lines, maxLines)
		}
	}
}

// Tests with testing/synctest may sleep, because they use a fake clock.
func TestNoTestSleeps(t *testing.T) {
	for _, f := range files(t) {
		if !f.test() || !f.imports("time") || f.imports("testing/synctest") {
			continue
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == "Sleep" {
				if x, ok := s.X.(*ast.Ident); ok && x.Name == "time" {
					t.Errorf("%s calls time.Sleep: wait for a condition with harness.Eventually, or use testing/synctest", f.name)
				}
			}
			return true
		})
	}
}

func TestPackagesHaveCommentAndSpecificName(t *testing.T) {
	commented := map[string]bool{} // by directory; those with only tests or generated code are missing
	for _, f := range files(t) {
		if f.test() || f.generated {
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

// A layer is a set of packages that must not import others, either directly or through other
// packages of this module. Tests may import all. Each path includes the packages below it.
type layer struct {
	name      string
	of        []string // the packages of the layer
	but       []string // exceptions from of
	forbidden []string // packages that they must not import
	allowed   []string // exceptions from forbidden
}

var inputOutput = []string{"os", "net", "syscall", "log", "k8s.io", "sigs.k8s.io", "go.etcd.io", "golang.org/x/sys", "golang.org/x/net", "github.com/hashicorp", "github.com/prometheus"}

// scenarios is the package that reads scenario files for tests.
const scenarios = module + "/internal/controller/verdict/scenario"

var layers = []layer{
	{
		name: "api imports nothing of ours", of: []string{module + "/api"},
		forbidden: []string{module}, allowed: []string{module + "/api"},
	},
	{
		name:      "pure packages do no I/O",
		of:        []string{module + "/internal/controller/verdict", module + "/internal/controller/plan", module + "/internal/record", module + "/internal/severer/sockethealth", module + "/internal/mqtt"},
		but:       []string{scenarios},
		forbidden: inputOutput, allowed: []string{"net/netip", "net/url"},
	},
	{
		name: "the core and replays need neither etcd nor the plugin", of: []string{module + "/internal/controller"},
		forbidden: []string{"go.etcd.io", module + "/internal/store", module + "/internal/plugin"},
	},
	{
		name: "internal packages import neither the SDK nor the server", of: []string{module + "/internal"},
		but:       []string{module + "/internal/client", module + "/internal/sim"}, // these run the real ones, for tests
		forbidden: []string{module + "/client", module + "/server"},
	},
	{
		name: "nothing under internal knows the Kubernetes client", of: []string{module + "/internal"},
		forbidden: []string{"k8s.io/client-go", "sigs.k8s.io/controller-runtime"},
	},
	{
		name: "transports know no MQTT", of: []string{module + "/server/transport"},
		forbidden: []string{module + "/internal/mqtt"},
	},
}

type pkg struct {
	ImportPath string
	Imports    []string
}

func packages(t *testing.T) map[string]pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-e", "-json=ImportPath,Imports", "./...")
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("listing the packages: %v", err)
	}
	all := map[string]pkg{}
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all[p.ImportPath] = p
	}
}

func TestLayersHaveOnlyAllowedImports(t *testing.T) {
	all := packages(t)
	for _, l := range layers {
		t.Run(l.name, func(t *testing.T) {
			for _, from := range all {
				if !within(from.ImportPath, l.of) || within(from.ImportPath, l.but) {
					continue
				}
				for _, p := range reachable(all, from) {
					for _, i := range p.Imports {
						if within(i, l.forbidden) && !within(i, l.allowed) {
							t.Errorf("%s imports %s (for %s)", p.ImportPath, i, from.ImportPath)
						}
					}
				}
			}
		})
	}
}

func TestServerSubpackagesDontImportServer(t *testing.T) {
	for _, p := range packages(t) {
		if strings.HasPrefix(p.ImportPath, module+"/server/") && slices.Contains(p.Imports, module+"/server") {
			t.Errorf("%s imports %s/server", p.ImportPath, module)
		}
	}
}

func TestOnlyTestsImportScenarios(t *testing.T) {
	for _, p := range packages(t) {
		if slices.Contains(p.Imports, scenarios) {
			t.Errorf("%s imports %s, which is for tests", p.ImportPath, scenarios)
		}
	}
}

func TestOnlyStoreImportsEtcd(t *testing.T) {
	may := []string{module + "/internal/store", module + "/test"}
	for _, p := range packages(t) {
		if within(p.ImportPath, may) {
			continue
		}
		for _, i := range p.Imports {
			if within(i, []string{"go.etcd.io"}) {
				t.Errorf("%s imports %s", p.ImportPath, i)
			}
		}
	}
}

// reachable returns p, and all packages of this module that it imports directly or indirectly.
func reachable(all map[string]pkg, p pkg) []pkg {
	seen := map[string]bool{p.ImportPath: true}
	found := []pkg{p}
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

// within reports whether a package is one of roots, or below one.
func within(name string, roots []string) bool {
	return slices.ContainsFunc(roots, func(r string) bool { return name == r || strings.HasPrefix(name, r+"/") })
}
