// Package meter follows the connections of a server from scan to scan. It shows what package outcomes can't count:
// whether the server reads its input, accepts connections, and sends on streams. It decides nothing, and has no clock
// and no I/O.
//
//   - conn.go says what the kernel's counters show about one connection.
//   - meter.go compares two scans, and queue.go does so for the accept queue.
//   - reading.go says whether the server reads.
//   - waits.go sums a scan up for the controller, and stall.go for policy.Stall.FateOf.
package meter

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// MaxScanGap is the longest time between two scans of a watch. After more, the Meter was paused.
	MaxScanGap = 3 * time.Second
	// PromptTime is longer than a server without a backlog needs to accept a connection, or to read.
	PromptTime = 200 * time.Millisecond
	// maxTrackedConns limits the idle connections that a Meter compares. As many again may wait.
	maxTrackedConns = 4096
	// maxStartupTime is how long a new server may listen before it serves.
	maxStartupTime = time.Minute
)

// Port is what a scan shows beside the connections.
type Port struct {
	// QueueLength is the length of the accept queue. It includes connections that were reset, which no list shows.
	QueueLength int
	// IsStopped is true if a signal has stopped all processes that listen.
	IsStopped bool
	// DequeuedAt is when the severer last took connections from the accept queue. That isn't the server's work.
	DequeuedAt time.Time
	// PausedAt is when the severer last paused the server. For a moment, that hides whether it is stopped.
	PausedAt time.Time
	// AnsweredAt dates the last answer that package outcomes has counted, or is zero. It covers the connections that
	// have ended, which no scan shows.
	AnsweredAt time.Time
	// HasProxy is true if the clients connect to a sidecar, which answers with errors of its own.
	HasProxy bool
}

// Meter follows the connections of one port. For each scan, call Begin, Add for each connection, and End. The zero
// value is ready to use.
type Meter struct {
	now, lastScanAt time.Time
	port            Port
	// startingUntil is zero once the server has read or accepted anything.
	startingUntil time.Time
	watch
}

// watch is the state of a series of scans, until Rest.
type watch struct {
	watchState      watchState
	startedAt       time.Time
	conns, previous map[uint64]trackedConn
	// servedAt is when the server last worked for a client. That includes streams, downloads and uploads.
	servedAt time.Time
	// backloggedAt is when the server last worked while a probe or a new connection waited.
	backloggedAt time.Time
	// hasFreedWorker is true if this scan shows that the server has taken input that had to wait.
	hasFreedWorker bool
	reader         reader
	queue          queue
}

// watchState says what a Meter knows about the time before its first scan.
type watchState uint8

const (
	resting watchState = iota
	// withoutHistory means that it has only the kernel's timestamps of the open connections.
	withoutHistory
	// withHistory means that another Meter has watched until then.
	withHistory
)

type trackedConn struct {
	Conn
	state State
	// since is when the request arrived. The kernel dates only the newest data.
	since time.Time
}

// Begin starts a scan. earlierWork is the ServedAt of a Meter that has watched for longer, or zero.
func (m *Meter) Begin(now, earlierWork time.Time) {
	if m.now.IsZero() {
		m.startingUntil = now.Add(maxStartupTime)
	}
	m.lastScanAt, m.now, m.hasFreedWorker = m.now, now, false
	switch {
	case m.watchState == resting:
		m.startWatch(earlierWork)
	case now.Sub(m.lastScanAt) > MaxScanGap:
		m.watchState, m.startedAt = withoutHistory, now // the server may have been paused too
	}
	m.conns, m.previous = m.previous, m.conns
	clear(m.conns)
}

func (m *Meter) startWatch(earlierWork time.Time) {
	m.watch = watch{watchState: withHistory, startedAt: m.now, servedAt: earlierWork, conns: map[uint64]trackedConn{}, previous: map[uint64]trackedConn{}}
	if earlierWork.IsZero() {
		m.watchState, m.servedAt = withoutHistory, m.now.Add(-policy.BlindTime)
	}
}

