package sampler

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// noHandover is the Node of a severer without the privileges.
var noHandover *handover.Node

const listenerInode = 9999

// fakePodSockets is the network namespace of a pod, with sockets that the test sets.
type fakePodSockets struct {
	queue      sockets.AcceptQueue
	clients    []string // the clients' addresses
	listErr    error
	closeCalls int
	queries    []sockets.Query
	// bytesReceived and bytesRead apply to each client. refreshedConns counts the connections passed to
	// Refresh.
	bytesReceived, bytesRead uint64
	refreshedConns           int
	failCountInUse           bool
	info                     sockets.TCPInfo
	// If clock is set, the application has answered all that it has read, most recently at answeredAt.
	clock      *time.Time
	answeredAt time.Time
	// changeSocket makes a connection differ from the others, if it is set.
	changeSocket func(*sockets.Socket)
}

func (p *fakePodSockets) List(_ context.Context, q sockets.Query, visit func(sockets.Socket) error) error {
	p.queries = append(p.queries, q)
	if p.listErr != nil {
		return p.listErr
	}
	local := netip.MustParseAddrPort("10.0.0.1:8080")
	if slices.Contains(q.States, sockets.Listen) {
		if err := visit(sockets.Socket{State: sockets.Listen, Local: local, Inode: listenerInode, ReadQueue: p.queue.Length, WriteQueue: p.queue.Limit}); err != nil || len(q.States) == 1 {
			return err
		}
	}
	for _, c := range p.clients {
		if err := visit(p.socket(c)); err != nil {
			return err
		}
	}
	return nil
}

func (p *fakePodSockets) Refresh(_ context.Context, connections []sockets.Socket, visit func(sockets.Socket)) error {
	for _, s := range connections {
		if s.State != sockets.Listen {
			p.refreshedConns++
		}
		if slices.Contains(p.clients, s.Remote.String()) {
			visit(p.socket(s.Remote.String()))
		}
	}
	return nil
}

func (p *fakePodSockets) ListConntrack(func(sockets.ConntrackEntry)) error { return nil }
func (p *fakePodSockets) NamespaceInode() (uint64, error)                  { return 1, nil }

func (p *fakePodSockets) CountInUse() (int, error) {
	if p.failCountInUse {
		return 0, sockets.ErrUnsupported
	}
	return len(p.clients) + 1, nil
}

func (p *fakePodSockets) socket(remote string) sockets.Socket {
	from := netip.MustParseAddrPort(remote)
	address := from.Addr().As16()
	s := sockets.Socket{
		State: sockets.Established, Local: netip.MustParseAddrPort("10.0.0.1:8080"), Remote: from,
		Inode: 1, Cookie: uint64(binary.BigEndian.Uint32(address[12:]))<<16 | uint64(from.Port()), TCPInfo: new(p.info),
	}
	s.TCPInfo.BytesReceived = p.bytesReceived
	if p.clock != nil {
		s.TCPInfo.BytesAcked, s.TCPInfo.TimeSinceLastSend = p.bytesRead, p.clock.Sub(p.answeredAt)
	}
	s.ReadQueue = uint32(p.bytesReceived - p.bytesRead)
	if p.changeSocket != nil {
		p.changeSocket(&s)
	}
	return s
}

func (p *fakePodSockets) Close() error {
	p.closeCalls++
	return nil
}

func newTestWatcher(p *fakePodSockets) (w *podWatcher, reported *[]wire.Observation) {
	reported = &[]wire.Observation{}
	w = &podWatcher{
		handover: noHandover,
		target:   Target{PodKey: "shop/web-0", UID: "u", Port: 8080, Window: time.Second, Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.1")}},
		openNamespace: func(context.Context, []netip.Addr) (podSockets, error) {
			if errors.Is(p.listErr, sockets.ErrNoNamespace) {
				return nil, p.listErr
			}
			return p, nil
		},
		observerAddresses: func() map[netip.Addr]bool { return map[netip.Addr]bool{netip.MustParseAddr("10.0.9.9"): true} },
		isMovingClients:   func() bool { return false }, isPodSuspect: func() bool { return false }, doesControllerNeedScans: func() bool { return false },
		publish: func(o wire.Observation) { *reported = append(*reported, o) },
		log:     slog.New(slog.DiscardHandler), onFullScan: func() {}, onWakeup: func(time.Time, time.Time) {},
	}
	return w, reported
}

func (*fakePodSockets) CountRequests(outcomes.Target) (outcomes.Tap, error) {
	return nil, outcomes.ErrTurnedOff
}
