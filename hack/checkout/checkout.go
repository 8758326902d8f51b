// Package checkout determines the version of Rollcall in a working tree, and builds release binaries.
package checkout

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// Checkout is a working tree of Rollcall.
type Checkout struct {
	Root string
	// Version is 0.2.0 on the tag v0.2.0, and otherwise a pre-release that names the commit.
	Version string
	// Commit and CommitTime are zero if the tree isn't in Git.
	Commit     string
	CommitTime time.Time
	// ImageRepository and ImageTag name the image in this tree's chart.
	ImageRepository, ImageTag string
}

// Find describes the working tree that contains the current directory.
func Find(ctx context.Context) (Checkout, error) {
	root, err := assets.RepoRoot()
	if err != nil {
		return Checkout{}, err
	}
	c := Checkout{Root: root}
	var chart struct{ Version, AppVersion string }
	var values struct{ Image struct{ Repository string } }
	for name, into := range map[string]any{"Chart.yaml": &chart, "values.yaml": &values} {
		text, err := os.ReadFile(filepath.Join(root, "charts", "rollcall", name))
		if err != nil {
			return Checkout{}, err
		}
		if err := yaml.Unmarshal(text, into); err != nil {
			return Checkout{}, fmt.Errorf("reading the chart's %s: %w", name, err)
		}
	}
	if chart.Version != chart.AppVersion {
		return Checkout{}, fmt.Errorf("charts/rollcall/Chart.yaml has version %s and appVersion %s: set both to the same", chart.Version, chart.AppVersion)
	}
	c.ImageRepository, c.ImageTag = values.Image.Repository, chart.AppVersion
	if _, err := os.Stat(filepath.Join(root, ".git")); errors.Is(err, os.ErrNotExist) {
		c.Version = chart.Version + "-dev"
		return c, nil
	}
	var seconds int64
	head, err := runGit(ctx, root, "log", "-1", "--format=%H %ct")
	if err != nil {
		return Checkout{}, err
	}
	if _, err := fmt.Sscan(head, &c.Commit, &seconds); err != nil {
		return Checkout{}, fmt.Errorf("reading the last commit from %q: %w", head, err)
	}
	c.CommitTime = time.Unix(seconds, 0).UTC()
	tags, err := runGit(ctx, root, "tag", "--points-at", "HEAD", "v[0-9]*")
	if err != nil {
		return Checkout{}, err
	}
	changes, err := runGit(ctx, root, "status", "--porcelain")
	if err != nil {
		return Checkout{}, err
	}
	c.Version, err = releaseVersion(chart.Version, strings.Fields(tags), c.Commit, changes != "")
	return c, err
}

// releaseVersion returns the version of a commit, from the chart's version and the commit's tags.
func releaseVersion(chartVersion string, tags []string, commit string, isDirty bool) (string, error) {
	switch {
	case isDirty:
		return fmt.Sprintf("%s-dev.g%.12s.changed", chartVersion, commit), nil
	case len(tags) == 0:
		return fmt.Sprintf("%s-dev.g%.12s", chartVersion, commit), nil
	case slices.Contains(tags, "v"+chartVersion):
		return chartVersion, nil
	}
	return "", fmt.Errorf("this commit has the tag %s, but the chart has version %s. Set version and appVersion in charts/rollcall/Chart.yaml, run make chart, commit, and move the tag", tags[0], chartVersion)
}

func runGit(ctx context.Context, dir string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Dir = dir
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w", args[0], err)
	}
	return strings.TrimSpace(string(out)), nil
}

// Build builds a program in cmd/ for a platform such as linux/arm64. The same commit and Go version
// give the same file on every machine.
func (c Checkout) Build(ctx context.Context, program, platform, out string) error {
	goos, arch, _ := strings.Cut(platform, "/")
	cmd := exec.CommandContext(ctx, "hack/build", program+" for "+platform, "-o", out,
		"-ldflags", "-s -w -X github.com/rollcall-dev/rollcall/internal/version.number=v"+c.Version, "./cmd/"+program)
	cmd.Dir, cmd.Stderr = c.Root, os.Stderr
	// Set these variables, because the user's values would change the binary. hack/build adds its own flags.
	cmd.Env = append(os.Environ(), "GOOS="+goos, "GOARCH="+arch, "GOFLAGS=-buildvcs=auto", "GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=")
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("building %s for %s: %w", program, platform, err)
	}
	return nil
}
