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
//
// StallDetector has its own rules, for servers that get few probes or none.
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
	// StateIdle means that there is no unread data, and the server has read nothing recently.
	StateIdle State = "idle"
	// StateReading means that the server has read something recently, or has just received something.
	StateReading State = "reading"
	// StateWorkersBusy means that all of the server's few workers are in use: it reads from the accepted
	// connections, while new ones wait.
	StateWorkersBusy State = "busy"
	// StateAcceptQueueFull means that the accept queue was full during the window, and the server accepted no
	// connection from it.
	StateAcceptQueueFull State = "queueFull"
	// StateInputUnread means that data has been waiting on at least two connections, while the server read
	// nothing from any connection.
	StateInputUnread State = "unread"
	// StatePortClosed means that no socket listens on the port.
	StatePortClosed State = "closed"
)

const (
	// ReadGracePeriod is added to the Presence's overload window to get the time that a server may leave data
	// unread. Pauses of more than a second are normal when CPU is scarce.
	ReadGracePeriod = time.Second
	// maxTimeBetweenScans is the longest usable time between two scans. After a longer gap, all waiting times restart
	// at zero: the server may have worked in between, or this process may have been paused.
	maxTimeBetweenScans = 2 * time.Second
	// maxTrackedConns limits the connections whose state is kept. If there are more, a sample is kept. The
	// same limit applies to connections in the accept queue.
	maxTrackedConns = 2048
	// maxListeners limits how many listening addresses and sockets a scan tracks.
	maxListeners = 64
	// minStuckConnsForHang is how many connections must wait before a server counts as hung.
	minStuckConnsForHang = 2
	// MaxBusyWorkers is the largest number of concurrent connections with which a server can be in
	// StateWorkersBusy. If a server has more connections and accepts no new ones, it probably hangs.
	MaxBusyWorkers = 4
	// A server is in StateWorkersBusy only if a connection has waited in its accept queue for
	// minAcceptWaitForBusy, and the server has read from another connection at least minReadDelayForBusy
	// after that wait began.
	minAcceptWaitForBusy, minReadDelayForBusy = 200 * time.Millisecond, 50 * time.Millisecond
)

// Socket is a TCP socket of the server's port.
type Socket struct {
	// IsListening is true for a listening socket, which uses only the fields ID, LocalAddress,
	// AcceptQueueLength and AcceptQueueLimit. A connection uses ID and the remaining fields.
	IsListening bool
	// ID identifies the socket across scans.
	ID uint64
	// LocalAddress is the local address. If several sockets listen on one address, their queues are added
	// up.
	LocalAddress                        netip.AddrPort
	AcceptQueueLength, AcceptQueueLimit uint32

	// BytesReceived is how many bytes have arrived on the connection. BytesUnread is how many of them the
	// server hasn't read yet.
	BytesReceived uint64
	BytesUnread   uint32
	// TimeSinceLastReceive is the time since data last arrived. It has no meaning if BytesReceived is 0.
	TimeSinceLastReceive time.Duration
	// IsAccepted is false while the connection waits in the accept queue.
	IsAccepted bool
}

// ScanResult is the health of a server after one scan of its sockets.
type ScanResult struct {
	State State
	// Detail explains State to users.
	Detail string
	// NeedsRecheck is true if the next scan should follow soon: data or connections wait, and the server has
	// read nothing since the last scan.
	NeedsRecheck bool
}

// Tracker keeps the state of one server's sockets between scans. Only one goroutine may use it.
type Tracker struct {
	overloadWindow time.Duration
	connections    map[uint64]connState
	// samplingDivisorLog2 sets the size of the sample: one of 2^samplingDivisorLog2 connections is tracked.
	samplingDivisorLog2 uint
	scanCount           uint64
	lastScanAt          time.Time
	// wasAcceptQueueFull is true if the accept queue was full at the last scan. acceptQueueFullFor is how long the queue
	// has been full while the server accepted no connection from it. queuedConnIDs are the connections in the
	// queue, up to maxTrackedConns.
	wasAcceptQueueFull bool
	acceptQueueFullFor time.Duration
	queuedConnIDs      map[uint64]bool
	// listenerIDs are the listening sockets at the last scan, up to maxListeners.
	listenerIDs       map[uint64]bool
	workersLastBusyAt time.Time
	// peakAcceptedConns is the highest number of accepted connections at a time.
	peakAcceptedConns int
	// hasServerEverRead is true once a scan has seen the server read data.
	hasServerEverRead   bool
	timeSinceServerRead time.Duration
}

