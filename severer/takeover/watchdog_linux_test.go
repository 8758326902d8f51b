package takeover

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const watchdogLimit = time.Second

// runWatchdogSteps is the child process of the test.
func runWatchdogSteps(steps string) {
	w, err := NewWatchdog(watchdogLimit)
	if err != nil {
		panic(err)
	}
	for _, step := range steps {
		switch step {
		case 'H':
			w.Hold()
		case 'R':
			w.Release()
		case 'w':
			timing.Sleep(context.Background(), 2*watchdogLimit)
		case 's':
			unix.Tgkill(unix.Getpid(), unix.Gettid(), unix.SIGSTOP)
		}
	}
}

// A step is Hold, Release, work for longer than the limit, or stand still.
func TestTheKernelKillsOnlyAProcessThatStandsStillDuringAHold(t *testing.T) {
	for steps, wantKill := range map[string]bool{"Hs": true, "HHRs": true, "HRHs": true, "Hw": false, "HRw": false} {
		t.Run(steps, func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), "/proc/self/exe", steps)
			cmd.Env = append(os.Environ(), roleEnv+"=watchdog")
			err := cmd.Run()
			exit, hasFailed := errors.AsType[*exec.ExitError](err)
			if isKilled := hasFailed && exit.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL; isKilled != wantKill || !isKilled && err != nil {
				t.Errorf("the process has ended with %v, want a kill: %t", err, wantKill)
			}
		})
	}
}
