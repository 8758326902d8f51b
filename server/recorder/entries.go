package recorder

import (
	"hash/maphash"
	"iter"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server/index"
)

// entry is a client about which something is to be written, or that waits for something. Most
// clients have none, because they are settled.
type entry struct {
	machine
	presence *presence
	client   string
	arrival  uint64

	// The client's record, as it is or should be:

	principal string
	since     int64
	says      *says  // nil: nothing
	interval  uint32 // in milliseconds

	position uint32 // in entries.all, plus 1; 0: it isn't there any more
	lastSeen int64
	bucket   store.BucketID
	transit  *transit // nil: the client didn't come from another server
	silent   bool     // the session has ended because the client was silent
	witness  bool     // the client is an agent
	queued   bool
}

// says is what few clients need in their record.
type says struct {
	attributes map[string]string
	will       []byte
}

// presence is shared by the clients of a Presence.
type presence struct {
	namespace, name string
	owner           *owner // the last one that was needed
}

// owner is shared by the clients of a Presence that have the same principal. If principals
// alternate, there may be several for one principal.
type owner struct {
	presence  *presence
	principal string
}

func (p *presence) is(key record.SessionKey) bool {
	return p.name == key.Presence && p.namespace == key.Namespace
}

// ownedBy returns the owner with a principal.
func (p *presence) ownedBy(principal string) *owner {
	if p.owner == nil || p.owner.principal != principal {
		p.owner = &owner{p, principal}
	}
	return p.owner
}

// transit describes how a client came from another server: origin is the process that it was
// recorded at, left is why it left. Either may be empty.
type transit struct{ origin, left string }

func (e *entry) key() record.SessionKey {
	return record.SessionKey{Namespace: e.presence.namespace, Presence: e.presence.name, Client: e.client}
}

func (e *entry) from() transit {
	if e.transit == nil {
		return transit{}
	}
	return *e.transit
}

// comes notes how the client came.
func (e *entry) comes(t transit) {
	switch {
	case t == transit{}:
		e.transit = nil
	case e.transit == nil:
		e.transit = &t
	default:
		*e.transit = t
	}
}

// session returns an entry's record, as it is or should be.
func (r *Recorder) session(e *entry) record.Session {
	s := record.Session{
		Server: r.cfg.Server, Incarnation: r.cfg.Incarnation, Principal: e.principal,
		Since: e.since, Interval: int64(e.interval),
	}
	if e.says != nil {
		s.Attributes, s.Will = e.says.attributes, e.says.will
	}
	return s
}

// set sets what session returns.
func (e *entry) set(s record.Session) {
	e.principal, e.since, e.says = s.Principal, s.Since, nil
	if len(s.Attributes) > 0 || s.Will != nil {
		e.says = &says{s.Attributes, s.Will}
	}
	e.interval = uint32(max(0, min(s.Interval, int64(30*24*time.Hour/time.Millisecond))))
}

// entries are all clients by their key: those with an entry, and the settled ones. They are
// guarded by Recorder.mu.
type entries struct {
	seed      maphash.Seed
	index     index.Index
	all       []*entry // by position - 1; nil: vacant
	vacant    []uint32 // positions without an entry
	settled   shelf
	presences map[record.SessionKey]*presence // the keys have no client
}

// keepVacant is how many vacant positions are kept when there are no entries any more.
const keepVacant = 1024

func newEntries() *entries {
	return &entries{seed: maphash.MakeSeed(), presences: map[record.SessionKey]*presence{}}
}

func (es *entries) hash(client string) uint64 { return maphash.String(es.seed, client) }

func (es *entries) hashAt(position uint32) uint64 { return es.hash(es.all[position-1].client) }

// get returns a client's entry, or nil. For a settled client it makes one, and the caller must
// call Recorder.settle.
func (es *entries) get(key record.SessionKey) *entry {
	hash := es.hash(key.Client)
	if p := es.index.Find(hash, func(p uint32) bool { return es.all[p-1].key() == key }); p != 0 {
		return es.all[p-1]
	}
	if p := es.settled.find(key, hash); p != 0 {
		return es.unsettle(es.settled.take(p, es.hash))
	}
	return nil
}

// knows reports whether a client is settled, and its record is from this revision or a later one.
func (es *entries) knows(key record.SessionKey, revision int64) bool {
	p := es.settled.find(key, es.hash(key.Client))
	return p != 0 && es.settled.at(p).revision >= revision
}

// add makes an entry for a client that has none.
func (es *entries) add(key record.SessionKey) *entry {
	of := record.SessionKey{Namespace: key.Namespace, Presence: key.Presence}
	if es.presences[of] == nil {
		es.presences[of] = &presence{namespace: key.Namespace, name: key.Presence}
	}
	return es.put(&entry{presence: es.presences[of], client: key.Client})
}

func (es *entries) put(e *entry) *entry {
	if n := len(es.vacant); n > 0 {
		e.position = es.vacant[n-1]
		es.vacant = es.vacant[:n-1]
		es.all[e.position-1] = e
	} else {
		es.all = append(es.all, e)
		e.position = uint32(len(es.all))
	}
	es.index.Put(e.position, es.hash(e.client), es.hashAt)
	return e
}

// has reports whether an entry is still in use.
func (es *entries) has(e *entry) bool { return e.position != 0 }

func (es *entries) remove(e *entry) {
	if !es.has(e) {
		return
	}
	es.index.Remove(e.position, es.hash(e.client), es.hashAt)
	es.all[e.position-1] = nil
	es.vacant = append(es.vacant, e.position)
	e.position = 0
	if es.index.Len() == 0 && len(es.all) > keepVacant { // after a rush
		es.index, es.all, es.vacant = index.Index{}, nil, nil
	}
}

// settle removes the entry of an online client whose record says what it should, and keeps what
// get needs to make it again. Why the client left its last server is forgotten, because it was
// counted. Few clients say something, and these keep their entries.
func (es *entries) settle(e *entry) {
	if e.says != nil {
		return
	}
	es.remove(e)
	es.settled.put(settled{
		client: e.client, owner: e.presence.ownedBy(e.principal), arrival: e.arrival, since: e.since,
		revision: e.base, proof: e.proof, bucket: e.bucket, interval: e.interval, fresh: e.fresh, witness: e.witness,
	}, es.hash)
}

// unsettle makes the entry that a client had before settle. What isn't set is the same for all
// settled clients.
func (es *entries) unsettle(c settled) *entry {
	return es.put(&entry{
		machine:  machine{known: c.revision, base: c.revision, proof: c.proof, online: true, own: true, settled: true, fresh: c.fresh},
		presence: c.owner.presence, client: c.client, principal: c.owner.principal, arrival: c.arrival, since: c.since,
		bucket: c.bucket, interval: c.interval, witness: c.witness,
	})
}

func (es *entries) len() int { return es.index.Len() + int(es.settled.n) }

// each returns all entries. They may be removed during the iteration.
func (es *entries) each() iter.Seq[*entry] {
	return func(yield func(*entry) bool) {
		for _, e := range es.all {
			if e != nil && !yield(e) {
				return
			}
		}
	}
}

// unsettleAll makes entries for all settled clients.
func (es *entries) unsettleAll() {
	for c := range es.settled.each() {
		es.unsettle(*c)
	}
	es.settled = shelf{}
}
