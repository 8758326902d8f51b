// Package sockethealth decides from the TCP sockets of a server whether it hangs: whether it accepts
// waiting connections, and reads data that has arrived. Callers scan the sockets
// repeatedly. The package has no I/O.
//
// The kernel accepts connections and acknowledges data even for a process that is stopped. So it
// can show that a server does nothing, but not that it works. These rules avoid false alarms:
//
//   - If the server reads from any connection, it doesn't hang. It may be slow, or stuck on some
//     connections.
//   - Data that was already unread when the server last read something doesn't count. The client may
//     have sent the next request before the answer to the last one.
//   - At least two connections must wait. A single one may have a problem of its own.
//   - The server must have been seen to read before.
//   - If the server accepts one connection from a full queue, it works, however many others wait.
//   - A server without requests is idle.
//   - Some servers only handle a few connections at a time. If such a server reads from these while
//     new ones wait, it works.
package sockethealth

import (
	"fmt"
	"net/netip"
	"time"
)

// State is the health of a server, as its sockets show it.
type State string

// The states of a server.
const (
	// Idle means that there is no unread data, and the server has read nothing recently.
	Idle State = "idle"
	// Reading means that the server has read something recently, or has just received something.
	Reading State = "reading"
	// Busy means that the server reads from the few connections that it handles at a time, while
	// others wait.
	Busy State = "busy"
	// QueueFull means that the accept queue was full during the window, and the server accepted no
	// connection from it.
	QueueFull State = "queueFull"
	// Unread means that data has been waiting on at least two connections, while the server read
	// nothing from any connection.
	Unread State = "unread"
	// Closed means that no socket listens on the port.
	Closed State = "closed"
)

const (
	// ReadGracePeriod is how much longer than the window a server may take to read. Pauses of more than
	// a second are normal if processors are scarce.
	ReadGracePeriod = time.Second
	// maxScanGap is the longest usable time between two scans. After a longer gap, all waiting times restart
	// at zero: the server may have worked in between, or this process may have been paused.
	maxScanGap = 2 * time.Second
	// maxTrackedConns limits the connections whose state is kept. If there are more, a sample is kept. The
	// same limit applies to connections in the accept queue.
	maxTrackedConns = 2048
	// maxListeners limits how many listening addresses and sockets a scan tracks.
	maxListeners = 64
	// minStuckConns is how many connections must wait before a server counts as hung.
	minStuckConns = 2
	// MaxBusyWorkers is the most connections that a server may handle at a time and still count as Busy. If a
	// server with more connections accepts no new ones, it probably hangs.
	MaxBusyWorkers = 4
	// minBusyQueueWait is how long a connection must have waited in the accept queue before the server can be
	// Busy. minBusyReadDelay is the least time between the start of that wait and a later read from another
	// connection.
	minBusyQueueWait, minBusyReadDelay = 200 * time.Millisecond, 50 * time.Millisecond
)

// Socket is a TCP socket of the server's port.
type Socket struct {
	// A listening socket has the fields ID, Local, AcceptQueueLength and AcceptQueueLimit. A connection has
	// ID and the remaining fields.
	IsListening bool
	// ID identifies the socket across scans.
	ID uint64
	// Local is the local address. If several sockets listen on one address, their queues are added
	// up.
	Local                               netip.AddrPort
	AcceptQueueLength, AcceptQueueLimit uint32

	// BytesReceived is how many bytes have arrived on the connection. BytesUnread is how many of them the
	// server hasn't read yet.
	BytesReceived uint64
	BytesUnread   uint32
	// SinceReceived is the time since data last arrived. It has no meaning if BytesReceived is 0.
	SinceReceived time.Duration
	// IsAccepted is false while the connection waits in the accept queue.
	IsAccepted bool
	// IsFromClient is true if the connection counts as a client of the server.
	IsFromClient bool
}

// ScanResult is the health of a server after one scan of its sockets.
type ScanResult struct {
	State State
	// Detail explains State to users.
	Detail            string
	ClientConnections int
	// NeedsRecheck is true if the next scan should follow soon: data or connections wait, and the server has
	// read nothing since the last scan.
	NeedsRecheck bool
}

