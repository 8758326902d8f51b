package session

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/server/index"
)

const (
	numShards = 64 // a power of two
	// chunkSize is how many sessions a shard allocates at once.
	chunkSize = 32
)

// ErrPrincipal means that the client has a session of another principal.
var ErrPrincipal = errors.New("the session belongs to another principal")

// Table has the sessions of one server. It is safe for concurrent use.
type Table[L any] struct {
	seed   maphash.Seed
	shards [numShards]tableShard[L]

	mu      sync.Mutex
	classes []*Class
}

// tableShard is a part of the table with its own lock and memory.
type tableShard[L any] struct {
	mu         sync.Mutex
	byKey      index.Index // the sessions by Session.indexInShard
	chunks     []*[chunkSize]Session[L]
	heartbeats []*[chunkSize]heartbeatState // one for each chunk
	nextScanAt []Tick                       // when ExpireSilent must scan each chunk next
	firstFree  uint32                       // Session.indexInShard of a free session; 0: there is none

	lastArrival uint64
	_           [64]byte
}

type sessionKey struct {
	classID uint32
	client  string
}

// NewTable returns an empty table. Arrival numbers start at a random value, so that an attacker can't guess
// the number that a datagram must contain.
func NewTable[L any]() *Table[L] {
	t := &Table[L]{seed: maphash.MakeSeed()}
	var b [8]byte
	for i := range t.shards {
		_, _ = rand.Read(b[:])                                          // never fails
		t.shards[i].lastArrival = binary.NativeEndian.Uint64(b[:]) >> 1 // halved, so that the arrival numbers can't overflow
	}
	return t
}

// Class returns the class of a Presence's members, or of its probes.
func (t *Table[L]) Class(namespace, presence string, probe bool) *Class {
	return t.getOrCreateClass(namespace, presence, probe, false)
}

// Viewers returns the class of a Presence's viewers.
func (t *Table[L]) Viewers(namespace, presence string) *Class {
	return t.getOrCreateClass(namespace, presence, true, true)
}

func (t *Table[L]) getOrCreateClass(namespace, presence string, probe, viewer bool) *Class {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.classes {
		if c.Namespace == namespace && c.Presence == presence && c.Probe == probe && c.Viewer == viewer {
			return c
		}
	}
	c := &Class{Namespace: namespace, Presence: presence, Probe: probe, Viewer: viewer, id: uint32(len(t.classes))}
	t.classes = append(t.classes, c)
	return c
}

// Classes returns all classes.
func (t *Table[L]) Classes() []*Class {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append([]*Class(nil), t.classes...)
}

// Live returns the number of sessions without probes and viewers.
func (t *Table[L]) Live() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := 0
	for _, c := range t.classes {
		if !c.Probe {
			n += c.Live()
		}
	}
	return n
}

// shardOfKey returns the shard and the hash of a key.
func (t *Table[L]) shardOfKey(k sessionKey) (*tableShard[L], uint64) {
	hash := maphash.Comparable(t.seed, k)
	return &t.shards[hash&(numShards-1)], hash
}

// shardOfSession returns the shard and the hash of a session.
func (t *Table[L]) shardOfSession(s *Session[L]) (*tableShard[L], uint64) {
	return t.shardOfKey(sessionKey{s.owner.class.id, s.client})
}

func (t *Table[L]) hashFunc(sh *tableShard[L]) func(uint32) uint64 {
	return func(i uint32) uint64 {
		_, hash := t.shardOfSession(sh.sessionAt(i))
		return hash
	}
}

// find returns the session with a key, or nil.
func (sh *tableShard[L]) find(k sessionKey, hash uint64) *Session[L] {
	i := sh.byKey.Find(hash, func(i uint32) bool {
		s := sh.sessionAt(i)
		return s.client == k.client && s.owner.class.id == k.classID
	})
	if i == 0 {
		return nil
	}
	return sh.sessionAt(i)
}

// Arrival describes a client that has just connected.
type Arrival[L any] struct {
	Class             *Class
	Client, Principal string
	Lease             Lease
	Link              *L
	// Now is when the client's packet was read. WallClock is the same time in Unix milliseconds.
	Now       Tick
	WallClock int64
	// Datagrams allows the client to send UDP heartbeats. Keys from the client's earlier connections aren't
	// accepted any more.
	Datagrams bool
	// Rights is an opaque value that the table stores for the caller.
	Rights uint8
}

