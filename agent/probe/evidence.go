// Package probe derives from the answers to probe requests whether a pod works. It does no I/O.
// agent/prober sends the requests, and test/sim/heartbeats simulates them.
//
// Each request gets two replies. The kernel of the pod's machine acknowledges the packet, and the application
// answers. Evidence records both. Judge turns them into a probe result, such as ok, slow or hung.
// decision/verdict then decides from the results of several observers.
package probe

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// PacketLossWindow is the time after a lost packet during which missing answers are attributed to the
	// network instead of the pod.
	PacketLossWindow = 3 * time.Second

	// maxPendingRequests limits the unanswered requests per connection. More of them would only fill the
	// application's receive buffer.
	maxPendingRequests = 64
	// maxAnswerSamples is the number of recent answers that are kept to compute the median latency.
	maxAnswerSamples = 64
)

// RequestKind is the type of a probe request.
type RequestKind uint8

// The kinds of requests, with their answers.
const (
	KindConnect        RequestKind = iota // CONNECT, answered by CONNACK
	KindPing                              // PINGREQ, answered by PINGRESP
	KindHeartbeat                         // PUBLISH of a heartbeat with QoS 1, answered by PUBACK
	KindServiceRequest                    // a health check, such as HTTP or gRPC, of a pod that isn't a heartbeat server
)

// TCPStats holds the kernel's counters for one TCP connection.
type TCPStats struct {
	// BytesAcked is the number of sent payload bytes that the peer's kernel has acknowledged.
	BytesAcked uint64
	// PacketLossEvents counts signs of lost packets: retransmissions, duplicates and packets that arrived out of
	// order.
	PacketLossEvents uint64
}

// DialResult is the result of an attempt to connect.
type DialResult uint8

// The results of an attempt to connect.
const (
	DialConnected  DialResult = iota
	DialRefused               // the connection was reset: the machine is up, but no process listens on the port
	DialFailed                // no answer, or an error message from a router
	DialLocalError            // the dial failed on the probing machine, which says nothing about the pod
)

type pendingRequest struct {
	kind            RequestKind
	packetID        uint16 // only for KindHeartbeat
	sentAt          time.Time
	streamEndOffset uint64 // payload bytes written on the connection, including this request
}

type answerSample struct {
	receivedAt time.Time
	latency    time.Duration
}

// connState is the evidence about one connection.
type connState struct {
	id              int
	dialedAt        time.Time
	hasPodAnswered  bool
	pendingRequests []pendingRequest // oldest first
	bytesWritten    uint64
	tcpStats        TCPStats
	lastAckAt       time.Time // when TCPStats.BytesAcked last grew
}

// Evidence records what the probes of one pod have observed: dials, answers and TCP acknowledgements. Its
// memory use is bounded. It isn't safe for concurrent use.
type Evidence struct {
	probeStartedAt time.Time
	// restEndedAt is when the probe last sent a request that SessionManager.Rest had postponed. unusedHangTimeout
	// applies to that request.
	restEndedAt time.Time
	// processStallEndedAt is when this process last resumed from a stall. Requests from before
	// that time are treated as if they were sent then, and their latency is ignored.
	processStallEndedAt time.Time

	conns []*connState
	// lastPacketLossAt is when packet loss was last seen on any connection to the pod. It is kept across
	// connections, because a new connection has no history that could distinguish a bad network from a hung
	// pod.
	lastPacketLossAt time.Time

	lastTimelyAnswerAt, lastLateAnswerAt time.Time
	consecutiveLateAnswers               int
	recentAnswers                        []answerSample // the last maxAnswerSamples, oldest first

	// lastHeardFromPodAt is when the pod's machine last sent anything: a handshake, a TCP
	// acknowledgement, an answer or a reset.
	lastHeardFromPodAt time.Time
	// dialFailingSince is the start of the first dial that failed after lastHeardFromPodAt. It is zero if none has
	// failed.
	dialFailingSince time.Time
	// isRefusingConns reports whether the last dials were refused. consecutiveUnansweredCloses counts the
	// consecutive connections that the pod closed without answering.
	isRefusingConns             bool
	consecutiveUnansweredCloses int
	// hasLocalDialError reports whether the last dial failed because of a problem on this machine.
	hasLocalDialError bool
	// consecutiveBlockedDials counts the dials in a row that failed while the pod's kernel still
	// acknowledged packets on an existing connection.
	consecutiveBlockedDials int
	// lastApplicationError is the last error that the pod answered with, such as "503". The next successful
	// answer in time clears it.
	lastApplicationError string
	inconclusiveState
}

