package recorder

import (
	"hash/maphash"
	"iter"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/session"
)

// clientEntry is the Recorder's full state for one client. It is used while the client's record in etcd needs
// work. Clients whose records are up to date have a smaller compactClientEntry instead.
type clientEntry struct {
	clientStateMachine
	presence        *presenceRef
	clientID        string
	connectSequence uint64

	// The fields below are the desired content of the client's record.

	principal         string
	stateSinceMillis  int64
	attributesAndWill *attributesAndWill // nil if the client has neither attributes nor a will
	intervalMillis    uint32

	tablePosition     uint32 // the index in entryTable.fullEntries plus 1, or 0 after the entry was removed
	lastSeenMillis    int64
	leaseBucket       store.BucketID
	takeover          *takeoverInfo // nil unless the client came from another server
	hasSessionExpired bool          // the session has ended because the client was silent
	isAgent           bool
	isQueued          bool
	offlineReason     uint8 // an index into offlineReasons
	willDelaySeconds  uint32
}

// offlineReasons lets a clientEntry hold its reason in one byte.
var offlineReasons = []wire.OfflineReason{wire.OfflineLeaseEnded, wire.OfflineDisconnected, wire.OfflineConnectionLost, wire.OfflineRevoked}

// attributesAndWill holds the optional parts of a session record. It is allocated separately, because few
// clients have them.
type attributesAndWill struct {
	attributes map[string]string
	will       []byte
}

// presenceRef names a Presence. All clients of the Presence share one presenceRef.
type presenceRef struct {
	namespace, name string
	cachedOwner     *sessionOwner // caches the last result of ownerFor
}

// sessionOwner is a pair of a Presence and a principal. Clients share one sessionOwner to save memory. Only
// the most recent one is reused, so equal values may exist more than once.
type sessionOwner struct {
	presence  *presenceRef
	principal string
}

func (p *presenceRef) matches(key record.SessionKey) bool {
	return p.name == key.Presence && p.namespace == key.Namespace
}

// ownerFor returns a sessionOwner for a principal. It reuses the last sessionOwner if the principal is the
// same.
func (p *presenceRef) ownerFor(principal string) *sessionOwner {
	if p.cachedOwner == nil || p.cachedOwner.principal != principal {
		p.cachedOwner = &sessionOwner{p, principal}
	}
	return p.cachedOwner
}

// takeoverInfo describes a client that has moved here from another server. It holds the ID of the previous
// server's process, and the client's reason for leaving that server. Either field may be empty.
type takeoverInfo struct{ previousIncarnation, leaveReason string }

func (e *clientEntry) key() record.SessionKey {
	return record.SessionKey{Namespace: e.presence.namespace, Presence: e.presence.name, Client: e.clientID}
}

func (e *clientEntry) takeoverOrZero() takeoverInfo {
	if e.takeover == nil {
		return takeoverInfo{}
	}
	return *e.takeover
}

func (e *clientEntry) setTakeover(t takeoverInfo) {
	switch {
	case t == takeoverInfo{}:
		e.takeover = nil
	case e.takeover == nil:
		e.takeover = &t
	default:
		*e.takeover = t
	}
}

// desiredRecord returns the record that the store should have for an entry.
func (r *Recorder) desiredRecord(e *clientEntry) record.Session {
	s := record.Session{
		Server: r.cfg.Server, Incarnation: r.cfg.Incarnation, Principal: e.principal,
		Since: e.stateSinceMillis, HeartbeatIntervalMillis: int64(e.intervalMillis), WillDelaySeconds: e.willDelaySeconds,
	}
	if e.attributesAndWill != nil {
		s.Attributes, s.Will = e.attributesAndWill.attributes, e.attributesAndWill.will
	}
	return s
}

// setRecord copies the content of a record into the entry. It is the reverse of desiredRecord.
func (e *clientEntry) setRecord(s record.Session) {
	e.principal, e.stateSinceMillis, e.willDelaySeconds, e.attributesAndWill = s.Principal, s.Since, s.WillDelaySeconds, nil
	if len(s.Attributes) > 0 || s.Will != nil {
		e.attributesAndWill = &attributesAndWill{s.Attributes, s.Will}
	}
	e.intervalMillis = uint32(max(0, min(s.HeartbeatIntervalMillis, int64(30*24*time.Hour/time.Millisecond))))
}

// entryTable holds the entries of all clients, both full and compact, and looks them up by session key. It is
// guarded by Recorder.mu.
type entryTable struct {
	seed           maphash.Seed
	index          session.Index
	fullEntries    []*clientEntry // indexed by clientEntry.tablePosition minus 1; free slots are nil
	freePositions  []uint32
	compactEntries compactEntryTable
	presences      map[record.SessionKey]*presenceRef // keyed by namespace and Presence, with an empty client ID
}

// maxRetainedEmptySlots is the largest size at which entryTable.fullEntries stays allocated after its last
// entry was removed.
const maxRetainedEmptySlots = 1024

func newEntryTable() *entryTable {
	return &entryTable{seed: maphash.MakeSeed(), presences: map[record.SessionKey]*presenceRef{}}
}

