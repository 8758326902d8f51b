// Package helm runs the program helm on Rollcall's chart.
package helm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/rollcall-dev/rollcall/hack/gobuild"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// Env is the environment variable with the path of the helm to use.
const Env = "HELM"

// Helm is the program, with the path of Rollcall's chart.
type Helm struct{ path, chart string }

// Find returns the first of these: the helm that Env names, the one in bin/tools, the one on the PATH.
// If there is none, it builds one, which takes minutes.
func Find(ctx context.Context) (*Helm, error) {
	root, err := assets.RepoRoot()
	if err != nil {
		return nil, err
	}
	h := &Helm{chart: filepath.Join(root, "charts", "rollcall")}
	pinned := filepath.Join(root, "bin", "tools", "helm")
	for _, candidate := range []string{os.Getenv(Env), pinned, "helm"} {
		if candidate == "" {
			continue
		}
		if h.path, err = exec.LookPath(candidate); err == nil {
			return h, nil
		}
		if candidate == os.Getenv(Env) {
			return nil, fmt.Errorf("%s names %s: %w", Env, candidate, err)
		}
	}
	h.path = pinned
	return h, gobuild.Run(ctx, gobuild.Build{
		Description: "Helm", Dir: filepath.Join(root, "hack", "helm"), OutputPath: pinned, LDFlags: "-s -w",
		Packages: []string{"helm.sh/helm/v4/cmd/helm"},
	})
}

// Chart is the directory of Rollcall's chart.
func (h *Helm) Chart() string { return h.chart }

// Template renders the chart for the release "rollcall" in the namespace "rollcall-system".
func (h *Helm) Template(ctx context.Context, args ...string) (string, error) {
	return h.Run(ctx, append([]string{"template", "rollcall", h.chart, "--namespace", "rollcall-system"}, args...)...)
}

// Run runs helm and returns its standard output. An error contains what helm printed to stderr.
func (h *Helm) Run(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, h.path, args...)
	// The user's plugins and clusters must not change the result.
	cmd.Env = append(os.Environ(), "KUBECONFIG=/dev/null", "HELM_PLUGINS=/dev/null")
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
