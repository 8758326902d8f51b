package transport

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
)

const (
	// maxEventsPerBatch limits one call of epoll_wait. Deadlines and posted functions wait for a whole batch,
	// which should take a few milliseconds at most.
	maxEventsPerBatch = 256
	// readBufferSize is the size of the buffer that all connections of a loop share, in bytes.
	readBufferSize        = 64 << 10
	deadlineCheckInterval = session.TickLength
)

// Reserved slot numbers, for epoll events that don't belong to a client connection.
const (
	slotListener int32 = -1
	slotWake     int32 = -2
)

// eventLoop serves many connections with epoll. Only the goroutine that runs the loop may use its fields,
// unless their comment states otherwise.
type eventLoop struct {
	*eventLoopGroup

	epollFD, wakeFD int
	connsBySlot     []*loopConn // a nil element is a free slot
	freeSlots       []int32
	// generation distinguishes the events of a connection from those of an earlier connection in the same
	// slot.
	generation uint32
	buf        []byte
	events     []unix.EpollEvent
	// readAgain has the connections that may have more to read without another event.
	readAgain []*loopConn
	// A client must have connected by its deadline in connectDeadlines. A finishing connection is closed at
	// its deadline in closeDeadlines. Both lists are sorted by time.
	connectDeadlines, closeDeadlines []connDeadline
	nextDeadlineCheck                time.Time
	isListening                      bool      // the listening socket is registered with epoll
	acceptSuspended                  bool      // there are no free descriptors, so nothing is accepted until the next deadline check
	shutdownDeadline                 time.Time // zero: the loop isn't shutting down

	readInfo ReadInfo // describes the reads of the current batch of events

	connCount atomic.Int32 // safe for concurrent use
	// batchStartNanos is when the current batch began, relative to eventLoopGroup.startedAt; 0: the loop is
	// idle. Safe for concurrent use.
	batchStartNanos atomic.Int64

	mu      sync.Mutex
	posted  []func() // guarded by mu
	isAwake bool     // the loop will run the posted functions before it waits; guarded by mu
}

// connDeadline refers to a connection by its slot, so that it doesn't keep a closed connection in memory.
type connDeadline struct {
	slot       int32
	generation uint32
	expiresAt  time.Duration // relative to eventLoopGroup.startedAt
}

func newEventLoop(group *eventLoopGroup) (*eventLoop, error) {
	l := &eventLoop{eventLoopGroup: group, epollFD: -1, wakeFD: -1}
	var err error
	if l.epollFD, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return nil, err
	}
	if l.wakeFD, err = unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC); err != nil {
		l.closeFDs()
		return nil, err
	}
	return l, nil
}

// prepare allocates the loop's buffers, and registers its eventfd and the listening socket with epoll.
func (l *eventLoop) prepare() error {
	l.buf, l.events = make([]byte, readBufferSize), make([]unix.EpollEvent, maxEventsPerBatch)
	if err := l.register(l.wakeFD, unix.EPOLLIN, slotWake, 0); err != nil {
		return err
	}
	return l.startListening()
}

func (l *eventLoop) startListening() error {
	if l.listenFD < 0 {
		return nil
	}
	l.isListening = true
	return l.register(l.listenFD, unix.EPOLLIN|unix.EPOLLEXCLUSIVE, slotListener, 0)
}

func (l *eventLoop) stopListening() {
	if l.isListening {
		l.isListening = false
		_ = unix.EpollCtl(l.epollFD, unix.EPOLL_CTL_DEL, l.listenFD, nil)
	}
}

func (l *eventLoop) register(fd int, events uint32, slot int32, generation uint32) error {
	return unix.EpollCtl(l.epollFD, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: events, Fd: slot, Pad: int32(generation)})
}

// closeFDs closes the loop's own descriptors.
func (l *eventLoop) closeFDs() {
	for _, fd := range []*int{&l.epollFD, &l.wakeFD} {
		if *fd >= 0 {
			unix.Close(*fd)
			*fd = -1
		}
	}
}

// run handles events until the loop is shutting down and its last connection is closed.
func (l *eventLoop) run() error {
	l.nextDeadlineCheck = time.Now().Add(deadlineCheckInterval)
	timeout := int(deadlineCheckInterval / time.Millisecond)
	var y schedulerYielder
	for {
		n, err := unix.EpollWait(l.epollFD, l.events, timeout)
		if err != nil && !errors.Is(err, unix.EINTR) {
			l.closeAll()
			return err
		}
		l.beginBatch()
		again := l.readAgain
		l.readAgain = nil
		for i := range max(n, 0) {
			l.handleEvent(&l.events[i])
		}
		for _, c := range again {
			l.readConn(c)
		}
		posted := l.runPosted()
		now := time.Now()
		if n > 0 || posted || len(again) > 0 {
			l.cfg.Observe(now.Sub(l.readInfo.Read)) // the last response of a batch has waited longest
		}
		if l.checkDeadlines(now) {
			return nil
		}
		y.yieldIfDue(now)
		timeout = l.endBatch(now)
	}
}

