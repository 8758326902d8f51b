package harness

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// Build brings a program of this repository up to date, such as "cmd/rollcall", and returns its path. All tests
// share the file of `make build`, so Go links it only after a change. The program has no race detector.
func Build(t testing.TB, program string) string {
	t.Helper()
	root, err := assets.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(root, "bin", path.Base(program))
	// Without the lock, a test could start the file while another package still writes it.
	cmd := exec.Command("flock", "hack/build", "hack/build", program, "-o", file, "./"+program)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("Building %s: %v\n%s", program, err, out)
	}
	// Go's test cache doesn't know the program's sources. It does notice a change of a file that the test has looked at.
	if _, err := os.Stat(file); err != nil {
		t.Fatal(err)
	}
	return file
}

// BuildLikeTest is like Build, but the program has the race detector if the test has it.
func BuildLikeTest(t testing.TB, program string) string {
	t.Helper()
	if info, ok := debug.ReadBuildInfo(); !ok || !slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		return Build(t, program)
	}
	file := filepath.Join(t.TempDir(), path.Base(program))
	if out, err := exec.Command("go", "build", "-race", "-ldflags=-s", "-o", file, "github.com/rollcall-dev/rollcall/"+program).CombinedOutput(); err != nil {
		t.Fatalf("Building %s: %v\n%s", program, err, out)
	}
	return file
}
