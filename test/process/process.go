// Package process starts child processes that end with their parent, even if the parent is
// killed. The demo and the tests start real servers with it, and pause some of them with
// SIGSTOP. On systems other than Linux, the children of a killed parent go on.
package process

import (
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
)

// ErrClosed is returned by Start after Close.
var ErrClosed = errors.New("the spawner is closed")

// Spawner starts child processes, and kills them on Close.
//
// Linux can send a child a signal when its parent ends, but "parent" means the thread that
// started it. One thread therefore starts all children, and lives until Close.
type Spawner struct {
	startRequests chan startRequest
	threadExited  chan struct{} // closed when the thread ends

	mu       sync.Mutex
	closed   bool
	children map[*Process]struct{} // the children that are still running
}

type startRequest struct {
	cmd   *exec.Cmd
	reply chan error
}

// NewSpawner starts the thread that starts the children. Close ends it.
func NewSpawner() *Spawner {
	s := &Spawner{
		startRequests: make(chan startRequest),
		threadExited:  make(chan struct{}),
		children:      map[*Process]struct{}{},
	}
	go func() {
		defer close(s.threadExited)
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		for r := range s.startRequests {
			r.reply <- r.cmd.Start()
		}
	}()
	return s
}

// Start starts cmd in a process group of its own, so that Ctrl-C in a terminal reaches only
// the parent. It replaces cmd.SysProcAttr.
func (s *Spawner) Start(cmd *exec.Cmd) (*Process, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, ErrClosed
	}
	cmd.SysProcAttr = childSysProcAttr()
	r := startRequest{cmd: cmd, reply: make(chan error)}
	s.startRequests <- r
	if err := <-r.reply; err != nil {
		return nil, fmt.Errorf("starting a child: %w", err)
	}
	p := &Process{cmd: cmd, done: make(chan struct{})}
	s.children[p] = struct{}{}
	go func() {
		p.err = cmd.Wait()
		s.mu.Lock()
		delete(s.children, p)
		s.mu.Unlock()
		close(p.done)
	}()
	return p, nil
}

// Close kills the children that still run, and waits until they have ended. You can call it
// more than once.
func (s *Spawner) Close() {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		<-s.threadExited
		return
	}
	s.closed = true
	running := make([]*Process, 0, len(s.children))
	for p := range s.children {
		running = append(running, p)
	}
	s.mu.Unlock()
	for _, p := range running {
		p.Kill()
	}
	close(s.startRequests)
	<-s.threadExited
}

// Process is a child process.
type Process struct {
	cmd  *exec.Cmd
	done chan struct{}
	err  error // the result of Wait; written before done is closed
}

// PID is the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done is closed when the process has ended and all its output has been read.
func (p *Process) Done() <-chan struct{} { return p.done }

// Err returns the error of exec.Cmd.Wait, and nil while the process runs.
func (p *Process) Err() error {
	select {
	case <-p.done:
		return p.err
	default:
		return nil
	}
}

// IsRunning reports whether the process still exists. A paused process counts as running.
func (p *Process) IsRunning() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Signal sends a signal. If the process has ended, the error is os.ErrProcessDone.
func (p *Process) Signal(sig syscall.Signal) error {
	if err := p.cmd.Process.Signal(sig); err != nil {
		return fmt.Errorf("signalling process %d: %w", p.PID(), err)
	}
	return nil
}

// Pause suspends the process with SIGSTOP, and returns when all its threads have stopped. The
// kernel still accepts connections for it.
func (p *Process) Pause() error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	return WaitUntilStopped(p.PID())
}

// Resume resumes a paused process with SIGCONT.
func (p *Process) Resume() error { return p.Signal(syscall.SIGCONT) }

// Kill ends the process with SIGKILL, even if it is paused, and waits until it has ended.
func (p *Process) Kill() {
	// Kill fails only if the process has already ended.
	_ = p.cmd.Process.Kill()
	<-p.done
}
