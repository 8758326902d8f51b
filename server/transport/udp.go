package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// udpReadBufferSize is the buffer size for one datagram, in bytes. The extra byte reveals a datagram that is
	// too long.
	udpReadBufferSize = wire.DatagramSize + 1
	// udpSocketBufferSize is how much the kernel may buffer while the server is busy, in bytes: thousands of
	// heartbeats, for a few milliseconds.
	udpSocketBufferSize = 4 << 20
)

// UDP receives datagrams on one address and answers them.
type UDP struct {
	cfg    *Config
	socket *net.UDPConn
	addr   netip.AddrPort
}

// ListenUDP binds an address for datagrams.
func (l *Listeners) ListenUDP(address string) (*UDP, error) {
	conn, err := net.ListenPacket("udp", address)
	if err != nil {
		return nil, fmt.Errorf("server: ListenUDP: %w", err)
	}
	u := &UDP{cfg: &l.cfg, socket: conn.(*net.UDPConn)}
	_ = u.socket.SetReadBuffer(udpSocketBufferSize) // best effort: the system may cap the size
	u.addr = u.socket.LocalAddr().(*net.UDPAddr).AddrPort()
	return u, nil
}

// Addr returns the address that datagrams are received on.
func (u *UDP) Addr() netip.AddrPort { return u.addr }

// Close releases the address.
func (u *UDP) Close() error { return u.socket.Close() }

// udpBatch holds datagrams that were received together. The next read overwrites them.
type udpBatch interface {
	// read waits for datagrams, and may time out with n = 0. It calls newReadInfo after the wait and before
	// it reads.
	read(newReadInfo func() ReadInfo) (n int, m ReadInfo, err error)
	// payload returns datagram i. The caller may overwrite it with a reply.
	payload(i int) []byte
	sourceAddr(i int) netip.AddrPort
	// reply sends the first wire.DatagramSize bytes of datagram i back, at the latest when flush is called.
	reply(i int)
	flush()
	close() error
}

// Run passes each datagram to handle until the context ends. If handle returns true, it has
// replaced the datagram by an answer.
func (u *UDP) Run(ctx context.Context, handle func(b []byte, from netip.AddrPort, m ReadInfo) bool) error {
	stop := context.AfterFunc(ctx, func() { _ = u.socket.Close() })
	defer stop()
	in, err := u.openBatch()
	switch {
	case ctx.Err() != nil:
		return nil
	case err != nil:
		return fmt.Errorf("server: UDP: %w", err)
	}
	defer func() { _ = in.close() }()
	newReadInfo := func() ReadInfo { return ReadInfo{Stamp: u.cfg.Clock.Stamp(), Revision: u.cfg.Revision()} }
	for {
		n, m, err := in.read(newReadInfo)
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
			if handle(in.payload(i), in.sourceAddr(i), m) {
				in.reply(i)
			}
		}
		in.flush()
		u.cfg.Observe(time.Since(m.Read))
	}
}

func (u *UDP) openBatch() (udpBatch, error) {
	if f := u.cfg.Faults; f != nil {
		return &delayedUDPBatch{&portableUDPBatch{socket: u.socket}, f.startDelayQueue()}, nil
	}
	if u.cfg.Loops < 0 {
		return &portableUDPBatch{socket: u.socket}, nil
	}
	return newUDPBatch(u.socket)
}

// portableUDPBatch receives one datagram at a time. It works on every operating system.
type portableUDPBatch struct {
	socket     *net.UDPConn
	payloadLen int
	remote     netip.AddrPort
	buf        [udpReadBufferSize]byte
}

func (s *portableUDPBatch) read(newReadInfo func() ReadInfo) (int, ReadInfo, error) {
	var err error
	s.payloadLen, s.remote, err = s.socket.ReadFromUDPAddrPort(s.buf[:])
	m := newReadInfo() // taken after the read, which is safe because a datagram contains the time at which it was sent
	m.Read = time.Now()
	return 1, m, err
}

func (s *portableUDPBatch) payload(int) []byte            { return s.buf[:s.payloadLen] }
func (s *portableUDPBatch) sourceAddr(int) netip.AddrPort { return s.remote }
func (s *portableUDPBatch) reply(int) {
	_, _ = s.socket.WriteToUDPAddrPort(s.buf[:wire.DatagramSize], s.remote)
}
func (s *portableUDPBatch) flush()       {}
func (s *portableUDPBatch) close() error { return s.socket.Close() }
