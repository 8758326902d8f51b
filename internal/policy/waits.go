package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// MinWait is the time from which a client counts as waiting. After maxWait, it probably expects no answer.
	MinWait, maxWait = time.Second, 5 * time.Minute
	// Requests that arrive within burstTime may have one cause, so burstSize of them count as one at first.
	burstTime, burstSize = 100 * time.Millisecond, 4
	// A server has a backlog for backlogMemory after something has waited for minBacklogWait while it worked.
	minBacklogWait, backlogMemory = 400 * time.Millisecond, 10 * time.Second
	// minWatchTime is how long scans must have shown that a server doesn't read. Timestamps give the rest.
	minWatchTime = 400 * time.Millisecond
	// minUnreadRequests must wait for a running process. A single connection may have a problem of its own.
	minUnreadRequests = 2
	// minUploadSize of unread bytes are more likely an upload that the server slows down than a request.
	minUploadSize = 16 << 10
	// maxStartupTime is how long a new server may listen before it serves.
	maxStartupTime = time.Minute
	// StallMemory is how long a stall outlasts its connections. Without them, a hung server looks like an idle
	// one, and only new clients can show which it is.
	StallMemory   = time.Minute
	trafficMemory = 2 * time.Minute
	// usualSilenceTTL is how long a Meter remembers a silence. One above maxUsualSilence was a hang.
	usualSilenceTTL, maxUsualSilence = 24 * time.Hour, 65 * time.Second
)

// Waits says how long the clients of a server wait.
type Waits struct {
	// Count is the number of clients that have waited for MinWait, with a read or an unread request.
	Count   int
	Longest time.Duration
	// Silence is how long clients have waited without an answer to any of them. Unanswered counts the requests
	// of that time, up to MinUnanswered. UsualSilence is the longest recent silence that ended by itself.
	Silence, UsualSilence time.Duration
	Unanswered            int
	// HasTraffic is true if the server has worked for a client within trafficMemory.
	HasTraffic bool
	// IsNotReading is true if the server has ignored its clients' requests for Reading.Timeout.
	IsNotReading bool
	// IsRemembered is true if the connections that showed the silence have gone.
	IsRemembered bool
	// IsBacklogged is true if the server answers clients, while probes or new connections wait for their turn.
	IsBacklogged bool
	// QueueStuckFor is how long the server has left its accept queue alone.
	QueueStuckFor time.Duration
	// NeedsWatch is true if something waits, so that the next scan should follow within MaxScanGap.
	// IsUrgent is true if that scan may change a decision. HasBacklog is true if unread input makes it urgent.
	NeedsWatch, IsUrgent, HasBacklog bool
}

// Reading says when unread requests prove that a server doesn't read.
type Reading struct {
	Timeout time.Duration
	// HasProcessPerConn is true for a server such as PostgreSQL. A client may send more while its query runs.
	HasProcessPerConn bool
	// IsSuspect is true if the controller already doubts the server.
	IsSuspect bool
}

// followSilence counts the requests that have arrived since the server last worked, or within MinWait before. Most
// connections of a busy pool have a request at that moment, and can send no other.
func (m *Meter) followSilence() {
	requests, bursts := 0, map[int64]bool{}
	for _, c := range m.conns {
		if !c.state.Waits() || m.now.Sub(c.since) > maxWait {
			continue
		}
		if (c.IsProbe || c.IsQueued) && !c.HasPeerLeft && m.servedAt.Sub(c.since) >= minBacklogWait {
			m.backloggedAt = m.servedAt
		}
		if !c.isClient() || !c.IsQueued && m.workedAt.Sub(c.since) >= MinWait {
			continue
		}
		if c.IsQueued || !c.since.Before(m.workedAt) {
			m.silentSince, m.evidenceAt = timing.Earliest(m.silentSince, timing.Latest(c.since, m.workedAt)), m.now
		}
		if requests++; len(bursts) < MinUnanswered {
			bursts[int64(c.since.Sub(m.workedAt)/burstTime)] = true
		}
	}
	if m.now.Sub(m.silentSince) < DefaultRunningLimit {
		requests /= burstSize
	}
	if !m.silentSince.IsZero() {
		m.unanswered = min(MinUnanswered, max(m.unanswered, len(bursts), requests))
	}
	if m.blockedAt.Equal(m.now) {
		m.evidenceAt = m.now
	}
	wasStall := m.isNotReading || m.unanswered == MinUnanswered
	if age := m.now.Sub(m.evidenceAt); !m.evidenceAt.IsZero() && (age >= StallMemory || age > 0 && !wasStall) {
		m.silence = silence{}
	}
}

