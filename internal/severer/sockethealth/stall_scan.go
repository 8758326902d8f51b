package sockethealth

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Conn is a connection of the server's port, with the details that a StallDetector needs.
type Conn struct {
	Socket
	// HasSent is true if TimeSinceLastSend dates data that the server has sent, and not a retransmission.
	HasSent           bool
	TimeSinceLastSend time.Duration
	// HasClientLeft is true if the client has closed its side.
	HasClientLeft bool
}

func (c Conn) bytesRead() uint64 {
	return c.BytesReceived - min(c.BytesReceived, uint64(c.BytesUnread))
}

// waitingConn is a connection in the accept queue, or with unread data.
type waitingConn struct {
	Conn
	waitingSince, firstSeenAt time.Time
}

// StallScan collects one listing of a server's sockets for a StallDetector.
type StallScan struct {
	now time.Time
	// previous is the scan before this one. It is nil if that is too old to compare connections.
	previous     *StallScan
	passiveOpens int64
	listenerIDs  []uint64
	queueLength  int64
	// waiting has at most maxTrackedConns new connections, by ID.
	waiting                       map[uint64]waitingConn
	acceptedConns, newQueuedConns int
	hasRead                       bool
	lastWorkAt                    time.Time
}

// StartScan starts a scan. Add the sockets to it, and then call Finish. passiveOpens is the number of connections
// that peers have opened to the pod so far, on any port, or negative if that isn't known.
func (d *StallDetector) StartScan(now time.Time, passiveOpens int64) *StallScan {
	scan := &StallScan{now: now, passiveOpens: passiveOpens, waiting: map[uint64]waitingConn{}}
	if d.last != nil && now.Sub(d.last.now) <= maxTimeBetweenScans {
		scan.previous = d.last
	}
	return scan
}

// AddListener adds a listening socket.
func (scan *StallScan) AddListener(id uint64, acceptQueueLength uint32) {
	scan.queueLength += int64(acceptQueueLength)
	if len(scan.listenerIDs) < maxListeners {
		scan.listenerIDs = append(scan.listenerIDs, id)
	}
}

// AddConn adds a connection.
func (scan *StallScan) AddConn(c Conn) {
	var before waitingConn
	wasWaiting := false
	if scan.previous != nil {
		before, wasWaiting = scan.previous.waiting[c.ID]
	}
	if c.IsAccepted {
		scan.acceptedConns++
		scan.hasRead = scan.hasRead || c.bytesRead() > 0
		if c.HasSent {
			scan.recordWork(c.TimeSinceLastSend)
		}
		if c.BytesUnread == 0 && c.BytesReceived > 0 {
			scan.recordWork(c.TimeSinceLastReceive)
		}
		if wasWaiting && (!before.IsAccepted || c.bytesRead() > before.bytesRead()) {
			scan.recordWork(0)
			wasWaiting = false
		}
	} else if !wasWaiting {
		scan.newQueuedConns++
	}
	switch {
	case c.IsAccepted && c.BytesUnread == 0:
	case wasWaiting:
		before.Conn = c
		scan.waiting[c.ID] = before
	case len(scan.waiting) < maxTrackedConns:
		scan.waiting[c.ID] = waitingConn{Conn: c, waitingSince: scan.now.Add(-c.TimeSinceLastReceive), firstSeenAt: scan.now}
	}
}

func (scan *StallScan) recordWork(ago time.Duration) {
	scan.lastWorkAt = timing.Latest(scan.lastWorkAt, scan.now.Add(-ago))
}

// hasAcceptedQueuedConn reports whether the server has taken a connection from its accept queue since the
// previous scan. A connection that is reset also disappears from the list, but the length of the queue still
// includes it.
func (scan *StallScan) hasAcceptedQueuedConn() bool {
	previous := scan.previous
	switch {
	case previous == nil, scan.queueLength >= previous.queueLength+int64(scan.newQueuedConns):
		return false
	case scan.queueLength < previous.queueLength:
		return true
	}
	for id, c := range previous.waiting {
		if _, stillWaits := scan.waiting[id]; !c.IsAccepted && !stillWaits {
			return true
		}
	}
	return false
}
