package sampler

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// played is the network namespace of a pod, with sockets that the test sets.
type played struct {
	queue   sockets.AcceptQueue
	clients []string // their addresses
	fails   error
	closed  int
	asked   []sockets.Query
	// received and read apply to each client. got counts the connections that were looked at.
	received, read uint64
	got            int
	uncounted      bool // CountInUse returns an error
	info           sockets.TCPInfo
}

func (p *played) List(_ context.Context, q sockets.Query, each func(sockets.Socket) error) error {
	p.asked = append(p.asked, q)
	if p.fails != nil {
		return p.fails
	}
	local := netip.MustParseAddrPort("10.0.0.1:8080")
	if slices.Contains(q.States, sockets.Listen) {
		return each(sockets.Socket{State: sockets.Listen, Local: local, ReadQueue: p.queue.Length, WriteQueue: p.queue.Limit})
	}
	for _, c := range p.clients {
		if err := each(p.socket(c)); err != nil {
			return err
		}
	}
	return nil
}

func (p *played) Refresh(_ context.Context, connections []sockets.Socket, each func(sockets.Socket)) error {
	for _, s := range connections {
		p.got++
		if slices.Contains(p.clients, s.Remote.String()) {
			each(p.socket(s.Remote.String()))
		}
	}
	return nil
}

func (p *played) CountInUse() (int, error) {
	if p.uncounted {
		return 0, sockets.ErrUnsupported
	}
	return len(p.clients) + 1, nil
}

func (p *played) socket(remote string) sockets.Socket {
	from := netip.MustParseAddrPort(remote)
	address := from.Addr().As16()
	s := sockets.Socket{
		State: sockets.Established, Local: netip.MustParseAddrPort("10.0.0.1:8080"), Remote: from,
		Inode: 1, Cookie: uint64(binary.BigEndian.Uint32(address[12:]))<<16 | uint64(from.Port()), Info: new(p.info),
	}
	s.Info.BytesReceived = p.received
	s.ReadQueue = uint32(p.received - p.read)
	return s
}

func (p *played) Close() error {
	p.closed++
	return nil
}

func newWatch(p *played) (w *watch, told *[]wire.Observation) {
	told = &[]wire.Observation{}
	w = &watch{
		target: Target{Server: "shop/web-0", UID: "u", Port: 8080, Window: time.Second, Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.1")}},
		enter: func(context.Context, []netip.Addr) (namespace, error) {
			if errors.Is(p.fails, sockets.ErrNoNamespace) {
				return nil, p.fails
			}
			return p, nil
		},
		spared: func() map[netip.Addr]bool { return map[netip.Addr]bool{netip.MustParseAddr("10.0.9.9"): true} },
		moving: func() bool { return false }, doubted: func() bool { return false }, awaited: func() bool { return false },
		tell: func(o wire.Observation) { *told = append(*told, o) },
		log:  slog.New(slog.DiscardHandler), looks: func() {}, woke: func(time.Time, time.Time) {},
	}
	w.begin()
	return w, told
}