// NewEvidence returns an empty Evidence. now is when the probe starts.
func NewEvidence(now time.Time) *Evidence { return &Evidence{probeStartedAt: now} }

// RecordProcessStall records a stall of this process that ended at now.
func (e *Evidence) RecordProcessStall(now time.Time) {
	e.processStallEndedAt = timing.Latest(e.processStallEndedAt, now)
}

// RecordDial records the result of an attempt to connect. With DialConnected, id identifies the new
// connection, and stats are its counters before any data is sent.
func (e *Evidence) RecordDial(id int, startedAt, now time.Time, r DialResult, stats TCPStats) {
	e.hasLocalDialError = r == DialLocalError
	switch r {
	case DialConnected:
		e.isRefusingConns = false
		e.consecutiveBlockedDials = 0
		e.recordContact(now)
		conn := &connState{id: id, dialedAt: startedAt, tcpStats: stats, lastAckAt: now}
		if stats.PacketLossEvents > 0 {
			e.lastPacketLossAt = now
		}
		e.conns = append(e.conns, conn)
	case DialRefused:
		e.recordContact(now)
		e.isRefusingConns = true
	case DialFailed:
		e.isRefusingConns = false
		if e.dialFailingSince.IsZero() {
			e.dialFailingSince = startedAt
		}
	}
}

// RecordRequest records a request that is about to be sent. It returns false if too many requests are
// unanswered. The caller must then not send the request.
func (e *Evidence) RecordRequest(id int, kind RequestKind, packetID uint16, now time.Time) bool {
	conn := e.connByID(id)
	if conn == nil || len(conn.pendingRequests) >= maxPendingRequests {
		return false
	}
	conn.pendingRequests = append(conn.pendingRequests, pendingRequest{kind: kind, packetID: packetID, sentAt: now, streamEndOffset: conn.bytesWritten})
	return true
}

// RecordBytesWritten records how many payload bytes were written on a connection so far, TLS included. The
// newly written bytes belong to the last request.
func (e *Evidence) RecordBytesWritten(id int, total uint64) {
	conn := e.connByID(id)
	if conn == nil || total <= conn.bytesWritten {
		return
	}
	conn.bytesWritten = total
	if n := len(conn.pendingRequests); n > 0 {
		conn.pendingRequests[n-1].streamEndOffset = total
	}
}

// RecordAnswer records the answer to the oldest request with this kind and packet identifier. An answer that
// took longer than limit is late. RecordAnswer returns the latency, or false if there was no such request.
func (e *Evidence) RecordAnswer(id int, kind RequestKind, packetID uint16, limit time.Duration, now time.Time) (time.Duration, bool) {
	conn := e.connByID(id)
	if conn == nil {
		return 0, false
	}
	i := slices.IndexFunc(conn.pendingRequests, func(req pendingRequest) bool { return req.kind == kind && req.packetID == packetID })
	if i < 0 {
		return 0, false
	}
	e.maybeClearInconclusive(now)
	return e.completeRequest(conn, i, limit, now), true
}

// completeRequest records the answer to pending request i of a connection, and returns its latency.
func (e *Evidence) completeRequest(conn *connState, i int, limit time.Duration, now time.Time) time.Duration {
	req := conn.pendingRequests[i]
	kind := req.kind
	conn.pendingRequests = slices.Delete(conn.pendingRequests, i, i+1)
	e.consecutiveUnansweredCloses = 0
	e.recordContact(now)
	if kind == KindConnect || kind == KindServiceRequest {
		conn.hasPodAnswered = true
	}
	took := now.Sub(req.sentAt)
	if req.sentAt.Before(e.processStallEndedAt) {
		return took
	}
	if took <= limit {
		if !e.HasAnsweredInTime() {
			// The late answers so far were the pod's start. They aren't a failure from which it must recover.
			e.lastLateAnswerAt = time.Time{}
		}
		e.lastTimelyAnswerAt, e.consecutiveLateAnswers, e.lastApplicationError = now, 0, ""
	} else {
		e.lastLateAnswerAt = now
		e.consecutiveLateAnswers++
	}
	if len(e.recentAnswers) == maxAnswerSamples {
		e.recentAnswers = append(e.recentAnswers[:0], e.recentAnswers[1:]...)
	}
	e.recentAnswers = append(e.recentAnswers, answerSample{now, took})
	return took
}

