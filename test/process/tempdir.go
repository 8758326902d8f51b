package process

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// TempDir is a temporary directory that is removed when this process ends.
type TempDir struct {
	path           string
	cleanupProcess *exec.Cmd
	cleanupStdin   *os.File // closing this pipe makes the cleanup process remove the directory
}

// NewTempDir creates a directory in parent, or in the system's temporary directory if parent is empty. A
// separate shell process removes the directory when Remove is called or when this process ends.
func NewTempDir(parent, pattern string) (*TempDir, error) {
	path, err := os.MkdirTemp(parent, pattern)
	if err != nil {
		return nil, fmt.Errorf("making a temporary directory: %w", err)
	}
	// The cleanup process has a different working directory, so it needs an absolute path.
	if path, err = filepath.Abs(path); err != nil {
		return nil, fmt.Errorf("making a temporary directory: %w", err)
	}
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("making a pipe: %w", err), os.RemoveAll(path))
	}
	defer reader.Close()
	// The cleanup process retries, because rm can fail while killed children are still writing into the
	// directory.
	reaper := exec.Command("/bin/sh", "-c",
		`read -r _; for _ in 1 2 3 4 5; do rm -rf "$1" && exit 0; sleep 1; done; exit 1`, "reaper", path)
	reaper.Dir = "/"
	reaper.Stdin = reader
	reaper.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // use a separate process group, so that Ctrl-C doesn't kill the cleanup process
	if err := reaper.Start(); err != nil {
		writer.Close()
		return nil, errors.Join(fmt.Errorf("starting the directory's reaper: %w", err), os.RemoveAll(path))
	}
	return &TempDir{path: path, cleanupProcess: reaper, cleanupStdin: writer}, nil
}

// Path returns the absolute path of the directory.
func (d *TempDir) Path() string { return d.path }

// Remove removes the directory with its contents. End the processes that write there first.
func (d *TempDir) Remove() error {
	d.cleanupStdin.Close()
	if err := d.cleanupProcess.Wait(); err != nil {
		return fmt.Errorf("removing %s: %w", d.path, err)
	}
	return nil
}
