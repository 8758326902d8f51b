package probe

import "time"

const (
	// AckTimeout is how long the kernel of the server's machine may leave a request unacknowledged. After
	// that, the probe opens a second connection to distinguish a bad connection from a bad network.
	AckTimeout = 400 * time.Millisecond
	// lifetimeJitter is how much the length of sessions varies, as a share of SessionLifetime.
	lifetimeJitter = 0.2
	// minRequestSpacing is the shortest time between an unanswered request and the next one. The server's
	// kernel delays its acknowledgement, usually by 40 ms. If a second small packet is in flight, our kernel
	// retransmits it after two round trips (a tail loss probe: RFC 8985, section 7.2). The retransmission
	// would look like packet loss, and hide a hang that begins at that moment.
	minRequestSpacing = Interval / 2
	// minDialBackoff and maxDialBackoff limit the random wait between attempts to connect. After the loss of
	// a session that worked, the first attempt follows at once.
	minDialBackoff = 50 * time.Millisecond
	maxDialBackoff = time.Second
	// maxRefusedBackoff replaces maxDialBackoff after the server refused a session.
	maxRefusedBackoff = 2 * time.Second
)

// SessionTransport does the network I/O for a SessionManager.
type SessionTransport interface {
	// Dial starts an attempt to connect. Its result must be passed to SessionManager.HandleDial.
	Dial(id int, now time.Time)
	// SendRequest sends a probe request. packetID is only used with KindHeartbeat.
	SendRequest(id int, kind RequestKind, packetID uint16, now time.Time)
	// SampleTCPStats records the kernel's counters for a connection in the Evidence.
	SampleTCPStats(id int, now time.Time)
	// Close closes a connection. With sendDisconnect, it sends a DISCONNECT first. The SessionManager only
	// sets that if the server has accepted the session: during a TLS handshake that hangs, the write would
	// block.
	Close(id int, sendDisconnect bool)
}

// SessionManager decides when a probe connects to a heartbeat server, and which requests it sends. It keeps
// one session and replaces it periodically, so that the probe also notices when a server accepts no new
// clients. It has no I/O and no clock. Only one goroutine may use it.
type SessionManager struct {
	Evidence  *Evidence
	Limits    Limits
	Transport SessionTransport
	// SessionLifetime is how long a session lasts on average.
	SessionLifetime time.Duration
	// RandFloat returns numbers in [0, 1).
	RandFloat func() float64

	// current is the session in use. replacement takes over as soon as the server has answered on it. Either
	// may be nil. While both exist, both carry requests.
	current, replacement *sessionState
	isDialing            bool
	dialCount            int
	consecutiveFailures  int // attempts in a row without a working session

	nextTickAt, retryAt, rotateAt time.Time
}

type sessionState struct {
	id            int
	isAccepted    bool
	hasAnswered   bool // the server has answered a request after CONNECT
	lastPacketID  uint16
	requestCount  int
	lastRequestAt time.Time
}

// Start schedules the first dial for now, and the first request for tickAt.
func (s *SessionManager) Start(now, tickAt time.Time) {
	s.nextTickAt, s.retryAt = tickAt, now
	s.scheduleRotation(now)
}

// NextWakeup returns when to call Tick next.
func (s *SessionManager) NextWakeup() time.Time {
	if s.needsSession() && s.retryAt.Before(s.nextTickAt) {
		return s.retryAt
	}
	return s.nextTickAt
}

// needsSession reports whether there is neither a session nor a dial in progress.
func (s *SessionManager) needsSession() bool {
	return s.current == nil && s.replacement == nil && !s.isDialing
}

// Tick sends the requests and starts the dials that are due. It reports whether a request was due. recheckAt
// is when the Evidence must be judged again: from that time on, Tick samples the TCP statistics first.
func (s *SessionManager) Tick(now, recheckAt time.Time) bool {
	isRequestDue := !now.Before(s.nextTickAt)
	if isRequestDue || !recheckAt.IsZero() && !now.Before(recheckAt) {
		s.forEachSession(func(x *sessionState) { s.Transport.SampleTCPStats(x.id, now) })
	}
	if isRequestDue {
		if s.nextTickAt = s.nextTickAt.Add(Interval); !s.nextTickAt.After(now) {
			s.nextTickAt = now.Add(Interval)
		}
		s.forEachSession(func(x *sessionState) {
			if x.isAccepted && (now.Sub(x.lastRequestAt) >= minRequestSpacing || s.Evidence.OldestRequestAge(x.id, now) == 0) {
				s.sendNextRequest(x, now)
			}
		})
		s.maybeDialReplacement(now)
	}
	if s.needsSession() && !now.Before(s.retryAt) {
		s.dial(now)
	}
	return isRequestDue
}

func (s *SessionManager) forEachSession(do func(*sessionState)) {
	if s.current != nil {
		do(s.current)
	}
	if s.replacement != nil {
		do(s.replacement)
	}
}

// maybeDialReplacement opens a second session if the current one has expired, or its packets aren't
// acknowledged.
func (s *SessionManager) maybeDialReplacement(now time.Time) {
	if s.current == nil || s.replacement != nil || s.isDialing || now.Before(s.retryAt) {
		return
	}
	// An expired session with an unanswered request stays open, because that request is evidence of a hang.
	isExpired := !now.Before(s.rotateAt) && s.Evidence.OldestRequestAge(s.current.id, now) <= Interval
	if isExpired || s.Evidence.IsAckOverdue(s.current.id, AckTimeout, now) {
		s.dial(now)
	}
}

func (s *SessionManager) dial(now time.Time) {
	s.isDialing = true
	s.dialCount++
	s.Transport.Dial(s.dialCount, now)
}

