package transport

import (
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// maxQuietBatches is the most batches of events that a quiet loop handles between two checks of its deadlines.
const maxQuietBatches = 16

// quietCheckInterval is the time between those checks, while a quiet loop has no deadlines.
const quietCheckInterval = 4 * deadlineCheckInterval

// quietWaiter lets an event loop with little work wait in Go's network poller.
//
// A thread that blocks in epoll_wait keeps its processor. The runtime's monitor thread then wakes dozens of times to
// take it away, which is most of an idle server's CPU time. A busy loop leaves the poller, which would wake a second
// thread for each event.
type quietWaiter struct {
	// file is a copy of the loop's epoll descriptor. It is nil while the loop is busy.
	file    *os.File
	raw     syscall.RawConn
	batches int
}

// endInterval chooses how the loop waits from now on. After an error, it goes on blocking.
func (w *quietWaiter) endInterval(epollFD int) {
	if w.file == nil && w.batches <= maxQuietBatches {
		if fd, err := unix.FcntlInt(uintptr(epollFD), unix.F_DUPFD_CLOEXEC, 0); err == nil {
			_ = unix.SetNonblock(fd, true) // otherwise the file takes no deadline
			w.file = os.NewFile(uintptr(fd), "epoll")
			w.raw, _ = w.file.SyscallConn() // it fails only for a nil file
		}
	}
	w.batches = 0
}

func (w *quietWaiter) countBatch() {
	w.batches++
	if w.batches > maxQuietBatches {
		w.close()
	}
}

// wait returns when there are events, or at the deadline. It returns false at once if the loop has to wait itself.
func (w *quietWaiter) wait(deadline time.Time) bool {
	if w.file == nil || w.file.SetReadDeadline(deadline) != nil {
		w.close()
		return false
	}
	_ = w.raw.Read(isReadable) // it fails at the deadline
	return true
}

func (w *quietWaiter) close() {
	if w.file != nil {
		w.file.Close()
		w.file = nil
	}
}
