package session

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"sync"
	"time"
)

const (
	numShards = 64 // a power of two
	// sessionsPerChunk is how many sessions a shard allocates at once.
	sessionsPerChunk = 32
)

// ErrPrincipal means that the client ID already has a session that belongs to another authenticated identity.
var ErrPrincipal = errors.New("the session belongs to another principal")

// Table has the sessions of one server. It is safe for concurrent use.
type Table[L any] struct {
	hashSeed maphash.Seed
	shards   [numShards]tableShard[L]

	mu      sync.Mutex
	classes []*Class
}

// tableShard is a part of the table with its own lock and memory.
type tableShard[L any] struct {
	mu                    sync.Mutex
	sessionIndexByKey     Index // the sessions by Session.indexInShard
	sessionChunks         []*[sessionsPerChunk]Session[L]
	heartbeatChunks       []*[sessionsPerChunk]heartbeatState // one for each chunk
	nextExpiryScanByChunk []Tick                              // when ExpireSilent must scan each chunk next
	firstFreeIndex        uint32                              // head of the list of free sessions (Session.indexInShard), or 0

	lastConnectSeq uint64
	_              [64]byte
}

type sessionKey struct {
	classID  uint32
	clientID string
}

// NewTable returns an empty table. The sequence numbers that identify connections (arrival numbers) start at
// a random value, so that an attacker can't guess the number that a datagram must contain.
func NewTable[L any]() *Table[L] {
	t := &Table[L]{hashSeed: maphash.MakeSeed()}
	var b [8]byte
	for i := range t.shards {
		_, _ = rand.Read(b[:])                                             // never fails
		t.shards[i].lastConnectSeq = binary.NativeEndian.Uint64(b[:]) >> 1 // halved, so that the arrival numbers can't overflow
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
	hash := maphash.Comparable(t.hashSeed, k)
	return &t.shards[hash&(numShards-1)], hash
}

// shardOfSession returns the shard and the hash of a session.
func (t *Table[L]) shardOfSession(s *Session[L]) (*tableShard[L], uint64) {
	return t.shardOfKey(sessionKey{s.owner.class.id, s.clientID})
}

func (t *Table[L]) hashFunc(sh *tableShard[L]) func(uint32) uint64 {
	return func(i uint32) uint64 {
		_, hash := t.shardOfSession(sh.sessionAt(i))
		return hash
	}
}

// find returns the session with a key, or nil.
func (sh *tableShard[L]) find(k sessionKey, hash uint64) *Session[L] {
	i := sh.sessionIndexByKey.Find(hash, func(i uint32) bool {
		s := sh.sessionAt(i)
		return s.clientID == k.clientID && s.owner.class.id == k.classID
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
	// Excusable lets the session last longer while servers are late (see Excuses).
	Excusable bool
	// MaySleep limits how long stalls of this process keep the session (see Excuses.GapUntil).
	MaySleep bool
}

// Attached is the result of Table.Attach.
type Attached[L any] struct {
	Session *Session[L]
	// Arrival is the sequence number of this connection. It is higher than that of any earlier connection of
	// the same client.
	Arrival uint64
	// Began is when the session began, in Unix milliseconds. New is true if this call of Attach created the
	// session.
	Began int64
	New   bool
	// Before is the session's previous connection, which the caller must close. It is nil if there was none.
	Before *L
	// Place is the session's slot, by which datagrams identify the session.
	Place Slot
}

// Attach creates a session for a client that has connected, or moves the client's existing session to the new
// connection. The caller must call Release later.
func (t *Table[L]) Attach(a Arrival[L]) (Attached[L], error) {
	k := sessionKey{a.Class.id, a.Client}
	sh, hash := t.shardOfKey(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if s := sh.find(k, hash); s != nil {
		if s.owner.principal != a.Principal {
			return Attached[L]{}, ErrPrincipal
		}
		previousLink := s.clientConn
		s.clientConn, s.isExcusable, s.maySleep = a.Link, a.Excusable, a.MaySleep
		s.refCount++
		s.connectSeq = sh.nextConnectSeq()
		s.lastHeartbeatTick.Store(uint32(a.Now))
		s.resetForNewConnection(a.Datagrams, a.Rights)
		sh.setLease(s, a.Lease)
		return Attached[L]{s, s.connectSeq, s.startedAtMillis, false, previousLink, slotOf(s, hash)}, nil
	}
	s := sh.allocateSession()
	s.lastHeartbeatTick.Store(uint32(a.Now))
	s.flags.Store(0)
	s.resetForNewConnection(a.Datagrams, a.Rights)
	s.owner, s.clientID, s.clientConn, s.startedAtMillis = a.Class.ownerFor(a.Principal), a.Client, a.Link, a.WallClock
	s.isLive, s.isLate, s.isExcusable, s.maySleep, s.refCount = true, false, a.Excusable, a.MaySleep, 1
	sh.setLease(s, a.Lease)
	sh.sessionIndexByKey.Put(s.indexInShard, hash, t.hashFunc(sh))
	a.Class.liveCount.Add(1)
	s.connectSeq = sh.nextConnectSeq()
	return Attached[L]{s, s.connectSeq, s.startedAtMillis, true, nil, slotOf(s, hash)}, nil
}

// resetForNewConnection resets the datagram counter and the flags for a new connection of the client.
func (s *Session[L]) resetForNewConnection(allowDatagrams bool, rights uint8) {
	s.lastDatagramCounter = 0
	s.flags.And(flagNotifyRecorder)
	s.flags.Or(uint32(rights) << accessRightsBitOffset)
	if allowDatagrams {
		s.flags.Or(flagDatagramsAllowed)
	}
}

// setLease sets a session's heartbeat interval and timeouts. The timeouts count from the last heartbeat.
func (sh *tableShard[L]) setLease(s *Session[L], l Lease) {
	s.heartbeatIntervalMillis = uint32(l.Interval / time.Millisecond)
	s.lateAfter, s.offlineAfter = Ticks(l.Late), Ticks(l.Offline)
	sh.scheduleExpiryScan(s)
}

// scheduleExpiryScan makes sure that a session is checked at its next deadline.
func (sh *tableShard[L]) scheduleExpiryScan(s *Session[L]) {
	late, offline := s.deadlines(Tick(s.lastHeartbeatTick.Load()))
	scanAt := &sh.nextExpiryScanByChunk[(s.indexInShard-1)/sessionsPerChunk]
	*scanAt = minTick(*scanAt, minTick(late, offline))
}

// Renew sets a session's heartbeat interval and timeouts, which count from the last heartbeat. It reports
// whether the interval has changed.
func (t *Table[L]) Renew(s *Session[L], l Lease) (changed bool) {
	sh, _ := t.shardOfSession(s)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	oldInterval := s.heartbeatIntervalMillis
	sh.setLease(s, l)
	return s.heartbeatIntervalMillis != oldInterval
}

// Interval returns the session's interval.
func (t *Table[L]) Interval(s *Session[L]) time.Duration {
	sh, _ := t.shardOfSession(s)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return time.Duration(s.heartbeatIntervalMillis) * time.Millisecond
}

// Release detaches a connection from its session. The session lasts until its lease ends, so that the client
// can reconnect.
func (t *Table[L]) Release(s *Session[L], link *L) {
	sh, _ := t.shardOfSession(s)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if s.clientConn == link {
		s.clientConn = nil
	}
	s.refCount--
	sh.freeIfUnused(s)
}

// Leave ends a session because its client leaves on purpose. It does nothing and returns false
// if the session has another link by now.
func (t *Table[L]) Leave(s *Session[L], link *L) (View[L], bool) {
	return t.endSessionUnlessFlagged(s, link, 0)
}

// Abandon ends the session of a client whose connection closed before any packet proved that the client was
// alive. It is like Leave, except that it keeps the session if a UDP heartbeat has given that proof.
func (t *Table[L]) Abandon(s *Session[L], link *L) (View[L], bool) {
	return t.endSessionUnlessFlagged(s, link, flagAliveByDatagram)
}

func (t *Table[L]) endSessionUnlessFlagged(s *Session[L], link *L, keepFlags uint32) (View[L], bool) {
	sh, _ := t.shardOfSession(s)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if !s.isLive || s.clientConn != link || s.flags.Load()&keepFlags != 0 {
		return View[L]{}, false
	}
	return t.endSession(sh, s), true
}

// Drop ends a client's session. It does nothing if the client has reconnected since the connection that
// arrival identifies.
func (t *Table[L]) Drop(c *Class, client string, arrival uint64) (View[L], bool) {
	k := sessionKey{c.id, client}
	sh, hash := t.shardOfKey(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.find(k, hash)
	if s == nil || s.connectSeq != arrival {
		return View[L]{}, false
	}
	return t.endSession(sh, s), true
}

// Holds reports whether a session is still live, and its client hasn't reconnected since the connection that
// arrival identifies.
func (t *Table[L]) Holds(s *Session[L], arrival uint64) bool {
	sh, _ := t.shardOfSession(s)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return s.isLive && s.connectSeq == arrival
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
		for _, chunk := range sh.sessionChunks {
			for i := range chunk {
				if s := &chunk[i]; s.isLive {
					views = append(views, s.snapshot())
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

// nextConnectSeq returns the sequence number for a new connection (see View.Arrival).
func (sh *tableShard[L]) nextConnectSeq() uint64 {
	sh.lastConnectSeq++
	return sh.lastConnectSeq
}

func (sh *tableShard[L]) sessionAt(i uint32) *Session[L] {
	return &sh.sessionChunks[(i-1)/sessionsPerChunk][(i-1)%sessionsPerChunk]
}

func (sh *tableShard[L]) allocateSession() *Session[L] {
	if sh.firstFreeIndex == 0 {
		first := uint32(len(sh.sessionChunks)*sessionsPerChunk) + 1
		chunk, heartbeats := new([sessionsPerChunk]Session[L]), new([sessionsPerChunk]heartbeatState)
		sh.sessionChunks, sh.heartbeatChunks, sh.nextExpiryScanByChunk = append(sh.sessionChunks, chunk), append(sh.heartbeatChunks, heartbeats), append(sh.nextExpiryScanByChunk, 0)
		for i := range uint32(sessionsPerChunk) {
			chunk[i].heartbeatState, chunk[i].indexInShard, chunk[i].nextFreeIndex = &heartbeats[i], first+i, first+i+1
		}
		chunk[sessionsPerChunk-1].nextFreeIndex = 0
		sh.firstFreeIndex = first
	}
	s := sh.sessionAt(sh.firstFreeIndex)
	sh.firstFreeIndex, s.nextFreeIndex = s.nextFreeIndex, 0
	return s
}

// endSession removes a session from the table.
func (t *Table[L]) endSession(sh *tableShard[L], s *Session[L]) View[L] {
	v := s.snapshot()
	_, hash := t.shardOfSession(s)
	sh.sessionIndexByKey.Remove(s.indexInShard, hash, t.hashFunc(sh))
	s.owner.class.liveCount.Add(-1)
	if s.isLate {
		s.owner.class.updateLateCount(false)
	}
	s.isLive, s.clientConn = false, nil
	sh.freeIfUnused(s)
	return v
}

func (sh *tableShard[L]) freeIfUnused(s *Session[L]) {
	if !s.isLive && s.refCount == 0 {
		s.clientID, s.owner, s.clientConn = "", nil, nil
		s.nextFreeIndex, sh.firstFreeIndex = sh.firstFreeIndex, s.indexInShard
	}
}
