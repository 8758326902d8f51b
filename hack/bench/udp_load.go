//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// udpLoad is a set of clients that have connected over TLS, closed the connection, and send datagrams from
// one shared socket.
type udpLoad struct {
	fd                int
	clients           []udpClient
	clientIndexBySlot map[uint32]int32
	buf               []byte
}

type udpClient struct {
	codec               *wire.ClientCipher
	serverTimeAtGrant   uint64
	keyGrantedAt        time.Time
	heartbeatCounter    uint32
	heartbeatSentOffset time.Duration // send time relative to the start of the run, plus 1 ns; zero if no response is pending
}

// newUDPLoad connects n clients, inFlight of them at a time, and closes their connections. It returns how
// long that took.
func newUDPLoad(ctx context.Context, address string, n, inFlight int) (*udpLoad, time.Duration, error) {
	p := &udpLoad{fd: -1, clients: make([]udpClient, n), clientIndexBySlot: make(map[uint32]int32, n), buf: make([]byte, 2*wire.DatagramSize)}
	grants := make([]wire.DatagramGrant, n)
	start := time.Now()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(inFlight)
	for i := range n {
		group.Go(func() error {
			var err error
			grants[i], err = requestDatagramGrant(ctx, address, i)
			if err == nil {
				p.clients[i].serverTimeAtGrant, p.clients[i].keyGrantedAt = grants[i].ServerTimeMillis, time.Now()
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, 0, err
	}
	took := time.Since(start)
	for i, g := range grants {
		codec, err := wire.NewClientCipher(g.Session, g.Key)
		if err != nil {
			return nil, 0, err
		}
		p.clients[i].codec = codec
		p.clientIndexBySlot[g.Session.TableSlot] = int32(i)
	}
	to, err := net.ResolveUDPAddr("udp", grants[0].ServerAddress)
	if err != nil {
		return nil, 0, err
	}
	if p.fd, err = unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0); err != nil {
		return nil, 0, err
	}
	_ = unix.SetsockoptInt(p.fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 4<<20) // the kernel caps the size at the system's limit
	return p, took, unix.Connect(p.fd, &unix.SockaddrInet4{Port: to.Port, Addr: to.AddrPort().Addr().As4()})
}

// requestDatagramGrant connects a client, and closes the connection once the client has its key for
// datagrams.
func requestDatagramGrant(ctx context.Context, address string, i int) (wire.DatagramGrant, error) {
	var g wire.DatagramGrant
	d := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}} //nolint:gosec // the benchmark has started this server on loopback
	c, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return g, err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(responseTimeout)); err != nil {
		return g, err
	}
	connect := packets.Connect{
		ProtocolName: "MQTT", ProtocolVersion: 5, ClientID: fmt.Sprintf("client-%06d", i), CleanStart: true, KeepAlive: 600,
		UsernameFlag: true, Username: "bench/clients",
		Properties: &packets.Properties{User: []packets.User{{Key: wire.PropUDPHeartbeats, Value: "1"}}},
	}
	if _, err := connect.WriteTo(c); err != nil {
		return g, fmt.Errorf("send CONNECT: %w", err)
	}
	answer, err := packets.ReadPacket(c)
	if err != nil {
		return g, fmt.Errorf("await CONNACK: %w", err)
	}
	ack, ok := answer.Content.(*packets.Connack)
	if !ok || ack.ReasonCode != 0 {
		return g, fmt.Errorf("client %d was refused: %v", i, answer)
	}
	for _, u := range ack.Properties.User {
		if u.Key == wire.PropUDPHeartbeats {
			return wire.ParseDatagramGrant(u.Value)
		}
	}
	return g, fmt.Errorf("client %d was given no key", i)
}

func (p *udpLoad) close() { unix.Close(p.fd) }

