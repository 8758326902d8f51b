package recorder

import (
	"hash/maphash"
	"iter"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server/index"
)

// clientEntry is the full state of a client whose record must be written or read, or that waits for a packet.
// Most clients are in sync with the store, and have only a compactEntry.
type clientEntry struct {
	stateMachine
	presence      *presenceRef
	client        string
	arrivalNumber uint64

	// The fields below are the desired content of the client's record.

	principal      string
	sinceMillis    int64
	extras         *recordExtras // nil: no attributes and no will
	intervalMillis uint32

	position       uint32 // index in entryTable.byPosition plus 1; 0: the entry was removed
	lastSeenMillis int64
	bucket         store.BucketID
	takeover       *takeoverInfo // nil: the client didn't come from another server
	hasExpired     bool          // the session has ended because the client was silent
	isAgent        bool
	isQueued       bool
}

// recordExtras holds the parts of a record that few clients have.
type recordExtras struct {
	attributes map[string]string
	will       []byte
}

// presenceRef names a Presence. All clients of the Presence share one presenceRef.
type presenceRef struct {
	namespace, name string
	lastOwner       *sessionOwner // caches the last result of ownerFor
}

// sessionOwner is shared by the clients of a Presence that have the same principal, to save memory. Only the
// last sessionOwner is cached, so one principal may have several.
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
	if p.lastOwner == nil || p.lastOwner.principal != principal {
		p.lastOwner = &sessionOwner{p, principal}
	}
	return p.lastOwner
}

// takeoverInfo describes a client that came from another server: the server process that its record named,
// and the client's reason for leaving. Either field may be empty.
type takeoverInfo struct{ fromIncarnation, leaveReason string }

func (e *clientEntry) key() record.SessionKey {
	return record.SessionKey{Namespace: e.presence.namespace, Presence: e.presence.name, Client: e.client}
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
		Since: e.sinceMillis, Interval: int64(e.intervalMillis),
	}
	if e.extras != nil {
		s.Attributes, s.Will = e.extras.attributes, e.extras.will
	}
	return s
}

// setRecord copies the content of a record into the entry. It is the reverse of desiredRecord.
func (e *clientEntry) setRecord(s record.Session) {
	e.principal, e.sinceMillis, e.extras = s.Principal, s.Since, nil
	if len(s.Attributes) > 0 || s.Will != nil {
		e.extras = &recordExtras{s.Attributes, s.Will}
	}
	e.intervalMillis = uint32(max(0, min(s.Interval, int64(30*24*time.Hour/time.Millisecond))))
}

// entryTable finds all clients by their key, whether they have a clientEntry or a compactEntry. Recorder.mu
// guards it.
type entryTable struct {
	seed          maphash.Seed
	index         index.Index
	byPosition    []*clientEntry // the index is the position minus 1; nil: the position is free
	freePositions []uint32
	compacted     compactTable
	presences     map[record.SessionKey]*presenceRef // keyed by namespace and Presence, with an empty client ID
}

// maxIdleFreePositions is the most free positions that the table keeps when it has no clientEntry.
const maxIdleFreePositions = 1024

func newEntryTable() *entryTable {
	return &entryTable{seed: maphash.MakeSeed(), presences: map[record.SessionKey]*presenceRef{}}
}

func (es *entryTable) hash(client string) uint64 { return maphash.String(es.seed, client) }

func (es *entryTable) hashAt(position uint32) uint64 {
	return es.hash(es.byPosition[position-1].client)
}

// get returns a client's entry, or nil. It expands a compactEntry, so the caller must call
// Recorder.reconcileEntry afterwards.
func (es *entryTable) get(key record.SessionKey) *clientEntry {
	hash := es.hash(key.Client)
	if p := es.index.Find(hash, func(p uint32) bool { return es.byPosition[p-1].key() == key }); p != 0 {
		return es.byPosition[p-1]
	}
	if p := es.compacted.find(key, hash); p != 0 {
		return es.expand(es.compacted.removeAt(p, es.hash))
	}
	return nil
}