// connState is the state of a connection at the last scan.
type connState struct {
	bytesRead uint64 // bytes that the server has read
	// hasUnreadData is true if data was waiting for the server. dataUnreadFor is how long the data has waited
	// while the server read none of it.
	hasUnreadData bool
	dataUnreadFor time.Duration
	// isUnreadDataAgeUnknown is true if the data was already unread at the first scan. Such data doesn't count until
	// the server has read from the connection.
	isUnreadDataAgeUnknown bool
	lastSeenScanNumber     uint64 // number of the last scan that found the connection
}

// NewTracker returns a Tracker without history. window is the overload window of the server's Presence.
func NewTracker(window time.Duration) *Tracker {
	return &Tracker{overloadWindow: window, connections: map[uint64]connState{}}
}

// Scan collects one listing of a server's sockets. If Finish isn't called, the scan has no effect on later
// ones.
type Scan struct {
	tracker          *Tracker
	now              time.Time
	sinceLastScan    time.Duration
	isFirstScan      bool
	isLastScanTooOld bool

	acceptQueues map[netip.AddrPort]acceptQueue
	listenerIDs  map[uint64]bool
	// hasListenerFromLastScan is true if a socket that listened at the last scan still listens.
	hasListenerFromLastScan bool
	totalConns              int
	unreadBytes             uint64
	connsWithUnreadData     int
	hasServerReadData       bool
	// acceptedConns is the number of connections that the server has accepted. newestReadDataAge is the age
	// of the newest data that the server has read from those connections. longestAcceptQueueWait is the age
	// of the oldest unread data on connections in the accept queue.
	acceptedConns                             int
	newestReadDataAge, longestAcceptQueueWait time.Duration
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
	scan := &Scan{tracker: s, now: now, isFirstScan: s.lastScanAt.IsZero(), sinceLastScan: now.Sub(s.lastScanAt), acceptQueues: map[netip.AddrPort]acceptQueue{}, listenerIDs: map[uint64]bool{}, newestReadDataAge: -1}
	if scan.isFirstScan || scan.sinceLastScan > maxTimeBetweenScans || scan.sinceLastScan < 0 {
		scan.isLastScanTooOld, scan.sinceLastScan = true, 0
	}
	return scan
}

// AddSocket adds one socket to the scan.
func (scan *Scan) AddSocket(sock Socket) {
	if sock.IsListening {
		scan.hasListenerFromLastScan = scan.hasListenerFromLastScan || scan.tracker.listenerIDs[sock.ID]
		if len(scan.listenerIDs) < maxListeners {
			scan.listenerIDs[sock.ID] = true
		}
		q, known := scan.acceptQueues[sock.LocalAddress]
		if !known && len(scan.acceptQueues) >= maxListeners {
			return
		}
		scan.acceptQueues[sock.LocalAddress] = acceptQueue{q.length + uint64(sock.AcceptQueueLength), q.limit + uint64(sock.AcceptQueueLimit)}
		return
	}
	scan.totalConns++
	if sock.BytesUnread > 0 {
		scan.connsWithUnreadData++
		scan.unreadBytes += uint64(sock.BytesUnread)
	}
	if sock.IsAccepted {
		if sock.BytesUnread == 0 && sock.BytesReceived > 0 && (scan.newestReadDataAge < 0 || sock.TimeSinceLastReceive < scan.newestReadDataAge) {
			scan.newestReadDataAge = sock.TimeSinceLastReceive
		}
		scan.acceptedConns++
	} else {
		if sock.BytesUnread > 0 {
			scan.longestAcceptQueueWait = max(scan.longestAcceptQueueWait, sock.TimeSinceLastReceive)
		}
		scan.trackQueuedConn(sock.ID)
	}
	// If data arrived after the last scan and none of it is unread, the server has read it. This test also
	// works for connections that earlier scans haven't seen.
	scan.hasServerReadData = scan.hasServerReadData || sock.BytesUnread == 0 && sock.BytesReceived > 0 && sock.TimeSinceLastReceive < scan.sinceLastScan
	if scan.tracker.isConnSampled(sock.ID) {
		scan.updateConnState(sock)
	}
}

