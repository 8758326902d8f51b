package recorder

// clientStateMachine decides what to write to the store for one client. It does no I/O. The Recorder passes
// events to it, asks for the next action, carries out that action, and passes back the result.
//
// It maintains three invariants. First, every write is conditional on the record's revision. After a
// conflict, the next write must wait for a packet from the client that was read when the record's new
// revision was already known. Second, a client is recorded as online only if such a packet has arrived since
// this process last stalled or lost its lease. Third, a client is recorded as offline only if this process
// wrote its current record.
type clientStateMachine struct {
	// lastObservedRevision is the latest store revision for which the state of the client's record is known.
	lastObservedRevision int64
	// expectedModRevision is the revision that the record must still have for the next write to succeed. It
	// is 0 if there is no record.
	expectedModRevision int64
	// lastPacketRevision is the highest store revision that was known when a packet from the client was read.
	// The client is recorded as online only once this value has reached requiredPacketRevision, which shows
	// that the packet is newer than the stored record.
	lastPacketRevision, requiredPacketRevision int64
	// deferredWatchEvent is the newest watch event that arrived while a request was in flight.
	deferredWatchEvent *observedRecord

	// desiredGeneration is incremented whenever the desired record changes. connectCount is incremented
	// whenever the client connects. Overflow is harmless, because both are only compared for equality.
	desiredGeneration, connectCount uint32

	isOnline bool // the client has a session on this server
	// ownsRecord reports whether the stored record shows the client as online at this process.
	ownsRecord bool
	// isRecordSynced reports whether the stored record equals the desired record.
	isRecordSynced bool
	// connectedSinceWrite reports whether the client has connected since this process last wrote its record
	// as online.
	connectedSinceWrite bool
	isRequestInFlight   bool
	// needsRecordRead is true if the record must be read again, because the watch may have missed changes.
	// isResponseStale is true if that need arose while a request was in flight, in which case the response
	// may be outdated too.
	needsRecordRead, isResponseStale bool
	lossReason                       LossReason
}

// LossReason is the reason why this server must end a session.
type LossReason uint8

const (
	// NotLost means that the session isn't lost, and continues.
	NotLost LossReason = iota
	// LossTakenOver means that another server has overwritten this server's record of the client.
	LossTakenOver
	// LossOtherPrincipal means that the client is online at another server with another credential.
	LossOtherPrincipal
	// LossUnproven means that the server can't tell whether the client is still connected, for example
	// because the client has sent nothing since this process stalled. The client's heartbeat interval is
	// too long to wait for, so the client must reconnect.
	LossUnproven
)

// observedRecord describes a client's record as it was found in the store. It comes from a read, a watch
// event, or a write that failed with a conflict.
type observedRecord struct {
	// modRevision is the revision at which the record was written; 0: there is no record.
	modRevision int64
	// observedAtRevision is the store revision at which the record was seen in this state. It is at least
	// modRevision.
	observedAtRevision     int64
	isAbsent               bool
	isWrittenByThisProcess bool
	isOffline              bool
	matchesDesired         bool // the record was written by this process, and equals the desired record
	hasOtherPrincipal      bool // the client is online with another credential
}

// writeSnapshot captures a client's state at the start of a write. It is compared with the state after the
// write to detect changes in between.
type writeSnapshot struct {
	isOnline                        bool
	desiredGeneration, connectCount uint32
}

type entryAction int

const (
	actionNone entryAction = iota
	actionAwaitClientPacket
	actionWriteRecord
	actionReadRecord  // read the record, because it may have changed
	actionDropSession // end the session, because lossReason is set
	actionRemoveEntry // remove the client's entry
)

func (m *clientStateMachine) nextAction() entryAction {
	switch {
	case m.isRequestInFlight:
		return actionNone
	case m.lossReason != NotLost:
		return actionDropSession
	case m.needsRecordRead:
		return actionReadRecord
	case m.isOnline && m.isRecordSynced:
		return actionNone
	case m.isOnline && m.lastPacketRevision >= max(m.requiredPacketRevision, 1):
		return actionWriteRecord
	case m.isOnline:
		return actionAwaitClientPacket
	case m.ownsRecord:
		return actionWriteRecord
	}
	return actionRemoveEntry
}

// onConnect is called when a client has connected. changed reports whether the desired record has changed.
func (m *clientStateMachine) onConnect(proof int64, changed bool) {
	if !m.isOnline || changed {
		m.markRecordOutdated()
	}
	m.isOnline, m.connectedSinceWrite = true, true
	m.connectCount++
	m.onPacket(proof)
}

// markRecordOutdated notes that the desired record has changed, so that the stored record is out of date.
func (m *clientStateMachine) markRecordOutdated() {
	m.desiredGeneration++
	m.isRecordSynced = false
	if m.deferredWatchEvent != nil {
		m.deferredWatchEvent.matchesDesired = false
	}
}

