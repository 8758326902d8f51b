//go:build unix

package process

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/prometheus/procfs"
)

const (
	// sigstopTimeout limits how long a process may take to stop. On a busy machine that takes a while, because
	// one of its threads must run to receive the signal.
	sigstopTimeout      = 30 * time.Second
	sigstopPollInterval = time.Millisecond
)

// WaitUntilStopped waits until all threads of a process have stopped. Call it after SIGSTOP. On
// systems without /proc it returns at once.
func WaitUntilStopped(pid int) error {
	deadline := time.Now().Add(sigstopTimeout)
	tick := time.NewTicker(sigstopPollInterval)
	defer tick.Stop()
	for {
		running, err := countRunningThreads(pid)
		if err != nil || running == 0 {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%d threads of process %d still run %v after SIGSTOP", running, pid, sigstopTimeout)
		}
		<-tick.C
	}
}

func countRunningThreads(pid int) (int, error) {
	threads, err := procfs.AllThreads(pid)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	running := 0
	for _, thread := range threads {
		// An error means that the thread has ended.
		if stat, err := thread.Stat(); err == nil && !strings.ContainsAny(stat.State, "TtZX") {
			running++
		}
	}
	return running, err
}
