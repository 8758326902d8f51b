package main

import (
	"errors"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const allSteps = "docs guides heartbeats cilium cases"

func TestAChangeRepeatsOnlyTheStepsThatDependOnIt(t *testing.T) {
	root := t.TempDir()
	if err := errors.Join(exec.Command("git", "init", "-q", root).Run(), os.Mkdir(filepath.Join(root, "docs"), 0o755)); err != nil {
		t.Fatal(err)
	}
	sums := map[string]string{}
	for _, change := range []struct{ file, text, want string }{
		{"README.md", "It takes 5 s: `helm install a`", allSteps}, // no step has a checksum yet
		{"server/server.go", "1", allSteps},
		{"server/server.go", "2", allSteps},
		{"charts/rollcall/values.yaml", "1", allSteps},
		{"hack/lab/lab", "1", allSteps},
		{"unknown/file", "1", allSteps},
		{"server/server_test.go", "1", ""},
		{"test/e2e/cases/score_test.go", "1", ""},
		{"test/results/cases.md", "1", ""},
		{"test/e2e/env_test.go", "1", "docs guides heartbeats"},
		{"test/e2e/cases/table.go", `"README.md"`, "cilium cases"},
		{"test/e2e/guides_test.go", `"install.md"`, "guides"},
		{"test/docs/commands.go", `"docs/operations.md"`, "docs"},
		{"README.md", "It takes 6 s: `helm install a`", ""},
		{"README.md", "It takes 6 s: `helm install b`", "cilium cases"},
		{"docs/install.md", "```yaml\nkind: Presence\n```\n", "guides"},
		{"docs/operations.md", "`kubectl get pods`", "docs"},
		{"docs/results.md", "`kubectl get pods`", ""},
	} {
		file := filepath.Join(root, change.file)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(change.text), 0o644)); err != nil {
			t.Fatal(err)
		}
		var repeated []string
		for step := range strings.FieldsSeq(allSteps) {
			sum, err := checksum(root, step)
			if err != nil {
				t.Fatal(err)
			}
			if sum != sums[step] {
				repeated = append(repeated, step)
			}
			sums[step] = sum
		}
		if got := strings.Join(repeated, " "); got != change.want {
			t.Errorf("%q in %s repeats %q, want %q", change.text, change.file, got, change.want)
		}
	}
}

func TestNoExceptionHidesAnImportedPackage(t *testing.T) {
	const root = "../../.."
	for step := range strings.FieldsSeq(allSteps) {
		files, err := listInputs(root, step)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			if filepath.Ext(file) != ".go" {
				continue
			}
			syntax, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, file), nil, parser.ImportsOnly)
			if err != nil {
				t.Fatal(err)
			}
			for _, spec := range syntax.Imports {
				dir, isOurs := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), "github.com/rollcall-dev/rollcall/")
				if isOurs && !isInput(dir+"/any.go", step) {
					t.Errorf("%s is an input of %s, but its import %s isn't. Change the exceptions in inputs.go", file, step, dir)
				}
			}
		}
	}
}
