// Package session is the table of a heartbeat server's sessions: when each client sent its last
// heartbeat, and which clients were silent for too long. It does no I/O.
//
// It is made for millions of sessions. A heartbeat is one atomic write of the current tick.
// ExpireSilent finds silent clients by reading these ticks, which are next to each other in memory.
// So a heartbeat needs no lock, no timer and no allocation.
package session

import (
	"log/slog"
	"sync/atomic"
	"time"
)

// Class groups the sessions of one Presence, and holds their counts. The probes and the viewers of a Presence
// each have their own Class. Table.Class and Table.Viewers always return the same pointer for the same
// arguments.
type Class struct {
	Namespace, Presence string
	// Probe reports that the sessions are agents' probes, and not members of the Presence.
	Probe bool
	// Viewer reports that the clients only subscribe. Probe is then true as well.
	Viewer bool

	id          uint32
	liveCount   atomic.Int64
	lateCount   atomic.Int64
	cachedOwner atomic.Pointer[sessionOwner] // the last result of ownerFor
}

// sessionOwner is shared by the sessions of a Class that have the same principal, to save memory. Only the
// last sessionOwner is cached, so one principal may have several.
type sessionOwner struct {
	class     *Class
	principal string
}

// ownerFor returns a sessionOwner for a principal, and reuses the last one if it matches.
func (c *Class) ownerFor(principal string) *sessionOwner {
	o := c.cachedOwner.Load()
	if o == nil || o.principal != principal {
		o = &sessionOwner{c, principal}
		c.cachedOwner.Store(o)
	}
	return o
}

// Name returns "namespace/presence".
func (c *Class) Name() string { return c.Namespace + "/" + c.Presence }

// LogValue implements slog.LogValuer, so that the name is built only if it is logged.
func (c *Class) LogValue() slog.Value { return slog.StringValue(c.Name()) }

// Live returns the number of sessions.
func (c *Class) Live() int { return int(c.liveCount.Load()) }

// Late returns how many sessions have missed a heartbeat.
func (c *Class) Late() int { return int(c.lateCount.Load()) }

// Lease is how long a session lasts without a heartbeat.
type Lease struct {
	// Interval is the time between two heartbeats.
	Interval time.Duration
	// Late is the silence after which the client counts as late.
	Late time.Duration
	// Offline is the silence after which the session ends.
	Offline time.Duration
}

// Session is one client's session. L is its connection, which the table keeps for the caller.
//
// After Attach, the caller may use the session until it calls Release. Then its memory may be
// reused. Beat, Extend, Attend, Key and Principal are safe for concurrent use.
type Session[L any] struct {
	*heartbeatState
	flags atomic.Uint32

	nextFree     uint32 // the next free session, if this one is free
	indexInShard uint32 // index + 1 of the session in its shard

	intervalMillis uint32
	refCount       uint32 // connections that have attached and haven't called Release yet
	// lastCounter is the counter of the last accepted datagram.
	lastCounter uint32

	owner       *sessionOwner
	client      string
	link        *L // nil: the client has no connection
	beganMillis int64
	arrival     uint64
}

// heartbeatState is the part of a session that ExpireSilent reads. The states of a chunk are next to each
// other in memory.
type heartbeatState struct {
	lastBeat                atomic.Uint32 // the Tick of the last heartbeat
	lateAfter, offlineAfter Tick          // how long the client may be silent
	isLive                  bool
	isLate                  bool
}

// The flags of a session. All but flagNotifyRecorder are reset each time the client connects, under the
// shard's lock.
const (
	flagNotifyRecorder = 1 << iota
	flagDatagramsAllowed
	flagMoveRequestSent // the response to a datagram has redirected the client to another server
	flagPresenceProven  // a recent datagram has proved that the client is alive

	rightsShift        = 8  // 8 bits: View.Rights
	moveDirectiveShift = 16 // 16 bits: the number of the directive that moves the client (View.Told)
)

// Beat records a heartbeat that was read at t or later. It reports whether the recorder wants to be notified
// of this packet, as set by Attend.
func (s *Session[L]) Beat(t Tick) (attend bool) {
	s.lastBeat.Store(uint32(t))
	return s.flags.Load()&flagNotifyRecorder != 0
}

// Extend renews the session like Beat, for a sign of life other than a heartbeat at time t. It does nothing
// if a later heartbeat was recorded.
func (s *Session[L]) Extend(t Tick) {
	for {
		last := s.lastBeat.Load()
		if !isTickBefore(Tick(last), t) || s.lastBeat.CompareAndSwap(last, uint32(t)) {
			return
		}
	}
}

// Attend sets whether the recorder wants to be notified of the client's packets. Beat returns this value.
func (s *Session[L]) Attend(on bool) {
	if on {
		s.flags.Or(flagNotifyRecorder)
	} else {
		s.flags.And(^uint32(flagNotifyRecorder))
	}
}

// Key returns the class and the ID that together identify the client.
func (s *Session[L]) Key() (c *Class, client string) { return s.owner.class, s.client }

// Principal returns the authenticated identity that owns the session.
func (s *Session[L]) Principal() string { return s.owner.principal }

// View is a snapshot of a session.
type View[L any] struct {
	Class     *Class
	Client    string
	Principal string
	Interval  time.Duration
	// Began is when the session began, in Unix milliseconds.
	Began int64
	// LastBeat is when the last heartbeat came.
	LastBeat Tick
	// Arrival is the number of the client's latest connect. It increases each time the client connects.
	Arrival uint64
	Link    *L
	// Rights is the value of Arrival.Rights from the client's latest connect.
	Rights uint8
	// Datagrams reports that the client may send datagrams, and ByDatagram that it has sent one. Told is the
	// number of the directive that moves the client to another server, or 0. Heard reports that this move
	// request was sent to the client.
	Datagrams, ByDatagram, Heard bool
	Told                         uint16
}

func (s *Session[L]) view() View[L] {
	bits := s.flags.Load()
	return View[L]{
		Class: s.owner.class, Client: s.client, Principal: s.owner.principal,
		Interval: time.Duration(s.intervalMillis) * time.Millisecond,
		Began:    s.beganMillis, LastBeat: Tick(s.lastBeat.Load()), Arrival: s.arrival, Link: s.link,
		Rights: uint8(bits >> rightsShift), Told: uint16(bits >> moveDirectiveShift),
		Datagrams: bits&flagDatagramsAllowed != 0, ByDatagram: s.lastCounter > 0, Heard: bits&flagMoveRequestSent != 0,
	}
}

// deadlines returns when the session becomes late, and when it ends, without another heartbeat. Silence
// before notBefore doesn't count. Both deadlines include an extra tick, because the heartbeat may have come
// at the end of its tick.
func (s *heartbeatState) deadlines(notBefore Tick) (late, offline Tick) {
	last := Tick(s.lastBeat.Load())
	if isTickBefore(last, notBefore) {
		last = notBefore
	}
	return last + s.lateAfter + 1, last + s.offlineAfter + 1
}

// isTickBefore reports whether a is earlier than b, even if the ticks have wrapped around.
func isTickBefore(a, b Tick) bool { return int32(a-b) < 0 }
