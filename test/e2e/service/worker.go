package service

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"runtime"
	"sync"
	"time"
)

// ServerMode is how a server behaves.
type ServerMode string

// The modes of a server.
const (
	// ModeHealthy answers everything.
	ModeHealthy ServerMode = "well"
	// ModeDeadlocked accepts connections and requests, but never answers.
	ModeDeadlocked ServerMode = "deadlocked"
	// ModeNotAccepting accepts no new connections. The existing ones still work.
	ModeNotAccepting ServerMode = "not-accepting"
	// ModeSlow answers everything late.
	ModeSlow ServerMode = "slow"
)

// worker does the CPU work for every answer, including answers to probes. Depending on the mode, it also
// delays or blocks answers to simulate a faulty server.
type worker struct {
	slowAnswerDelay time.Duration
	hashInput       []byte // One unit of work computes the hash of this data.
	// upstream is called for each request before the server answers. It is nil if the server has no upstream
	// service.
	upstream *upstreamService

	mu          sync.Mutex
	mode        ServerMode
	modeChanged chan struct{} // closed when mode changes
	workFactor  int           // multiplies the work for each answer
}

func newWorker(slow time.Duration) *worker {
	return &worker{slowAnswerDelay: slow, hashInput: make([]byte, 64<<10), mode: ModeHealthy, modeChanged: make(chan struct{}), workFactor: 1}
}

func (w *worker) currentMode() (ServerMode, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mode, w.modeChanged
}

func (w *worker) setMode(m ServerMode) error {
	switch m {
	case ModeHealthy, ModeDeadlocked, ModeNotAccepting, ModeSlow:
	default:
		return fmt.Errorf("the mode %q is unknown: use %s, %s, %s or %s", m, ModeHealthy, ModeDeadlocked, ModeNotAccepting, ModeSlow)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mode = m
	close(w.modeChanged)
	w.modeChanged = make(chan struct{})
	return nil
}

const maxWorkFactor = 1000

// setWorkFactor sets the factor by which the work for each answer is multiplied.
func (w *worker) setWorkFactor(times int) error {
	if times < 1 || times > maxWorkFactor {
		return fmt.Errorf("times is %d: it must be from 1 to %d", times, maxWorkFactor)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.workFactor = times
	return nil
}

func (w *worker) currentWorkFactor() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.workFactor
}

// doWork does the given units of work, and returns when the mode allows the server to send the answer.
func (w *worker) doWork(ctx context.Context, units int) error {
	late := time.NewTimer(w.slowAnswerDelay)
	defer late.Stop()
	for range units * w.currentWorkFactor() {
		if err := ctx.Err(); err != nil {
			return err
		}
		_ = sha256.Sum256(w.hashInput)
	}
	if err := w.upstream.waitForAnswer(ctx); err != nil {
		return err
	}
	for {
		mode, changed := w.currentMode()
		var delayed <-chan time.Time
		switch mode {
		case ModeDeadlocked:
		case ModeSlow:
			delayed = late.C
		default:
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-delayed:
			return nil
		case <-changed:
		}
	}
}

// maxCPUBurstDuration is the longest burst of CPU load.
const maxCPUBurstDuration = 10 * time.Second

// burnCPU uses all CPUs of the process for the given time, so answers become slower.
func (w *worker) burnCPU(ctx context.Context, duration time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, duration)
	defer cancel()
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for ctx.Err() == nil {
				_ = sha256.Sum256(w.hashInput)
			}
		})
	}
	wg.Wait()
}

// gatedListener is a listener that returns no connections in ModeNotAccepting.
type gatedListener struct {
	net.Listener
	worker    *worker
	closeOnce sync.Once
	closed    chan struct{}
}

// Accept waits for a connection. If the mode is ModeNotAccepting when one arrives, Accept keeps it until the mode
// changes.
func (g *gatedListener) Accept() (net.Conn, error) {
	conn, err := g.Listener.Accept()
	if err != nil {
		return nil, err
	}
	for {
		mode, changed := g.worker.currentMode()
		if mode != ModeNotAccepting {
			return conn, nil
		}
		select {
		case <-g.closed:
			conn.Close()
			return nil, net.ErrClosed
		case <-changed:
		}
	}
}

// Close closes the listener and ends a waiting Accept.
func (g *gatedListener) Close() error {
	g.closeOnce.Do(func() { close(g.closed) })
	return g.Listener.Close()
}