// Tracker keeps the state of one server's sockets between scans. Only one goroutine may use it.
type Tracker struct {
	window      time.Duration
	connections map[uint64]connState
	// sampleShift sets the size of the sample: one of 2^sampleShift connections is tracked.
	sampleShift uint
	scanCount   uint64
	lastScanAt  time.Time
	// wasQueueFull is true if the accept queue was full at the last scan. queueFullFor is how long the queue
	// has been full while the server accepted no connection from it. queuedConnIDs are the connections in the
	// queue, up to maxTrackedConns.
	wasQueueFull  bool
	queueFullFor  time.Duration
	queuedConnIDs map[uint64]bool
	// listenerIDs are the listening sockets at the last scan, up to maxListeners.
	listenerIDs map[uint64]bool
	lastBusyAt  time.Time
	// peakAcceptedConns is the highest number of accepted connections at a time.
	peakAcceptedConns int
	// hasEverRead is true once a scan has seen the server read data.
	hasEverRead   bool
	sinceLastRead time.Duration
}

// connState is the state of a connection at the last scan.
type connState struct {
	bytesRead uint64 // bytes that the server has read
	// hasUnreadData is true if data was waiting for the server. stuckFor is how long the data has waited
	// while the server read none of it.
	hasUnreadData bool
	stuckFor      time.Duration
	// isAgeUnknown is true if the data was already unread at the first scan. Such data doesn't count until
	// the server has read from the connection.
	isAgeUnknown bool
	lastSeenScan uint64 // number of the last scan that found the connection
}

// NewTracker returns a Tracker without history. window is the overload window of the server's Presence.
func NewTracker(window time.Duration) *Tracker {
	return &Tracker{window: window, connections: map[uint64]connState{}}
}

// Scan collects one listing of a server's sockets. If Finish isn't called, the scan has no effect on later
// ones.
type Scan struct {
	tracker       *Tracker
	now           time.Time
	sinceLastScan time.Duration
	isFirst       bool
	isAfterGap    bool // the last scan is too long ago, so waiting times restart

	acceptQueues map[netip.AddrPort]acceptQueue
	listenerIDs  map[uint64]bool
	// hasSameListener is true if a socket that listened at the last scan still listens.
	hasSameListener bool
	clientConns     int
	totalConns      int
	unreadBytes     uint64
	unreadConns     int
	hasRead         bool
	// acceptedConns counts the connections that the server has accepted. newestReadAge is the age of the
	// newest data that it has read on them. longestQueueWait is the age of the oldest unread data on
	// connections in the accept queue.
	acceptedConns                   int
	newestReadAge, longestQueueWait time.Duration
	// queuedConnIDs are the connections in the accept queue.
	queuedConnIDs map[uint64]bool
}

type acceptQueue struct{ length, limit uint64 }

// isFull reports whether the queue takes no more connections. Linux accepts one more than the limit
// (sk_acceptq_is_full).
func (q acceptQueue) isFull() bool { return q.length > q.limit }

// StartScan starts a scan. Call AddSocket for each socket, and then Finish.
func (s *Tracker) StartScan(now time.Time) *Scan {
	s.scanCount++
	scan := &Scan{tracker: s, now: now, isFirst: s.lastScanAt.IsZero(), sinceLastScan: now.Sub(s.lastScanAt), acceptQueues: map[netip.AddrPort]acceptQueue{}, listenerIDs: map[uint64]bool{}, newestReadAge: -1}
	if scan.isFirst || scan.sinceLastScan > maxScanGap || scan.sinceLastScan < 0 {
		scan.isAfterGap, scan.sinceLastScan = true, 0
	}
	return scan
}

// AddSocket adds one socket to the scan.
func (scan *Scan) AddSocket(sock Socket) {
	if sock.IsListening {
		scan.hasSameListener = scan.hasSameListener || scan.tracker.listenerIDs[sock.ID]
		if len(scan.listenerIDs) < maxListeners {
			scan.listenerIDs[sock.ID] = true
		}
		q, known := scan.acceptQueues[sock.Local]
		if !known && len(scan.acceptQueues) >= maxListeners {
			return
		}
		scan.acceptQueues[sock.Local] = acceptQueue{q.length + uint64(sock.AcceptQueueLength), q.limit + uint64(sock.AcceptQueueLimit)}
		return
	}
	scan.totalConns++
	if sock.IsFromClient {
		scan.clientConns++
	}
	if sock.BytesUnread > 0 {
		scan.unreadConns++
		scan.unreadBytes += uint64(sock.BytesUnread)
	}
	if sock.IsAccepted {
		if sock.BytesUnread == 0 && sock.BytesReceived > 0 && (scan.newestReadAge < 0 || sock.SinceReceived < scan.newestReadAge) {
			scan.newestReadAge = sock.SinceReceived
		}
		scan.acceptedConns++
	} else {
		if sock.BytesUnread > 0 {
			scan.longestQueueWait = max(scan.longestQueueWait, sock.SinceReceived)
		}
		scan.trackQueuedConn(sock.ID)
	}
	// Data that has arrived since the last scan and is no longer unread proves a read. This also covers
	// connections that earlier scans haven't seen.
	scan.hasRead = scan.hasRead || sock.BytesUnread == 0 && sock.BytesReceived > 0 && sock.SinceReceived < scan.sinceLastScan
	if scan.tracker.isSampled(sock.ID) {
		scan.updateConnState(sock)
	}
}