func (m *Meter) learnSilence(length time.Duration) {
	if length <= maxUsualSilence && (length >= m.usualSilence || m.now.Sub(m.usualSilenceAt) > usualSilenceTTL) {
		m.usualSilence, m.usualSilenceAt = length, m.now
	}
}

// Waits sums the last scan up.
func (m *Meter) Waits(r Reading) Waits {
	m.isNotReading = m.isBlocked() && (m.isNotReading || m.provesNotReading(r))
	w := Waits{Unanswered: m.unanswered, IsNotReading: m.isNotReading, IsRemembered: !m.evidenceAt.IsZero() && m.evidenceAt.Before(m.now), QueueStuckFor: m.queueStuckFor()}
	if !m.silentSince.IsZero() {
		w.Silence = m.now.Sub(m.silentSince)
	}
	if m.now.Sub(m.usualSilenceAt) <= usualSilenceTTL {
		w.UsualSilence = m.usualSilence
	}
	hasClients, hasUnread := false, false
	for _, c := range m.conns {
		hasClients = hasClients || c.isClient()
		hasUnread = hasUnread || c.HasInput() && c.since.After(m.activeAt)
		if wait := m.now.Sub(c.since); c.isClient() && c.state.Waits() && !c.HasPeerLeft && wait >= MinWait && (wait <= maxWait || c.state == Unread) {
			w.Count, w.Longest = w.Count+1, max(w.Longest, wait)
		}
	}
	w.HasTraffic = m.now.Sub(m.hadClientsAt) < trafficMemory
	w.IsBacklogged = hasClients && m.now.Sub(m.backloggedAt) < backlogMemory && m.now.Sub(m.servedAt) < r.Timeout
	w.HasBacklog = w.IsBacklogged || w.IsNotReading || hasUnread || m.port.QueueLength > 0
	w.IsUrgent = w.HasBacklog || w.Unanswered == MinUnanswered && w.Silence > w.UsualSilence
	w.NeedsWatch = w.IsUrgent || w.Count > 0 || w.Silence >= PromptTime
	return w
}

func (m *Meter) mayBeStarting() bool {
	return !m.hasServed && !m.port.IsStopped && m.now.Sub(m.firstScanAt) < maxStartupTime
}

// queueStuckFor returns how long scans have shown that the server accepts nothing.
func (m *Meter) queueStuckFor() time.Duration {
	if m.mayBeStarting() {
		return 0
	}
	return min(m.queuedFor(), m.now.Sub(timing.Latest(m.queueMovedAt, m.startedAt)))
}

// provesNotReading reports whether enough requests of clients have been ignored for long enough.
func (m *Meter) provesNotReading(r Reading) bool {
	if m.port.IsStopped && r.IsSuspect {
		return true
	}
	queued, accepted := 0, 0
	for _, c := range m.conns {
		switch {
		case m.ignoredFor(c) < r.Timeout || !c.isClient() && !c.IsFromProxy:
		case c.IsQueued || m.port.IsStopped:
			queued++
		case c.Unread < minUploadSize && !c.HasPeerLeft && (c.state == Unread || c.isOneWay()):
			accepted++
		}
	}
	if r.HasProcessPerConn || m.now.Sub(m.unseenAt) < r.Timeout {
		accepted = 0
	}
	switch {
	case m.now.Sub(m.startedAt) < minWatchTime:
		return false
	case m.port.IsStopped:
		return queued > 0
	}
	return queued+accepted >= minUnreadRequests && !m.mayBeStarting()
}
