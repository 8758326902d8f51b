package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// MaxScanGap is the longest time between two scans of a watch. After more, the Meter was paused.
	MaxScanGap = 3 * time.Second
	// blindTime is how far a new watch trusts the kernel's timestamps. They miss the connections that have ended,
	// so the Meter assumes that the server worked until then.
	blindTime = 4 * time.Second
	// PromptTime is longer than a server without a backlog needs to accept a connection, or to read.
	PromptTime = 200 * time.Millisecond
	// A server leaves data unread on purpose if it does other work for neglectTime.
	neglectTime = time.Second
	// maxTrackedConns limits the idle connections that a Meter compares. As many again may wait.
	maxTrackedConns = 4096
	// probeBurst is how many more connections than usual probes can open by chance.
	probeBurst = 8
)

// Port is what a scan shows beside the connections.
type Port struct {
	// QueueLength is the length of the accept queue. It includes connections that were reset, which no list shows.
	QueueLength int
	// Opened counts the connections that the pod has ever got. Zero: not known. Probes open up to ProbesPerSecond.
	Opened          int64
	ProbesPerSecond float64
	// IsStopped is true if a signal has stopped all processes that listen.
	IsStopped bool
	// Closing has the limits of another part of the severer, while that may close connections. Otherwise it is nil.
	Closing *Limits
	// DequeuedAt is when the severer last took connections from the accept queue. That isn't the server's work.
	DequeuedAt time.Time
}

// Meter follows the connections of one port from scan to scan. For each scan, call Begin, Add for each connection,
// and End. The zero value is ready to use.
type Meter struct {
	watch
	now, lastScanAt time.Time
	port            Port
	// hasServed is true once the server has read or accepted anything.
	hasServed bool
	// firstScanAt and noStallBefore outlast the watch.
	firstScanAt, noStallBefore time.Time
	// isFirstScan is true for the first scan of a watch. hadClientsAt is workedAt, but outlasts the watch.
	isFirstScan  bool
	hadClientsAt time.Time
	// usualSilence is the longest silence that has ended by itself, at usualSilenceAt.
	usualSilence   time.Duration
	usualSilenceAt time.Time
}

// watch is the state of a series of scans, until Rest.
type watch struct {
	startedAt       time.Time
	isInherited     bool
	conns, previous map[uint64]trackedConn
	// workedAt is when the server last worked on a client's request. servedAt also counts streams and downloads,
	// which can go on while all new requests hang.
	workedAt, servedAt time.Time
	// finishedLateAt is when the server last finished a request after its client had given up.
	finishedLateAt time.Time
	// activeAt also counts probes and prompt reads, which a runtime such as Go's does while all handlers hang.
	// lastRequestAt dates the last request that the server read.
	activeAt, lastRequestAt time.Time
	// blockedAt is when a scan last showed that the server doesn't even read. See isBlocked.
	blockedAt time.Time
	// queuedSince dates the oldest connection in the accept queue, or is zero. queueMovedAt is when the server last
	// accepted one, or read a request that had waited.
	queuedSince, queueMovedAt time.Time
	// seen counts the connections that scans have shown. unseen counts the others, most recently at unseenAt.
	// unseenSurplus is how many of the recent ones can't have been probes.
	seen, unseen  int64
	unseenAt      time.Time
	unseenSurplus float64
	// backloggedAt is when the server last worked while a probe or a new connection waited.
	backloggedAt time.Time
	silence
}

// silence is the time since a server last worked on a client's request.
type silence struct {
	// silentSince is when the first request of the silence arrived, or zero. unanswered counts its requests.
	silentSince time.Time
	unanswered  int
	// evidenceAt is when a scan last showed something that waits.
	evidenceAt time.Time
	// isNotReading is Waits.IsNotReading.
	isNotReading bool
}

type trackedConn struct {
	Conn
	state State
	// since is when the request arrived. The kernel dates only the newest data.
	since time.Time
}

// Begin starts a scan.
func (m *Meter) Begin(now time.Time) {
	m.lastScanAt, m.now, m.firstScanAt = m.now, now, timing.Earliest(m.firstScanAt, now)
	if now.Sub(m.lastScanAt) > MaxScanGap {
		m.startedAt, m.isInherited = now, false // the server may have been paused too
	}
	if m.isFirstScan = m.conns == nil; m.isFirstScan {
		m.watch = watch{startedAt: now, workedAt: now.Add(-blindTime), servedAt: now.Add(-blindTime), conns: map[uint64]trackedConn{}, previous: map[uint64]trackedConn{}}
	}
	m.conns, m.previous = m.previous, m.conns
	clear(m.conns)
}

