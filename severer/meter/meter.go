// Package meter follows the connections of an application from scan to scan. It shows what package outcomes can't
// count: whether the application reads its input, accepts connections, and sends on streams. It decides nothing, and
// has no clock and no I/O.
//
// A scan is one list of the sockets on a port, with the kernel's counters for each. A watch is a series of scans. The
// application takes input when it accepts a connection or reads data.
//
// The Meter keeps two times apart. reader.lastIOAt is when the application last accepted, read or sent anything.
// watch.servedAt is when it last worked for a client. The two differ in a deadlock of a Go application: its runtime
// still reads each request at once, but no handler answers.
//
// # An example
//
// An application with one event loop has four clients, on the connections A to D. The severer scans every 0.5 s,
// Reading.Timeout is 2 s, and the Presence has the default deadlines.
//
//	0.0 s  The application answers a request on A. servedAt and lastIOAt are 0.0 s.
//	0.1 s  The application reads a request on B, which blocks its event loop.
//	0.2 s  Requests arrive on C and D.
//	0.5 s  A scan shows A as Idle, B as Running, and C and D as Unread. lastIOAt becomes 0.1 s. servedAt stays,
//	       because a prompt read isn't work. C and D have been ignored for PromptTime, so the reader is blocked.
//	1.5 s  C and D have waited for policy.MinWait, so Waits.Unread is 2.
//	2.5 s  Two requests have been ignored for Reading.Timeout, so the reader is provenNotReading.
//	       The severer reports Waits.IsNotReading to the controller.
//
// The pod leaves its Services. The severer then starts a second Meter to choose the connections to close, and gives it
// the servedAt of the first.
//
//	30 s   Stall.SinceWork reaches the deadline. A moment later, policy.Stall.FateOf lets the severer close A, C
//	       and D. B stays, because Describe says that the application has begun its request.
//	60 s   Stall.SinceWork reaches the limit for running requests. The severer may close B too, if its request is a
//	       GET or a HEAD.
//
// Suppose that the application wakes at 20 s instead, and reads C and D. It has then taken input that had to wait,
// which counts as work. The next scan moves servedAt and lastIOAt to its own time, and no connection closes.
//
// # Files
//
//   - conn.go says what the kernel's counters show about one connection.
//   - meter.go compares two scans, and queue.go does so for the accept queue.
//   - reading.go says whether the application reads.
//   - waits.go sums a scan up for the controller, and stall.go for policy.Stall.FateOf.
package meter

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// MaxScanGap is the longest time between two scans of a watch. A longer gap means that the severer has stalled.
	MaxScanGap = 3 * time.Second
	// PromptTime is longer than an application without a backlog needs to accept a connection, or to read.
	PromptTime = 200 * time.Millisecond
	// maxTrackedConns limits the memory of a Meter. From this number on, the Meter remembers a new connection only if
	// its caller waits. From twice this number on, it remembers no new connection.
	maxTrackedConns = 4096
	// maxStartupTime is how long a new application may listen before it serves.
	maxStartupTime = time.Minute
)

// Port is what a scan knows about a port, apart from the list of its connections.
type Port struct {
	// QueueLength is the length of the accept queue. It includes connections that their callers have reset, although
	// the list of sockets no longer has them.
	QueueLength int
	// IsStopped is true if a signal has stopped all processes that listen.
	IsStopped bool
	// DequeuedAt is when the severer last took connections from the accept queue, to hand them over. The queue then
	// becomes shorter without any work of the application.
	DequeuedAt time.Time
	// SuspendedAt is when the severer last suspended the application's processes. IsStopped is unreliable for a moment
	// after that.
	SuspendedAt time.Time
	// AnsweredAt is the time of the last answer that package outcomes has counted, or zero. It also covers the
	// connections that opened and closed between two scans, which the Meter never sees.
	AnsweredAt time.Time
	// HasProxy is true if the clients connect to a sidecar. An answer may then be an error that the sidecar sends for a
	// hung application.
	HasProxy bool
	// AwaitsBackend is true if clients wait for an application behind the program on this port. AnsweredAt then leaves out
	// that program's errors, which the sockets can't tell from other answers.
	AwaitsBackend bool
}

// Meter follows the connections of one port. For each scan, call Begin, Add for each connection, and End. The zero
// value is ready to use.
type Meter struct {
	// now is the time of the current scan, and lastScanAt that of the scan before. Only Begin changes them.
	now, lastScanAt time.Time
	// port is the argument of the last End. So between Begin and End, it still describes the previous scan.
	port Port
	// startingUntil is the time until which the application may still be starting: maxStartupTime after the first scan. It
	// becomes zero for good once the application has accepted, read or answered anything. Rest doesn't reset it.
	startingUntil time.Time
	watch
}

