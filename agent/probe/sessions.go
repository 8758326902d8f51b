package probe

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// TCPAckTimeout is how long the kernel of the server's machine may leave a request unacknowledged. After
	// that, the probe opens a second connection to distinguish a bad connection from a bad network.
	TCPAckTimeout = 400 * time.Millisecond
	// sessionLifetimeJitter is how much the length of sessions varies, as a share of SessionLifetime.
	sessionLifetimeJitter = 0.2
	// minTimeBetweenRequests is the shortest time between an unanswered request and the next one. It avoids
	// false signs of packet loss. The server's kernel delays its TCP acknowledgement, usually by 40 ms. If a
	// second small packet is sent meanwhile, the local kernel retransmits it after two round trips (a tail
	// loss probe: RFC 8985, section 7.2). That retransmission would look like packet loss, and hide a hang
	// that begins at the same moment.
	minTimeBetweenRequests = RequestInterval / 2
	// minDialBackoff and maxDialBackoff limit the random wait between attempts to connect. After the loss of
	// a session that worked, the first attempt follows at once.
	minDialBackoff = 50 * time.Millisecond
	maxDialBackoff = time.Second
	// maxBackoffAfterRefusal replaces maxDialBackoff after the server refused a session.
	maxBackoffAfterRefusal = 2 * time.Second
)

// SessionTransport does the network I/O for a SessionManager.
type SessionTransport interface {
	// Dial starts an attempt to connect. Its result must be passed to SessionManager.HandleDial.
	Dial(id int, now time.Time)
	// SendRequest sends a probe request. packetID is only used with KindHeartbeat.
	SendRequest(id int, kind RequestKind, packetID uint16, now time.Time)
	// SampleTCPStats records the kernel's counters for a connection in the Evidence.
	SampleTCPStats(id int, now time.Time)
	// Close closes a connection. If sendDisconnect is true, it first sends an MQTT DISCONNECT. The
	// SessionManager only asks for a DISCONNECT on sessions that the server has accepted, because the write
	// would block during a hanging TLS handshake.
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

	// currentSession is the session in use. replacementSession takes its place as soon as the server has
	// answered on it. Either may be nil. While both exist, requests are sent on both.
	currentSession, replacementSession *sessionState
	isDialing                          bool
	dialCount                          int
	consecutiveConnectFailures         int // reset when the server answers on a new session

	nextRequestAt, nextDialAt, replaceSessionAt time.Time
	isResting                                   bool // Rest has postponed the next request
}

type sessionState struct {
	id                int
	isAccepted        bool
	hasServerAnswered bool // the server has answered a request after CONNECT
	lastPacketID      uint16
	requestCount      int
	lastRequestAt     time.Time
}

// Start schedules the first dial for now, and the first request for tickAt.
func (s *SessionManager) Start(now, tickAt time.Time) {
	s.nextRequestAt, s.nextDialAt = tickAt, now
	s.scheduleSessionReplacement(now)
}

// NextWakeup returns when to call Tick next.
func (s *SessionManager) NextWakeup() time.Time {
	if s.needsSession() && s.nextDialAt.Before(s.nextRequestAt) {
		return s.nextDialAt
	}
	return s.nextRequestAt
}

// needsSession reports whether there is neither a session nor a dial in progress.
func (s *SessionManager) needsSession() bool {
	return s.currentSession == nil && s.replacementSession == nil && !s.isDialing
}

// Tick sends the requests and starts the dials that are due, and reports whether a request was due. recheckAt
// is when the caller will next evaluate the Evidence. If that time has come, Tick refreshes the TCP
// statistics even if no request is due.
func (s *SessionManager) Tick(now, recheckAt time.Time) bool {
	isRequestDue := !now.Before(s.nextRequestAt)
	if isRequestDue || !recheckAt.IsZero() && !now.Before(recheckAt) {
		s.forEachSession(func(x *sessionState) { s.Transport.SampleTCPStats(x.id, now) })
	}
	if isRequestDue {
		if s.isResting {
			s.Evidence.RecordBreak(now)
			s.Evidence.restEndedAt = now
		}
		s.nextRequestAt = now.Add(RequestInterval - now.Sub(s.nextRequestAt)%RequestInterval)
		s.forEachSession(func(x *sessionState) {
			if x.isAccepted && (now.Sub(x.lastRequestAt) >= minTimeBetweenRequests || s.Evidence.OldestRequestAge(x.id, now) == 0) {
				s.sendNextRequest(x, now)
			}
		})
		s.isResting = false
		s.maybeDialReplacement(now)
	}
	if s.needsSession() && !now.Before(s.nextDialAt) {
		s.dial(now)
	}
	return isRequestDue
}

// Rest slows the probe down for a server without clients. It postpones the next request to the next multiple of
// UnusedServerInterval, and postpones the replacement of the session too. It does nothing if the last answer was late,
// a request is unanswered, or a replacement session is open.
func (s *SessionManager) Rest(now time.Time) {
	if x := s.currentSession; x != nil && s.replacementSession == nil && s.Evidence.consecutiveLateAnswers == 0 && s.Evidence.OldestRequestAge(x.id, now) == 0 {
		s.nextRequestAt, s.isResting = timing.NextTick(now, UnusedServerInterval), true
		s.replaceSessionAt = s.replaceSessionAt.Add(UnusedServerInterval - RequestInterval)
	}
}

func (s *SessionManager) forEachSession(do func(*sessionState)) {
	if s.currentSession != nil {
		do(s.currentSession)
	}
	if s.replacementSession != nil {
		do(s.replacementSession)
	}
}

