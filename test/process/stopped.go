//go:build unix

package process

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"time"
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
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	if err != nil {
		return 0, err
	}
	n := 0
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			continue // the thread has ended
		}
		// The state follows the program's name, which is in brackets and may contain brackets.
		if state := bytes.TrimLeft(b[bytes.LastIndexByte(b, ')')+1:], " "); len(state) > 0 && !bytes.ContainsAny(state[:1], "TtZX") {
			n++
		}
	}
	return n, nil
}
