package transport

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// eventLoopGroup serves MQTT over TCP with a few event loops. Each connection belongs to one loop, which
// reads it and answers its client. An idle connection has no goroutine and no buffer.
type eventLoopGroup struct {
	*tcpListener
	listenFD   int // -1 for TLS, where goroutines accept the connections and perform the handshakes
	startedAt  time.Time
	eventLoops []*eventLoop
	workers    workerPool
	newPeer    acceptFunc
}

// listenPlain uses event loops unless Config.Loops is negative.
func (l *Listeners) listenPlain(listener *tcpListener) (listenerTransport, error) {
	if l.cfg.Loops < 0 {
		return tcpStreamTransport{listener}, nil
	}
	group, err := newEventLoopGroup(listener)
	if err != nil {
		return nil, err
	}
	if err := group.takeOverListenerFD(); err != nil {
		return nil, errors.Join(fmt.Errorf("server: event loops: %w", err), group.Close())
	}
	return group, nil
}

// newEventLoopGroup creates the event loops of a listener, without starting them. The default is one loop for
// every two processors, because more loops cost more CPU time: on two busy processors, a PINGREQ takes 15 µs
// with one loop and 23 µs with two.
func newEventLoopGroup(listener *tcpListener) (*eventLoopGroup, error) {
	n := listener.cfg.Loops
	if n == 0 {
		n = (runtime.GOMAXPROCS(0) + 1) / 2
	}
	group := &eventLoopGroup{tcpListener: listener, listenFD: -1, startedAt: time.Now(), workers: workerPool{tasks: make(chan func(), maxPendingConns)}}
	for range n {
		l, err := newEventLoop(group)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("server: event loops: %w", err), group.Close())
		}
		group.eventLoops = append(group.eventLoops, l)
	}
	listener.loopBusyTimeFuncs = append(listener.loopBusyTimeFuncs, group.longestCurrentBatchTime)
	return group, nil
}

// takeOverListenerFD removes the listening socket from Go's network poller, so that the event loops can poll
// it. It also sets the TCP options that accepted connections inherit.
func (g *eventLoopGroup) takeOverListenerFD() error {
	raw, err := g.socket.SyscallConn()
	if err != nil {
		return err
	}
	var setErr error
	err = raw.Control(func(fd uintptr) {
		g.listenFD, setErr = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0)
		if setErr != nil {
			return
		}
		// The kernel holds a new connection back until its first bytes arrive, or for about a second. So a loop
		// wakes once for a connect instead of twice. The server also works without this option.
		_ = unix.SetsockoptInt(g.listenFD, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 1)
		setErr = errors.Join(
			unix.SetsockoptInt(g.listenFD, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1),
			unix.SetsockoptInt(g.listenFD, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1),
			unix.SetsockoptInt(g.listenFD, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, int(tcpKeepAliveIdleTime/time.Second)),
			unix.SetsockoptInt(g.listenFD, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, int(tcpKeepAliveInterval/time.Second)),
			unix.SetsockoptInt(g.listenFD, unix.IPPROTO_TCP, unix.TCP_KEEPCNT, tcpKeepAliveProbeCount),
		)
	})
	return errors.Join(err, setErr, g.socket.Close())
}

func (g *eventLoopGroup) Close() error {
	for _, l := range g.eventLoops {
		l.closeFDs()
	}
	if g.listenFD >= 0 {
		unix.Close(g.listenFD)
		g.listenFD = -1
		return nil
	}
	return g.tcpListener.Close()
}

func (g *eventLoopGroup) Run(ctx context.Context, accept acceptFunc) error {
	g.newPeer = accept
	failed := make(chan error, len(g.eventLoops))
	for _, l := range g.eventLoops {
		if err := l.initBuffersAndEpoll(); err != nil {
			return fmt.Errorf("server: event loop: %w", err)
		}
	}
	var running sync.WaitGroup
	for _, l := range g.eventLoops {
		running.Go(func() {
			if err := l.run(); err != nil {
				failed <- fmt.Errorf("server: event loop: %w", err)
			}
		})
	}
	var err error
	select {
	case <-ctx.Done():
	case err = <-failed:
	}
	for _, l := range g.eventLoops {
		l.runOnLoop(l.beginShutdown)
	}
	running.Wait()
	g.workers.running.Wait()
	for _, l := range g.eventLoops {
		l.runPostedFuncs() // functions that were posted after the loop ended
	}
	return err
}

// leastLoadedLoop returns the loop with the fewest connections, preferably l.
func (g *eventLoopGroup) leastLoadedLoop(l *eventLoop) *eventLoop {
	best, n := l, l.connCount.Load()
	for _, other := range g.eventLoops {
		if m := other.connCount.Load(); m < n {
			best, n = other, m
		}
	}
	return best
}

func (g *eventLoopGroup) longestCurrentBatchTime(now time.Time) time.Duration {
	worst := time.Duration(0)
	for _, l := range g.eventLoops {
		if since := l.batchStartNanos.Load(); since != 0 {
			worst = max(worst, time.Duration(int64(now.Sub(g.startedAt))-since))
		}
	}
	return worst
}

// maxPoolWorkers limits the goroutines of a workerPool.
const maxPoolWorkers = 512

// workerPool runs tasks that may block, such as authentication, so that the event loops never wait. Idle
// workers exit.
type workerPool struct {
	tasks       chan func() // has room for all pending connections
	workerCount atomic.Int32
	running     sync.WaitGroup
}

func (w *workerPool) submit(task func()) {
	w.tasks <- task
	if w.workerCount.Add(1) > maxPoolWorkers {
		w.workerCount.Add(-1) // the pool is full; a running worker takes the task before it exits
		return
	}
	w.running.Go(w.runWorker)
}

func (w *workerPool) runWorker() {
	for {
		select {
		case task := <-w.tasks:
			task()
			continue
		default:
		}
		w.workerCount.Add(-1)
		// Check the queue again: submit may have added a task since the select, without starting a worker.
		if len(w.tasks) == 0 {
			return
		}
		w.workerCount.Add(1)
	}
}
