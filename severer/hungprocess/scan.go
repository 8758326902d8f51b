package hungprocess

import (
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// socketScan collects one listing of a pod's sockets.
type socketScan struct {
	now               time.Time
	holdersByInode    map[uint32][]*worker
	previous, current map[uint64]connState // by socket cookie
	queues            map[uint16]acceptQueue
	unclaimed         []unclaimedConn
}

// connState is the state of a connection at one check.
type connState struct {
	bytesRead, bytesWritten uint64
	unreadSince             time.Time // zero if no data waits
}

// acceptQueue describes the listening sockets of one port.
type acceptQueue struct {
	holders   []*worker
	addresses []netip.Addr
	// isPerWorker is true if several sockets listen on one address (SO_REUSEPORT). The kernel then assigns each
	// connection to one worker. Otherwise any worker may accept it.
	isPerWorker bool
}

// unclaimedConn is a connection with data of which no process has read a byte.
type unclaimedConn struct {
	socket      sockets.Socket
	unreadSince time.Time
}

func newSocketScan(holdersByInode map[uint32][]*worker, previous map[uint64]connState, now time.Time) *socketScan {
	return &socketScan{now: now, holdersByInode: holdersByInode, previous: previous, current: map[uint64]connState{}, queues: map[uint16]acceptQueue{}}
}

func (scan *socketScan) addSocket(s sockets.Socket, isObserver bool) {
	holders := scan.holdersByInode[s.Inode]
	for _, w := range holders {
		w.servesPorts = true
	}
	switch {
	case s.State == sockets.Listen:
		scan.addListener(s, holders)
	case s.TCPInfo != nil:
		c := scan.trackProgress(s, holders)
		// No client waits on a probe's connection, or on one that the client has closed. Work on it still counts as
		// progress.
		if isObserver || s.State == sockets.CloseWait {
			return
		}
		// Count a connection only against its sole holder. A child process may have inherited a connection that it
		// doesn't serve.
		if len(holders) == 1 {
			holders[0].addConn(s, c, scan.now)
		}
		if s.ReadQueue > 0 && c.bytesRead == 0 && len(scan.unclaimed) < maxClosableConns {
			scan.unclaimed = append(scan.unclaimed, unclaimedConn{s, c.unreadSince})
		}
	}
}

func (scan *socketScan) addListener(s sockets.Socket, holders []*worker) {
	q := scan.queues[s.Local.Port()]
	q.isPerWorker = q.isPerWorker || slices.Contains(q.addresses, s.Local.Addr())
	q.addresses = appendOnce(q.addresses, s.Local.Addr())
	for _, w := range holders {
		q.holders = appendOnce(q.holders, w)
	}
	scan.queues[s.Local.Port()] = q
}

// trackProgress compares a connection with its state at the last check, and credits its holders with any
// progress.
func (scan *socketScan) trackProgress(s sockets.Socket, holders []*worker) connState {
	info := s.TCPInfo
	c := connState{bytesRead: info.BytesReceived - min(info.BytesReceived, uint64(s.ReadQueue)), bytesWritten: info.BytesAcked + uint64(s.WriteQueue)}
	before, known := scan.previous[s.Cookie]
	hasRead := c.bytesRead > before.bytesRead
	if s.ReadQueue > 0 {
		c.unreadSince = before.unreadSince
		if hasRead || c.unreadSince.IsZero() {
			c.unreadSince = scan.now.Add(-info.TimeSinceLastReceive)
		}
	}
	scan.current[s.Cookie] = c
	for _, w := range holders {
		switch {
		case w.history.FirstSeenAt.Equal(scan.now):
			w.history.LastProgressAt = timing.Latest(w.history.LastProgressAt, lastKnownProgress(s, scan.now))
		case !known || hasRead || c.bytesWritten > before.bytesWritten:
			w.check.HasProgressed = true
		}
	}
	return c
}

// lastKnownProgress returns when the process last wrote to a connection or read from it, as far as the kernel's
// timestamps show.
func lastKnownProgress(s sockets.Socket, now time.Time) (at time.Time) {
	if s.TCPInfo.BytesAcked > 0 {
		at = now.Add(-s.TCPInfo.TimeSinceLastSend)
	}
	if s.TCPInfo.BytesReceived > 0 && s.ReadQueue == 0 {
		at = timing.Latest(at, now.Add(-s.TCPInfo.TimeSinceLastReceive))
	}
	return at
}

// blameQueuedConns counts the connections in an accept queue as unread requests of the processes that listen on the
// port. It blames a process only if the process is the only listener, if all listeners are stopped, or if the process
// is stopped and has its own queue. Otherwise another process could accept the connection.
func (scan *socketScan) blameQueuedConns() {
	for _, c := range scan.unclaimed {
		if c.socket.Inode != 0 {
			continue
		}
		q := scan.queues[c.socket.Local.Port()]
		areAllStopped := !slices.ContainsFunc(q.holders, func(w *worker) bool { return !w.IsStopped })
		for _, w := range q.holders {
			if len(q.holders) == 1 || areAllStopped || q.isPerWorker && w.IsStopped {
				w.check.AddUnread(c.unreadSince)
			}
		}
	}
}

// mayWaitForSuspect reports whether a connection may wait for a suspect that doesn't hold it yet. There are two such
// cases:
//
//   - A primary process has accepted the connection, and passes it on to a worker, as in Node.js. A holder that reads
//     from connections itself, is stopped or is a suspect doesn't count as such a primary process.
//   - The connection is in an accept queue, and a suspect listens on the port. Either each process has its own queue,
//     or no other listener can accept.
func (scan *socketScan) mayWaitForSuspect(c unclaimedConn) bool {
	if c.socket.Inode != 0 {
		return !slices.ContainsFunc(scan.holdersByInode[c.socket.Inode], func(w *worker) bool { return w.hasReadData || w.IsStopped || w.isSuspect() })
	}
	q := scan.queues[c.socket.Local.Port()]
	canAccept := func(w *worker) bool { return !w.IsStopped && !w.isSuspect() }
	return slices.ContainsFunc(q.holders, (*worker).isSuspect) && (q.isPerWorker || !slices.ContainsFunc(q.holders, canAccept))
}
