package takeover

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

const (
	// maxPauseWait is how long threads may take to stop. A thread that its CPU limit throttles can't stop until it runs
	// again, so the wait outlasts two periods of that limit.
	maxPauseWait = 250 * time.Millisecond
	pausePoll    = 20 * time.Microsecond
)

// ErrNotPaused means that a thread didn't stop in time, as in an uninterruptible wait or a frozen cgroup.
var ErrNotPaused = errors.New("a thread of the server can't be paused")

// WhilePaused calls f while no thread of the given processes runs. procDir is the node's /proc.
//
// It uses ptrace, as a debugger does. So the processes get no signal, and a process that was already stopped stays
// stopped afterwards. A blocking system call of a paused thread can return EINTR, as it does after SIGCONT: see
// signal(7). If the calling process ends, the threads run again.
func WhilePaused(procDir string, processes []int, f func()) error {
	// PTRACE_DETACH works only for a thread that has stopped. The kernel releases any other thread only when the
	// tracing thread ends, so the tracing runs on a thread that ends afterwards.
	return sockets.RunOnDisposableThread(func() error {
		// An idle severer has a large timer slack, which would lengthen each sleep of awaitThreads, and so the pause.
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0)
		p := pause{procDir: procDir, deadline: time.Now().Add(maxPauseWait), isSeized: map[int]bool{}}
		defer p.end()
		// A thread can start another one until it has stopped. So repeat until a pass finds no new thread.
		for seized := -1; seized < len(p.isSeized); {
			seized = len(p.isSeized)
			for _, id := range processes {
				if err := p.seizeThreads(id); err != nil {
					return err
				}
			}
			if err := p.awaitThreads(); err != nil {
				return err
			}
		}
		f()
		return nil
	})
}

type pause struct {
	procDir  string
	deadline time.Time
	isSeized map[int]bool // by thread
	running  []int
}

func (p *pause) seizeThreads(process int) error {
	entries, err := os.ReadDir(fmt.Sprint(p.procDir, "/", process, "/task"))
	if err != nil {
		return ErrChanged
	}
	for _, e := range entries {
		thread, _ := strconv.Atoi(e.Name()) // the kernel has only numbers there
		if p.isSeized[thread] {
			continue
		}
		if err = unix.PtraceSeize(thread); err == nil {
			p.isSeized[thread], p.running = true, append(p.running, thread)
			err = unix.PtraceInterrupt(thread)
		}
		if err != nil && !p.hasEnded(thread) {
			return fmt.Errorf("pause the server with ptrace, which a debugger prevents: %w", err)
		}
	}
	return nil
}

// awaitThreads waits until all seized threads have stopped or ended. It polls, because wait4 has no timeout.
func (p *pause) awaitThreads() error {
	for len(p.running) > 0 {
		switch _, isStopped := pendingSignal(p.running[0]); {
		case time.Now().After(p.deadline):
			return ErrNotPaused
		case isStopped || p.hasEnded(p.running[0]):
			p.running = p.running[1:]
		default:
			_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(pausePoll))), nil) // a signal only shortens it
		}
	}
	return nil
}

func (p *pause) hasEnded(thread int) bool {
	stat, err := os.ReadFile(fmt.Sprint(p.procDir, "/", thread, "/stat"))
	state := string(stat[strings.LastIndexByte(string(stat), ')')+1:])
	return errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) || strings.HasPrefix(state, " Z") || strings.HasPrefix(state, " X")
}

// end lets the threads run again. If a thread was about to get a signal when it stopped, end delivers that signal.
func (p *pause) end() {
	for thread := range p.isSeized {
		if signal, isStopped := pendingSignal(thread); isStopped {
			_, _, _ = unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_DETACH, uintptr(thread), 0, uintptr(signal), 0, 0) // it fails if the thread was killed
		}
	}
}

// pendingSignal returns the signal that a seized thread was about to get when it stopped, or 0.
func pendingSignal(thread int) (signal int32, isStopped bool) {
	var info unix.Siginfo
	_, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_GETSIGINFO, uintptr(thread), 0, uintptr(unsafe.Pointer(&info)), 0, 0)
	if info.Code>>8 == unix.PTRACE_EVENT_STOP {
		return 0, errno == 0
	}
	return info.Signo, errno == 0
}
