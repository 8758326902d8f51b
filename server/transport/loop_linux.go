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
	// eventsAtOnce is how many events are taken from the kernel at once. Deadlines and posted
	// functions wait for a whole batch, which should take a few milliseconds at most.
	eventsAtOnce = 256
	// readBuffer is the size of the buffer that all connections of a loop share, in bytes.
	readBuffer = 64 << 10
	// loopTick is the time between two looks at the deadlines.
	loopTick = session.TickLength
)

// Slots of events that don't belong to a connection.
const (
	slotListener int32 = -1
	slotWake     int32 = -2
)

// loop is one event loop. Its fields belong to the goroutine that runs it, if their comment
// doesn't say otherwise.
type loop struct {
	*loops

	epoll, wake int     // descriptors
	slots       []*conn // nil: free
	vacant      []int32
	// generation tells events of a connection from those of an earlier one in its slot.
	generation uint32
	buf        []byte
	events     []unix.EpollEvent
	// more are connections that may have more to read, without another event.
	more []*conn
	// connecting must have connected, and leaving must have ended, at their deadline. Both
	// are in the order of their deadlines.
	connecting, leaving []deadline
	nextTick            time.Time
	listening           bool      // the listening socket is registered
	resting             bool      // there are no free descriptors, so nothing is accepted until the next tick
	endBy               time.Time // zero: the loop isn't ending

	m Moment // of the current batch

	count atomic.Int32 // connections; safe for concurrent use
	// since is when the current batch began, in ns since loops.start; 0: the loop is idle.
	// Safe for concurrent use.
	since atomic.Int64

	mu     sync.Mutex
	posted []func() // guarded by mu
	awake  bool     // the loop will call posted before it waits; guarded by mu
}

// deadline belongs to a connection without keeping its memory in use.
type deadline struct {
	slot       int32
	generation uint32
	due        time.Duration // since loops.start
}

func newLoop(ls *loops) (*loop, error) {
	l := &loop{loops: ls, epoll: -1, wake: -1}
	var err error
	if l.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return nil, err
	}
	if l.wake, err = unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC); err != nil {
		l.free()
		return nil, err
	}
	return l, nil
}

// open prepares a loop to run.
func (l *loop) open() error {
	l.buf, l.events = make([]byte, readBuffer), make([]unix.EpollEvent, eventsAtOnce)
	if err := l.register(l.wake, unix.EPOLLIN, slotWake, 0); err != nil {
		return err
	}
	return l.listen()
}

func (l *loop) listen() error {
	if l.fd < 0 {
		return nil
	}
	l.listening = true
	return l.register(l.fd, unix.EPOLLIN|unix.EPOLLEXCLUSIVE, slotListener, 0)
}

func (l *loop) stopListening() {
	if l.listening {
		l.listening = false
		_ = unix.EpollCtl(l.epoll, unix.EPOLL_CTL_DEL, l.fd, nil)
	}
}

func (l *loop) register(fd int, events uint32, slot int32, generation uint32) error {
	return unix.EpollCtl(l.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: events, Fd: slot, Pad: int32(generation)})
}

// free closes the loop's own descriptors.
func (l *loop) free() {
	for _, fd := range []*int{&l.epoll, &l.wake} {
		if *fd >= 0 {
			unix.Close(*fd)
			*fd = -1
		}
	}
}

// run handles events until the loop is shut and its last connection is closed.
func (l *loop) run() error {
	l.nextTick = time.Now().Add(loopTick)
	timeout := int(loopTick / time.Millisecond)
	var y yielder
	for {
		n, err := unix.EpollWait(l.epoll, l.events, timeout)
		if err != nil && !errors.Is(err, unix.EINTR) {
			l.closeAll()
			return err
		}
		l.begin()
		again := l.more
		l.more = nil
		for i := range max(n, 0) {
			l.handle(&l.events[i])
		}
		for _, c := range again {
			l.read(c)
		}
		posted := l.receive()
		now := time.Now()
		if n > 0 || posted || len(again) > 0 {
			l.cfg.Observe(now.Sub(l.m.Read)) // the last answer of a batch is the latest
		}
		if l.tick(now) {
			return nil
		}
		y.yield(now)
		timeout = l.end(now)
	}
}