// maybeDialReplacement opens a second session if the current one has expired, or its packets aren't
// acknowledged.
func (s *SessionManager) maybeDialReplacement(now time.Time) {
	if s.currentSession == nil || s.replacementSession != nil || s.isDialing || now.Before(s.nextDialAt) {
		return
	}
	// Don't replace an expired session while it has an unanswered request, because that request is evidence
	// of a hang.
	isExpired := !now.Before(s.replaceSessionAt) && s.Evidence.OldestRequestAge(s.currentSession.id, now) <= RequestInterval
	if isExpired || s.Evidence.IsTCPAckOverdue(s.currentSession.id, TCPAckTimeout, now) {
		s.dial(now)
	}
}

func (s *SessionManager) dial(now time.Time) {
	s.isDialing = true
	s.dialCount++
	s.Transport.Dial(s.dialCount, now)
}

// sendNextRequest alternates between a PINGREQ and a heartbeat. After Rest, it always sends a heartbeat, because only
// the answer to a heartbeat tells whether the server still has no clients.
func (s *SessionManager) sendNextRequest(x *sessionState, now time.Time) {
	x.lastRequestAt = now
	x.requestCount++
	if x.requestCount%2 == 1 && !s.isResting {
		s.sendRequest(x, KindPing, 0, now)
		return
	}
	x.lastPacketID++
	if x.lastPacketID == 0 {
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
		s.scheduleRedial(maxDialBackoff, now)
		return
	}
	s.Evidence.RecordDial(id, startedAt, endedAt, r, stats)
	x := &sessionState{id: id}
	if s.currentSession == nil {
		s.currentSession = x
	} else {
		s.replacementSession = x
	}
	s.sendRequest(x, KindConnect, 0, now)
}

// HandleAnswer processes an answer, and returns its latency. If no pending request matches, it closes the
// session and returns false.
func (s *SessionManager) HandleAnswer(id int, kind RequestKind, packetID uint16, receivedAt, now time.Time) (time.Duration, bool) {
	took, ok := s.Evidence.RecordAnswer(id, kind, packetID, s.Limits.MaxAnswerTime, receivedAt)
	x := s.sessionByID(id)
	switch {
	case !ok:
		s.dropSession(id, false, now)
		s.scheduleRedial(maxDialBackoff, now)
	case kind == KindConnect:
		x.isAccepted = true
		s.sendNextRequest(x, now)
	default:
		s.markSessionWorking(x, now)
	}
	return took, ok
}

// HandleConnectRefused processes a CONNACK that refuses the session. retryAfter is how long the server asks the
// probe to wait. The refusal shows that the server works.
func (s *SessionManager) HandleConnectRefused(id int, retryAfter time.Duration, at, now time.Time) {
	s.Evidence.RecordAnswer(id, KindConnect, 0, s.Limits.MaxAnswerTime, at)
	s.dropSession(id, false, now)
	s.consecutiveConnectFailures = max(s.consecutiveConnectFailures, 3)
	s.scheduleRedial(maxBackoffAfterRefusal, now)
	if at := now.Add(min(retryAfter, time.Minute)); at.After(s.nextDialAt) {
		s.nextDialAt = at
	}
}

// markSessionWorking records that the server has answered a request on a session. Once the replacement
// session works, it becomes the current one. The switch is postponed while the current session has an
// unanswered request, because that request is evidence of a hang.
func (s *SessionManager) markSessionWorking(x *sessionState, now time.Time) {
	if !x.hasServerAnswered {
		x.hasServerAnswered, s.consecutiveConnectFailures = true, 0
	}
	old := s.currentSession
	if s.replacementSession == nil || !s.replacementSession.hasServerAnswered || old == nil {
		return
	}
	if s.Evidence.OldestRequestAge(old.id, now) > RequestInterval && !s.Evidence.IsTCPAckOverdue(old.id, TCPAckTimeout, now) {
		return
	}
	s.Transport.Close(old.id, old.isAccepted)
	s.Evidence.RecordClose(old.id, false, now)
	s.currentSession, s.replacementSession = s.replacementSession, nil
	s.scheduleSessionReplacement(now)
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
	case s.currentSession != nil: // Another session is still open, so there is no need to dial.
	case x.hasServerAnswered:
		s.nextDialAt = now // Redial immediately, because a refused connection would show that the server process is gone.
	default:
		s.scheduleRedial(maxDialBackoff, now)
	}
}

func (s *SessionManager) sessionByID(id int) *sessionState {
	switch {
	case s.currentSession != nil && s.currentSession.id == id:
		return s.currentSession
	case s.replacementSession != nil && s.replacementSession.id == id:
		return s.replacementSession
	}
	return nil
}

// dropSession closes a session and forgets it.
func (s *SessionManager) dropSession(id int, byPeer bool, now time.Time) {
	s.Transport.Close(id, false)
	s.Evidence.RecordClose(id, byPeer, now)
	if s.currentSession != nil && s.currentSession.id == id {
		s.currentSession = s.replacementSession
	}
	s.replacementSession = nil
}

// CloseAll closes all sessions.
func (s *SessionManager) CloseAll() {
	s.forEachSession(func(x *sessionState) { s.Transport.Close(x.id, x.isAccepted) })
	s.currentSession, s.replacementSession = nil, nil
}

// scheduleRedial sets the time of the next dial, using exponential backoff with full jitter.
func (s *SessionManager) scheduleRedial(maxBackoff time.Duration, now time.Time) {
	bound := min(minDialBackoff<<min(s.consecutiveConnectFailures, 10), maxBackoff)
	s.consecutiveConnectFailures++
	s.nextDialAt = now.Add(time.Duration(s.RandFloat()*float64(bound)) + 1)
}

func (s *SessionManager) scheduleSessionReplacement(now time.Time) {
	s.replaceSessionAt = now.Add(time.Duration(float64(s.SessionLifetime) * (1 + sessionLifetimeJitter*(2*s.RandFloat()-1))))
}
