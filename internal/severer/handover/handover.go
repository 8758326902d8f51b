// Package handover passes the unread HTTP requests of a hung pod to a pod that works. Such a request has had no
// effect yet, so this is safe for every method.
//
// Package httpflow proves that the unread bytes begin a request, from the packets that this package captures.
// Package takeover takes the connection from the server. This package then relays one request and its answer. It
// takes a connection only when a request waits on it, and a receiver is connected. Until then, the server keeps it.
//
// It also drains connections, so that their clients go elsewhere with their next requests: see Node.Drain. HTTP/2 gets
// a GOAWAY, with the proofs of package outcomes. Node.Refuse does the same for calls that the server hasn't read.
//
// No error of this package quotes a message. It doesn't decide which pod hangs.
package handover

import (
	"errors"
	"net/netip"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
)

// The limits are for the whole node. docs/handover.md lists them.
const (
	maxRelays = 512
	// maxUnreadBytes limits what the severer has taken from sockets, and not passed on yet.
	maxUnreadBytes = 16 << 20
	// maxProofBytes is enough for 32,768 connections.
	maxProofBytes = 16 << 20
	maxRelayTime  = time.Hour
)

// ErrNotGranted is the Problem of a nil Node.
var ErrNotGranted = errors.New("the severer lacks the privileges. Set the Helm value agent.sever.handover=true")

// ErrNoRequest means that the severer has held a connection, and its client has sent no further request.
var ErrNoRequest = errors.New("the client has sent no request")

// Target is a pod with requests that may have to be handed over.
type Target struct {
	Addresses []netip.Addr
	Ports     []uint16
	// DNSName is the pod's spec.hostname with its spec.subdomain, or empty.
	DNSName string
}

// Order asks for one round of handovers or drains.
type Order struct {
	UID types.UID
	Pod podconns.Pod
	// TrustedObservers are the observers with an address of their own. Clients of a NodePort can have a node's.
	TrustedObservers map[netip.Addr]bool
	// Receivers are the ready endpoints of other pods, by the port of this pod.
	Receivers map[uint16][]netip.AddrPort
	// Limit is how many requests the round may begin. Each must have been unread for MinWait.
	Limit   int
	MinWait time.Duration
	// MaxSilence is how long a client and its receiver may both send nothing. Then both get a reset.
	MaxSilence time.Duration
	// MaxHold is how long a drained HTTP/1.x connection may stay open without a request.
	MaxHold time.Duration
	// OnTaken is called for each connection that the server loses, and OnEnd when its request has ended. Any goroutine may
	// call them, and they must not use the Node.
	OnTaken func()
	OnEnd   func(error)
}

// Prospect says whether a connection can be saved.
type Prospect uint8

// The prospects of a connection.
const (
	// None means that there is no proof, that the server has begun a request, or that the request is for this pod.
	None Prospect = iota
	// Idle means that the next request can be handed over.
	Idle
	// Waiting means that a request waits for its handover.
	Waiting
)

// Protocol says how a connection can be drained.
type Protocol uint8

// The protocols of a connection.
const (
	// Other can't be drained. That includes HTTP/1.x without a proof, and its requests for this very pod.
	Other Protocol = iota
	// Undecided may be HTTP/1.x, but has had no request yet.
	Undecided
	// Streaming is HTTP/1.x with an answer that goes on and on, as server-sent events do.
	Streaming
	HTTP1
	HTTP2
	// DrainingHTTP2 has got its GOAWAY.
	DrainingHTTP2
	// UnprovenHTTP2 is older than the severer, or has had a frame that the severer has missed.
	UnprovenHTTP2
)

// IsHTTP2 reports whether the severer knows the frames of the connection.
func (p Protocol) IsHTTP2() bool { return p == HTTP2 || p == DrainingHTTP2 }