// watch is the state of a series of scans. The first Begin starts a watch, and Rest resets all these fields.
type watch struct {
	watchState watchState
	// startedAt is the time of the first scan, or of the first scan after a gap of more than MaxScanGap.
	startedAt time.Time
	// conns has the connections of the current scan, and previous those of the scan before, both by Conn.ID. Begin
	// swaps the two maps. A connection stays in them for as long as each scan shows it.
	conns, previous map[uint64]trackedConn
	// newConns counts the connections in conns that aren't in previous.
	newConns int
	// servedAt is when the application last worked for a client. Work is an answer, data on a stream or a download, a read
	// from an upload, or taking input that had to wait. A prompt read or a prompt answer to a probe isn't work. During
	// a watch, servedAt is never zero and never moves back.
	servedAt time.Time
	// backloggedAt is when the application last worked while a probe or a new connection waited for its turn. It is zero or
	// a copy of servedAt, so it is never later than servedAt.
	backloggedAt time.Time
	// hasFreedWorker is true if the current scan shows that the application has taken input that had to wait. servedAt then
	// equals Meter.now. Begin resets it.
	hasFreedWorker bool
	// While Port.IsStopped is true, stoppedAt is the time of the first scan of this watch that showed it.
	stoppedAt time.Time
	reader    reader
	queue     queue
}

// watchState says what a Meter knows about the time before its first scan.
type watchState uint8

const (
	// resting means that no watch runs. The next Begin starts one.
	resting watchState = iota
	// withoutHistory means that the Meter has only the kernel's timestamps of the open connections.
	withoutHistory
	// withHistory means that another Meter has watched until the first scan, and has passed its servedAt on.
	withHistory
)

// trackedConn is a connection as one scan has shown it.
type trackedConn struct {
	Conn
	state State
	// arrivedAt is when the caller's current request arrived. The kernel dates only the newest data. So Add keeps the
	// time from the previous scan while the same request waits, even if the caller sends more.
	arrivedAt time.Time
	// hasEarlierRequest is true if the unread bytes follow a request that the application has read and not answered. HTTP/2
	// and pipelines have several requests at once.
	hasEarlierRequest bool
}

// Begin starts a scan, and also a watch if none runs. earlierServedAt is the ServedAt of another Meter that has watched
// the port until now, or zero. Only a new watch uses it.
func (m *Meter) Begin(now, earlierServedAt time.Time) {
	if m.now.IsZero() {
		m.startingUntil = now.Add(maxStartupTime)
	}
	m.lastScanAt, m.now, m.hasFreedWorker = m.now, now, false
	switch {
	case m.watchState == resting:
		m.startWatch(earlierServedAt)
	case now.Sub(m.lastScanAt) > MaxScanGap:
		// The severer has stalled, and the application may have stalled with it. So the gap doesn't count as watched.
		m.watchState, m.startedAt = withoutHistory, now
	}
	m.conns, m.previous = m.previous, m.conns
	clear(m.conns)
	m.newConns = 0
}

func (m *Meter) startWatch(earlierServedAt time.Time) {
	m.watch = watch{watchState: withHistory, startedAt: m.now, servedAt: earlierServedAt, conns: map[uint64]trackedConn{}, previous: map[uint64]trackedConn{}}
	if earlierServedAt.IsZero() {
		// The application may have answered on connections that have closed since, so assume that it has worked recently.
		m.watchState, m.servedAt = withoutHistory, m.now.Add(-policy.BlindTime)
	}
}

