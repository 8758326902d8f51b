// Package helm runs the program helm on Rollcall's chart.
package helm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// PathEnvVar is the environment variable with the path of the helm binary to use.
const PathEnvVar = "HELM"

// Helm runs the helm binary on Rollcall's chart.
type Helm struct{ binaryPath, chartDir string }

// Find looks for the helm binary at the path in PathEnvVar, then in bin/tools, then on the PATH.
func Find() (*Helm, error) {
	root, err := assets.RepoRoot()
	if err != nil {
		return nil, err
	}
	h := &Helm{chartDir: filepath.Join(root, "charts", "rollcall")}
	// Go's test cache doesn't see which files Helm reads. It does notice a change in a directory that the test has listed.
	if err := filepath.WalkDir(h.chartDir, func(_ string, _ fs.DirEntry, err error) error { return err }); err != nil {
		return nil, err
	}
	pinnedPath := filepath.Join(root, "bin", "tools", "helm")
	for _, candidate := range []string{os.Getenv(PathEnvVar), pinnedPath, "helm"} {
		if candidate == "" {
			continue
		}
		if h.binaryPath, err = exec.LookPath(candidate); err == nil {
			return h, nil
		}
		if candidate == os.Getenv(PathEnvVar) {
			return nil, fmt.Errorf("%s names %s: %w", PathEnvVar, candidate, err)
		}
	}
	return nil, errors.New("helm is missing: run `make bin/tools/helm`, or set " + PathEnvVar)
}

// WithBinary returns a Helm that runs another helm binary.
func (h *Helm) WithBinary(path string) *Helm {
	return &Helm{binaryPath: path, chartDir: h.chartDir}
}

// ChartDir returns the directory of Rollcall's chart.
func (h *Helm) ChartDir() string { return h.chartDir }

// Template renders the chart for the release "rollcall" in the namespace "rollcall-system".
func (h *Helm) Template(ctx context.Context, args ...string) (string, error) {
	return h.Run(ctx, append([]string{"template", "rollcall", h.chartDir, "--namespace", "rollcall-system"}, args...)...)
}

// Run runs helm and returns its standard output. An error contains what helm printed to stderr.
func (h *Helm) Run(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, h.binaryPath, args...)
	// The user's plugins and clusters must not change the result.
	cmd.Env = append(os.Environ(), "KUBECONFIG=/dev/null", "HELM_PLUGINS=/dev/null")
	// Helm ends soon, so collecting its garbage would only cost time.
	cmd.Env = append(cmd.Env, "GOGC=off", "GOMEMLIMIT=400MiB")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err == nil {
		return string(out), nil
	}
	if text := strings.TrimSpace(stderr.String()); text != "" {
		return "", errors.New(text)
	}
	return "", fmt.Errorf("helm %s: %w", args[0], err)
}
