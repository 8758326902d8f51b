package takeover

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// maxSuspendWait is how long threads may take to stop. A thread that its CPU limit throttles can't stop until it runs
	// again, so the wait outlasts two periods of that limit.
	maxSuspendWait            = 250 * time.Millisecond
	suspendPoll, reapInterval = 20 * time.Microsecond, 10 * time.Millisecond
)

// ErrNotSuspended means that a thread didn't stop in time, as in an uninterruptible wait or a frozen cgroup.
var ErrNotSuspended = errors.New("a thread of the server can't be paused")

// WhileSuspended calls f while no thread of the given processes runs. procDir is the node's /proc.
//
// It uses ptrace, as a debugger does. So the processes get no signal, and a process that was already stopped stays
// stopped afterwards. A blocking system call of a suspended thread can return EINTR, as it does after SIGCONT: see
// signal(7).
//
// Only the tracer, or its death, ends such a suspension. So the kernel kills the calling process after maxInterruption.
func WhileSuspended(procDir string, processes []int, f func()) error {
	p := &suspension{procDir: procDir, processes: processes, deadline: time.Now().Add(maxSuspendWait), hasStopped: map[int]bool{}, hasRefused: map[int]bool{}}
	done := make(chan error, 1)
	go func() { done <- finishOrDie(func() error { return p.runOnTracer(f) }) }()
	reaper := time.NewTicker(reapInterval)
	defer reaper.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-reaper.C:
			p.reapThreads()
		}
	}
}

type suspension struct {
	procDir   string
	processes []int
	deadline  time.Time
	// hasStopped has the threads that awaitThread has seen stopped or ended.
	hasStopped map[int]bool
	// hasRefused has the threads that couldn't be seized. Each gets a second try, because execve may have moved its ID
	// to another thread at that moment.
	hasRefused map[int]bool

	// mu guards seized against reapThreads. Only the tracer changes it.
	mu     sync.Mutex
	seized []int
}

// runOnTracer suspends the processes, and calls f.
func (p *suspension) runOnTracer(f func()) error {
	return runAsTracer(func() error {
		// An idle severer has a large timer slack, which would lengthen each sleep of awaitThread, and so the suspension.
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0)
		defer p.resumeThreads()
		if err := p.stopThreads(); err != nil {
			return err
		}
		f()
		return nil
	})
}

// runAsTracer calls trace, which uses ptrace. PTRACE_DETACH works only for a thread that has stopped. The kernel
// releases any other thread only when its tracer ends. So the tracer is a thread of its own, and runAsTracer returns
// when that has ended.
func runAsTracer(trace func() error) error {
	tracer := 0
	err := sockets.RunOnDisposableThread(func() error {
		tracer = unix.Gettid()
		return trace()
	})
	for unix.Tgkill(unix.Getpid(), tracer, 0) == nil {
		sleepBriefly()
	}
	return err
}

// stopThreads stops all threads. Until a thread has stopped, it can start another one, or replace all others with
// execve. So stopThreads repeats until a new list has only threads that had stopped before.
func (p *suspension) stopThreads() error {
	for {
		running, err := p.listRunning()
		if len(running) == 0 {
			return err
		}
		for _, thread := range running {
			if err := p.interrupt(thread); err != nil {
				return err
			}
		}
		for _, thread := range running {
			if err := p.awaitThread(thread); err != nil {
				return err
			}
		}
	}
}

func (p *suspension) listRunning() (running []int, err error) {
	for _, process := range p.processes {
		threads := numbersIn(fmt.Sprint(p.procDir, "/", process, "/task"))
		if len(threads) == 0 {
			return nil, ErrChanged
		}
		for _, thread := range threads {
			// A thread that calls execve gets the ID of the process's first thread, which may have stopped before.
			if !p.hasStopped[thread] || thread == process && !p.isStill(thread) {
				running = append(running, thread)
			}
		}
	}
	return running, nil
}

// interrupt asks a thread to stop.
func (p *suspension) interrupt(thread int) error {
	if time.Now().After(p.deadline) {
		return ErrNotSuspended
	}
	p.mu.Lock()
	p.seized = append(p.seized, thread)
	p.mu.Unlock()
	// Seizing fails for a thread that this suspension has already seized under another ID. Interrupting it still works.
	seizeErr := unix.PtraceSeize(thread)
	if err := unix.PtraceInterrupt(thread); err != nil && !p.hasEnded(thread) {
		if p.hasRefused[thread] {
			return fmt.Errorf("pause the server with ptrace, which a debugger prevents: %w", cmp.Or(seizeErr, err))
		}
		p.hasRefused[thread] = true
	}
	return nil
}

// awaitThread waits until a thread has stopped or ended. It polls, because wait4 has no timeout.
func (p *suspension) awaitThread(thread int) error {
	for !p.isStill(thread) {
		if time.Now().After(p.deadline) {
			return ErrNotSuspended
		}
		if unix.PtraceInterrupt(thread) != nil {
			return nil //nolint:nilerr // the thread with this ID isn't seized, so stopThreads tries again
		}
		sleepBriefly()
	}
	p.hasStopped[thread] = true
	return nil
}

func sleepBriefly() {
	_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(suspendPoll))), nil) // a signal only shortens it
}

func (p *suspension) isStill(thread int) bool {
	_, isStopped := pendingSignal(thread)
	return isStopped || p.hasEnded(thread)
}

func (p *suspension) hasEnded(thread int) bool {
	stat, err := os.ReadFile(fmt.Sprint(p.procDir, "/", thread, "/stat"))
	state := string(stat[strings.LastIndexByte(string(stat), ')')+1:])
	return errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) || strings.HasPrefix(state, " Z") || strings.HasPrefix(state, " X")
}

// reapThreads collects the seized threads that have ended. execve ends the other threads of its process, and waits
// until their tracer has collected them. It holds a lock meanwhile that PTRACE_SEIZE needs. So the tracer may be
// blocked, and another thread of this process must collect them. A process's first thread is left to its parent.
func (p *suspension) reapThreads() {
	p.mu.Lock()
	seized := p.seized
	p.mu.Unlock()
	for _, thread := range seized {
		if !slices.Contains(p.processes, thread) && p.hasEnded(thread) {
			_, _ = unix.Wait4(thread, nil, unix.WALL|unix.WNOHANG, nil) // it fails if the thread is gone
		}
	}
}

// resumeThreads lets the threads run again. If a thread was about to get a signal when it stopped, it gets that signal.
func (p *suspension) resumeThreads() {
	for _, thread := range p.seized {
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