// beginBatch records the time and the store's revision for a batch of events. It does so before the reads, so
// that the data can't be older than its ReadInfo.
func (l *eventLoop) beginBatch() {
	l.readInfo = ReadInfo{Stamp: l.cfg.Clock.Stamp(), Revision: l.cfg.Revision(), Read: time.Now()}
	l.batchStartNanos.Store(int64(l.readInfo.Read.Sub(l.startedAt)))
	l.mu.Lock()
	l.isAwake = true
	l.mu.Unlock()
}

// endBatch returns how many milliseconds the loop may wait for the next batch.
func (l *eventLoop) endBatch(now time.Time) int {
	l.batchStartNanos.Store(0)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.posted) > 0 || len(l.readAgain) > 0 {
		return 0
	}
	l.isAwake = false
	return int((max(l.nextDeadlineCheck.Sub(now), 0) + time.Millisecond - 1) / time.Millisecond)
}

func (l *eventLoop) handleEvent(ev *unix.EpollEvent) {
	switch ev.Fd {
	case slotListener:
		l.acceptBatch()
		return
	case slotWake:
		var b [8]byte
		_, _ = unix.Read(l.wakeFD, b[:])
		return // posted functions run after every batch
	}
	c := l.connsBySlot[ev.Fd]
	if c == nil || c.generation != uint32(ev.Pad) {
		return // the connection was closed earlier in this batch
	}
	if ev.Events&unix.EPOLLOUT != 0 && c.unsent.Load() != nil {
		c.flush(c)
	}
	ended := ev.Events&(unix.EPOLLRDHUP|unix.EPOLLHUP|unix.EPOLLERR) != 0
	if ended || ev.Events&unix.EPOLLIN != 0 {
		l.readInfo.Last = ended
		l.readConn(c)
		l.readInfo.Last = false
	}
	if ended {
		l.readAgain = append(l.readAgain, c) // read until EOF, because epoll reports a hangup only once
	}
}

// post schedules f to run soon on the loop's goroutine. It is safe for concurrent use.
func (l *eventLoop) post(f func()) {
	l.mu.Lock()
	l.posted = append(l.posted, f)
	wake := !l.isAwake
	l.isAwake = true
	l.mu.Unlock()
	if wake {
		one := [8]byte{1}
		_, _ = unix.Write(l.wakeFD, one[:]) // fails only if the loop is about to wake anyway
	}
}

// runPosted runs the posted functions, and reports whether there were any.
func (l *eventLoop) runPosted() bool {
	l.mu.Lock()
	posted := l.posted
	l.posted = nil
	l.mu.Unlock()
	for _, f := range posted {
		f()
	}
	return len(posted) > 0
}

// checkDeadlines handles expired deadlines, once per deadlineCheckInterval. It returns true when the loop has
// shut down.
func (l *eventLoop) checkDeadlines(now time.Time) (done bool) {
	if now.Before(l.nextDeadlineCheck) {
		return !l.shutdownDeadline.IsZero() && l.connCount.Load() == 0
	}
	l.cfg.Observe(now.Sub(l.nextDeadlineCheck)) // the lateness of this check shows how long events have waited
	l.nextDeadlineCheck = now.Add(deadlineCheckInterval)
	l.connectDeadlines = l.expireDeadlines(l.connectDeadlines, now, l.closeIfNotConnected)
	l.closeDeadlines = l.expireDeadlines(l.closeDeadlines, now, l.closeConn)
	if l.acceptSuspended && l.shutdownDeadline.IsZero() {
		l.isListening = l.startListening() == nil
		l.acceptSuspended = !l.isListening
	}
	if l.shutdownDeadline.IsZero() {
		return false
	}
	if now.After(l.shutdownDeadline) {
		l.closeAll()
	}
	return l.connCount.Load() == 0
}

// expireDeadlines calls f for each open connection whose deadline has passed, and returns the other
// deadlines.
func (l *eventLoop) expireDeadlines(deadlines []connDeadline, now time.Time, f func(*loopConn)) []connDeadline {
	for len(deadlines) > 0 && deadlines[0].expiresAt <= now.Sub(l.startedAt) {
		if c := l.connsBySlot[deadlines[0].slot]; c != nil && c.generation == deadlines[0].generation {
			f(c)
		}
		deadlines = deadlines[1:]
	}
	if len(deadlines) == 0 {
		return nil
	}
	return deadlines
}

func (l *eventLoop) closeIfNotConnected(c *loopConn) {
	if c.readsSuspended || c.hasSession || c.isWriteClosed() {
		return
	}
	l.cfg.Refusals.Closed(refusals.Timeout, c.Remote())
	c.discardedReads = 1
	c.Finish()
}

// beginShutdown makes the loop end once its connections are closed, or have had time to close.
func (l *eventLoop) beginShutdown() {
	l.stopListening()
	l.shutdownDeadline = time.Now().Add(EndWithin + FinishWithin)
}

func (l *eventLoop) closeAll() {
	for _, c := range l.connsBySlot {
		if c != nil {
			l.closeConn(c)
		}
	}
}