// begin starts a batch. Its Moment is from before the reads, so that what is read can't be
// older than it says.
func (l *loop) begin() {
	l.m = Moment{Stamp: l.cfg.Clock.Stamp(), Revision: l.cfg.Revision(), Read: time.Now()}
	l.since.Store(int64(l.m.Read.Sub(l.start)))
	l.mu.Lock()
	l.awake = true
	l.mu.Unlock()
}

// end ends a batch. It returns how many milliseconds the loop may wait for the next one.
func (l *loop) end(now time.Time) int {
	l.since.Store(0)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.posted) > 0 || len(l.more) > 0 {
		return 0
	}
	l.awake = false
	return int((max(l.nextTick.Sub(now), 0) + time.Millisecond - 1) / time.Millisecond)
}

func (l *loop) handle(ev *unix.EpollEvent) {
	switch ev.Fd {
	case slotListener:
		l.acceptSome()
		return
	case slotWake:
		var b [8]byte
		_, _ = unix.Read(l.wake, b[:])
		return // what was posted is called after every batch
	}
	c := l.slots[ev.Fd]
	if c == nil || c.generation != uint32(ev.Pad) {
		return // it was closed earlier in this batch
	}
	if ev.Events&unix.EPOLLOUT != 0 && c.rest.Load() != nil {
		c.flush(c)
	}
	ended := ev.Events&(unix.EPOLLRDHUP|unix.EPOLLHUP|unix.EPOLLERR) != 0
	if ended || ev.Events&unix.EPOLLIN != 0 {
		l.m.Last = ended
		l.read(c)
		l.m.Last = false
	}
	if ended {
		l.more = append(l.more, c) // there is no second event for the end of a connection
	}
}

// post has the loop call f soon. It is safe for concurrent use.
func (l *loop) post(f func()) {
	l.mu.Lock()
	l.posted = append(l.posted, f)
	wake := !l.awake
	l.awake = true
	l.mu.Unlock()
	if wake {
		one := [8]byte{1}
		_, _ = unix.Write(l.wake, one[:]) // fails only if the loop is about to wake anyway
	}
}

// receive calls what was posted, and reports whether there was anything.
func (l *loop) receive() bool {
	l.mu.Lock()
	posted := l.posted
	l.posted = nil
	l.mu.Unlock()
	for _, f := range posted {
		f()
	}
	return len(posted) > 0
}

// tick looks at the deadlines every loopTick. It returns true when the loop has ended.
func (l *loop) tick(now time.Time) (done bool) {
	if now.Before(l.nextTick) {
		return !l.endBy.IsZero() && l.count.Load() == 0
	}
	l.cfg.Observe(now.Sub(l.nextTick)) // events have waited as long as the tick is late
	l.nextTick = now.Add(loopTick)
	l.connecting = l.expire(l.connecting, now, l.expireConnecting)
	l.leaving = l.expire(l.leaving, now, l.close)
	if l.resting && l.endBy.IsZero() {
		l.listening = l.listen() == nil
		l.resting = !l.listening
	}
	if l.endBy.IsZero() {
		return false
	}
	if now.After(l.endBy) {
		l.closeAll()
	}
	return l.count.Load() == 0
}

// expire calls f for each open connection whose deadline has passed, and returns the other
// deadlines.
func (l *loop) expire(all []deadline, now time.Time, f func(*conn)) []deadline {
	for len(all) > 0 && all[0].due <= now.Sub(l.start) {
		if c := l.slots[all[0].slot]; c != nil && c.generation == all[0].generation {
			f(c)
		}
		all = all[1:]
	}
	if len(all) == 0 {
		return nil
	}
	return all
}

func (l *loop) expireConnecting(c *conn) {
	if c.waiting || c.connected || c.hasEnded() {
		return
	}
	l.cfg.Refusals.Closed(refusals.Timeout, c.Remote())
	c.discarded = 1
	c.Finish()
}

// shut ends the loop once its connections are closed, or have had time for that.
func (l *loop) shut() {
	l.stopListening()
	l.endBy = time.Now().Add(EndWithin + FinishWithin)
}

func (l *loop) closeAll() {
	for _, c := range l.slots {
		if c != nil {
			l.close(c)
		}
	}
}
