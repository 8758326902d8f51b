package sever

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

const (
	// controlFrame is the largest size of what a server's runtime sends while the program hangs, in
	// bytes per TCP segment: a WebSocket ping, or a window update and a ping of HTTP/2, in a TLS record.
	controlFrame = 64
	// keepaliveApart is the shortest usual time between two keepalive pings of a client. Questions that follow
	// each other sooner are requests.
	keepaliveApart = 5 * time.Second
	// settled is how long data must be unread before it counts as waiting, and how long a connection
	// must be quiet before it counts as idle.
	settled = 200 * time.Millisecond
)

// progressTracker tells from the connections of a server whether it finishes requests. The signs are:
//
//   - The server accepts a connection or reads data that had to wait. Prompt reads are no sign, because
//     a runtime such as Go's also reads while all handlers are deadlocked.
//   - The server writes more than control frames to a client.
//   - The server answers a client's questions one by one, however short the answers are. Control frames look
//     different: a client acknowledges a ping and so sends more segments than it gets, and its own pings are rare.
//
// The zero value is ready to use.
type progressTracker struct {
	// began is the time of the first scan. last is when the server last made progress, and zero if it
	// hasn't.
	began, last time.Time
	// before and current are the connections of the last two scans, by cookie. New connections are
	// left out while there are more than sampleMost.
	before, current map[uint64]connectionState
}

// connectionState is what one scan has found on a connection.
type connectionState struct {
	unread   uint32
	queued   bool      // the server hasn't accepted the connection
	waiting  time.Time // since when the connection is queued or has unread data; zero if neither
	overdue  bool      // it has been waiting for the time settled
	received uint64    // bytes that have arrived
	written  uint64    // bytes that the server has written
	segments uint32    // segments with data that the kernel has sent
	asked    bool      // the client has sent data since the first scan
	// questions is the number of segments with data that have arrived. unanswered is by how many they have grown
	// more than segments since the first scan. caughtUp is when an answer last left none unanswered.
	questions  uint32
	unanswered int32
	caughtUp   time.Time
}

// beginScan starts a scan. Call observe for each connection then.
func (p *progressTracker) beginScan(now time.Time) {
	if p.began.IsZero() {
		p.began = now
	}
	p.before, p.current = p.current, p.before
	if p.current == nil {
		p.current = map[uint64]connectionState{}
	}
	clear(p.current)
}

// observe compares a connection with the last scan. client is false for a probe: an answer to it isn't
// work for a client. reused tells that the connection carries one request after the other, and that the
// server has just answered on it.
func (p *progressTracker) observe(s sockets.Socket, client bool, now time.Time) (reused bool) {
	was, known := p.before[s.Cookie]
	if s.Info == nil || !known && max(len(p.before), len(p.current)) >= sampleMost {
		return false
	}
	is := connectionState{
		unread: s.ReadQueue, queued: s.Inode == 0, received: s.Info.BytesReceived,
		written: s.Info.BytesAcked + uint64(s.WriteQueue), segments: s.Info.DataSegmentsSent, questions: s.Info.DataSegmentsReceived,
	}
	// The kernel doesn't read its counters at one moment. So only a shorter queue proves a read.
	taken := known && (is.unread < was.unread || was.queued && !is.queued)
	switch {
	case is.unread == 0 && !is.queued:
	case known && !taken && !was.waiting.IsZero():
		is.waiting = was.waiting
	default:
		is.waiting = now.Add(-s.Info.SinceReceived)
	}
	is.overdue = !is.waiting.IsZero() && now.Sub(is.waiting) >= settled
	if known {
		wrote := is.written > was.written+controlFrame*uint64(max(1, is.segments-was.segments))
		if conversing := is.converse(was, now); taken && was.overdue || client && (wrote || conversing) {
			p.last = now
		}
		is.asked = was.asked || is.received > was.received
	}
	p.current[s.Cookie] = is
	return is.asked && is.written > was.written
}

// converse updates unanswered and caughtUp. It tells whether the server has now answered the second question in a
// short time.
func (is *connectionState) converse(was connectionState, now time.Time) bool {
	asked, answered := int32(is.questions-was.questions), int32(is.segments-was.segments)
	is.unanswered, is.caughtUp = max(0, was.unanswered+asked-answered), was.caughtUp
	if answered == 0 || was.unanswered+asked == 0 || is.unanswered > 0 {
		return false
	}
	is.caughtUp = now
	return now.Sub(was.caughtUp) < keepaliveApart
}

// within tells whether the server has made progress in the last period.
func (p *progressTracker) within(period time.Duration, now time.Time) bool {
	return !p.last.IsZero() && now.Sub(p.last) < period
}

// idle tells whether a connection is between two requests: the server has sent last, and nothing has
// happened since. If both sides sent within the same tick of the kernel's clock, the order is unknown.
func idle(s sockets.Socket) bool {
	return s.Info != nil && s.ReadQueue == 0 && s.WriteQueue == 0 && s.Info.BytesAcked > 0 &&
		s.Info.SinceSent >= settled && s.Info.SinceSent < s.Info.SinceReceived
}