// trackQueuedConn records a connection that waits in the accept queue. If there are too many to track, it
// prefers those that the last scan also saw.
func (scan *Scan) trackQueuedConn(id uint64) {
	if !scan.tracker.queuedConnIDs[id] && len(scan.queuedConnIDs)+len(scan.tracker.queuedConnIDs) >= maxTrackedConns {
		return
	}
	if scan.queuedConnIDs == nil {
		scan.queuedConnIDs = map[uint64]bool{}
	}
	scan.queuedConnIDs[id] = true
}

// hasServerAcceptedConn reports whether a connection has left the accept queue since the last scan. Usually the server
// has accepted it. A client that gives up leaves the queue too, but that doesn't happen at every scan.
func (scan *Scan) hasServerAcceptedConn() bool {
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
		scan.hasServerReadData = scan.hasServerReadData || !scan.isFirstScan && read > 0
		c = connState{hasUnreadData: sock.BytesUnread > 0, isUnreadDataAgeUnknown: scan.isFirstScan && sock.BytesUnread > 0}
	case read > c.bytesRead:
		scan.hasServerReadData = true
		c = connState{hasUnreadData: sock.BytesUnread > 0}
	case sock.BytesUnread == 0:
		c = connState{}
	case scan.isLastScanTooOld:
		c = connState{hasUnreadData: true, isUnreadDataAgeUnknown: c.hasUnreadData}
	case c.hasUnreadData:
		c.dataUnreadFor += scan.sinceLastScan
	default:
		c.hasUnreadData = true
	}
	// The kernel doesn't sample the received and unread byte counts atomically, so the computed number of
	// bytes read can decrease between scans.
	c.bytesRead, c.lastSeenScanNumber = read, s.scanCount
	s.connections[sock.ID] = c
	if len(s.connections) > 2*maxTrackedConns {
		s.halveTrackedConns()
	}
}

// Finish ends the scan and returns the result.
func (scan *Scan) Finish() ScanResult {
	s := scan.tracker
	s.lastScanAt = scan.now
	s.timeSinceServerRead += scan.sinceLastScan
	s.hasServerEverRead = s.hasServerEverRead || scan.hasServerReadData
	if scan.hasServerReadData || scan.isLastScanTooOld {
		s.timeSinceServerRead = 0
	}
	for id, c := range s.connections {
		if c.lastSeenScanNumber != s.scanCount {
			delete(s.connections, id)
		}
	}
	for len(s.connections) > maxTrackedConns {
		s.halveTrackedConns()
	}
	for s.samplingDivisorLog2 > 0 && scan.totalConns>>(s.samplingDivisorLog2-1) <= maxTrackedConns/2 {
		s.samplingDivisorLog2--
	}

	fullest := scan.fullestAcceptQueue()
	isFull := fullest.isFull()
	if isFull && s.wasAcceptQueueFull && !scan.isLastScanTooOld && !scan.hasServerAcceptedConn() {
		s.acceptQueueFullFor += scan.sinceLastScan
	} else {
		s.acceptQueueFullFor = 0
	}
	s.wasAcceptQueueFull, s.queuedConnIDs, s.listenerIDs = isFull, scan.queuedConnIDs, scan.listenerIDs
	if !scan.hasListenerFromLastScan {
		// The listening socket is gone or belongs to a new process, so the history no longer applies.
		s.hasServerEverRead, s.acceptQueueFullFor, s.peakAcceptedConns, s.workersLastBusyAt = false, 0, 0, time.Time{}
	}
	s.peakAcceptedConns = max(s.peakAcceptedConns, scan.acceptedConns)
	return scan.result(fullest, isFull)
}

