package released

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const modulePath = "github.com/rollcall-dev/rollcall"

func runGo(dir string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", args[0], err, &stderr)
	}
	return string(out), nil
}

// dependOnWorkingTree turns the baseline into a user's module, which gets Rollcall from the working tree.
func dependOnWorkingTree(t *testing.T, baseline string) {
	t.Helper()
	root, err := filepath.Abs(repoRoot)
	requireNoError(t, err)
	_, err = runGo(baseline, "mod", "edit", "-module", "example.com/user", "-require", modulePath+"@v0.0.0", "-replace", modulePath+"="+root)
	requireNoError(t, err)

	// With the checksums of both trees, Go needn't ask for those of newer dependencies.
	released, err := os.ReadFile(filepath.Join(baseline, "go.sum"))
	requireNoError(t, err)
	current, err := os.ReadFile(filepath.Join(root, "go.sum"))
	requireNoError(t, err)
	requireNoError(t, os.WriteFile(filepath.Join(baseline, "go.sum"), slices.Concat(released, current), 0o644))

	// Go's test cache doesn't see which files the compiler reads. It does notice a change in a directory that the test has listed.
	for _, dir := range GoPackages {
		_, err := os.ReadDir(filepath.Join(root, dir))
		requireNoError(t, err)
	}
}

// compile compiles the packages in a directory and below it. Unlike `go build`, `go list -export` links nothing.
func compile(module, dir string) error {
	_, err := runGo(module, "list", "-mod=mod", "-buildvcs=false", "-export", "./"+dir+"/...")
	return err
}

func TestReleasedProgramsCompile(t *testing.T) {
	baseline := extractBaseline(t)
	dependOnWorkingTree(t, baseline)
	programs, err := filepath.Glob(filepath.Join(baseline, "docs/examples/*/main.go"))
	requireNoError(t, err)
	if len(programs) == 0 {
		t.Fatal("the release has no programs")
	}
	for _, program := range programs {
		dir := path.Join("docs/examples", filepath.Base(filepath.Dir(program)))
		t.Run(dir, func(t *testing.T) { reportBreak(t, dir, compile(baseline, dir)) })
	}

	t.Run("a name that only the release has is noticed", func(t *testing.T) {
		for file, source := range map[string]string{
			"client/gone.go":              "package client\nconst Gone = 1",
			"docs/examples/worker/use.go": "package main\nimport \"" + modulePath + "/client\"\nconst _ = client.Gone",
		} {
			requireNoError(t, os.WriteFile(filepath.Join(baseline, file), []byte(source), 0o644))
		}
		requireErrorWith(t, compile(baseline, "docs/examples/worker"), "undefined: client.Gone")
	})
}