// RecordApplicationError records an answer that reports an error of the application, such as HTTP 503. It is treated
// like a late answer.
func (e *Evidence) RecordApplicationError(id int, kind RequestKind, message string, now time.Time) (time.Duration, bool) {
	took, ok := e.RecordAnswer(id, kind, 0, -1, now)
	if ok {
		e.lastApplicationError = message
	}
	return took, ok
}

// RecordBlockedDial records that a dial failed while the pod's kernel still acknowledges packets on an
// existing connection. Either the pod's accept queue is full, or a firewall blocks new connections only.
func (e *Evidence) RecordBlockedDial() { e.consecutiveBlockedDials++ }

// RecordTCPStats records the kernel's current counters for a connection.
func (e *Evidence) RecordTCPStats(id int, stats TCPStats, now time.Time) {
	conn := e.connByID(id)
	if conn == nil {
		return
	}
	if stats.BytesAcked > conn.tcpStats.BytesAcked {
		conn.lastAckAt = now
		e.recordContact(now)
	}
	if stats.PacketLossEvents > conn.tcpStats.PacketLossEvents {
		e.lastPacketLossAt = now
	}
	conn.tcpStats = stats
}

// RecordClose records that a connection has ended. byPeer is true if the pod closed it. If the pod
// closes two consecutive connections without answering, it is treated as refusing connections. A connection
// during which this process stalled doesn't count, because the pod may have given up waiting for it.
func (e *Evidence) RecordClose(id int, byPeer bool, now time.Time) {
	conn := e.connByID(id)
	if conn == nil {
		return
	}
	e.conns = slices.DeleteFunc(e.conns, func(x *connState) bool { return x == conn })
	if !byPeer {
		return
	}
	e.recordContact(now)
	if !conn.hasPodAnswered && !conn.dialedAt.Before(e.processStallEndedAt) {
		e.consecutiveUnansweredCloses++
		if e.consecutiveUnansweredCloses >= 2 {
			e.isRefusingConns = true
		}
	}
}

// IsTCPAckOverdue reports whether the pod's kernel has left data on a connection unacknowledged for at
// least timeout.
func (e *Evidence) IsTCPAckOverdue(id int, timeout time.Duration, now time.Time) bool {
	conn := e.connByID(id)
	if conn == nil {
		return false
	}
	since := conn.unackedSince()
	return !since.IsZero() && now.Sub(timing.Latest(since, conn.lastAckAt, e.processStallEndedAt)) >= timeout
}

// TimeSinceContact returns how long ago the pod's machine last sent anything.
func (e *Evidence) TimeSinceContact(now time.Time) time.Duration {
	return now.Sub(e.lastHeardFromPodAt)
}

// OldestRequestAge returns the age of the oldest unanswered request of a connection. It returns 0 if there
// is none.
func (e *Evidence) OldestRequestAge(id int, now time.Time) time.Duration {
	conn := e.connByID(id)
	if conn == nil || len(conn.pendingRequests) == 0 {
		return 0
	}
	return now.Sub(timing.Latest(conn.pendingRequests[0].sentAt, e.processStallEndedAt))
}

// MedianLatency returns the median answer time within the last window. It returns 0 if there were no
// answers.
func (e *Evidence) MedianLatency(window time.Duration, now time.Time) time.Duration {
	var latencies []time.Duration
	for _, a := range e.recentAnswers {
		if now.Sub(a.receivedAt) < window {
			latencies = append(latencies, a.latency)
		}
	}
	if len(latencies) == 0 {
		return 0
	}
	slices.Sort(latencies)
	return latencies[len(latencies)/2]
}

func (e *Evidence) recordContact(now time.Time) {
	e.lastHeardFromPodAt = timing.Latest(e.lastHeardFromPodAt, now)
	e.dialFailingSince = time.Time{}
}

func (e *Evidence) connByID(id int) *connState {
	for _, conn := range e.conns {
		if conn.id == id {
			return conn
		}
	}
	return nil
}

// unackedSince returns the send time of the oldest request that the peer's kernel hasn't acknowledged. It
// returns zero if all are acknowledged.
func (c *connState) unackedSince() time.Time {
	for _, req := range c.pendingRequests {
		if req.streamEndOffset > c.tcpStats.BytesAcked {
			return req.sentAt
		}
	}
	return time.Time{}
}