// trackQueuedConn records a connection in the accept queue. Connections from the last scan have priority.
func (scan *Scan) trackQueuedConn(id uint64) {
	if !scan.tracker.queuedConnIDs[id] && len(scan.queuedConnIDs)+len(scan.tracker.queuedConnIDs) >= maxTrackedConns {
		return
	}
	if scan.queuedConnIDs == nil {
		scan.queuedConnIDs = map[uint64]bool{}
	}
	scan.queuedConnIDs[id] = true
}

// hasAccepted reports whether a connection has left the accept queue since the last scan. Usually the server
// has accepted it. A client that gives up leaves the queue too, but that doesn't happen at every scan.
func (scan *Scan) hasAccepted() bool {
	for id := range scan.tracker.queuedConnIDs {
		if !scan.queuedConnIDs[id] {
			return true
		}
	}
	return false
}

// updateConnState compares a connection with its state at the last scan, and stores the new state.
func (scan *Scan) updateConnState(sock Socket) {
	s := scan.tracker
	read := sock.BytesReceived - min(sock.BytesReceived, uint64(sock.BytesUnread))
	c, known := s.connections[sock.ID]
	switch {
	case !known:
		// If the server has already read from a new connection, it has read since the last scan.
		scan.hasRead = scan.hasRead || !scan.isFirst && read > 0
		c = connState{hasUnreadData: sock.BytesUnread > 0, isAgeUnknown: scan.isFirst && sock.BytesUnread > 0}
	case read > c.bytesRead:
		scan.hasRead = true
		c = connState{hasUnreadData: sock.BytesUnread > 0}
	case sock.BytesUnread == 0:
		c = connState{}
	case scan.isAfterGap:
		c = connState{hasUnreadData: true, isAgeUnknown: c.hasUnreadData}
	case c.hasUnreadData:
		c.stuckFor += scan.sinceLastScan
	default:
		c.hasUnreadData = true
	}
	// The kernel doesn't sample both byte counts at the same moment, so read may be lower than before.
	c.bytesRead, c.lastSeenScan = read, s.scanCount
	s.connections[sock.ID] = c
	if len(s.connections) > 2*maxTrackedConns {
		s.halveSample()
	}
}

// Finish ends the scan and returns the result.
func (scan *Scan) Finish() ScanResult {
	s := scan.tracker
	s.lastScanAt = scan.now
	s.sinceLastRead += scan.sinceLastScan
	s.hasEverRead = s.hasEverRead || scan.hasRead
	if scan.hasRead || scan.isAfterGap {
		s.sinceLastRead = 0
	}
	for id, c := range s.connections {
		if c.lastSeenScan != s.scanCount {
			delete(s.connections, id)
		}
	}
	for len(s.connections) > maxTrackedConns {
		s.halveSample()
	}
	for s.sampleShift > 0 && scan.totalConns>>(s.sampleShift-1) <= maxTrackedConns/2 {
		s.sampleShift--
	}

	fullest := scan.fullestQueue()
	isFull := fullest.isFull()
	if isFull && s.wasQueueFull && !scan.isAfterGap && !scan.hasAccepted() {
		s.queueFullFor += scan.sinceLastScan
	} else {
		s.queueFullFor = 0
	}
	s.wasQueueFull, s.queuedConnIDs, s.listenerIDs = isFull, scan.queuedConnIDs, scan.listenerIDs
	if !scan.hasSameListener {
		// The listening socket is gone or belongs to a new process, so the history no longer applies.
		s.hasEverRead, s.queueFullFor, s.peakAcceptedConns, s.lastBusyAt = false, 0, 0, time.Time{}
	}
	s.peakAcceptedConns = max(s.peakAcceptedConns, scan.acceptedConns)
	return scan.result(fullest, isFull)
}

