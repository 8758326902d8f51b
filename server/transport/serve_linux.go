package transport

import (
	"bytes"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxAcceptsPerBatch is how many new connections a loop accepts before it reads its existing connections
	// again.
	maxAcceptsPerBatch = 64
	// maxDiscardedReads is how many more times a closing connection is read, and the data discarded, before
	// the connection is reset.
	maxDiscardedReads = 64
)

// acceptBatch accepts waiting connections, and gives each to the loop with the fewest.
func (l *eventLoop) acceptBatch() {
	for range maxAcceptsPerBatch {
		fd, from, errno := rawAccept(l.listenFD)
		switch {
		case errno == unix.EAGAIN:
			return
		case errno == unix.EMFILE || errno == unix.ENFILE || errno == unix.ENOBUFS || errno == unix.ENOMEM:
			l.stopListening() // otherwise the listening socket would wake the loop again and again
			l.acceptSuspended = true
			return
		case errno != 0:
			continue // the connection has ended already
		}
		to := l.leastLoadedLoop(l)
		if to == l {
			l.admitFD(fd, from)
			continue
		}
		to.connCount.Add(1)
		to.runOnLoop(func() { to.connCount.Add(-1); to.admitFD(fd, from) })
	}
}

// admitFD checks the limits for a new connection, and starts serving it. from is the address of its other
// end.
func (l *eventLoop) admitFD(fd int, from netip.AddrPort) {
	e, ok := l.admit(from)
	if !ok {
		setResetOnClose(fd)
		unix.Close(fd)
		return
	}
	c := &loopConn{loop: l, fd: int32(fd)}
	if e != nil {
		c.optionalState = &optionalConnState{admission: e}
	}
	if !l.shutdownDeadline.IsZero() || !l.limits.pending.add(c, from) {
		l.release(e)
		setResetOnClose(fd)
		unix.Close(fd)
		return
	}
	if isPastStaleAcceptWindow(l.batchReadInfo.Stamp, l.cfg.Clock) {
		c.stallEpochAtLastDrain = l.batchReadInfo.Stamp.Gaps + 1
	}
	l.registerConn(c, l.batchReadInfo.Read.Add(l.limits.pending.connectTimeout()))
}

// registerConn gives a connection a slot and a Peer, and adds it to epoll. Its client must have connected by
// connectDeadline.
func (l *eventLoop) registerConn(c *loopConn, connectDeadline time.Time) {
	l.lastConnGeneration++
	c.generation = l.lastConnGeneration
	if n := len(l.freeSlots); n > 0 {
		c.slot = l.freeSlots[n-1]
		l.freeSlots = l.freeSlots[:n-1]
		l.connsBySlot[c.slot] = c
	} else {
		c.slot = int32(len(l.connsBySlot))
		l.connsBySlot = append(l.connsBySlot, c)
	}
	l.connCount.Add(1)
	c.peer = l.newPeer(c)
	const events = unix.EPOLLIN | unix.EPOLLOUT | unix.EPOLLRDHUP | unix.EPOLLET
	if l.addToEpoll(int(c.fd), events&0xffffffff, c.slot, c.generation) != nil {
		l.closeConn(c)
		return
	}
	d, i := c.newDeadline(connectDeadline), len(l.connectDeadlines)
	for i > 0 && l.connectDeadlines[i-1].expiresAt > d.expiresAt { // keep the list sorted: after a slow TLS handshake, the deadline may be earlier than others
		i--
	}
	l.connectDeadlines = slices.Insert(l.connectDeadlines, i, d)
}

// readConn reads a connection once, and passes the data to its Peer.
func (l *eventLoop) readConn(c *loopConn) {
	if c.readsSuspended || c.isClosed {
		return
	}
	if c.optionalState != nil && c.optionalState.tls != nil {
		l.readTLS(c)
		return
	}
	buf := l.readBufferFor(c)
	n, errno := rawRead(c.fd, buf)
	switch {
	case errno == unix.EAGAIN:
		c.stallEpochAtLastDrain = l.batchReadInfo.Stamp.Gaps + 1
		return
	case errno != 0 || n == 0:
		l.closeConn(c)
		return
	}
	l.batchReadInfo.Trusted = c.stallEpochAtLastDrain == l.batchReadInfo.Stamp.Gaps+1
	if n < len(buf) {
		c.stallEpochAtLastDrain = l.batchReadInfo.Stamp.Gaps + 1 // the socket is empty now, and later data causes another epoll event
	} else {
		l.batchReadInfo.Last = false
		l.connsToReadAgain = append(l.connsToReadAgain, c)
	}
	l.deliverToPeer(c, buf[:n])
}

