package sever

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

const (
	// maxControlFrameSize is the largest TCP payload, in bytes, that a server's runtime may send while the
	// application hangs. It is enough for a TLS record with a WebSocket ping, or with an HTTP/2 window update
	// and ping.
	maxControlFrameSize = 64
	// minKeepaliveInterval is the shortest interval at which clients usually send keepalive pings. Messages
	// that arrive closer together are treated as requests.
	minKeepaliveInterval = 5 * time.Second
	// maxForwardDelay is how long after a scan has seen the server's answer a scan must see a sidecar pass it on.
	maxForwardDelay = time.Second
	// minConnInactivity is how long data must be unread before it counts as waiting, and how long a connection
	// must be quiet before it counts as idle.
	minConnInactivity = 200 * time.Millisecond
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
	firstScanAt time.Time
	// lastProgressByPort lacks the ports on which the server hasn't made progress yet.
	lastProgressByPort map[uint16]time.Time
	// answeredSidecarAt is when the server last answered a sidecar, by port.
	answeredSidecarAt map[uint16]time.Time
	// previousConnsByCookie and currentConnsByCookie hold the connections of the last two scans, by socket cookie. New
	// connections are left out while there are more than maxSampledConns.
	previousConnsByCookie, currentConnsByCookie map[uint64]connectionState
}

// connectionState holds the TCP counters and queue state of one connection at one scan.
type connectionState struct {
	unreadBytes           uint32
	isInAcceptQueue       bool
	waitingForServerSince time.Time // when the connection began to wait in the accept queue or with unread data; zero if it isn't waiting
	hasWaitedForServer    bool      // the connection has waited for at least minConnInactivity
	bytesReceived         uint64
	bytesWritten          uint64 // bytes that the server has written
	segmentsSent          uint32 // counts only segments with data
	hasClientSentData     bool   // the client has sent data since the first scan
	// segmentsReceived counts only segments with data. unansweredSegments is the number of segments received
	// minus the number sent since the first scan. allRequestsAnsweredAt is when a response last reduced
	// unansweredSegments to zero.
	segmentsReceived      uint32
	unansweredSegments    int32
	allRequestsAnsweredAt time.Time
}

// beginScan starts a scan. Afterwards, call observeConnection for each connection.
func (p *progressTracker) beginScan(now time.Time) {
	if p.firstScanAt.IsZero() {
		p.firstScanAt, p.answeredSidecarAt = now, map[uint16]time.Time{}
	}
	p.previousConnsByCookie, p.currentConnsByCookie = p.currentConnsByCookie, p.previousConnsByCookie
	if p.currentConnsByCookie == nil {
		p.currentConnsByCookie = map[uint64]connectionState{}
	}
	if p.lastProgressByPort == nil {
		p.lastProgressByPort = map[uint16]time.Time{}
	}
	clear(p.currentConnsByCookie)
}

// observeConnection compares a connection with its state at the last scan, and records any progress of the
// server. Answering an observer's probe doesn't count as progress, and neither does the work of a sidecar.
// reused is true if the client sends successive requests on the connection, and the server has just answered
// one.
func (p *progressTracker) observeConnection(s podconns.Conn, now time.Time) (reused bool) {
	previous, known := p.previousConnsByCookie[s.Cookie]
	if s.TCPInfo == nil || !known && max(len(p.previousConnsByCookie), len(p.currentConnsByCookie)) >= maxSampledConns {
		return false
	}
	current := connectionState{
		unreadBytes: s.ReadQueue, isInAcceptQueue: s.Inode == 0, bytesReceived: s.TCPInfo.BytesReceived,
		bytesWritten: s.TCPInfo.BytesAcked + uint64(s.WriteQueue), segmentsSent: s.TCPInfo.DataSegmentsSent, segmentsReceived: s.TCPInfo.DataSegmentsReceived,
	}
	// The kernel doesn't sample a socket's counters atomically. So only a shorter queue proves that the
	// server has read.
	consumed := known && (current.unreadBytes < previous.unreadBytes || previous.isInAcceptQueue && !current.isInAcceptQueue)
	switch {
	case current.unreadBytes == 0 && !current.isInAcceptQueue:
	case known && !consumed && !previous.waitingForServerSince.IsZero():
		current.waitingForServerSince = previous.waitingForServerSince
	default:
		current.waitingForServerSince = now.Add(-s.TCPInfo.TimeSinceLastReceive)
	}
	current.hasWaitedForServer = !current.waitingForServerSince.IsZero() && now.Sub(current.waitingForServerSince) >= minConnInactivity
	if known {
		wrote := current.bytesWritten > previous.bytesWritten+maxControlFrameSize*uint64(max(1, current.segmentsSent-previous.segmentsSent))
		isAnswering := current.trackRequestsAndResponses(previous, now)
		switch answered := wrote || isAnswering; {
		case s.EndsAtSidecar:
		case consumed && previous.hasWaitedForServer, answered && s.Peer == podconns.Client:
			p.lastProgressByPort[s.Port] = now
		case answered && s.Peer == podconns.Sidecar:
			p.answeredSidecarAt[s.Port] = now
		}
		current.hasClientSentData = previous.hasClientSentData || current.bytesReceived > previous.bytesReceived
	}
	// A sidecar also forwards probes, so an answer to it counts only if a client gets data, too.
	isForwarded := s.EndsAtSidecar && s.Peer == podconns.Client && current.bytesWritten > previous.bytesWritten
	if isForwarded && now.Sub(p.answeredSidecarAt[s.Port]) < maxForwardDelay {
		p.lastProgressByPort[s.Port] = now
	}
	p.currentConnsByCookie[s.Cookie] = current
	return current.hasClientSentData && current.bytesWritten > previous.bytesWritten
}

// trackRequestsAndResponses updates unansweredSegments and allRequestsAnsweredAt. It reports whether the
// server has just answered a request, less than minKeepaliveInterval after answering the previous one.
func (c *connectionState) trackRequestsAndResponses(previous connectionState, now time.Time) bool {
	requests, responses := int32(c.segmentsReceived-previous.segmentsReceived), int32(c.segmentsSent-previous.segmentsSent)
	c.unansweredSegments, c.allRequestsAnsweredAt = max(0, previous.unansweredSegments+requests-responses), previous.allRequestsAnsweredAt
	if responses == 0 || previous.unansweredSegments+requests == 0 || c.unansweredSegments > 0 {
		return false
	}
	c.allRequestsAnsweredAt = now
	return now.Sub(previous.allRequestsAnsweredAt) < minKeepaliveInterval
}

// hasProgressWithin reports whether the server has made progress on a port in the last period.
func (p *progressTracker) hasProgressWithin(port uint16, period time.Duration, now time.Time) bool {
	at, known := p.lastProgressByPort[port]
	return known && now.Sub(at) < period
}

// isConnectionIdle reports whether a connection is between two requests: the last data came from the server,
// and the connection has been quiet since. If both sides sent data within the same tick of the kernel's
// clock, it returns false, because the order is unknown.
func isConnectionIdle(s sockets.Socket) bool {
	return s.TCPInfo != nil && s.ReadQueue == 0 && s.WriteQueue == 0 && s.TCPInfo.BytesAcked > 0 &&
		s.TCPInfo.TimeSinceLastSend >= minConnInactivity && s.TCPInfo.TimeSinceLastSend < s.TCPInfo.TimeSinceLastReceive
}