func (es *entryTable) hash(client string) uint64 { return maphash.String(es.seed, client) }

func (es *entryTable) hashAt(position uint32) uint64 {
	return es.hash(es.fullEntries[position-1].clientID)
}

// get returns a client's full entry, or nil if the client is unknown. A compact entry is expanded first, so
// the caller must call Recorder.reconcileEntry afterwards to compact it again.
func (es *entryTable) get(key record.SessionKey) *clientEntry {
	hash := es.hash(key.Client)
	if p := es.index.Find(hash, func(p uint32) bool { return es.fullEntries[p-1].key() == key }); p != 0 {
		return es.fullEntries[p-1]
	}
	if p := es.compactEntries.find(key, hash); p != 0 {
		return es.expandEntry(es.compactEntries.removeAt(p, es.hash))
	}
	return nil
}

// hasCompactEntryAtRevision reports whether a client has a compact entry whose record was written at or after
// the given revision.
func (es *entryTable) hasCompactEntryAtRevision(key record.SessionKey, revision int64) bool {
	p := es.compactEntries.find(key, es.hash(key.Client))
	return p != 0 && es.compactEntries.at(p).recordRevision >= revision
}

// add makes an entry for a client that has none.
func (es *entryTable) add(key record.SessionKey) *clientEntry {
	presenceKey := record.SessionKey{Namespace: key.Namespace, Presence: key.Presence}
	if es.presences[presenceKey] == nil {
		es.presences[presenceKey] = &presenceRef{namespace: key.Namespace, name: key.Presence}
	}
	return es.put(&clientEntry{presence: es.presences[presenceKey], clientID: key.Client})
}

func (es *entryTable) put(e *clientEntry) *clientEntry {
	if n := len(es.freePositions); n > 0 {
		e.tablePosition = es.freePositions[n-1]
		es.freePositions = es.freePositions[:n-1]
		es.fullEntries[e.tablePosition-1] = e
	} else {
		es.fullEntries = append(es.fullEntries, e)
		e.tablePosition = uint32(len(es.fullEntries))
	}
	es.index.Put(e.tablePosition, es.hash(e.clientID), es.hashAt)
	return e
}

// contains reports whether an entry is still in the table.
func (es *entryTable) contains(e *clientEntry) bool { return e.tablePosition != 0 }

func (es *entryTable) remove(e *clientEntry) {
	if !es.contains(e) {
		return
	}
	es.index.Remove(e.tablePosition, es.hash(e.clientID), es.hashAt)
	es.fullEntries[e.tablePosition-1] = nil
	es.freePositions = append(es.freePositions, e.tablePosition)
	e.tablePosition = 0
	if es.index.Len() == 0 && len(es.fullEntries) > maxRetainedEmptySlots { // free the memory after a burst of clients
		es.index, es.fullEntries, es.freePositions = session.Index{}, nil, nil
	}
}

// compactEntry converts a full entry to a compact one. The client must be online, and its record must be up
// to date. The client's reason for leaving its previous server is dropped, because it has already been
// counted. Entries with attributes or a will are left as they are.
func (es *entryTable) compactEntry(e *clientEntry) {
	if e.attributesAndWill != nil {
		return
	}
	es.remove(e)
	es.compactEntries.put(compactClientEntry{
		clientID: e.clientID, owner: e.presence.ownerFor(e.principal), connectSequence: e.connectSequence, onlineSinceMillis: e.stateSinceMillis,
		recordRevision: e.expectedModRevision, lastPacketRevision: e.lastPacketRevision, leaseBucket: e.leaseBucket, intervalMillis: e.intervalMillis, connectedSinceWrite: e.connectedSinceWrite, isAgent: e.isAgent,
	}, es.hash)
}

// expandEntry converts a compact entry back to a full entry. The fields that a compact entry omits have known
// values, because only online clients with an up-to-date record are compacted.
func (es *entryTable) expandEntry(c compactClientEntry) *clientEntry {
	return es.put(&clientEntry{
		lastObservedRevision: c.recordRevision, expectedModRevision: c.recordRevision, lastPacketRevision: c.lastPacketRevision,
		isOnline: true, ownsRecord: true, isRecordSynced: true, connectedSinceWrite: c.connectedSinceWrite,
		presence: c.owner.presence, clientID: c.clientID, principal: c.owner.principal, connectSequence: c.connectSequence, stateSinceMillis: c.onlineSinceMillis,
		leaseBucket: c.leaseBucket, intervalMillis: c.intervalMillis, isAgent: c.isAgent,
	})
}

func (es *entryTable) len() int { return es.index.Len() + int(es.compactEntries.count) }

// all iterates over the full entries. The caller may remove entries during the iteration.
func (es *entryTable) all() iter.Seq[*clientEntry] {
	return func(yield func(*clientEntry) bool) {
		for _, e := range es.fullEntries {
			if e != nil && !yield(e) {
				return
			}
		}
	}
}

// expandAll turns every compactClientEntry into a clientEntry.
func (es *entryTable) expandAll() {
	for c := range es.compactEntries.all() {
		es.expandEntry(*c)
	}
	es.compactEntries = compactEntryTable{}
}
