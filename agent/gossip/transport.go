package gossip

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/go-sockaddr"
	"github.com/hashicorp/memberlist"
)

// socketRetryDelay is the wait after an error of a socket, such as a lack of file descriptors.
const socketRetryDelay = 100 * time.Millisecond

// transport implements memberlist.Transport. It replaces memberlist's own transport, which allocates 64 KiB for each
// packet. The garbage collection of those buffers took a fifth of an idle agent's CPU time.
type transport struct {
	udp     *net.UDPConn
	tcp     net.Listener
	packets chan *memberlist.Packet
	streams chan net.Conn
	readers sync.WaitGroup
}

func listen(address string) (*transport, error) {
	tcp, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	udp, err := net.ListenPacket("udp", address)
	if err != nil {
		return nil, errors.Join(err, tcp.Close())
	}
	t := &transport{udp: udp.(*net.UDPConn), tcp: tcp, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn)}
	// A large buffer holds the burst of gossip after a zone has failed. Ignore the error, because the default size
	// works too.
	_ = t.udp.SetReadBuffer(2 << 20)
	return t, nil
}

// start passes incoming packets and connections to memberlist until Shutdown. Memberlist must already be running,
// because the channels have no buffer.
func (t *transport) start() {
	buf := make([]byte, math.MaxUint16)
	t.startReadLoop(func() error {
		n, from, err := t.udp.ReadFrom(buf)
		if n > 0 {
			t.packets <- &memberlist.Packet{Buf: bytes.Clone(buf[:n]), From: from, Timestamp: time.Now()}
		}
		return err
	})
	t.startReadLoop(func() error {
		conn, err := t.tcp.Accept()
		if err == nil {
			t.streams <- conn
		}
		return err
	})
}

func (t *transport) startReadLoop(read func() error) {
	t.readers.Go(func() {
		for err := read(); !errors.Is(err, net.ErrClosed); err = read() {
			if err != nil {
				<-time.After(socketRetryDelay)
			}
		}
	})
}

func (t *transport) FinalAdvertiseAddr(ip string, port int) (_ net.IP, _ int, err error) {
	if bound := t.tcp.Addr().(*net.TCPAddr); ip == "" {
		ip, port = bound.IP.String(), bound.Port
		if bound.IP.IsUnspecified() {
			ip, err = sockaddr.GetPrivateIP()
		}
	}
	address, invalid := netip.ParseAddr(ip)
	if invalid != nil {
		return nil, 0, cmp.Or(err, errors.New("this machine has no private IP address: name one to advertise"))
	}
	return address.Unmap().AsSlice(), port, nil
}

func (t *transport) WriteTo(b []byte, address string) (time.Time, error) {
	to, err := netip.ParseAddrPort(address)
	if err == nil {
		_, err = t.udp.WriteToUDPAddrPort(b, to)
	}
	return time.Now(), err
}

func (t *transport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", address, timeout)
}

func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *transport) StreamCh() <-chan net.Conn           { return t.streams }

func (t *transport) Shutdown() error {
	defer t.readers.Wait()
	return errors.Join(t.udp.Close(), t.tcp.Close())
}
