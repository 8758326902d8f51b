//go:build !linux

package handover

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// Node does nothing, because a handover needs Linux.
type Node struct{}

// New returns errors.ErrUnsupported.
func New(string, string, *outcomes.Counter) (*Node, error) { return nil, errors.ErrUnsupported }

func (*Node) Run(context.Context) error                   { return nil }
func (*Node) CloseLeftovers(context.Context) (int, error) { return 0, nil }
func (*Node) AllowResets(*sockets.DiagConn)               {}
func (*Node) Watch(map[types.UID]Target)                  {}
func (*Node) Problem(types.UID) error                     { return ErrNotGranted }
func (*Node) Conceal(*sockets.Socket) bool                { return true }
func (*Node) LimitedAt() time.Time                        { return time.Time{} }
func (*Node) HasSuspects(types.UID) bool                  { return false }
func (*Node) SuspendedAt(types.UID) time.Time             { return time.Time{} }
func (*Node) DequeuedAt(types.UID) time.Time              { return time.Time{} }
func (*Node) Prospect(types.UID, sockets.Socket) Prospect { return None }
func (*Node) Round(context.Context, Order) (int, error)   { return 0, ErrNotGranted }
func (*Node) Protocol(types.UID, sockets.Socket) Protocol { return Other }

func (*Node) Drain(context.Context, Order, []sockets.Socket) ([]uint64, error) {
	return nil, ErrNotGranted
}

func (*Node) Refuse(context.Context, Order, sockets.Socket, bool) (bool, error) {
	return false, ErrNotGranted
}

func (*Node) OpenRequests(types.UID, sockets.Socket) OpenRequests { return OpenRequests{} }
func (*Node) Session(types.UID, sockets.Socket) session.Kind      { return session.None }
func (*Node) StopCounting(sockets.Socket)                         {}
func (*Node) NewDiscarder(*sockets.DiagConn) Discarder            { return Discarder{} }

// Discarder does nothing, because it needs Linux.
type Discarder struct{}

func (Discarder) CanDiscard() bool                                         { return false }
func (Discarder) Peek(sockets.Socket) []byte                               { return nil }
func (Discarder) Discard(context.Context, types.UID, sockets.Socket) error { return ErrNotGranted }

func (*Node) CallerOf(_ types.UID, s sockets.Socket) Caller {
	return Caller{Local: s.Local, Remote: s.Remote, Cookie: s.Cookie}
}
func (*Node) UserCallers(types.UID) []Caller { return nil }

func (*Node) Receive(context.Context, types.UID, netip.Addr, uint16) (*Hop, error) {
	return nil, ErrNotGranted
}

// Hop does nothing, because it needs Linux.
type Hop struct{}

func (*Hop) Serve(*net.TCPConn) {}
func (*Hop) Close()             {}