func (m *clientStateMachine) onPacket(proof int64) {
	m.lastPacketRevision = max(m.lastPacketRevision, proof)
}

func (m *clientStateMachine) onSessionEnd() {
	if m.isOnline {
		m.isOnline = false
		m.markRecordOutdated()
	}
}

// isAwaitingProofOfLife reports whether the client can't be recorded yet, because no packet proves that it is still
// connected.
func (m *clientStateMachine) isAwaitingProofOfLife() bool {
	return m.connectedSinceWrite && !m.ownsRecord && m.nextAction() == actionAwaitClientPacket
}

// onStallOrLeaseLoss is called after this process stalled or lost its lease. Earlier packets may be stale then, so
// unwritten changes need a new packet from the client.
func (m *clientStateMachine) onStallOrLeaseLoss() { m.lastPacketRevision = 0 }

// requestRecordRead schedules a new read of the client's record, because the watch may have missed changes.
func (m *clientStateMachine) requestRecordRead() {
	m.needsRecordRead, m.isResponseStale = true, m.isRequestInFlight
}

// onStoreRestored is called after the store was restored from a backup. All known revisions are
// meaningless then.
func (m *clientStateMachine) onStoreRestored() {
	m.lastObservedRevision, m.expectedModRevision, m.ownsRecord, m.isRecordSynced = 0, 0, false, false
	m.lastPacketRevision, m.requiredPacketRevision, m.deferredWatchEvent = 0, 0, nil
	m.needsRecordRead = true
}

// beginRequest marks a write or a read as in flight, and returns a snapshot of the client's state.
func (m *clientStateMachine) beginRequest() writeSnapshot {
	m.isRequestInFlight, m.isResponseStale = true, false
	return writeSnapshot{m.isOnline, m.desiredGeneration, m.connectCount}
}

// onWriteSucceeded stores the revision of a successful write. The record is in sync unless the client's state
// has changed since the snapshot t.
func (m *clientStateMachine) onWriteSucceeded(t writeSnapshot, revision int64) {
	m.isRequestInFlight = false
	m.lastObservedRevision, m.expectedModRevision = max(m.lastObservedRevision, revision), revision
	m.ownsRecord = t.isOnline
	m.isRecordSynced = t.isOnline == m.isOnline && t.desiredGeneration == m.desiredGeneration
	m.requiredPacketRevision = 0
	if t.isOnline {
		m.connectedSinceWrite = t.connectCount != m.connectCount
	}
	m.applyDeferredEvent()
}

// onRequestFailed is called when a write or a read got no response. The write may have succeeded, or may
// still succeed. The next write or the watch reveals the outcome.
func (m *clientStateMachine) onRequestFailed() {
	m.isRequestInFlight = false
	m.applyDeferredEvent()
}

// onRecordRead is called with the result of a read, or of a write that failed because the record has
// changed.
func (m *clientStateMachine) onRecordRead(f observedRecord) {
	m.isRequestInFlight, m.needsRecordRead = false, m.isResponseStale
	if f.observedAtRevision >= m.lastObservedRevision {
		m.applyObservedRecord(f)
	}
	m.applyDeferredEvent()
}

// onWatchEvent is called when the watch delivers a change of the record.
func (m *clientStateMachine) onWatchEvent(f observedRecord) {
	switch {
	case f.observedAtRevision <= m.lastObservedRevision:
	case m.isRequestInFlight:
		if m.deferredWatchEvent == nil || f.observedAtRevision > m.deferredWatchEvent.observedAtRevision {
			deferred := f // copy f here, because taking its address would make every call allocate
			m.deferredWatchEvent = &deferred
		}
	default:
		m.applyObservedRecord(f)
	}
}

func (m *clientStateMachine) applyDeferredEvent() {
	if f := m.deferredWatchEvent; f != nil {
		m.deferredWatchEvent = nil
		m.onWatchEvent(*f)
	}
}

// applyObservedRecord updates the state from the stored record, and detects whether the session is lost.
func (m *clientStateMachine) applyObservedRecord(f observedRecord) {
	ownedRecord := m.ownsRecord
	m.lastObservedRevision, m.expectedModRevision, m.ownsRecord, m.isRecordSynced = f.observedAtRevision, f.modRevision, false, false
	switch {
	case f.isWrittenByThisProcess && !f.isOffline && !f.isAbsent:
		m.ownsRecord, m.requiredPacketRevision = true, 0
		m.isRecordSynced = m.isOnline && f.matchesDesired
	case !m.isOnline:
	case f.hasOtherPrincipal:
		m.lossReason = LossOtherPrincipal
	case ownedRecord && !m.connectedSinceWrite && !f.isAbsent && !f.isWrittenByThisProcess:
		m.lossReason = LossTakenOver
	case f.isAbsent:
		m.requiredPacketRevision = f.observedAtRevision
	default:
		m.requiredPacketRevision = f.modRevision
	}
}
