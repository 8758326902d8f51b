package controlplane

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/rollcall-dev/rollcall/test/process"
	"github.com/rollcall-dev/rollcall/test/testport"
)

// errPortTaken is returned if another process listens on the port.
var errPortTaken = errors.New("the port is in use")

// Daemon is a running etcd or kube-apiserver. You can pause and kill it, and restart it with
// the same port and data.
type Daemon struct {
	name         string
	path         string
	args         []string
	env          []string // added to the environment
	port         int
	logPath      string
	startTimeout time.Duration
	checkReady   func(context.Context) error
	spawner      *process.Spawner
	child        *process.Process // the process that was started last
}

// PID is the process ID. It changes with Restart.
func (d *Daemon) PID() int { return d.child.PID() }

// LogPath is the path of the log. Restart appends to it.
func (d *Daemon) LogPath() string { return d.logPath }

// Pause suspends the process (SIGSTOP). The kernel still accepts connections for it, but
// nothing answers.
func (d *Daemon) Pause() error { return d.child.Pause() }

// Resume resumes a paused process.
func (d *Daemon) Resume() error { return d.child.Resume() }

// Kill ends the process with SIGKILL, and waits until it has ended. From then on, connections
// are refused.
func (d *Daemon) Kill() { d.child.Kill() }

// Restart kills the process if it still runs, starts it again with the same port and data, and
// waits until it is ready.
func (d *Daemon) Restart(ctx context.Context) error {
	d.child.Kill()
	return d.start(ctx)
}

func (d *Daemon) start(ctx context.Context) error {
	// If another server listened on this port, the readiness check below could mistake it for this daemon.
	if testport.HasListener(loopbackAddress(d.port)) {
		return fmt.Errorf("starting %s on %s: %w", d.name, loopbackAddress(d.port), errPortTaken)
	}
	log, err := os.OpenFile(d.logPath, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return fmt.Errorf("opening the log of %s: %w", d.name, err)
	}
	defer log.Close()
	cmd := exec.Command(d.path, d.args...)
	cmd.Dir, cmd.Env = filepath.Dir(d.logPath), append(os.Environ(), d.env...)
	cmd.Stdout, cmd.Stderr = log, log
	child, err := d.spawner.Start(cmd)
	if err != nil {
		return fmt.Errorf("starting %s: %w", d.name, err)
	}
	d.child = child

	lastErr := errors.New("it was never checked")
	err = wait.PollUntilContextTimeout(ctx, 50*time.Millisecond, d.startTimeout, true, func(ctx context.Context) (bool, error) {
		if !child.IsRunning() {
			return false, d.earlyExitError()
		}
		if err := d.checkReady(ctx); err != nil {
			if ctx.Err() == nil {
				lastErr = err
			}
			return false, nil
		}
		return true, nil
	})
	if err == nil {
		return nil
	}
	child.Kill()
	if wait.Interrupted(err) {
		return fmt.Errorf("%s was not ready: %w (%w); its log ends with:\n%s", d.name, lastErr, err, d.logTail())
	}
	return err
}

// earlyExitError explains why the process has exited during its start.
func (d *Daemon) earlyExitError() error {
	tail := d.logTail()
	if strings.Contains(tail, "address already in use") {
		return fmt.Errorf("starting %s on %s: %w; its log ends with:\n%s", d.name, loopbackAddress(d.port), errPortTaken, tail)
	}
	return fmt.Errorf("%s has exited: %w; its log ends with:\n%s", d.name, d.child.Err(), tail)
}

// logTail returns the last 5 lines of the log. Errors quote them, because Stop removes the file.
func (d *Daemon) logTail() string {
	data, err := os.ReadFile(d.logPath)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(data)), "\n")
	return strings.Join(lines[max(0, len(lines)-5):], "\n")
}
