package recorder

// stateMachine decides what to write about one client. It does no I/O: the Recorder passes events to it, asks
// for the next action, carries that out, and passes the result back.
//
// These rules always hold:
//
//   - Every write compares the record's revision. After a failed compare, the client must prove
//     that it is online before the next write. A packet proves that against every record whose
//     revision was known when the packet was read.
//   - A client is recorded as online only after such a packet since the last gap.
//   - A client is recorded as offline only if its record is from this process.
type stateMachine struct {
	// knownRevision is the latest store revision for which the state of the client's record is known.
	knownRevision int64
	// baseRevision is the revision that the next write compares with; 0: there is no record.
	baseRevision int64
	// provenRevision is the highest revision that was known when a packet of the client was read. It must
	// reach requiredRevision before the client is recorded as online.
	provenRevision, requiredRevision int64
	// deferredWatchEvent is the newest watch event that arrived while a request was in flight.
	deferredWatchEvent *observedRecord

	// contentGeneration increases when the desired record changes, and connectCount when the client connects.
	// They may overflow, because they are only compared for equality.
	contentGeneration, connectCount uint32

	isOnline bool // the client has a session here
	// ownsRecord reports whether the stored record shows the client as online at this process.
	ownsRecord bool
	// isSynced reports whether the stored record equals the desired record.
	isSynced bool
	// hasNewConnection reports whether the client has connected since ownsRecord became true.
	hasNewConnection bool
	inFlight         bool
	// needsRead reports whether the watch may have missed changes of the record. isResponseStale reports
	// whether that happened while a request was in flight, so that its response may predate such a change.
	needsRead, isResponseStale bool
	lossReason                 LossReason
}

// LossReason is the reason why this server must end a session.
type LossReason uint8

const (
	// NotLost means that the session isn't lost, and continues.
	NotLost LossReason = iota
	// LossTakenOver means that another server has written the client's record since this server did.
	LossTakenOver
	// LossOtherPrincipal means that the client is online at another server with another credential.
	LossOtherPrincipal
	// LossUnproven means that the client has sent no packet since this process was paused or lost its lease,
	// and that its next heartbeat is far away. The client must reconnect to prove that it is still there.
	LossUnproven
)

// observedRecord is the state of a stored record, as returned by a conflicting write, a read or the watch.
type observedRecord struct {
	// modRevision is the revision at which the record was written; 0: there is no record.
	modRevision int64
	// asOfRevision is a revision at which the record was in this state. It isn't lower than modRevision.
	asOfRevision      int64
	isAbsent          bool
	isOurs            bool // this process has written the record
	isOffline         bool
	matchesDesired    bool // the record is ours, and equals the desired record
	hasOtherPrincipal bool // the client is online with another credential
}

// writeSnapshot is the client's state when a write begins. After the write, it shows whether the state has
// changed meanwhile.
type writeSnapshot struct {
	isOnline                        bool
	contentGeneration, connectCount uint32
}

type entryAction int

const (
	actionNone entryAction = iota
	actionAwaitPacket
	actionWrite
	actionRead        // read the record, because it may have changed
	actionDropSession // end the session, because lossReason is set
	actionForget      // remove the client's entry
)

func (m *stateMachine) nextAction() entryAction {
	switch {
	case m.inFlight:
		return actionNone
	case m.lossReason != NotLost:
		return actionDropSession
	case m.needsRead:
		return actionRead
	case m.isOnline && m.isSynced:
		return actionNone
	case m.isOnline && m.provenRevision >= max(m.requiredRevision, 1):
		return actionWrite
	case m.isOnline:
		return actionAwaitPacket
	case m.ownsRecord:
		return actionWrite
	}
	return actionForget
}

// onConnect is called when a client has connected. changed reports whether the desired record has changed.
func (m *stateMachine) onConnect(proof int64, changed bool) {
	if !m.isOnline || changed {
		m.markChanged()
	}
	m.isOnline, m.hasNewConnection = true, true
	m.connectCount++
	m.onPacket(proof)
}

// markChanged notes that the desired record has changed, so that the stored record is out of date.
func (m *stateMachine) markChanged() {
	m.contentGeneration++
	m.isSynced = false
	if m.deferredWatchEvent != nil {
		m.deferredWatchEvent.matchesDesired = false
	}
}