// isCompactAtRevision reports whether a client has a compactEntry whose record is from this revision or a
// later one.
func (es *entryTable) isCompactAtRevision(key record.SessionKey, revision int64) bool {
	p := es.compacted.find(key, es.hash(key.Client))
	return p != 0 && es.compacted.at(p).recordRevision >= revision
}

// add makes an entry for a client that has none.
func (es *entryTable) add(key record.SessionKey) *clientEntry {
	presenceKey := record.SessionKey{Namespace: key.Namespace, Presence: key.Presence}
	if es.presences[presenceKey] == nil {
		es.presences[presenceKey] = &presenceRef{namespace: key.Namespace, name: key.Presence}
	}
	return es.put(&clientEntry{presence: es.presences[presenceKey], client: key.Client})
}

func (es *entryTable) put(e *clientEntry) *clientEntry {
	if n := len(es.freePositions); n > 0 {
		e.position = es.freePositions[n-1]
		es.freePositions = es.freePositions[:n-1]
		es.byPosition[e.position-1] = e
	} else {
		es.byPosition = append(es.byPosition, e)
		e.position = uint32(len(es.byPosition))
	}
	es.index.Put(e.position, es.hash(e.client), es.hashAt)
	return e
}

// contains reports whether an entry is still in the table.
func (es *entryTable) contains(e *clientEntry) bool { return e.position != 0 }

func (es *entryTable) remove(e *clientEntry) {
	if !es.contains(e) {
		return
	}
	es.index.Remove(e.position, es.hash(e.client), es.hashAt)
	es.byPosition[e.position-1] = nil
	es.freePositions = append(es.freePositions, e.position)
	e.position = 0
	if es.index.Len() == 0 && len(es.byPosition) > maxIdleFreePositions { // free the memory after a burst of clients
		es.index, es.byPosition, es.freePositions = index.Index{}, nil, nil
	}
}

// compact replaces the entry of an online client whose record is in sync by a compactEntry. It drops the
// client's reason for leaving its last server, which has been counted. The few clients with attributes or a
// will keep their full entries.
func (es *entryTable) compact(e *clientEntry) {
	if e.extras != nil {
		return
	}
	es.remove(e)
	es.compacted.put(compactEntry{
		client: e.client, owner: e.presence.ownerFor(e.principal), arrivalNumber: e.arrivalNumber, sinceMillis: e.sinceMillis,
		recordRevision: e.baseRevision, provenRevision: e.provenRevision, bucket: e.bucket, intervalMillis: e.intervalMillis, hasNewConnection: e.hasNewConnection, isAgent: e.isAgent,
	}, es.hash)
}

// expand restores the entry that a client had before compact. The fields that a compactEntry lacks have the
// same values for all compacted clients.
func (es *entryTable) expand(c compactEntry) *clientEntry {
	return es.put(&clientEntry{
		stateMachine: stateMachine{knownRevision: c.recordRevision, baseRevision: c.recordRevision, provenRevision: c.provenRevision, isOnline: true, ownsRecord: true, isSynced: true, hasNewConnection: c.hasNewConnection},
		presence:     c.owner.presence, client: c.client, principal: c.owner.principal, arrivalNumber: c.arrivalNumber, sinceMillis: c.sinceMillis,
		bucket: c.bucket, intervalMillis: c.intervalMillis, isAgent: c.isAgent,
	})
}

func (es *entryTable) len() int { return es.index.Len() + int(es.compacted.count) }

// all iterates over the full entries. The caller may remove entries during the iteration.
func (es *entryTable) all() iter.Seq[*clientEntry] {
	return func(yield func(*clientEntry) bool) {
		for _, e := range es.byPosition {
			if e != nil && !yield(e) {
				return
			}
		}
	}
}

// expandAll turns every compactEntry into a clientEntry.
func (es *entryTable) expandAll() {
	for c := range es.compacted.all() {
		es.expand(*c)
	}
	es.compacted = compactTable{}
}
