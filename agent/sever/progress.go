package sever

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

const (
	// maxControlFrameSize is the most bytes per TCP segment that a server's runtime sends while the
	// application hangs. It covers a WebSocket ping, or an HTTP/2 window update and ping, in a TLS record.
	maxControlFrameSize = 64
	// minKeepaliveInterval is the shortest usual time between two keepalive pings of a client. Messages that
	// follow each other sooner are requests.
	minKeepaliveInterval = 5 * time.Second
	// settleTime is how long data must be unread before it counts as waiting, and how long a connection
	// must be quiet before it counts as idle.
	settleTime = 200 * time.Millisecond
)

// progressTracker detects from a server's connections whether it finishes requests. The signs are:
//
//   - The server accepts a connection or reads data that had to wait. Prompt reads are no sign, because
//     a runtime such as Go's also reads while all handlers are deadlocked.
//   - The server writes more than control frames to a client.
//   - The server answers a client's requests one by one, however short the answers are. Control frames look
//     different: a client acknowledges a ping and so sends more segments than it gets, and its own pings are rare.
//
// The zero value is ready to use.
type progressTracker struct {
	// lastProgressAt is zero if the server hasn't made progress yet.
	firstScanAt, lastProgressAt time.Time
	// previousScan and currentScan hold the connections of the last two scans, by socket cookie. New
	// connections are left out while there are more than maxSampledConns.
	previousScan, currentScan map[uint64]connectionState
}

// connectionState is what one scan has found on a connection.
type connectionState struct {
	unreadBytes     uint32
	isInAcceptQueue bool
	waitingSince    time.Time // since when the connection is queued or has unread data; zero if neither
	isOverdue       bool      // the connection has been waiting for settleTime
	bytesReceived   uint64
	bytesWritten    uint64 // bytes that the server has written
	segmentsSent    uint32 // counts only segments with data
	hasClientSent   bool   // the client has sent data since the first scan
	// segmentsReceived counts only segments with data. unansweredSegments is how many more were received than
	// sent since the first scan. caughtUpAt is when a response last brought unansweredSegments down to zero.
	segmentsReceived   uint32
	unansweredSegments int32
	caughtUpAt         time.Time
}

// beginScan starts a scan. Afterwards, call observe for each connection.
func (p *progressTracker) beginScan(now time.Time) {
	if p.firstScanAt.IsZero() {
		p.firstScanAt = now
	}
	p.previousScan, p.currentScan = p.currentScan, p.previousScan
	if p.currentScan == nil {
		p.currentScan = map[uint64]connectionState{}
	}
	clear(p.currentScan)
}

// observe compares a connection with the last scan. isClient is false for a probe, because answering a probe
// isn't work for a client. reused is true if the connection carries one request after the other, and the
// server has just answered on it.
func (p *progressTracker) observe(s sockets.Socket, isClient bool, now time.Time) (reused bool) {
	previous, known := p.previousScan[s.Cookie]
	if s.Info == nil || !known && max(len(p.previousScan), len(p.currentScan)) >= maxSampledConns {
		return false
	}
	current := connectionState{
		unreadBytes: s.ReadQueue, isInAcceptQueue: s.Inode == 0, bytesReceived: s.Info.BytesReceived,
		bytesWritten: s.Info.BytesAcked + uint64(s.WriteQueue), segmentsSent: s.Info.DataSegmentsSent, segmentsReceived: s.Info.DataSegmentsReceived,
	}
	// The kernel doesn't sample a socket's counters atomically. So only a shorter queue proves that the
	// server has read.
	consumed := known && (current.unreadBytes < previous.unreadBytes || previous.isInAcceptQueue && !current.isInAcceptQueue)
	switch {
	case current.unreadBytes == 0 && !current.isInAcceptQueue:
	case known && !consumed && !previous.waitingSince.IsZero():
		current.waitingSince = previous.waitingSince
	default:
		current.waitingSince = now.Add(-s.Info.SinceReceived)
	}
	current.isOverdue = !current.waitingSince.IsZero() && now.Sub(current.waitingSince) >= settleTime
	if known {
		wrote := current.bytesWritten > previous.bytesWritten+maxControlFrameSize*uint64(max(1, current.segmentsSent-previous.segmentsSent))
		if isAnswering := current.trackExchanges(previous, now); consumed && previous.isOverdue || isClient && (wrote || isAnswering) {
			p.lastProgressAt = now
		}
		current.hasClientSent = previous.hasClientSent || current.bytesReceived > previous.bytesReceived
	}
	p.currentScan[s.Cookie] = current
	return current.hasClientSent && current.bytesWritten > previous.bytesWritten
}

// trackExchanges updates unansweredSegments and caughtUpAt. It reports whether the server has just answered a
// second request within minKeepaliveInterval.
func (c *connectionState) trackExchanges(previous connectionState, now time.Time) bool {
	requests, responses := int32(c.segmentsReceived-previous.segmentsReceived), int32(c.segmentsSent-previous.segmentsSent)
	c.unansweredSegments, c.caughtUpAt = max(0, previous.unansweredSegments+requests-responses), previous.caughtUpAt
	if responses == 0 || previous.unansweredSegments+requests == 0 || c.unansweredSegments > 0 {
		return false
	}
	c.caughtUpAt = now
	return now.Sub(previous.caughtUpAt) < minKeepaliveInterval
}

// hasProgressWithin reports whether the server has made progress in the last period.
func (p *progressTracker) hasProgressWithin(period time.Duration, now time.Time) bool {
	return !p.lastProgressAt.IsZero() && now.Sub(p.lastProgressAt) < period
}

// isIdle reports whether a connection is between two requests: the server has sent last, and nothing has
// happened since. If both sides sent within the same tick of the kernel's clock, the order is unknown.
func isIdle(s sockets.Socket) bool {
	return s.Info != nil && s.ReadQueue == 0 && s.WriteQueue == 0 && s.Info.BytesAcked > 0 &&
		s.Info.SinceSent >= settleTime && s.Info.SinceSent < s.Info.SinceReceived
}