// Inherit gives a new watch the WorkedAt of a Meter that has watched for longer. Call it after Begin.
func (m *Meter) Inherit(workedAt time.Time) {
	if m.isFirstScan && !workedAt.IsZero() {
		m.workedAt, m.servedAt, m.isInherited = workedAt, workedAt, true
	}
}

// Add adds a connection to the scan.
func (m *Meter) Add(c Conn) {
	t := m.track(c)
	before, isKnown := m.previous[c.ID]
	// The kernel doesn't read its counters atomically, so only a shorter queue proves that the server has read.
	hasTaken := isKnown && (c.Unread < before.Unread || before.IsQueued && !c.IsQueued)
	if isKnown && t.state == before.state && c.Written == before.Written && (before.HasInput() && !hasTaken || c.SegmentsIn == before.SegmentsIn) {
		t.since = before.since
	}
	m.hasServed = m.hasServed || c.Read > 0
	if !c.EndsAtProxy {
		m.noteActivity(t)
		if hasTaken {
			m.noteTaken(before.since)
			if m.lastScanAt.Sub(before.since) >= MinWait {
				m.queueMovedAt = m.now // a slow event loop reads all its connections before it accepts more
			}
		}
	}
	if c.isClient() && (!c.EndsAtProxy || !m.isBlocked()) { // a proxy answers with errors of its own
		if sentAt := m.now.Add(-c.SinceSend); isKnown && c.hasSentSince(before.Conn) {
			if m.servedAt = timing.Latest(m.servedAt, m.lastScanAt, sentAt); c.wasAskedSince(before.Conn) {
				m.noteWork(timing.Latest(m.lastScanAt, sentAt))
			}
		} else if !isKnown && c.hasSent() {
			m.servedAt = timing.Latest(m.servedAt, sentAt)
			m.noteWork(m.now.Add(-c.SinceAnswer()))
		}
		if isKnown && c.isUpload() && c.Read > before.Read {
			m.noteTaken(time.Time{})
		}
	}
	if count := max(len(m.conns), len(m.previous)); isKnown || count < maxTrackedConns || t.state.Waits() && count < 2*maxTrackedConns {
		if m.conns[c.ID] = t; !isKnown {
			m.seen++
		}
	}
}

func (m *Meter) track(c Conn) trackedConn {
	return trackedConn{Conn: c, state: c.State(), since: m.now.Add(-c.SinceReceive)}
}

// End ends a scan.
func (m *Meter) End(port Port) {
	if m.port.IsStopped && !port.IsStopped {
		m.noteTaken(time.Time{})
	}
	m.followQueue(port)
	m.followEndedConns(port)
	m.followUnseenConns(port)
	m.port = port
	if port.IsStopped || m.hasIgnoredInput() {
		m.blockedAt = m.now
	}
	m.followSilence()
}

// Rest ends the watch, and frees its memory.
func (m *Meter) Rest() { m.watch = watch{} }

// Forget drops a connection that the caller has closed, so that its end doesn't count as an answer.
func (m *Meter) Forget(id uint64) { delete(m.conns, id) }

// WorkedAt returns when the server last worked on a client's request. It is zero without a watch.
func (m *Meter) WorkedAt() time.Time { return m.workedAt }

// isBlocked reports whether the server has stopped reading. That outlasts the connections that showed it.
func (m *Meter) isBlocked() bool { return m.blockedAt.After(m.activeAt) }

func (m *Meter) noteActivity(t trackedConn) {
	if t.Written > 0 && !t.IsRetransmitting {
		m.activeAt = timing.Latest(m.activeAt, m.now.Add(-t.SinceSend))
	}
	if t.Read > 0 && t.Unread == 0 {
		m.activeAt, m.lastRequestAt = timing.Latest(m.activeAt, t.since), timing.Latest(m.lastRequestAt, t.since)
	}
}

// noteTaken notes that the server has accepted or read something. If that had to wait, a worker has become free.
func (m *Meter) noteTaken(waitedSince time.Time) {
	if m.activeAt, m.hasServed = m.now, true; m.lastScanAt.Sub(waitedSince) >= PromptTime {
		m.noteWork(m.now)
	}
}

