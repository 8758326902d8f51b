// Package handover passes the unread HTTP requests of a hung pod to a pod that works, the receiver. An unread request
// has had no effect yet, so passing it on is safe for every HTTP method.
//
// A handover has three steps:
//
//  1. This package captures the pod's packets. From them, package httpflow proves that a connection's unread bytes
//     begin a request, and aren't the rest of an earlier one. The comments call this knowledge the proof.
//  2. This package connects to a receiver, with Order.Dial. Only then does package takeover take the connection from the
//     application. On the receiver's node, Node.Receive makes the last hop, so the receiver sees the client's address.
//  3. This package relays one request and its answer, and closes the connection.
//
// Three kinds of requests are never handed over: those that Order.MayMove refuses, those of monitors, and repeats of a
// request that may have blocked the pod (httpflow.Suspects). They stay with their pod. If the severer has had to take
// their connection, it returns them to their own pod, with the same last hop: see returned.
//
// The package also drains connections, so that their clients send their next requests elsewhere: see Node.Drain. An
// HTTP/2 client gets a GOAWAY frame. Here the proof comes from package outcomes, which knows where the application's
// frames end. Node.Refuse sends a GOAWAY that also refuses the calls that the application hasn't read. An HTTP/1.x
// client gets Connection: close with an answer of its own pod: see splice. Only if that pod doesn't answer, the
// client's next request is handed over: see holding.
//
// No error of this package quotes an HTTP message. The package doesn't decide which pod hangs.
package handover

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/podconns"
)

// The limits are for the whole node. docs/handover.md and README.md list them.
const (
	// MaxRelays limits the handovers, their last hops, and the connections that the severer holds or returns.
	MaxRelays = 512
	// MaxSplices limits the HTTP/1.x connections whose last request passes through the severer in a drain.
	MaxSplices = 768
	// maxFiltered limits those that wait for that request with a socket filter. It is as many as the severer follows.
	maxFiltered = 32768
	// maxWindowBytes is the buffers.Budget.
	maxWindowBytes = 16 << 20
	// maxUnreadBytes limits what the severer has taken from sockets, and not passed on yet.
	maxUnreadBytes = 16 << 20
	// maxProofBytes limits the memory of all httpflow tables. It is enough for 32,768 connections.
	maxProofBytes = 24 << 20
	maxRelayTime  = time.Hour
	// MaxReturned is the number of returned connections beyond which an accept queue stays blocked. It leaves a quarter of
	// the node's slots to handovers.
	MaxReturned = MaxRelays * 3 / 4
)

// ErrNotGranted is the Problem of a nil Node.
var ErrNotGranted = errors.New("the severer lacks the privileges. Set the Helm value agent.sever.handover=true")

// ErrNoHandover means that a connection was drained without a handover. Its own pod has answered, or its client has
// sent no further request.
var ErrNoHandover = errors.New("no request was handed over")

// Target is a pod with requests that may have to be handed over.
type Target struct {
	Addresses []netip.Addr
	Ports     []uint16
}

// Caller is a client's connection.
type Caller struct {
	Local, Remote netip.AddrPort
	// Cookie is that of the socket on which the client has arrived. It is 0 in the result of UserCallers.
	Cookie uint64
	// IsForwarded is true if its latest request has X-Forwarded-For, X-Forwarded-Proto, X-Forwarded-Host or Forwarded.
	// IsMonitor is true if that request is a probe, a health check or a scrape. Only CallerOf sets it.
	IsForwarded, IsMonitor bool
}