// sendNextRequest alternates between a PINGREQ and a heartbeat.
func (s *SessionManager) sendNextRequest(x *sessionState, now time.Time) {
	x.lastRequestAt = now
	x.requestCount++
	if x.requestCount%2 == 1 {
		s.sendRequest(x, KindPing, 0, now)
		return
	}
	if x.lastPacketID++; x.lastPacketID == 0 {
		x.lastPacketID = 1 // 0 isn't a valid packet identifier
	}
	s.sendRequest(x, KindHeartbeat, x.lastPacketID, now)
}

func (s *SessionManager) sendRequest(x *sessionState, kind RequestKind, packetID uint16, now time.Time) {
	if s.Evidence.RecordRequest(x.id, kind, packetID, now) {
		s.Transport.SendRequest(x.id, kind, packetID, now)
	}
}

// HandleDial processes the result of an attempt to connect. stats are the connection's counters before any
// data is sent.
func (s *SessionManager) HandleDial(id int, startedAt, endedAt, now time.Time, r DialResult, stats TCPStats) {
	s.isDialing = false
	if r != DialConnected {
		s.Evidence.RecordDial(0, startedAt, now, r, TCPStats{})
		s.scheduleRetry(maxDialBackoff, now)
		return
	}
	s.Evidence.RecordDial(id, startedAt, endedAt, r, stats)
	x := &sessionState{id: id}
	if s.current == nil {
		s.current = x
	} else {
		s.replacement = x
	}
	s.sendRequest(x, KindConnect, 0, now)
}

// HandleAnswer processes an answer, and returns its latency. If no pending request matches, it closes the
// session and returns false.
func (s *SessionManager) HandleAnswer(id int, kind RequestKind, packetID uint16, receivedAt, now time.Time) (time.Duration, bool) {
	took, ok := s.Evidence.RecordAnswer(id, kind, packetID, s.Limits.AnswerTime, receivedAt)
	x := s.sessionByID(id)
	switch {
	case !ok:
		s.dropSession(id, false, now)
		s.scheduleRetry(maxDialBackoff, now)
	case kind == KindConnect:
		x.isAccepted = true
		s.sendNextRequest(x, now)
	default:
		s.confirmSession(x, now)
	}
	return took, ok
}

// HandleRefusal processes a CONNACK that refuses the session. retryAfter is how long the server asks the
// probe to wait. The refusal shows that the server works.
func (s *SessionManager) HandleRefusal(id int, retryAfter time.Duration, at, now time.Time) {
	s.Evidence.RecordAnswer(id, KindConnect, 0, s.Limits.AnswerTime, at)
	s.dropSession(id, false, now)
	s.consecutiveFailures = max(s.consecutiveFailures, 3)
	s.scheduleRetry(maxRefusedBackoff, now)
	if at := now.Add(min(retryAfter, time.Minute)); at.After(s.retryAt) {
		s.retryAt = at
	}
}

// confirmSession records that the server has answered on an accepted session. A confirmed replacement then
// becomes the current session, unless the current one has an unanswered request, which is evidence of a hang.
func (s *SessionManager) confirmSession(x *sessionState, now time.Time) {
	if !x.hasAnswered {
		x.hasAnswered, s.consecutiveFailures = true, 0
	}
	old := s.current
	if s.replacement == nil || !s.replacement.hasAnswered || old == nil {
		return
	}
	if s.Evidence.OldestRequestAge(old.id, now) > Interval && !s.Evidence.IsAckOverdue(old.id, AckTimeout, now) {
		return
	}
	s.Transport.Close(old.id, old.isAccepted)
	s.Evidence.RecordClose(old.id, false, now)
	s.current, s.replacement = s.replacement, nil
	s.scheduleRotation(now)
}

// HandleConnLost processes the end of a connection that the SessionManager didn't close. byPeer is true if
// the server closed it.
func (s *SessionManager) HandleConnLost(id int, byPeer bool, now time.Time) {
	x := s.sessionByID(id)
	if x == nil {
		return
	}
	s.dropSession(id, byPeer, now)
	switch {
	case s.current != nil: // the other session goes on
	case x.hasAnswered:
		s.retryAt = now // redial at once: a refused connection would show that the process is gone
	default:
		s.scheduleRetry(maxDialBackoff, now)
	}
}

func (s *SessionManager) sessionByID(id int) *sessionState {
	switch {
	case s.current != nil && s.current.id == id:
		return s.current
	case s.replacement != nil && s.replacement.id == id:
		return s.replacement
	}
	return nil
}

// dropSession closes a session and forgets it.
func (s *SessionManager) dropSession(id int, byPeer bool, now time.Time) {
	s.Transport.Close(id, false)
	s.Evidence.RecordClose(id, byPeer, now)
	if s.current != nil && s.current.id == id {
		s.current = s.replacement
	}
	s.replacement = nil
}

// CloseAll closes all sessions.
func (s *SessionManager) CloseAll() {
	s.forEachSession(func(x *sessionState) { s.Transport.Close(x.id, x.isAccepted) })
	s.current, s.replacement = nil, nil
}

// scheduleRetry sets the time of the next dial, using exponential backoff with full jitter.
func (s *SessionManager) scheduleRetry(maxBackoff time.Duration, now time.Time) {
	bound := min(minDialBackoff<<min(s.consecutiveFailures, 10), maxBackoff)
	s.consecutiveFailures++
	s.retryAt = now.Add(time.Duration(s.RandFloat()*float64(bound)) + 1)
}

func (s *SessionManager) scheduleRotation(now time.Time) {
	s.rotateAt = now.Add(time.Duration(float64(s.SessionLifetime) * (1 + lifetimeJitter*(2*s.RandFloat()-1))))
}