func (scan *Scan) result(fullest acceptQueue, isFull bool) ScanResult {
	s := scan.tracker
	waiting, stuck, longest := s.countStuckConns()
	f := ScanResult{NeedsRecheck: isFull || (scan.isLastScanTooOld || !scan.hasServerReadData) && (waiting > 0 || fullest.length > 0)}
	switch {
	case len(scan.acceptQueues) == 0:
		f.State, f.Detail = StatePortClosed, "nothing listens on the port"
	case scan.detectBusyWorkers(), s.wereWorkersRecentlyBusy(scan.now):
		f.State, f.NeedsRecheck = StateWorkersBusy, true
		f.Detail = fmt.Sprintf("it only handles %d connections at a time, and new ones wait. Give the server more workers, or a shorter keep-alive time", s.peakAcceptedConns)
	case s.hasServerEverRead && isFull && s.acceptQueueFullFor >= s.overloadWindow:
		f.State = StateAcceptQueueFull
		f.Detail = fmt.Sprintf("%d connections are in the accept queue (limit %d), and the server has accepted none for %v", fullest.length, fullest.limit, roundTo100ms(s.acceptQueueFullFor))
	case s.hasServerEverRead && stuck >= minStuckConnsForHang:
		f.State = StateInputUnread
		f.Detail = fmt.Sprintf("%d bytes on %d of %d connections are unread, and the server has read nothing for %v",
			scan.unreadBytes, scan.connsWithUnreadData, scan.totalConns, roundTo100ms(longest))
	case s.hasServerEverRead && s.timeSinceServerRead < s.readTimeout() || scan.connsWithUnreadData > 0:
		f.State, f.Detail = StateReading, "it reads what arrives"
	default:
		f.State, f.Detail = StateIdle, "there is no unread data"
	}
	return f
}

// detectBusyWorkers reports whether the server is working, but can serve only a few connections at a time. If
// so, it records the time. The server counts as working if it has read from an accepted connection since
// another connection began to wait in the accept queue.
func (scan *Scan) detectBusyWorkers() bool {
	busy := scan.acceptedConns > 0 && scan.acceptedConns <= MaxBusyWorkers && scan.acceptedConns >= scan.tracker.peakAcceptedConns &&
		scan.longestAcceptQueueWait >= minAcceptWaitForBusy && scan.newestReadDataAge >= 0 && scan.newestReadDataAge < min(scan.longestAcceptQueueWait-minReadDelayForBusy, scan.tracker.readTimeout())
	if busy {
		scan.tracker.workersLastBusyAt = scan.now
	}
	return busy
}

// wereWorkersRecentlyBusy reports whether all of the server's workers were in use a moment ago, and the
// server has read data since. Such a server is catching up on queued requests, so its late answers don't mean
// that it hangs.
func (s *Tracker) wereWorkersRecentlyBusy(now time.Time) bool {
	return !s.workersLastBusyAt.IsZero() && now.Sub(s.workersLastBusyAt) < s.readTimeout() && s.timeSinceServerRead < s.readTimeout()/2
}

// countStuckConns counts the connections with data that has been waiting since the server last read anything.
// waiting is their number, stuck is the number that have waited too long, and longest is the longest wait.
func (s *Tracker) countStuckConns() (waiting, stuck int, longest time.Duration) {
	for _, c := range s.connections {
		if !c.hasUnreadData || c.isUnreadDataAgeUnknown || c.dataUnreadFor > s.timeSinceServerRead {
			continue
		}
		waiting++
		if c.dataUnreadFor >= s.readTimeout() {
			stuck, longest = stuck+1, max(longest, c.dataUnreadFor)
		}
	}
	return waiting, stuck, longest
}

func (s *Tracker) readTimeout() time.Duration { return s.overloadWindow + ReadGracePeriod }

// fullestAcceptQueue returns the queue that is closest to its limit.
func (scan *Scan) fullestAcceptQueue() acceptQueue {
	var fullest acceptQueue
	for _, q := range scan.acceptQueues {
		if q.length*max(fullest.limit, 1) >= fullest.length*max(q.limit, 1) {
			fullest = q
		}
	}
	return fullest
}

// isConnSampled reports whether a connection belongs to the sample. The result is stable as long as samplingDivisorLog2
// doesn't change.
func (s *Tracker) isConnSampled(id uint64) bool {
	// IDs are sequential, so hash them with the finaliser of MurmurHash3.
	id = (id ^ id>>33) * 0xff51afd7ed558ccd
	id = (id ^ id>>33) * 0xc4ceb9fe1a85ec53
	return (id^id>>33)&(1<<s.samplingDivisorLog2-1) == 0
}

func (s *Tracker) halveTrackedConns() {
	s.samplingDivisorLog2++
	for id := range s.connections {
		if !s.isConnSampled(id) {
			delete(s.connections, id)
		}
	}
}

func roundTo100ms(d time.Duration) time.Duration { return d.Round(100 * time.Millisecond) }
