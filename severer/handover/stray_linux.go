package handover

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// strayWait is how long the severer waits for a client's first byte on a connection that it has taken from the accept
	// queue. It then waits as long for the rest of the request's head.
	strayWait = 5 * time.Second
	// ownCallerWait replaces strayWait for observers and for the pod's own programs, which may speak any protocol.
	ownCallerWait = 100 * time.Millisecond
)

// taken is a connection that its application has lost before the severer had another pod for it.
type taken struct {
	*exchange
	lifetimes
	pod    *pod
	slot   *slot
	caller Caller
	// request is zero until its head is known, and for other protocols. since is when it arrived.
	request httpflow.Request
	since   time.Time
}

// routeStray finds a pod for a stray: a connection that the dequeuer has accepted without knowing its request. A stray
// is a monitor's or the pod's own, or is half-closed, silent or a repeat, or has arrived after the survey.
//
// Handing it over needs no proof: the application has never had the connection, so its first byte begins a request.
func (t *taken) routeStray(o Order) {
	isClient, wait := o.Pod.IsClient(sockets.Socket{Remote: t.caller.Remote}), ownCallerWait
	if isClient {
		wait = strayWait
	}
	first := make([]byte, 1)
	n, err := readWithin(t.client, first, wait)
	t.unread = first[:n]
	switch {
	case n == 0 && (isClient || !errors.Is(err, os.ErrDeadlineExceeded)):
		closeGently(t.client.TCPConn)
	case !t.readRequest(wait):
	case isClient && t.mayMove(o):
		t.handOver(o)
	default:
		t.returnToPod(o)
	}
}

// handOver passes a request from the accept queue to the receiver, or else returns it.
func (t *taken) handOver(o Order) {
	if t.app == nil && !t.dialReceiver(o) {
		t.returnToPod(o)
		return
	}
	t.pod.noteResult(nil)
	t.pod.reportTaken(o, t.caller.key())
	t.relay(t.lifetimes, t.request)
}

// dialReceiver sets t.app, and reports whether it could.
func (t *taken) dialReceiver(o Order) bool {
	conn, err := t.pod.dialReceiver(o, t.caller, lastDialTimeout)
	if err != nil {
		t.pod.noteResult(err)
		return false
	}
	t.app = conn
	return true
}

// mayMove reports whether the request may go to the order's receiver.
func (t *taken) mayMove(o Order) bool {
	return t.request.Kind == httpflow.ForService && o.Receivers[t.caller.Local.Port()].IsValid() &&
		o.MayMove(t.pod.lifetime, []Caller{t.caller})[0] && !t.isRepeat()
}

// readRequest reads the head that begins in t.unread, and sets t.request if that is plain HTTP/1.x. It appends all
// further bytes that it reads to t.unread. It returns false if the client has reset the connection.
func (t *taken) readRequest(timeout time.Duration) bool {
	t.since = time.Now()
	if len(t.unread) > 0 && t.unread[0] >= 'A' && t.unread[0] <= 'Z' {
		_ = t.client.SetReadDeadline(t.since.Add(timeout)) // the read fails, too, if the connection is closed
		read := bytes.NewBuffer(bytes.Clone(t.unread))
		head, err := readHead(bufio.NewReader(io.MultiReader(bytes.NewReader(t.unread), io.TeeReader(t.client, read))))
		t.unread = read.Bytes()
		if isReset(err) {
			return false
		} else if err == nil {
			t.request, _ = httpflow.ParseRequest(head) // it stays zero after an error
			t.caller.IsForwarded = t.request.IsForwarded
		}
	}
	return t.client.SetReadDeadline(time.Time{}) == nil
}

func addressOf(a net.Addr) netip.AddrPort {
	known, _ := a.(*net.TCPAddr) // a connection that was reset has no remote address
	tcp := known.AddrPort()
	return netip.AddrPortFrom(tcp.Addr().Unmap(), tcp.Port())
}
