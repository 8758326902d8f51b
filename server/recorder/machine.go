package recorder

// machine decides what to write about one client. It does no I/O: the Recorder tells it what
// has happened, asks what to do next, does it, and reports the result.
//
// These rules always hold:
//
//   - Every write compares the record's revision. After a failed compare, the client must prove
//     that it is online before the next write. A packet proves that against every record whose
//     revision was known when the packet was read.
//   - A client is recorded as online only after such a packet since the last gap.
//   - A client is recorded as offline only if its record is from this process.
type machine struct {
	// known is the highest revision at which the client's record was known.
	known int64
	// base is the revision that the next write compares with; 0: there is no record.
	base int64
	// proof is the highest revision that was known when a packet of the client was read. It
	// must reach need before the client is recorded as online.
	proof, need int64
	// rival is what the watch showed last while a write was in flight.
	rival *finding

	// content changes when something else should be written, arrivals when the client connects.
	// They may overflow, because they are only compared for equality.
	content, arrivals uint32

	online bool // the client has a session here
	// own: the record says that the client is online here.
	own bool
	// settled: the record says what it should.
	settled bool
	// fresh: the client has connected since own became true.
	fresh    bool
	inFlight bool
	// doubt: the watch may have missed changes of the record. stale: this happened while a write or a read
	// was in flight, so its answer may be from before such a change.
	doubt, stale bool
	lost         Loss
}

// Loss is why this server must end a session.
type Loss uint8

const (
	// Kept: the session goes on.
	Kept Loss = iota
	// Taken: another server has recorded the client since.
	Taken
	// Foreign: the client is online elsewhere with another credential.
	Foreign
	// Unproven: after a gap it is unknown whether the client is still there, and its next
	// heartbeat is far away. It must reconnect.
	Unproven
)

// finding is what a failed compare, a read or the watch has shown about a record.
type finding struct {
	// revision is when the record was written; 0: there is none.
	revision int64
	// asOf is a revision at which the record was in this state. It isn't lower than revision.
	asOf    int64
	absent  bool
	ours    bool // this process has written it
	offline bool // the client is offline
	same    bool // it is ours, and says what would be written now
	foreign bool // the client is online with another credential
}

// ticket describes a write when it begins, and is compared when it ends.
type ticket struct {
	online            bool
	content, arrivals uint32
}

type action int

const (
	idle   action = iota // do nothing
	wait                 // wait for a packet
	write                // write the client's state
	read                 // read the record, which may have changed
	give                 // give up the session, because of lost
	forget               // forget the client
)

func (m *machine) next() action {
	switch {
	case m.inFlight:
		return idle
	case m.lost != Kept:
		return give
	case m.doubt:
		return read
	case m.online && m.settled:
		return idle
	case m.online && m.proof >= max(m.need, 1):
		return write
	case m.online:
		return wait
	case m.own:
		return write
	}
	return forget
}

// connect is called when a client has connected. changed: something else should be written now.
func (m *machine) connect(proof int64, changed bool) {
	if !m.online || changed {
		m.change()
	}
	m.online, m.fresh = true, true
	m.arrivals++
	m.packet(proof)
}

// change is called when something else should be written.
func (m *machine) change() {
	m.content++
	m.settled = false
	if m.rival != nil {
		m.rival.same = false
	}
}

func (m *machine) packet(proof int64) { m.proof = max(m.proof, proof) }

// leave is called when the session has ended.
func (m *machine) leave() {
	if m.online {
		m.online = false
		m.change()
	}
}

// doubtful reports whether the client waits to be recorded, because no packet proves that it is
// still there.
func (m *machine) doubtful() bool { return m.fresh && !m.own && m.next() == wait }

// gap is called after a gap. What isn't written yet needs a new packet.
func (m *machine) gap() { m.proof = 0 }

// suspect is called when the watch may have missed changes of the record.
func (m *machine) suspect() { m.doubt, m.stale = true, m.inFlight }

// rewind is called after the store was restored from a backup. All known revisions are
// meaningless then.
func (m *machine) rewind() {
	m.known, m.base, m.own, m.settled = 0, 0, false, false
	m.proof, m.need, m.rival = 0, 0, nil
	m.doubt = true
}

// begin is called when a write or a read begins.
func (m *machine) begin() ticket {
	m.inFlight, m.stale = true, false
	return ticket{m.online, m.content, m.arrivals}
}

// won is called when a write has succeeded.
func (m *machine) won(t ticket, revision int64) {
	m.inFlight = false
	m.known, m.base = max(m.known, revision), revision
	m.own = t.online
	m.settled = t.online == m.online && t.content == m.content
	m.need = 0
	if t.online {
		m.fresh = t.arrivals != m.arrivals
	}
	m.afterFlight()
}

// failed is called when a write or a read had no answer. The write may have succeeded, or may
// still do. The next write or the watch shows that.
func (m *machine) failed() {
	m.inFlight = false
	m.afterFlight()
}

// found is called with the result of a read, or of a write that failed because the record has
// changed.
func (m *machine) found(f finding) {
	m.inFlight, m.doubt = false, m.stale
	if f.asOf >= m.known {
		m.learn(f)
	}
	m.afterFlight()
}

// seen is called when the watch shows a record.
func (m *machine) seen(f finding) {
	switch {
	case f.asOf <= m.known:
	case m.inFlight:
		if m.rival == nil || f.asOf > m.rival.asOf {
			rival := f // f itself would be allocated in every call
			m.rival = &rival
		}
	default:
		m.learn(f)
	}
}

func (m *machine) afterFlight() {
	if f := m.rival; f != nil {
		m.rival = nil
		m.seen(*f)
	}
}

// learn takes over what was found.
func (m *machine) learn(f finding) {
	had := m.own
	m.known, m.base, m.own, m.settled = f.asOf, f.revision, false, false
	switch {
	case f.ours && !f.offline && !f.absent:
		m.own, m.need = true, 0
		m.settled = m.online && f.same
	case !m.online:
	case f.foreign:
		m.lost = Foreign
	case had && !m.fresh && !f.absent && !f.ours:
		m.lost = Taken
	case f.absent:
		m.need = f.asOf
	default:
		m.need = f.revision
	}
}
