package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/internal/server/datagram"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// udpRoom is the buffer for one datagram, in bytes. A longer one than ours is malformed.
	udpRoom = datagram.Size + 1
	// udpBuffer is how much the kernel may keep while the server is busy, in bytes: thousands
	// of heartbeats, for a few milliseconds.
	udpBuffer = 4 << 20
)

// UDP receives datagrams on one address and answers them.
type UDP struct {
	cfg    *Config
	socket *net.UDPConn
	addr   netip.AddrPort
}

// ListenUDP takes an address for datagrams.
func (l *Listeners) ListenUDP(address string) (*UDP, error) {
	at, err := net.ListenPacket("udp", address)
	if err != nil {
		return nil, fmt.Errorf("server: ListenUDP: %w", err)
	}
	u := &UDP{cfg: &l.cfg, socket: at.(*net.UDPConn)}
	_ = u.socket.SetReadBuffer(udpBuffer) // as far as the system allows it
	u.addr = u.socket.LocalAddr().(*net.UDPAddr).AddrPort()
	return u, nil
}

// Addr returns the address that datagrams are received on.
func (u *UDP) Addr() netip.AddrPort { return u.addr }

// Close releases the address.
func (u *UDP) Close() error { return u.socket.Close() }

// batch is some datagrams that were received together. The next read overwrites them.
type batch interface {
	// read waits for datagrams, or for a while: n may be 0. It calls before when the wait is
	// over and before it reads.
	read(before func() Moment) (n int, m Moment, err error)
	// at returns one as it came, with room for an answer.
	at(i int) []byte
	from(i int) netip.AddrPort
	// answer sends the beginning of one back, at the latest when flush is called.
	answer(i int)
	flush()
	close() error
}

// Run passes each datagram to handle until the context ends. If handle returns true, it has
// replaced the datagram by an answer.
func (u *UDP) Run(ctx context.Context, handle func(b []byte, from netip.AddrPort, m Moment) bool) error {
	stop := context.AfterFunc(ctx, func() { _ = u.socket.Close() })
	defer stop()
	in, err := u.open()
	switch {
	case ctx.Err() != nil:
		return nil
	case err != nil:
		return fmt.Errorf("server: UDP: %w", err)
	}
	defer func() { _ = in.close() }()
	before := func() Moment { return Moment{Stamp: u.cfg.Clock.Stamp(), Revision: u.cfg.Revision()} }
	for {
		n, m, err := in.read(before)
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("server: UDP: %w", err)
		case err != nil: // no memory, or an earlier answer couldn't be delivered
			_ = timing.Sleep(ctx, 10*time.Millisecond)
			continue
		case n == 0:
			continue
		}
		for i := range n {
			if handle(in.at(i), in.from(i), m) {
				in.answer(i)
			}
		}
		in.flush()
		u.cfg.Observe(time.Since(m.Read))
	}
}

func (u *UDP) open() (batch, error) {
	if f := u.cfg.Faults; f != nil {
		return &slowBatch{&single{socket: u.socket}, f.queue()}, nil
	}
	if u.cfg.Loops < 0 {
		return &single{socket: u.socket}, nil
	}
	return newBatch(u.socket)
}

// single receives one datagram at a time, on every system.
type single struct {
	socket *net.UDPConn
	n      int
	remote netip.AddrPort
	buf    [udpRoom]byte
}

func (s *single) read(before func() Moment) (int, Moment, error) {
	var err error
	s.n, s.remote, err = s.socket.ReadFromUDPAddrPort(s.buf[:])
	m := before() // it is from after the read, but a datagram itself says when it was sent
	m.Read = time.Now()
	return 1, m, err
}

func (s *single) at(int) []byte           { return s.buf[:s.n] }
func (s *single) from(int) netip.AddrPort { return s.remote }
func (s *single) answer(int)              { _, _ = s.socket.WriteToUDPAddrPort(s.buf[:datagram.Size], s.remote) }
func (s *single) flush()                  {}
func (s *single) close() error            { return s.socket.Close() }
