package outcomes

import (
	"net/netip"
	"time"
)

const (
	// frameHeaderSize is the size of an HTTP/2 frame's header. Each call takes at least that many bytes.
	frameHeaderSize = 9
	// maxUnreadCalls limits the lookups for one connection.
	maxUnreadCalls = 4096
)

// HTTP2 is what the program knows about a connection with cleartext HTTP/2.
type HTTP2 struct {
	// IsProven is true if the program has seen each frame that the application has sent, and so knows where the frames end.
	IsProven bool
	// Boundary is the last offset in the application's bytes at which a frame can be inserted. Inserting one is safe only
	// while the application has written exactly that many bytes. Boundary is zero before the application's first frame.
	Boundary uint64
	// IsDraining is true once the client has been sent a GOAWAY.
	IsDraining bool
	// IsFromGRPCLibrary is true if the client looks like grpc-go, grpc-js or gRPC's C core, which repeat a call that
	// the application refuses. That takes two signs: a call has ended with trailers, as in gRPC, and the client's SETTINGS
	// match these libraries. nginx, Envoy and Go's proxies don't repeat a call. Their SETTINGS differ, because they
	// turn server push off.
	IsFromGRPCLibrary bool
	// DoCallsSurviveGoAway is true if both ends are known to finish their open calls after a GOAWAY. IsIdle is true if
	// no call is open.
	DoCallsSurviveGoAway, IsIdle bool
	// AreCallsKnown is true if the program has seen each frame of both sides.
	AreCallsKnown bool
	// ClientSeq and AppSeq are the sequence numbers of the first bytes.
	ClientSeq, AppSeq uint32

	key  connKey
	conn conn
}

// UnreadCalls describes the open calls of which the application hasn't read a byte. They are always the newest calls of
// their connection.
type UnreadCalls struct {
	// FirstID is the stream ID of the oldest unread call, or 0 if there is none.
	FirstID uint32
	// Wait is the time since the client finished sending that call. It has no meaning while the client is still
	// sending.
	Wait time.Duration
	// AreComplete is true if the client has finished sending each of these calls.
	AreComplete bool
	// AreAlone is true if no other call is open.
	AreAlone bool
}

// findConn returns the key of a connection, and its entry in the map Servers. It returns false if the program doesn't
// count the requests to the local address.
func (c *Counter) findConn(local, client netip.AddrPort) (key connKey, s server, isCounted bool) {
	if !c.isLoaded() || c.kernel.Servers.Lookup(&serverKey{local.Addr().As16(), uint32(local.Port())}, &s) != nil {
		return key, s, false
	}
	return connKey{s.ID, uint32(client.Port()), client.Addr().As16()}, s, true
}

// HTTP2 returns false unless the program knows that a connection has cleartext HTTP/2.
func (c *Counter) HTTP2(local, client netip.AddrPort) (h HTTP2, ok bool) {
	var s server
	if h.key, s, ok = c.findConn(local, client); !ok || c.kernel.Conns.Lookup(&h.key, &h.conn) != nil || h.conn.Protocol != http2 {
		return HTTP2{}, false
	}
	found := &h.conn
	h.IsProven, h.Boundary, h.IsDraining = found.HasPreface && found.Server.IsExact, found.Server.Boundary, found.IsDraining
	h.IsFromGRPCLibrary = found.HasTrailers && found.Client.Settings.mayBeGRPCLibrary()
	h.DoCallsSurviveGoAway = doCallsSurviveGoAway(found.Client.Settings, found.Server.Settings, s.SpeaksGRPC != 0)
	h.AreCallsKnown = h.IsProven && found.Client.IsExact
	h.IsIdle = found.Client.IsExact && found.OpenStreams == 0
	h.ClientSeq, h.AppSeq = found.FirstByte.Client, found.FirstByte.Server
	return h, true
}

// UnreadCalls finds the calls of which the application hasn't read a byte. It finds none unless the program has seen
// each frame of both sides.
//
// read is the number of bytes that the application has read. Measure it before you get h, so that h includes every call
// that the application had read by then.
func (c *Counter) UnreadCalls(h HTTP2, read uint64) (calls UnreadCalls) {
	if !h.AreCallsKnown || h.conn.Client.Offset <= read {
		return calls
	}
	now, _ := c.clock() // without the time, no call has waited
	calls.AreComplete = true
	key, found := streamKey{h.key, h.ClientSeq, h.conn.LastStream}, uint32(0)
	// Go back from the newest stream. The IDs of a client's streams grow in steps of two. A stream that isn't in the
	// map has ended, or was dropped from a full map.
	for range min((h.conn.Client.Offset-read)/frameHeaderSize, uint64(key.ID+1)/2, maxUnreadCalls) {
		var s stream
		if c.kernel.Streams.Lookup(&key, &s) == nil {
			if s.Offset < read {
				break
			}
			found++
			calls.FirstID, calls.Wait, calls.AreComplete = key.ID, max(0, now-s.AskedAt), calls.AreComplete && s.AskedAt > 0
		}
		key.ID -= 2
	}
	calls.AreAlone = found == h.conn.OpenStreams
	return calls
}

// HasMissedStart reports whether a connection looks like cleartext HTTP, and began before the severer followed it.
func (c *Counter) HasMissedStart(local, client netip.AddrPort) bool {
	var found conn
	if key, _, isCounted := c.findConn(local, client); !isCounted || c.kernel.Conns.Lookup(&key, &found) != nil {
		return false
	}
	if found.Protocol == http2 {
		return !found.HasHandshake
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	current, isCopied := c.copiers[serverKey{local.Addr().As16(), uint32(local.Port())}]
	return found.IsHTTP1 && isCopied && found.CopyID != current.id
}

// Ignore stops counting a connection, because the severer answers on it instead of the application, or closes it.
func (c *Counter) Ignore(local, client netip.AddrPort) {
	if key, _, isCounted := c.findConn(local, client); isCounted {
		_ = c.kernel.Conns.Put(&key, &conn{Protocol: ignored}) // the map always makes room
	}
}
