package installation

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"
)

// uiStartTimeout limits how long the web page may take to start.
const uiStartTimeout = time.Minute

// StartUI starts `kubectl presence ui` for this installation, and returns the address of its web page. It
// asks the first controller directly, because the API server doesn't connect to loopback addresses.
// plugin is the path of kubectl-presence. Empty: bin/kubectl-presence, which `make build` builds.
func (w *Installation) StartUI(ctx context.Context, plugin string) (address string, err error) {
	if plugin == "" {
		plugin = filepath.Join(w.repoRoot, "bin", "kubectl-presence")
	}
	cmd := exec.Command(plugin, "ui", "--no-browser", "--controller", "http://"+w.controllerHTTPAddress(0))
	cmd.Env = append(os.Environ(), "KUBECONFIG="+w.ControlPlane.AdminKubeconfig())
	if err := w.spawn("page", nil, cmd); err != nil {
		return "", err
	}
	printed := regexp.MustCompile(`http://127\S+`)
	err = w.WaitFor(ctx, "the web page", uiStartTimeout, func() bool {
		raw, _ := os.ReadFile(filepath.Join(w.Dir(), "page.log"))
		address = string(printed.Find(raw))
		return address != ""
	})
	return address, err
}