// noteWork notes that the server has worked on a client's request. That ends a silence.
func (m *Meter) noteWork(at time.Time) {
	if m.hadClientsAt = timing.Latest(m.hadClientsAt, at); !at.After(m.workedAt) {
		return
	}
	endedAt := at
	if m.now.Sub(m.lastScanAt) > 2*MaxScanGap {
		endedAt = m.lastScanAt // the kernel dates only the last of the answers since then
	}
	if !m.silentSince.IsZero() {
		m.learnSilence(endedAt.Sub(m.silentSince))
	}
	m.workedAt, m.servedAt, m.silence = at, timing.Latest(m.servedAt, at), silence{}
}

// followQueue notes whether the server has accepted a connection that the last scan saw in the queue.
func (m *Meter) followQueue(port Port) {
	joined, left, oldest := 0, 0, m.now
	for id, c := range m.conns {
		if c.IsQueued {
			if oldest = timing.Earliest(oldest, c.since); !m.previous[id].IsQueued {
				joined++
			}
		}
	}
	for id, c := range m.previous {
		if c.IsQueued && !m.conns[id].IsQueued {
			left++
		}
	}
	switch before := m.port.QueueLength; {
	case m.queuedSince.IsZero(), port.DequeuedAt.After(m.lastScanAt):
		m.queuedSince = oldest
	case port.QueueLength < before, left > 0 && port.QueueLength < before+joined:
		m.noteTaken(m.queuedSince)
		m.queuedSince, m.queueMovedAt = oldest, m.now
	}
	if port.QueueLength == 0 {
		m.queuedSince = time.Time{}
	}
}

// followEndedConns counts the end of a request's connection as its answer, unless the severer or a timeout may
// be the cause.
func (m *Meter) followEndedConns(port Port) {
	for id, c := range m.previous {
		if _, isOpen := m.conns[id]; isOpen || port.IsStopped || c.state != Running || !c.isClient() || c.EndsAtProxy && m.isBlocked() {
			continue
		}
		switch {
		case c.HasPeerLeft:
			// A proxy closes such a connection without the server. After a minute, TCP keepalive does.
			if !c.EndsAtProxy && m.now.Sub(c.since) < time.Minute {
				m.finishedLateAt = m.now
			}
		case port.Closing != nil && c.isKeptAlive() && !m.isBlocked():
			// It would have outlasted its answer. Node and Go drop a request when its client gives up, even in a deadlock.
		case port.Closing == nil, m.now.Sub(timing.Latest(m.workedAt, m.silentSince)) < port.Closing.Running-MaxScanGap:
			m.noteWork(m.now)
		}
	}
}

// followUnseenConns counts the connections that began and ended between two scans. If they are more than the
// probes, the server answers clients.
func (m *Meter) followUnseenConns(port Port) {
	unseen, probes := port.Opened-m.seen, port.ProbesPerSecond*m.now.Sub(m.lastScanAt).Seconds()
	if accepted := port.Opened - m.port.Opened - int64(port.QueueLength); !m.lastScanAt.IsZero() && m.port.QueueLength == 0 && accepted > 0 {
		if m.hasServed = true; float64(accepted) > probes+probeBurst {
			m.hadClientsAt = m.now
		}
	}
	if m.isFirstScan || port.Opened == 0 || port.IsStopped || m.queuedFor() >= PromptTime || port.DequeuedAt.After(m.lastScanAt) {
		m.unseen = unseen
		return
	}
	ended := max(0, unseen-m.unseen)
	m.unseen += ended
	m.unseenSurplus = max(0, m.unseenSurplus+float64(ended)-probes)
	if ended > 0 {
		m.unseenAt = m.now
	}
	if m.unseenSurplus > probeBurst {
		m.unseenSurplus = probeBurst / 2
		m.noteWork(m.now)
	}
}

// queuedFor returns how long the oldest connection in the accept queue has waited.
func (m *Meter) queuedFor() time.Duration { return m.now.Sub(timing.Earliest(m.queuedSince, m.now)) }

// hasIgnoredInput reports whether a request or a probe is unread, and the server does nothing else.
func (m *Meter) hasIgnoredInput() bool {
	for _, c := range m.conns {
		if m.ignoredFor(c) >= PromptTime {
			return true
		}
	}
	return min(m.queuedFor(), m.now.Sub(m.activeAt)) >= PromptTime
}

// ignoredFor returns how long a connection has had input while the server did nothing at all.
func (m *Meter) ignoredFor(c trackedConn) time.Duration {
	if !c.HasInput() || c.EndsAtProxy || !c.IsQueued && m.activeAt.Sub(c.since) > neglectTime {
		return 0
	}
	return m.now.Sub(timing.Latest(c.since, m.activeAt))
}
