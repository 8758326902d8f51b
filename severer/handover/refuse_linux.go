package handover

import (
	"context"
	"errors"
	"io"
	"net"
	"time"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

const (
	// maxRepeatedBytes is how much of a call grpc-go and gRPC's C core keep in memory. They can't repeat a larger call.
	maxRepeatedBytes = 256 << 10
	// GoAwayGrace is how long a client gets to act on a GOAWAY.
	GoAwayGrace = 250 * time.Millisecond
)

// Refuse takes an HTTP/2 connection from the application, and ends it with a GOAWAY that refuses the calls that the
// application hasn't read. The application never gets these calls, so the client may repeat them elsewhere. Refuse
// reports whether the application has lost the connection.
//
// Set mayFail if the connection would otherwise be reset. Without mayFail, Refuse acts only if it expects the client to
// repeat every open call, and the oldest call has waited for o.MinWait.
func (n *Node) Refuse(ctx context.Context, o Order, s sockets.Socket, mayFail bool) (isRefused bool, err error) {
	p, err := n.beginRound(o)
	if err != nil {
		return false, err
	}
	defer p.roundMu.Unlock()
	isOpen := false
	if err := p.diag.Refresh(ctx, []sockets.Socket{s}, func(current sockets.Socket) { s, isOpen = current, true }); err != nil || !isOpen {
		return false, err
	}
	c := podconns.Counters(s)
	h, _ := n.counter.HTTP2(s.Local, s.Remote)
	calls := n.counter.UnreadCalls(h, c.Read)
	// There must be an unread call, and the application must have stopped at the end of a frame.
	if calls.FirstID == 0 || h.Boundary == 0 || h.Boundary != c.Written {
		return false, nil
	}
	if isHarmless := willRepeat(h, calls, c.Unread) && p.hasGoAwayGracePassed(s, h); !mayFail && (!isHarmless || calls.Wait < o.MinWait) {
		return false, nil
	}
	at := takeover.Point{
		Local: s.Local, Remote: s.Remote, Read: c.Read, Written: c.Written,
		ReadSeq: h.ClientSeq + uint32(c.Read), WriteSeq: h.AppSeq + uint32(c.Written),
	}
	// A GOAWAY names the last stream that it doesn't refuse. The IDs of a client's streams grow in steps of two.
	switch err = p.takeAndRefuse(s, at, max(calls.FirstID, 2)-2); {
	case errors.Is(err, takeover.ErrChanged), errors.Is(err, errNotNow):
		return false, nil
	case errors.Is(err, takeover.ErrTorn):
		return true, err
	}
	return err == nil, err
}

// willRepeat reports whether the client will repeat every call that is open when its connection ends.
func willRepeat(h outcomes.HTTP2, calls outcomes.UnreadCalls, unreadBytes uint32) bool {
	return h.IsFromGRPCLibrary && calls.AreAlone && calls.AreComplete && unreadBytes <= maxRepeatedBytes
}

// hasGoAwayGracePassed reports whether the client has had time to act on the first GOAWAY, which Drain sends and which
// refuses no call. Until the client has acted on it, the client can still begin a call that is too large to repeat.
//
// The severer can't send the first GOAWAY while it can't suspend the application, or if the frame could end the open
// calls. There is then nothing to wait for, so the result is true.
func (p *pod) hasGoAwayGracePassed(s sockets.Socket, h outcomes.HTTP2) bool {
	if write, isOwn := p.node.ownWrites.Load(s.Cookie); isOwn {
		return time.Since(write.(ownWrite).at) >= GoAwayGrace
	}
	return h.IsDraining || !h.DoCallsSurviveGoAway || p.suspender.recentFailure() != nil
}

func (p *pod) takeAndRefuse(s sockets.Socket, at takeover.Point, lastStream uint32) error {
	slot := p.takeSlot(s.Cookie, int(s.ReadQueue)+uploadSlack)
	if slot == nil {
		return errNotNow
	}
	at.MaxUnread = slot.bytes
	client, _, err := p.takeFromHolder(s, at, slot)
	if err != nil {
		slot.release()
		return err
	}
	p.node.counter.Ignore(s.Local, s.Remote)
	go func() {
		defer slot.release()
		sendGoAwayAndClose(client, lastStream)
	}()
	return nil
}

// sendGoAwayAndClose sends a GOAWAY, and then closes the connection. It avoids a reset, which could overtake the frame.
func sendGoAwayAndClose(client *net.TCPConn, lastStream uint32) {
	defer func() { _ = client.Close() }()                   // the client has got all that it can
	_ = client.SetWriteDeadline(time.Now().Add(CloseGrace)) // the write fails, too, if the connection is closed
	if _, err := client.Write(goAwayFrame(lastStream)); err != nil {
		return
	}
	discardFor(client, GoAwayGrace)
	closeGently(client)
}

// closeGently ends a connection with a FIN instead of a reset, as an application ends an idle one. The caller must
// still close the connection.
func closeGently(client *net.TCPConn) {
	_, _ = client.SetLinger(-1), client.CloseWrite() // they fail only if the client has gone
	discardFor(client, CloseGrace)
}

// discardFor reads until the client closes its side, or the time has passed.
func discardFor(client *net.TCPConn, d time.Duration) {
	if client.SetReadDeadline(time.Now().Add(d)) == nil {
		_ = copyAll(io.Discard, client) // any error means that there is no more
	}
}