// readBufferFor returns the buffer to read a connection into. The buffer is small until the client has a
// session, because any data after the first packet must be kept in memory while the client is authenticated.
func (l *eventLoop) readBufferFor(c *loopConn) []byte {
	if c.hasSession {
		return l.sharedReadBuf
	}
	return l.sharedReadBuf[:MaxFirstPacket]
}

// deliverToPeer passes data to the connection's Peer, and saves the bytes that the Peer doesn't consume.
func (l *eventLoop) deliverToPeer(c *loopConn, b []byte) {
	if c.discardedReads > 0 {
		c.discardedReads++
		if c.discardedReads > maxDiscardedReads {
			c.Abort()
		}
		return
	}
	if c.optionalState != nil && c.optionalState.admission != nil && c.optionalState.admission.awaitsProxyHeader {
		b = l.consumeProxyHeader(c, b)
		if len(b) == 0 {
			return
		}
	}
	partial := c.partialPacket
	if partial != nil {
		b = append(*partial, b...)
	}
	used, ok := c.peer.Feed(b, l.batchReadInfo)
	l.clearPendingIfConnected(c)
	rest := b[used:]
	switch {
	case !ok:
		c.partialPacket, c.discardedReads = nil, 1
	case len(rest) == 0:
		c.partialPacket = nil
	case partial != nil && used == 0:
		*partial = b
	case partial != nil && cap(b) <= 4*len(rest):
		*partial = append(b[:0], rest...)
	default:
		c.savePartialPacket(rest)
	}
}

// savePartialPacket copies b into the connection. It is a separate function, because deliverToPeer would otherwise
// always allocate.
func (c *loopConn) savePartialPacket(b []byte) {
	saved := bytes.Clone(b)
	c.partialPacket = &saved
}

// clearPendingIfConnected stops treating a connection as pending once its client has a session.
func (l *eventLoop) clearPendingIfConnected(c *loopConn) {
	if !c.hasSession && c.peer.Connected() {
		c.hasSession = true
		l.limits.pending.remove(c)
	}
}

// consumeProxyHeader parses the PROXY protocol header at the start of a connection, and returns the bytes
// after it.
func (l *eventLoop) consumeProxyHeader(c *loopConn, b []byte) []byte {
	if c.partialPacket != nil {
		b = append(*c.partialPacket, b...)
		c.partialPacket = nil
	}
	n, err := c.optionalState.admission.parseProxyHeader(b, c.Remote())
	switch {
	case err != nil:
		c.discardedReads = 1
		c.Abort()
		return nil
	case n == 0:
		c.savePartialPacket(b)
		return nil
	}
	return b[n:]
}

// resumeAfterBackgroundWork resumes reading a connection after the work passed to Link.Aside has finished. m
// describes the read of the packet that started the work.
func (l *eventLoop) resumeAfterBackgroundWork(c *loopConn, m ReadInfo, done func()) {
	c.readsSuspended = false
	if c.isClosed {
		c.peer.Gone()
		return
	}
	batchInfo := l.batchReadInfo
	l.batchReadInfo = m
	done()
	l.clearPendingIfConnected(c)
	if c.partialPacket != nil && !c.isClosed {
		held := *c.partialPacket
		c.partialPacket = nil
		l.deliverToPeer(c, held)
	}
	l.batchReadInfo = batchInfo
	l.cfg.Observe(time.Since(m.Read))
	l.connsToReadAgain = append(l.connsToReadAgain, c) // read again, because epoll events during Aside were ignored
}

// closeConn closes a connection, and frees its slot.
func (l *eventLoop) closeConn(c *loopConn) {
	if c.isClosed {
		return
	}
	c.isClosed, c.partialPacket = true, nil
	c.closeFD()
	l.connsBySlot[c.slot] = nil
	l.freeSlots = append(l.freeSlots, c.slot)
	l.connCount.Add(-1)
	l.limits.pending.remove(c)
	l.release(c.admission())
	if !c.readsSuspended {
		c.peer.Gone()
	}
}