// Order asks for one round of handovers or drains.
type Order struct {
	UID types.UID
	Pod podconns.Pod
	// PodEndsAt is the end of a terminating pod's grace period, or zero. Relays may outlast the application until then.
	PodEndsAt time.Time
	// Receivers has the receiver's endpoint for each port of this pod that has a receiver.
	Receivers map[uint16]netip.AddrPort
	// MayMove says for each caller whether its request may go to the receiver. It can block for 250 ms. Any goroutine may
	// call it, also after the orders have ended.
	MayMove func(context.Context, []Caller) []bool
	// Dial returns a connection that leads to the receiver of a port, from the client's address. It succeeds only once the
	// last hop stands: see Node.Receive. FINs and resets pass through in both directions. The context limits only the
	// attempt, not the connection. Any goroutine may call it, also after the orders have ended.
	Dial func(ctx context.Context, client netip.Addr, port uint16) (*net.TCPConn, error)
	// IsReceiverLast is true if the receiver is the last ready pod of a Service, and a request may have caused the hang: see
	// httpflow.Suspects.Include.
	IsReceiverLast bool
	// Limit is how many handovers or drains the round may begin.
	Limit int
	// SilentPorts has the ports on which the application answers no client. Drain needs Receivers only for these.
	SilentPorts map[uint16]bool
	// ProxiedPorts has the ports on which a proxy waits for a hung application, and answers with an error in the end. They
	// take precedence over SilentPorts.
	ProxiedPorts map[uint16]bool
	// ClosesIdle says what happens to a spliced connection that has had no request when the calls of Drain end. If it is
	// false, the connection stays with its pod.
	ClosesIdle bool
	// MinWait is how long a request must have been unread before it is handed over or refused.
	MinWait time.Duration
	// MaxSilence is how long a client and its receiver may both send nothing. Then both get a reset.
	MaxSilence time.Duration
	// SparesWrites exempts a request that may write from MaxSilence, for as long as its client waits. The receiver has read
	// that request, and could still run it after a reset.
	SparesWrites bool
	// MaxHold is how long a drained HTTP/1.x connection may stay open without a request.
	MaxHold time.Duration
	// OnTaken is called for each connection that the severer splices, or takes from the application. OnEnd is called when
	// the request on that connection has ended. Any goroutine may call them, and they must not use the Node.
	OnTaken func()
	OnEnd   func(error)
}

// Prospect says whether a handover can save a connection from being reset.
type Prospect uint8

// The prospects of a connection.
const (
	// None means that no handover is possible. The connection has no proof, or the application has begun to read a request,
	// or the request is a monitor's, or it repeats a suspect. A Prospect doesn't consider Order.MayMove.
	None Prospect = iota
	// Idle means that no request waits yet. The next one can be handed over.
	Idle
	// Waiting means that a request waits for its handover.
	Waiting
)

// OpenRequests describes the requests of a connection that haven't got their whole answer.
type OpenRequests struct {
	// AreKnown is true if the connection has cleartext HTTP, and the severer has followed it from its start. Otherwise the
	// other fields are false.
	AreKnown bool
	// MayWrite is false if there is no request, or each is a GET or a HEAD.
	MayWrite bool
	// IsRead is true if the application has begun to read one of them.
	IsRead bool
}

// Protocol says how a connection can be drained.
type Protocol uint8

// The protocols of a connection.
const (
	// Other can't be drained. That includes HTTP/1.x connections without a proof, and those whose latest request is a
	// monitor's.
	Other Protocol = iota
	// Undecided may be HTTP/1.x, but has had no request yet.
	Undecided
	// Streaming is HTTP/1.x with an answer that goes on and on, as server-sent events do.
	Streaming
	HTTP1
	HTTP2
	// DrainingHTTP2 has got its GOAWAY.
	DrainingHTTP2
	// UnprovenHTTP2 can't get a GOAWAY, because the severer doesn't know where the application's frames end. The connection
	// is older than the severer, or the severer has missed a frame.
	UnprovenHTTP2
)

// IsHTTP2 reports whether the connection has HTTP/2, and the severer can drain it or has drained it. It is false for
// UnprovenHTTP2.
func (p Protocol) IsHTTP2() bool { return p == HTTP2 || p == DrainingHTTP2 }