func (scan *Scan) result(fullest acceptQueue, isFull bool) ScanResult {
	s := scan.tracker
	waiting, stuck, longest := s.countStuckConns()
	f := ScanResult{ClientConnections: scan.clientConns, NeedsRecheck: isFull || (scan.isAfterGap || !scan.hasRead) && (waiting > 0 || fullest.length > 0)}
	switch {
	case len(scan.acceptQueues) == 0:
		f.State, f.Detail = Closed, "nothing listens on the port"
	case scan.detectBusy(), s.wasRecentlyBusy(scan.now):
		f.State, f.NeedsRecheck = Busy, true
		f.Detail = fmt.Sprintf("it only handles %d connections at a time, and new ones wait. Give the server more workers, or a shorter keep-alive time", s.peakAcceptedConns)
	case s.hasEverRead && isFull && s.queueFullFor >= s.window:
		f.State = QueueFull
		f.Detail = fmt.Sprintf("%d connections are in the accept queue (limit %d), and the server has accepted none for %v", fullest.length, fullest.limit, roundTo100ms(s.queueFullFor))
	case s.hasEverRead && stuck >= minStuckConns:
		f.State = Unread
		f.Detail = fmt.Sprintf("%d bytes on %d of %d connections are unread, and the server has read nothing for %v",
			scan.unreadBytes, scan.unreadConns, scan.totalConns, roundTo100ms(longest))
	case s.hasEverRead && s.sinceLastRead < s.readTimeout() || scan.unreadConns > 0:
		f.State, f.Detail = Reading, "it reads what arrives"
	default:
		f.State, f.Detail = Idle, "there is no unread data"
	}
	return f
}

// detectBusy reports whether the server handles few connections at a time and works on them, and if so
// records the time. The server works if it has read from one of them since another connection started to wait
// in the queue.
func (scan *Scan) detectBusy() bool {
	busy := scan.acceptedConns > 0 && scan.acceptedConns <= MaxBusyWorkers && scan.acceptedConns >= scan.tracker.peakAcceptedConns &&
		scan.longestQueueWait >= minBusyQueueWait && scan.newestReadAge >= 0 && scan.newestReadAge < min(scan.longestQueueWait-minBusyReadDelay, scan.tracker.readTimeout())
	if busy {
		scan.tracker.lastBusyAt = scan.now
	}
	return busy
}

// wasRecentlyBusy reports whether the server was busy a moment ago and has read since. Such a server now
// answers the requests that had to wait, and these late answers don't mean that it hangs.
func (s *Tracker) wasRecentlyBusy(now time.Time) bool {
	return !s.lastBusyAt.IsZero() && now.Sub(s.lastBusyAt) < s.readTimeout() && s.sinceLastRead < s.readTimeout()/2
}

// countStuckConns returns how many connections have waited since the server last read anything, and how many
// of these for too long. longest is the longest wait.
func (s *Tracker) countStuckConns() (waiting, stuck int, longest time.Duration) {
	for _, c := range s.connections {
		if !c.hasUnreadData || c.isAgeUnknown || c.stuckFor > s.sinceLastRead {
			continue
		}
		waiting++
		if c.stuckFor >= s.readTimeout() {
			stuck, longest = stuck+1, max(longest, c.stuckFor)
		}
	}
	return waiting, stuck, longest
}

func (s *Tracker) readTimeout() time.Duration { return s.window + ReadGracePeriod }

// fullestQueue returns the queue that is closest to its limit.
func (scan *Scan) fullestQueue() acceptQueue {
	var fullest acceptQueue
	for _, q := range scan.acceptQueues {
		if q.length*max(fullest.limit, 1) >= fullest.length*max(q.limit, 1) {
			fullest = q
		}
	}
	return fullest
}

// isSampled reports whether a connection belongs to the sample. The result is stable as long as sampleShift
// doesn't change.
func (s *Tracker) isSampled(id uint64) bool {
	// IDs are sequential, so hash them with the finaliser of MurmurHash3.
	id = (id ^ id>>33) * 0xff51afd7ed558ccd
	id = (id ^ id>>33) * 0xc4ceb9fe1a85ec53
	return (id^id>>33)&(1<<s.sampleShift-1) == 0
}

func (s *Tracker) halveSample() {
	s.sampleShift++
	for id := range s.connections {
		if !s.isSampled(id) {
			delete(s.connections, id)
		}
	}
}

func roundTo100ms(d time.Duration) time.Duration { return d.Round(100 * time.Millisecond) }