// Add adds a connection to the scan.
func (m *Meter) Add(c Conn) {
	t := m.track(c)
	before, isKnown := m.previous[c.ID]
	// The kernel doesn't read its counters atomically, so only a shorter queue proves that the server has read.
	hasTaken := isKnown && (c.Unread < before.Unread || before.IsQueued && !c.IsQueued)
	isSameRequest := before.HasInput() && !hasTaken || c.SegmentsIn == before.SegmentsIn
	if isKnown && isSameRequest && t.state == before.state && c.Written == before.Written {
		t.since = before.since
	}
	if c.Read > 0 {
		m.startingUntil = time.Time{}
	}
	if !c.EndsAtProxy {
		m.reader.noteActivity(t, m.now)
		if hasTaken {
			m.noteTaken(before.since)
		}
		if hasTaken && m.lastScanAt.Sub(before.since) >= policy.MinWait {
			m.queue.movedAt = m.now // a slow event loop reads all its connections before it accepts more
		}
	}
	if c.isClient() && (!c.EndsAtProxy || !m.reader.isBlocked()) {
		m.noteTransfer(c, before.Conn, isKnown)
	}
	if count := max(len(m.conns), len(m.previous)); isKnown || count < maxTrackedConns || t.state.Waits() && count < 2*maxTrackedConns {
		m.conns[c.ID] = t
	}
}

func (m *Meter) track(c Conn) trackedConn {
	return trackedConn{Conn: c, state: c.State(), since: m.now.Add(-c.SinceReceive)}
}

// noteTransfer notes what the server has sent to a client, and what it has read of an upload.
func (m *Meter) noteTransfer(c, before Conn, isKnown bool) {
	switch sentAt := m.now.Add(-c.SinceSend); {
	case isKnown && c.hasSentSince(before):
		m.servedAt = timing.Latest(m.servedAt, m.lastScanAt, sentAt)
	case !isKnown && c.hasSent():
		m.servedAt = timing.Latest(m.servedAt, sentAt)
	}
	if isKnown && c.isUpload() && c.Read > before.Read {
		m.noteTaken(time.Time{})
	}
}

// noteTaken notes that the server has accepted or read something. If that had to wait, a worker has become free.
func (m *Meter) noteTaken(waitedSince time.Time) {
	m.startingUntil = time.Time{}
	m.reader.noteActive(m.now)
	if m.lastScanAt.Sub(waitedSince) >= PromptTime {
		m.servedAt, m.hasFreedWorker = m.now, true
	}
}

// End ends a scan.
func (m *Meter) End(port Port) {
	if m.now.Sub(port.PausedAt) < PromptTime {
		port.IsStopped = m.port.IsStopped
	}
	if m.port.IsStopped && !port.IsStopped {
		m.noteTaken(time.Time{})
	}
	m.followQueue(port)
	m.port = port
	m.noteAnswer()
	m.reader.follow(m.now, port.IsStopped || m.hasIgnoredInput(), m.hasWaitingClient())
	m.followBacklog()
}

// noteAnswer notes the last counted answer. One from a proxy doesn't show that the server reads.
func (m *Meter) noteAnswer() {
	at := m.port.AnsweredAt
	if !at.IsZero() && !m.port.HasProxy {
		m.startingUntil = time.Time{}
		m.reader.noteActive(at)
	}
	if !m.port.HasProxy || !m.reader.isBlocked() {
		m.servedAt = timing.Latest(m.servedAt, at)
	}
}

// Rest ends the watch, and frees its memory.
func (m *Meter) Rest() { m.watch = watch{} }

// ServedAt returns when the server last worked for a client. It is zero without a watch.
func (m *Meter) ServedAt() time.Time { return m.servedAt }

func (m *Meter) mayBeStarting() bool { return m.now.Before(m.startingUntil) && !m.port.IsStopped }