func (m *stateMachine) onPacket(proof int64) { m.provenRevision = max(m.provenRevision, proof) }

func (m *stateMachine) onSessionEnd() {
	if m.isOnline {
		m.isOnline = false
		m.markChanged()
	}
}

// isUnproven reports whether the client can't be recorded yet, because no packet proves that it is still
// connected.
func (m *stateMachine) isUnproven() bool {
	return m.hasNewConnection && !m.ownsRecord && m.nextAction() == actionAwaitPacket
}

// onGap is called after this process was paused or lost its lease. Earlier packets may be stale then, so
// unwritten changes need a new packet from the client.
func (m *stateMachine) onGap() { m.provenRevision = 0 }

// requireRead makes the record be read again, because the watch may have missed changes of it.
func (m *stateMachine) requireRead() { m.needsRead, m.isResponseStale = true, m.inFlight }

// onStoreRestored is called after the store was restored from a backup. All known revisions are
// meaningless then.
func (m *stateMachine) onStoreRestored() {
	m.knownRevision, m.baseRevision, m.ownsRecord, m.isSynced = 0, 0, false, false
	m.provenRevision, m.requiredRevision, m.deferredWatchEvent = 0, 0, nil
	m.needsRead = true
}

// beginRequest marks a write or a read as in flight, and returns a snapshot of the client's state.
func (m *stateMachine) beginRequest() writeSnapshot {
	m.inFlight, m.isResponseStale = true, false
	return writeSnapshot{m.isOnline, m.contentGeneration, m.connectCount}
}

// onWriteSucceeded stores the revision of a successful write. The record is in sync unless the client's state
// has changed since the snapshot t.
func (m *stateMachine) onWriteSucceeded(t writeSnapshot, revision int64) {
	m.inFlight = false
	m.knownRevision, m.baseRevision = max(m.knownRevision, revision), revision
	m.ownsRecord = t.isOnline
	m.isSynced = t.isOnline == m.isOnline && t.contentGeneration == m.contentGeneration
	m.requiredRevision = 0
	if t.isOnline {
		m.hasNewConnection = t.connectCount != m.connectCount
	}
	m.applyDeferredEvent()
}

// onRequestFailed is called when a write or a read got no response. The write may have succeeded, or may
// still succeed. The next write or the watch reveals the outcome.
func (m *stateMachine) onRequestFailed() {
	m.inFlight = false
	m.applyDeferredEvent()
}

// onRecordRead is called with the result of a read, or of a write that failed because the record has
// changed.
func (m *stateMachine) onRecordRead(f observedRecord) {
	m.inFlight, m.needsRead = false, m.isResponseStale
	if f.asOfRevision >= m.knownRevision {
		m.applyObserved(f)
	}
	m.applyDeferredEvent()
}

// onWatchEvent is called when the watch delivers a change of the record.
func (m *stateMachine) onWatchEvent(f observedRecord) {
	switch {
	case f.asOfRevision <= m.knownRevision:
	case m.inFlight:
		if m.deferredWatchEvent == nil || f.asOfRevision > m.deferredWatchEvent.asOfRevision {
			deferred := f // taking the address of f would allocate in every call
			m.deferredWatchEvent = &deferred
		}
	default:
		m.applyObserved(f)
	}
}

func (m *stateMachine) applyDeferredEvent() {
	if f := m.deferredWatchEvent; f != nil {
		m.deferredWatchEvent = nil
		m.onWatchEvent(*f)
	}
}

// applyObserved updates the state from the stored record, and detects whether the session is lost.
func (m *stateMachine) applyObserved(f observedRecord) {
	ownedRecord := m.ownsRecord
	m.knownRevision, m.baseRevision, m.ownsRecord, m.isSynced = f.asOfRevision, f.modRevision, false, false
	switch {
	case f.isOurs && !f.isOffline && !f.isAbsent:
		m.ownsRecord, m.requiredRevision = true, 0
		m.isSynced = m.isOnline && f.matchesDesired
	case !m.isOnline:
	case f.hasOtherPrincipal:
		m.lossReason = LossOtherPrincipal
	case ownedRecord && !m.hasNewConnection && !f.isAbsent && !f.isOurs:
		m.lossReason = LossTakenOver
	case f.isAbsent:
		m.requiredRevision = f.asOfRevision
	default:
		m.requiredRevision = f.modRevision
	}
}
