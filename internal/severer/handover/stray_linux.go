package handover

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/httpflow"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// strayWait is how long the severer keeps a silent connection from the accept queue.
const strayWait = 5 * time.Second

// mayLookLocal reports whether a peer may reach the server from the pod's own address, which some servers trust.
func (o Order) mayLookLocal(peer netip.Addr) bool {
	peer = peer.Unmap().WithZone("")
	return peer.IsLoopback() || slices.Contains(o.Pod.Addresses, peer) || o.TrustedObservers[peer]
}

// placeStray finds a server for an accepted connection that the survey hasn't chosen. It is an observer's, or is
// half-closed or silent, or has arrived after the survey. It gets a reset if no server may have it.
func (d *dequeuer) placeStray(listener heldSocket, x *exchange, slot *slot) {
	defer func() { _ = x.client.Close() }() // a relay has closed it already
	switch remote := addressOf(x.client.RemoteAddr()); {
	case d.order.mayLookLocal(remote.Addr()):
		d.giveBack(listener, x, slot)
	case d.order.Pod.IsClient(sockets.Socket{Remote: remote}):
		d.passOn(listener, x, slot)
	}
}

// giveBack connects an accepted connection to its own server, which sees the pod's own address.
func (d *dequeuer) giveBack(listener heldSocket, x *exchange, slot *slot) {
	var err error
	if x.server, err = d.dial(addressOf(x.client.LocalAddr()), giveBackTimeout); err != nil {
		return
	}
	slot.own(cookieOf(x.server))
	x.pipe(listener.lifetime)
}

// passOn hands an ordinary request over. It needs no proof, because the server has never had the connection.
func (d *dequeuer) passOn(listener heldSocket, x *exchange, slot *slot) {
	x.unread = make([]byte, 1)
	if n, _ := readWithin(x.client, x.unread, strayWait); n == 0 {
		closeGently(x.client)
		return
	}
	r, err := x.readFirstRequest(d.names, firstRequestWait)
	if err != nil || r.Kind != httpflow.ForService && r.Kind != httpflow.Upgrade {
		return
	}
	if x.server, err = d.dialReceiver(d.order.Receivers[d.queue.port]); err != nil {
		d.noteResult(err)
		return
	}
	slot.own(cookieOf(x.server))
	d.relay(listener.lifetime, d.order, x, r)
}

// readFirstRequest parses the head of a request that begins with x.unread, and adds to that what it reads.
func (x *exchange) readFirstRequest(pod httpflow.Names, timeout time.Duration) (httpflow.Request, error) {
	if err := x.client.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return httpflow.Request{}, err
	}
	var read bytes.Buffer
	head, err := readHead(bufio.NewReader(io.TeeReader(io.MultiReader(bytes.NewReader(x.unread), x.client), &read)))
	if err != nil {
		return httpflow.Request{}, err
	}
	if err := x.client.SetReadDeadline(time.Time{}); err != nil {
		return httpflow.Request{}, err
	}
	x.unread = read.Bytes()
	return httpflow.ParseRequest(head, pod)
}

func addressOf(a net.Addr) netip.AddrPort {
	known, _ := a.(*net.TCPAddr) // a connection that was reset has no remote address
	tcp := known.AddrPort()
	return netip.AddrPortFrom(tcp.Addr().Unmap(), tcp.Port())
}
