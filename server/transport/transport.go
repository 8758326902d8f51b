// Package transport carries bytes between clients and a heartbeat server: over TCP, TLS and
// WebSocket, by HTTP and by datagrams. It knows neither MQTT nor sessions.
//
// A connection passes these steps:
//
//  1. A listener accepts it and checks the limits (listener.go, limits.go). Behind a load
//     balancer, the PROXY protocol header names the client (admission.go).
//  2. Until the client has connected, the connection is pending, and may be closed in favour
//     of a newer one (pending.go). Concurrent TLS handshakes are limited (handshakes.go).
//  3. The server's accept function returns a Peer for it. On Linux an event loop reads the
//     connection (loop_linux.go), elsewhere a goroutine does (stream.go). Both pass what they
//     read to Peer.Feed.
//  4. The Peer answers through its Link. Bytes that the kernel doesn't take at once wait in
//     a send buffer (send_buffer.go).
//  5. After the connection is closed, Peer.Gone is called.
package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"time"

	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
)

const (
	// ConnectWithin is how long a client may take from the start of its connection to the
	// end of its first packet.
	ConnectWithin = 5 * time.Second
	// FinishWithin is how long a client may take to read its last data after Link.Finish.
	FinishWithin = time.Second
	// EndWithin is how long open connections may take to end once a server stops.
	EndWithin = 3 * time.Second
	// MaxFirstPacket limits what is read from a client that hasn't connected yet, in bytes.
	// The largest part is a token, which may name hundreds of groups.
	MaxFirstPacket = 16 << 10
	// MaxUnsent limits the bytes that are buffered for a slow client in addition to the kernel's buffer. A
	// client that would need more is disconnected.
	MaxUnsent = 64 << 10
)

// Peer is the server's protocol handler for one connection. Its methods are called by one goroutine at a
// time.
type Peer interface {
	// Feed handles bytes from the client, and returns how many it has used. The next call gets the unused
	// bytes again, followed by new ones. ok is false when nothing more is to be read.
	Feed(b []byte, m ReadInfo) (used int, ok bool)
	// Connected reports whether the server has accepted the client's CONNECT, so that the client has a
	// session. An open socket alone doesn't count.
	Connected() bool
	// Gone is called once the connection is closed. No other call follows.
	Gone()
}

// Link is the handle with which a Peer writes to its client and closes the connection. Its methods never
// block. All but Aside are safe for concurrent use, but Write must not be called twice at the same time.
type Link interface {
	// Write sends b to the client. An error means that the client is gone or reads too slowly.
	Write(b []byte) error
	// Unsent returns how many written bytes the kernel hasn't taken yet.
	Unsent() int
	// Finish closes the connection gracefully: once the client has read everything, or at the latest after
	// FinishWithin.
	Finish()
	// Abort closes the connection at once.
	Abort()
	// Aside runs the function work in the background, so that it can block without delaying other
	// connections, and then calls done. Peer.Feed isn't called in the meantime. Only Peer.Feed may call
	// Aside.
	Aside(work, done func())

	// Remote returns the client's address. Behind a load balancer that is the one in the
	// PROXY protocol header. It is empty once the connection is closed.
	Remote() string
	// TLS returns nil for a connection without TLS.
	TLS() *tls.ConnectionState
	// WebSocket reports whether the client uses a WebSocket.
	WebSocket() bool
	// Exceeded names the connection limit that this connection slightly exceeds, or is empty. The Peer must
	// then refuse the client with an error. Connections far beyond a limit are reset instead.
	Exceeded() refusals.Reason
	// Control calls f with the socket's descriptor. It returns false if that is closed.
	Control(f func(fd int)) bool
}

// ReadInfo records when bytes were read, and whether they prove that the client is still there.
type ReadInfo struct {
	// Stamp is the time just before the read. Revision is the highest etcd revision that this server had seen
	// at that time.
	Stamp    session.Stamp
	Revision int64
	// Trusted reports that the bytes arrived after this process last resumed from a stall. Bytes that waited
	// in the kernel during a stall don't prove that their client is still there.
	Trusted bool
	// Last reports that the client has hung up, and that these are the last bytes it sent. Only the event
	// loops detect that.
	Last bool
	// Read is the time after the read.
	Read time.Time
}

// Proof returns an etcd revision at which the client is known to have been connected, or 0 if the bytes may
// be stale.
func (m ReadInfo) Proof() int64 {
	if !m.Trusted {
		return 0
	}
	return m.Revision
}

// acceptFunc creates the server's side of a new connection.
type acceptFunc = func(Link) Peer

// listenerTransport serves the connections of one address with one protocol.
type listenerTransport interface {
	Addr() net.Addr
	// Run accepts connections until the context ends, and returns when all are closed.
	Run(ctx context.Context, accept acceptFunc) error
	// Close releases the address if Run was never called.
	Close() error
}

var (
	errClientTooSlow     = errors.New("the client reads too slowly")
	errReadLimitExceeded = errors.New("the client sent too much before its first request or packet was complete")
	errClientHungUp      = errors.New("the client hung up before its TLS handshake")
)