// sendHeartbeats sends rate heartbeats per second, and returns how long the answers took. Lost datagrams
// aren't errors.
func (p *udpLoad) sendHeartbeats(rate int, d time.Duration) ([]time.Duration, error) {
	interval := time.Second / time.Duration(rate)
	latencies := make([]time.Duration, 0, int(d/interval))
	start := time.Now()
	for i := range p.clients {
		p.clients[i].heartbeatSentOffset = 0
	}
	next := 0
	for nextSendAt := time.Duration(0); ; {
		now := time.Since(start)
		for ; nextSendAt < d && nextSendAt <= now; nextSendAt += interval {
			c := &p.clients[next%len(p.clients)]
			next++
			if c.heartbeatSentOffset != 0 {
				continue
			}
			c.heartbeatCounter++
			c.heartbeatSentOffset = time.Since(start) + 1
			c.codec.Seal(p.buf, wire.Datagram{Kind: wire.DatagramHeartbeat, RequestCounter: c.heartbeatCounter, ServerTimeMillis: c.serverTimeAtGrant + uint64(time.Since(c.keyGrantedAt).Milliseconds())})
			if _, err := unix.Write(p.fd, p.buf[:wire.DatagramSize]); err != nil && !errors.Is(err, unix.EAGAIN) {
				return nil, fmt.Errorf("send a beat: %w", err)
			}
		}
		if now > d+time.Second || nextSendAt >= d && len(latencies) == next {
			return latencies, nil
		}
		wait := unix.NsecToTimespec(int64(max(nextSendAt-time.Since(start), 0)))
		if nextSendAt >= d {
			wait = unix.NsecToTimespec(int64(10 * time.Millisecond))
		}
		if _, err := unix.Ppoll([]unix.PollFd{{Fd: int32(p.fd), Events: unix.POLLIN}}, &wait, nil); err != nil && !errors.Is(err, unix.EINTR) {
			return nil, err
		}
		for {
			n, err := unix.Read(p.fd, p.buf)
			if err != nil {
				break // no more datagrams are queued
			}
			if took, ok := p.handleResponse(p.buf[:n], time.Since(start)); ok {
				latencies = append(latencies, took)
			}
		}
	}
}

// handleResponse matches a datagram from the server to its heartbeat, and returns the latency.
func (p *udpLoad) handleResponse(b []byte, now time.Duration) (took time.Duration, ok bool) {
	if len(b) != wire.DatagramSize {
		return 0, false
	}
	i, known := p.clientIndexBySlot[uint32(b[4])<<24|uint32(b[5])<<16|uint32(b[6])<<8|uint32(b[7])]
	if !known {
		return 0, false
	}
	c := &p.clients[i]
	m, err := c.codec.Open(b)
	if err != nil || m.Kind != wire.DatagramOK || m.RequestCounter != c.heartbeatCounter || c.heartbeatSentOffset == 0 {
		return 0, false
	}
	took = now - (c.heartbeatSentOffset - 1)
	c.heartbeatSentOffset = 0
	return took, true
}

// measureUDP is like measureServer, for clients that send datagrams.
func (p benchConfig) measureUDP(ctx context.Context, server *serverProcess) (f serverResult, err error) {
	warm, _, err := newUDPLoad(ctx, server.address, max(p.warmupClients, 1), 16)
	if err != nil {
		return f, err
	}
	if _, err := warm.sendHeartbeats(1000, 200*time.Millisecond); err != nil {
		return f, err
	}
	warm.close()
	if err := sleep(ctx, p.delayBeforeMemoryReading); err != nil {
		return f, err
	}
	before, err := residentMemoryBytes(server.pid)
	if err != nil {
		return f, err
	}
	cpu := processCPUTime(server.pid)
	l, took, err := newUDPLoad(ctx, server.address, p.connectionCount, 16)
	if err != nil {
		return f, err
	}
	defer l.close()
	f.connectsPerSecond = float64(p.connectionCount) / took.Seconds()
	f.cpuPerConnect = (processCPUTime(server.pid) - cpu) / time.Duration(p.connectionCount)
	if err := sleep(ctx, p.delayBeforeMemoryReading); err != nil {
		return f, err
	}
	after, err := residentMemoryBytes(server.pid)
	if err != nil {
		return f, err
	}
	f.bytesPerConnection = float64(after-before) / float64(max(p.connectionCount-p.warmupClients, 1)) // exclude the warm-up clients, because their memory is already part of the first reading
	if _, err := l.sendHeartbeats(p.pingsPerSecond, time.Second); err != nil {                        // a warm-up, which isn't measured
		return f, err
	}
	cpu = processCPUTime(server.pid)
	answers, err := l.sendHeartbeats(p.pingsPerSecond, p.pingDuration)
	if err != nil || len(answers) == 0 {
		return f, errors.Join(err, errors.New("beats were not answered"))
	}
	f.cpuNanosPerPing = float64(processCPUTime(server.pid)-cpu) / float64(len(answers))
	f.pingResponsesPerSecond = float64(len(answers)) / p.pingDuration.Seconds()
	f.latencyP50, f.latencyP99, f.latencyP999 = quantile(answers, 0.5), quantile(answers, 0.99), quantile(answers, 0.999)
	return f, nil
}
