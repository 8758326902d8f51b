// Package gobuild runs `go build` and shows the progress, because a first build takes minutes.
package gobuild

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// Build holds the arguments for one run of `go build`.
type Build struct {
	// Description names what is being built, for messages.
	Description string
	// Dir is the directory in which `go build` runs. Its module determines the versions of the Packages.
	Dir string
	// Packages are main packages in that module or in its dependencies.
	Packages []string
	// OutputPath is the file to write, or a directory that ends in a slash.
	OutputPath string
	// LDFlags for the linker. Empty: none.
	LDFlags string
	// Env is added to the environment.
	Env []string
}

// Run runs the build without cgo, so that no C compiler is needed and the binary runs on any Linux. It builds
// into a temporary file and then renames that, so that a half-written binary can never be started.
func Run(ctx context.Context, b Build) error {
	if err := os.MkdirAll(filepath.Dir(b.OutputPath), 0o755); err != nil {
		return fmt.Errorf("building %s: %w", b.Description, err)
	}
	tempPath := b.OutputPath
	if !strings.HasSuffix(b.OutputPath, "/") {
		tempPath += ".new"
		// Start with a link to the existing binary. If the binary is up to date, Go skips the linker.
		// Otherwise Go replaces the link, and the existing binary stays unchanged.
		_ = os.Remove(tempPath)
		_ = os.Link(b.OutputPath, tempPath)
		defer func() { _ = os.Remove(tempPath) }()
	}
	args := append([]string{"build", "-v", "-ldflags", b.LDFlags, "-o", tempPath}, b.Packages...)
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = b.Dir
	cmd.Env = append(append(os.Environ(), "CGO_ENABLED=0", "GOWORK=off"), b.Env...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 10 * time.Second
	stderr, err := cmd.StderrPipe()
	if err != nil {
		return fmt.Errorf("building %s: %w", b.Description, err)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("building %s: %w", b.Description, err)
	}
	p := startProgress(b.Description)
	var errorLines []string
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		switch line := lines.Text(); {
		case strings.HasPrefix(line, "go: downloading "):
			p.countDownload()
		case strings.ContainsAny(line, " :"):
			errorLines = append(errorLines, line)
		default: // -v prints the path of each package as it is compiled
			p.countPackage(line)
		}
	}
	err = cmd.Wait()
	p.stop(err == nil)
	if ctx.Err() != nil {
		return fmt.Errorf("building %s: %w", b.Description, ctx.Err())
	}
	if err != nil {
		return fmt.Errorf("building %s: %w\n%s", b.Description, err, strings.Join(errorLines, "\n"))
	}
	if tempPath == b.OutputPath {
		return nil
	}
	if err := os.Rename(tempPath, b.OutputPath); err != nil {
		return fmt.Errorf("building %s: %w", b.Description, err)
	}
	return nil
}
