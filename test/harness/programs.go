package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// The functions in this file skip a test whose program is missing. `make test` lists such tests, and with
// CI=true it fails.

// RequireProgram returns the path of a program that hack/test-packages installs, or skips the test.
func RequireProgram(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("%s is missing: run hack/test-packages as root", name)
	}
	return path
}

// RequirePython returns the path of the system's Python if that can import a module, or skips the test.
func RequirePython(t testing.TB, module string) string {
	t.Helper()
	const python = "/usr/bin/python3" // another Python on the PATH doesn't see Debian's modules
	if err := exec.CommandContext(t.Context(), python, "-c", "import "+module).Run(); err != nil {
		t.Skipf("Python's %s is missing: run hack/test-packages as root", module)
	}
	return python
}

// RequireMQTTJS returns the node_modules directory with MQTT.js, or skips the test.
func RequireMQTTJS(t testing.TB) string {
	t.Helper()
	root, err := assets.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	modules := filepath.Join(root, "bin", "clients", "node_modules")
	if _, err := os.Stat(filepath.Join(modules, "mqtt")); err != nil {
		t.Skip("MQTT.js is missing: run make clients")
	}
	return modules
}