// Add adds a connection to the scan.
func (m *Meter) Add(c Conn) {
	t := m.track(c)
	before, isKnown := m.previous[c.ID]
	// A higher Conn.Read doesn't prove that the application has read. Read is the difference of two counters, which the
	// kernel doesn't read atomically. Only fewer unread bytes prove it.
	hasTaken := isKnown && (c.Unread < before.Unread || before.IsQueued && !c.IsQueued)
	isSameRequest := before.HasInput() && !hasTaken || c.SegmentsIn == before.SegmentsIn
	if isKnown && isSameRequest && t.state == before.state && c.Written == before.Written {
		t.arrivedAt = before.arrivedAt
	}
	t.hasEarlierRequest = t.state == Unread && c.Written == before.Written && (before.state == Running || before.hasEarlierRequest)
	if c.Read > 0 {
		m.startingUntil = time.Time{}
	}
	// A sidecar reads and writes while the application hangs, so its sockets say nothing about the application's I/O.
	if !c.EndsAtProxy {
		m.reader.noteTimestamps(t, m.now)
		if hasTaken {
			m.noteTaken(before.arrivedAt)
		}
		if hasTaken && m.lastScanAt.Sub(before.arrivedAt) >= policy.MinWait {
			// A slow event loop reads all its connections before it accepts more. So the accept queue isn't stuck while
			// the application reads requests that have waited.
			m.queue.movedAt = m.now
		}
	}
	// Data from a sidecar counts as work, unless the application is blocked. Then it may be the sidecar's own error.
	if c.IsClient() && (!c.EndsAtProxy || !m.reader.isBlocked()) {
		m.noteTransfer(c, before.Conn, isKnown)
	}
	// Each connection of the previous scan may still follow in this one, so it keeps its place.
	switch count := len(m.previous) + m.newConns; {
	case isKnown:
		m.conns[c.ID] = t
	case count < maxTrackedConns || t.state.Waits() && count < 2*maxTrackedConns:
		m.conns[c.ID] = t
		m.newConns++
	}
}

func (m *Meter) track(c Conn) trackedConn {
	return trackedConn{Conn: c, state: c.State(), arrivedAt: m.now.Add(-c.SinceReceive)}
}

// noteTransfer advances servedAt if the application has sent data to a client, or has read more of its upload. isKnown
// is true if the previous scan had the connection, and before is the connection in that scan.
func (m *Meter) noteTransfer(c, before Conn, isKnown bool) {
	switch sentAt := m.now.Add(-c.SinceSend); {
	case m.port.AwaitsBackend && !c.IsFromNode && (!isKnown || c.mayHaveAnsweredSince(before)):
		// Port.AnsweredAt decides. It doesn't cover callers with the node's address.
	case isKnown && c.hasSentPayloadSince(before):
		m.servedAt = timing.Latest(m.servedAt, m.lastScanAt, sentAt)
	case !isKnown && c.hasSentMoreThanHandshake():
		m.servedAt = timing.Latest(m.servedAt, sentAt)
	}
	if isKnown && c.isUpload() && c.Read > before.Read {
		m.noteTaken(time.Time{})
	}
}

// noteTaken notes that the application has accepted or read input that had been there since waitedSince.
//
// That counts as work only if the input had already waited for PromptTime at the previous scan. Such input was waiting
// for a worker, so a worker must have become free. With a zero waitedSince, it always counts as work.
func (m *Meter) noteTaken(waitedSince time.Time) {
	m.startingUntil = time.Time{}
	m.reader.noteIO(m.now)
	if m.lastScanAt.Sub(waitedSince) >= PromptTime {
		m.servedAt, m.hasFreedWorker = m.now, true
	}
}

// End ends a scan, after Add has seen all its connections.
func (m *Meter) End(port Port) {
	if m.now.Sub(port.SuspendedAt) < PromptTime {
		// A suspension by the severer hides whether a signal has stopped the application, so keep the previous value.
		port.IsStopped = m.port.IsStopped
	}
	if m.port.IsStopped && !port.IsStopped {
		// The application was stopped and runs again, which counts as work.
		m.noteTaken(time.Time{})
	}
	if !m.port.IsStopped || m.stoppedAt.IsZero() {
		m.stoppedAt = m.now
	}
	m.followQueue(port)
	m.port = port
	m.noteAnswer()
	m.reader.follow(m.now, port.IsStopped || m.hasIgnoredInput(), m.hasWaitingClient())
	m.followBacklog()
}

// noteAnswer notes Port.AnsweredAt. Without a sidecar, an answer is both I/O and work of the application. With a
// sidecar, the answer may be the sidecar's own error. It then never counts as I/O, and counts as work only while the
// application isn't blocked.
func (m *Meter) noteAnswer() {
	at := m.port.AnsweredAt
	if !at.IsZero() && !m.port.HasProxy {
		m.startingUntil = time.Time{}
		m.reader.noteIO(at)
	}
	if !m.port.HasProxy || !m.reader.isBlocked() {
		m.servedAt = timing.Latest(m.servedAt, at)
	}
}

// Rest ends the watch, and frees its memory.
func (m *Meter) Rest() { m.watch = watch{} }

// ServedAt returns when the application last worked for a client. It is zero without a watch.
func (m *Meter) ServedAt() time.Time { return m.servedAt }

// mayBeStarting reports whether the application may leave its input alone because it listens, but doesn't serve yet.
func (m *Meter) mayBeStarting() bool { return m.now.Before(m.startingUntil) && !m.port.IsStopped }