// Attached is the result of Table.Attach.
type Attached[L any] struct {
	Session *Session[L]
	// Arrival identifies this connect. It is higher than the number of any earlier connect of this client.
	Arrival uint64
	// Began is when the session began, in Unix milliseconds. New reports that this call of Attach has begun
	// it.
	Began int64
	New   bool
	// Before is the session's previous connection, which the caller must close; nil: there was none.
	Before *L
	// Place is the session's slot, by which datagrams identify the session.
	Place Slot
}

// Attach begins a session, or continues the client's session with another link. The caller must
// call Release later.
func (t *Table[L]) Attach(a Arrival[L]) (Attached[L], error) {
	k := sessionKey{a.Class.id, a.Client}
	sh, hash := t.shardOfKey(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if s := sh.find(k, hash); s != nil {
		if s.owner.principal != a.Principal {
			return Attached[L]{}, ErrPrincipal
		}
		previousLink := s.link
		s.link = a.Link
		s.refCount++
		s.arrival = sh.nextArrival()
		s.lastBeat.Store(uint32(a.Now))
		s.resetForArrival(a.Datagrams, a.Rights)
		sh.setLease(s, a.Lease)
		return Attached[L]{s, s.arrival, s.beganMillis, false, previousLink, slotOf(s, hash)}, nil
	}
	s := sh.allocate()
	s.lastBeat.Store(uint32(a.Now))
	s.flags.Store(0)
	s.resetForArrival(a.Datagrams, a.Rights)
	s.owner, s.client, s.link, s.beganMillis = a.Class.ownerFor(a.Principal), a.Client, a.Link, a.WallClock
	s.isLive, s.isLate, s.refCount = true, false, 1
	sh.setLease(s, a.Lease)
	sh.byKey.Put(s.indexInShard, hash, t.hashFunc(sh))
	a.Class.liveCount.Add(1)
	s.arrival = sh.nextArrival()
	return Attached[L]{s, s.arrival, s.beganMillis, true, nil, slotOf(s, hash)}, nil
}

// resetForArrival resets the datagram counter and the flags for a new connection of the client.
func (s *Session[L]) resetForArrival(allowDatagrams bool, rights uint8) {
	s.lastCounter = 0
	s.flags.And(flagNotifyRecorder)
	s.flags.Or(uint32(rights) << rightsShift)
	if allowDatagrams {
		s.flags.Or(flagDatagramsAllowed)
	}
}

// setLease sets a session's lease, which begins with its last heartbeat.
func (sh *tableShard[L]) setLease(s *Session[L], l Lease) {
	s.intervalMillis = uint32(l.Interval / time.Millisecond)
	s.lateAfter, s.offlineAfter = Ticks(l.Late), Ticks(l.Offline)
	late, offline := s.deadlines(Tick(s.lastBeat.Load()))
	scanAt := &sh.nextScanAt[(s.indexInShard-1)/chunkSize]
	*scanAt = minTick(*scanAt, minTick(late, offline))
}

// Renew sets a session's lease, which begins with its last heartbeat. It returns true if the
// interval has changed.
func (t *Table[L]) Renew(s *Session[L], l Lease) (changed bool) {
	sh, _ := t.shardOfSession(s)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	oldInterval := s.intervalMillis
	sh.setLease(s, l)
	return s.intervalMillis != oldInterval
}

// Interval returns the session's interval.
func (t *Table[L]) Interval(s *Session[L]) time.Duration {
	sh, _ := t.shardOfSession(s)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return time.Duration(s.intervalMillis) * time.Millisecond
}

// Release detaches a connection from its session. The session lasts until its lease ends, so that the client
// can reconnect.
func (t *Table[L]) Release(s *Session[L], link *L) {
	sh, _ := t.shardOfSession(s)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if s.link == link {
		s.link = nil
	}
	s.refCount--
	sh.freeIfUnused(s)
}

// Leave ends a session because its client leaves on purpose. It does nothing and returns false
// if the session has another link by now.
func (t *Table[L]) Leave(s *Session[L], link *L) (View[L], bool) { return t.leaveUnless(s, link, 0) }

// Abandon is like Leave, for a client whose connection ended before any packet proved that the client was
// still alive. If a datagram has proved that, the session continues.
func (t *Table[L]) Abandon(s *Session[L], link *L) (View[L], bool) {
	return t.leaveUnless(s, link, flagPresenceProven)
}

func (t *Table[L]) leaveUnless(s *Session[L], link *L, keepFlags uint32) (View[L], bool) {
	sh, _ := t.shardOfSession(s)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if !s.isLive || s.link != link || s.flags.Load()&keepFlags != 0 {
		return View[L]{}, false
	}
	return t.endSession(sh, s), true
}

// Drop ends a client's session, unless the client has reconnected and so has a newer arrival number.
func (t *Table[L]) Drop(c *Class, client string, arrival uint64) (View[L], bool) {
	k := sessionKey{c.id, client}
	sh, hash := t.shardOfKey(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.find(k, hash)
	if s == nil || s.arrival != arrival {
		return View[L]{}, false
	}
	return t.endSession(sh, s), true
}

// Holds reports whether a session is still live and still has this arrival number, which means that its
// client hasn't reconnected.
func (t *Table[L]) Holds(s *Session[L], arrival uint64) bool {
	sh, _ := t.shardOfSession(s)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return s.isLive && s.arrival == arrival
}

// Has reports whether a client has a session.
func (t *Table[L]) Has(c *Class, client string) bool {
	k := sessionKey{c.id, client}
	sh, hash := t.shardOfKey(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return sh.find(k, hash) != nil
}

// Attend sets whether the recorder wants to be notified of a client's packets (see Session.Attend). It
// returns false if the client has no session.
func (t *Table[L]) Attend(c *Class, client string, on bool) bool {
	k := sessionKey{c.id, client}
	sh, hash := t.shardOfKey(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.find(k, hash)
	if s != nil {
		s.Attend(on)
	}
	return s != nil
}

// Each calls f for every session until it returns false. Sessions that begin or end during the
// call may be left out. f may use the table.
func (t *Table[L]) Each(f func(View[L]) bool) {
	var views []View[L]
	for i := range t.shards {
		sh := &t.shards[i]
		views = views[:0]
		sh.mu.Lock()
		for _, chunk := range sh.chunks {
			for i := range chunk {
				if s := &chunk[i]; s.isLive {
					views = append(views, s.view())
				}
			}
		}
		sh.mu.Unlock()
		for _, v := range views {
			if !f(v) {
				return
			}
		}
	}
}

// nextArrival returns the arrival number for a client that is connecting.
func (sh *tableShard[L]) nextArrival() uint64 {
	sh.lastArrival++
	return sh.lastArrival
}

func (sh *tableShard[L]) sessionAt(i uint32) *Session[L] {
	return &sh.chunks[(i-1)/chunkSize][(i-1)%chunkSize]
}

func (sh *tableShard[L]) allocate() *Session[L] {
	if sh.firstFree == 0 {
		first := uint32(len(sh.chunks)*chunkSize) + 1
		chunk, heartbeats := new([chunkSize]Session[L]), new([chunkSize]heartbeatState)
		sh.chunks, sh.heartbeats, sh.nextScanAt = append(sh.chunks, chunk), append(sh.heartbeats, heartbeats), append(sh.nextScanAt, 0)
		for i := range uint32(chunkSize) {
			chunk[i].heartbeatState, chunk[i].indexInShard, chunk[i].nextFree = &heartbeats[i], first+i, first+i+1
		}
		chunk[chunkSize-1].nextFree = 0
		sh.firstFree = first
	}
	s := sh.sessionAt(sh.firstFree)
	sh.firstFree, s.nextFree = s.nextFree, 0
	return s
}

// endSession removes a session from the table.
func (t *Table[L]) endSession(sh *tableShard[L], s *Session[L]) View[L] {
	v := s.view()
	_, hash := t.shardOfSession(s)
	sh.byKey.Remove(s.indexInShard, hash, t.hashFunc(sh))
	s.owner.class.liveCount.Add(-1)
	if s.isLate {
		s.owner.class.updateLateCount(false)
	}
	s.isLive, s.link = false, nil
	sh.freeIfUnused(s)
	return v
}

func (sh *tableShard[L]) freeIfUnused(s *Session[L]) {
	if !s.isLive && s.refCount == 0 {
		s.client, s.owner, s.link = "", nil, nil
		s.nextFree, sh.firstFree = sh.firstFree, s.indexInShard
	}
}
