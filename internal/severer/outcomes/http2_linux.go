package outcomes

import (
	"net/netip"
	"time"
)

const (
	// frameHeaderSize is the least that a call takes of a connection.
	frameHeaderSize = 9
	// maxUnreadCalls limits the lookups for one connection.
	maxUnreadCalls = 4096
)

// HTTP2 is what the program knows about a connection with cleartext HTTP/2.
type HTTP2 struct {
	// IsProven is true if it has seen each frame that the server has sent.
	IsProven bool
	// If the server has written exactly Boundary bytes, another frame may follow. It is zero before the first frame.
	Boundary uint64
	// IsDraining is true once the client has been sent a GOAWAY.
	IsDraining bool
	// IsFromGRPCLibrary is true if a call has ended as in gRPC, and the client's settings are those of grpc-go, grpc-js
	// or gRPC's C core. These repeat a call that the server refuses. nginx, Envoy and Go's proxies don't, and their
	// settings turn server push off.
	IsFromGRPCLibrary bool
	// ClientSeq and ServerSeq are the sequence numbers of the first bytes.
	ClientSeq, ServerSeq uint32

	key  connKey
	conn conn
}

// UnreadCalls are the open calls of which the server hasn't read a byte. They follow all others.
type UnreadCalls struct {
	// FirstID is the stream ID of the oldest, or 0 if there is none. Wait is how long it has been complete.
	FirstID uint32
	Wait    time.Duration
	// AreComplete is true if the client has sent all data of each.
	AreComplete bool
	// AreAlone is true if no other call is open.
	AreAlone bool
}

// keyOf returns false if the program doesn't count the requests to a local address.
func (c *Counter) keyOf(local, client netip.AddrPort) (connKey, bool) {
	var s server
	if !c.isLoaded() || c.kernel.Servers.Lookup(&serverKey{local.Addr().As16(), uint32(local.Port())}, &s) != nil {
		return connKey{}, false
	}
	return connKey{s.ID, uint32(client.Port()), client.Addr().As16()}, true
}

// HTTP2 returns false unless the program knows that a connection has cleartext HTTP/2.
func (c *Counter) HTTP2(local, client netip.AddrPort) (h HTTP2, ok bool) {
	if h.key, ok = c.keyOf(local, client); !ok || c.kernel.Conns.Lookup(&h.key, &h.conn) != nil || h.conn.Protocol != http2 {
		return HTTP2{}, false
	}
	found := &h.conn
	h.IsProven, h.Boundary, h.IsDraining = found.HasPreface && found.Server.IsExact, found.Server.Boundary, found.IsDraining
	h.IsFromGRPCLibrary = found.HasTrailers && (found.ClientSettings == hasSettings || found.ClientSettings&setsTrueBinary != 0)
	h.ClientSeq, h.ServerSeq = found.FirstByte.Client, found.FirstByte.Server
	return h, true
}

// UnreadCalls finds the calls that begin after the bytes that the server has read. That number must be older than h,
// so that h has all calls that the server can know. It finds none unless the program has seen each frame of the client.
func (c *Counter) UnreadCalls(h HTTP2, read uint64) (calls UnreadCalls) {
	if !h.IsProven || !h.conn.Client.IsExact || h.conn.Client.Offset <= read {
		return calls
	}
	now, _ := c.clock() // without the time, no call has waited
	calls.AreComplete = true
	key, found := streamKey{h.key, h.ClientSeq, h.conn.LastStream}, uint32(0)
	// Clients count their streams up in steps of two. A stream that isn't in the map has ended, or was forgotten.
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

// Ignore stops counting a connection, because the severer answers on it instead of the server.
func (c *Counter) Ignore(local, client netip.AddrPort) {
	if key, isCounted := c.keyOf(local, client); isCounted {
		_ = c.kernel.Conns.Put(&key, &conn{Protocol: ignored}) // the map always makes room
	}
}
