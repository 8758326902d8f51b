package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// maxUDPTestHeartbeats is the number of heartbeats that the client sends over both TCP and UDP, to test
// whether UDP works. If none of the datagrams is answered, the client stays on TCP.
const maxUDPTestHeartbeats = 3

// udpChannel sends and receives datagrams for a session. Each session starts with a TCP connection. The
// client closes the TCP connection after the first answer to a datagram, unless a caller needs it.
type udpChannel struct {
	conn          net.Conn
	now           func() time.Time
	receiveCipher *wire.ClientCipher // only for the reading goroutine

	mu                  sync.Mutex
	sendCipher          *wire.ClientCipher
	lastSequenceNumber  uint32
	unansweredDatagrams []sentDatagram // the latest unanswered datagrams, oldest first
	intervalMillis      uint32         // the heartbeat interval to send in datagrams; 0: keep the interval from CONNECT
	// serverTimeMillis is the latest known reading of the server's clock.
	serverTimeMillis     uint64
	serverTimeReceivedAt time.Time

	readerDone chan struct{} // closed when readReplies has returned
	// isHandlingReply is set while readReplies passes a reply on.
	isHandlingReply atomic.Bool

	// Only the eventLoop uses the fields below.

	testHeartbeatsSent int
	hasServerAnswered  bool
	isTCPClosed        bool
}

// sentDatagram is a datagram that the server hasn't answered yet.
type sentDatagram struct {
	sequenceNumber uint32
	sentAt         time.Time
	intervalMillis uint32
}

// datagramReplyEvent carries the server's reply to a datagram. requestSentAt and requestIntervalMillis
// describe the datagram that was answered. Both are zero if the client no longer tracks that datagram.
type datagramReplyEvent struct {
	message               wire.Datagram
	requestSentAt         time.Time
	requestIntervalMillis uint32
}

// udpFailedEvent: the UDP socket has returned an error.
type udpFailedEvent struct{ err error }

// openUDPChannel opens a UDP socket to the address that the server offered in its CONNACK. It returns nil if
// the server offered none, or if the socket can't be opened.
func (c *Client) openUDPChannel(ctx context.Context, user paho.UserProperties) *udpChannel {
	offer, ok := userProperty(user, wire.PropUDPHeartbeats)
	if !c.cfg.UDP || !ok {
		return nil
	}
	at := c.cfg.Clock.Now()
	ch, err := func() (*udpChannel, error) {
		grant, err := wire.ParseDatagramGrant(offer)
		if err != nil {
			return nil, err
		}
		ch := &udpChannel{now: c.cfg.Clock.Now, serverTimeMillis: grant.ServerTimeMillis, serverTimeReceivedAt: at, readerDone: make(chan struct{})}
		if ch.sendCipher, err = wire.NewClientCipher(grant.Session, grant.Key); err != nil {
			return nil, err
		}
		if ch.receiveCipher, err = wire.NewClientCipher(grant.Session, grant.Key); err != nil {
			return nil, err
		}
		ch.conn, err = c.cfg.Dialer(ctx, "udp", grant.ServerAddress)
		return ch, err
	}()
	if err != nil {
		c.cfg.Logger.Debug("Could not use UDP", "error", err)
		return nil
	}
	return ch
}

// send sends a datagram and returns its sequence number. The time at is recorded as the datagram's send time.
func (u *udpChannel) send(k wire.DatagramKind, at time.Time) uint32 {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.lastSequenceNumber++
	u.unansweredDatagrams = append(u.unansweredDatagrams, sentDatagram{u.lastSequenceNumber, at, u.intervalMillis})
	if len(u.unansweredDatagrams) > 16 {
		u.unansweredDatagrams = u.unansweredDatagrams[1:]
	}
	var b [wire.DatagramSize]byte
	u.sendCipher.Seal(b[:], wire.Datagram{
		Kind: k, RequestCounter: u.lastSequenceNumber, ServerTimeMillis: u.serverTimeMillis + uint64(max(u.now().Sub(u.serverTimeReceivedAt), 0).Milliseconds()), HeartbeatIntervalMillis: u.intervalMillis,
	})
	_, _ = u.conn.Write(b[:]) // if this fails, Read returns the error
	return u.lastSequenceNumber
}

// setInterval changes the interval that the next datagrams declare to the server.
func (u *udpChannel) setInterval(d time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.intervalMillis = uint32(d.Milliseconds())
}

// recordReply matches a reply from the server with the datagram that it answers. Earlier datagrams that are
// still unanswered are treated as lost.
func (u *udpChannel) recordReply(m wire.Datagram) (r datagramReplyEvent) {
	u.mu.Lock()
	defer u.mu.Unlock()
	r.message = m
	for len(u.unansweredDatagrams) > 0 && u.unansweredDatagrams[0].sequenceNumber <= m.RequestCounter {
		if q := u.unansweredDatagrams[0]; q.sequenceNumber == m.RequestCounter {
			r.requestSentAt, r.requestIntervalMillis = q.sentAt, q.intervalMillis
		}
		u.unansweredDatagrams = u.unansweredDatagrams[1:]
	}
	if m.Kind != wire.DatagramSessionGone && (m.ServerTimeMillis > u.serverTimeMillis || m.Kind == wire.DatagramClockSkew && !r.requestSentAt.IsZero()) {
		u.serverTimeMillis, u.serverTimeReceivedAt = m.ServerTimeMillis, u.now()
	}
	return r
}

// readReplies passes answers to postEvent, until the channel is closed or sendDisconnect is called.
func (u *udpChannel) readReplies(postEvent func(any)) {
	defer close(u.readerDone)
	b := make([]byte, wire.DatagramSize+1)
	for {
		n, err := u.conn.Read(b)
		switch {
		case errors.Is(err, net.ErrClosed), errors.Is(err, os.ErrDeadlineExceeded):
			return
		case err != nil:
			postEvent(udpFailedEvent{fmt.Errorf("datagrams: %w", err)})
			return
		}
		if m, err := u.receiveCipher.Open(b[:n]); err == nil {
			u.isHandlingReply.Store(true)
			postEvent(u.recordReply(m))
			u.isHandlingReply.Store(false)
		} // a datagram that can't be decrypted isn't from the server
	}
}

// maxUDPDisconnectAttempts is how many times sendDisconnect sends its datagram before it gives up.
const maxUDPDisconnectAttempts = 3

// sendDisconnect tells the server over UDP that the client is going offline, and waits for the confirmation.
func (u *udpChannel) sendDisconnect(timeout time.Duration) error {
	_ = u.conn.SetReadDeadline(time.Now())
	<-u.readerDone
	b, first := make([]byte, wire.DatagramSize+1), uint32(0)
	for range maxUDPDisconnectAttempts {
		counter := u.send(wire.DatagramLeave, u.now())
		first = cmp.Or(first, counter)
		_ = u.conn.SetReadDeadline(time.Now().Add(timeout / maxUDPDisconnectAttempts))
		for {
			n, err := u.conn.Read(b)
			if err != nil {
				break
			}
			m, err := u.receiveCipher.Open(b[:n])
			if err == nil && m.Kind == wire.DatagramClockSkew {
				u.recordReply(m)
				break // The server rejected the datagram's timestamp, so retry with the server's time.
			}
			if err == nil && (m.Kind == wire.DatagramSessionGone || m.Kind == wire.DatagramOK && m.RequestCounter >= first) {
				return nil
			}
		}
	}
	return fmt.Errorf("datagrams: %w", ErrTimeout)
}

func (s *session) isUDPOnly() bool { return s.udp != nil && s.udp.isTCPClosed }

// sendUDPHeartbeat sends a heartbeat as a datagram if the session uses only UDP, or is still testing it. It
// returns false if the heartbeat must also go over the TCP connection.
func (l *eventLoop) sendUDPHeartbeat(s *session) bool {
	if s.udp == nil {
		return false
	}
	if s.udp.isTCPClosed || !s.udp.hasServerAnswered && s.udp.testHeartbeatsSent < maxUDPTestHeartbeats {
		s.udp.testHeartbeatsSent++
		s.udp.send(wire.DatagramHeartbeat, l.lastEventAt)
	}
	return s.udp.isTCPClosed
}

// handleDatagramReply handles the server's reply to a datagram. It ignores replies that match no pending
// datagram, because the network or an attacker can replay them.
func (l *eventLoop) handleDatagramReply(s *session, r datagramReplyEvent) {
	switch k := r.message.Kind; {
	case r.requestSentAt.IsZero():
		return
	case k == wire.DatagramSessionGone && s.udp.isTCPClosed:
		l.processEvent(sessionLostEvent{})
		return
	case k == wire.DatagramSessionGone:
		return // Nothing to do, because the server will also close the TCP connection.
	case k == wire.DatagramClockSkew: // The server rejected the timestamp, so resend the heartbeat with the server's time.
		s.udp.send(wire.DatagramHeartbeat, r.requestSentAt)
		return
	case !s.udp.hasServerAnswered:
		s.udp.hasServerAnswered = true
		l.maybeSwitchToUDP(s)
	case s.udp.isTCPClosed:
		l.metrics.heartbeatRTTSeconds.Observe(l.cfg.Clock.Now().Sub(r.requestSentAt).Seconds())
		l.processEvent(packetReceivedEvent{isPingResp: true, heartbeatSentAt: r.requestSentAt})
	}
	if l.activeSession != s || !s.udp.isTCPClosed {
		return
	}
	switch serverInterval := r.message.HeartbeatIntervalMillis; {
	case r.message.Kind == wire.DatagramDraining:
		l.processEvent(disconnectEvent{refusal: &Refusal{"datagram", packets.DisconnectUseAnotherServer, "clients are moved away from here"}})
	case serverInterval < r.requestIntervalMillis && r.requestIntervalMillis == 1000*uint32(l.stateMachine.intervalPolicy.secondsKnownToServer): // the server has refused the declared interval as too long
		l.processEvent(intervalRefusedEvent{uint16(serverInterval / 1000)})
	}
}

// maybeSwitchToUDP closes the TCP connection if the server answers datagrams and nothing else needs the
// connection.
func (l *eventLoop) maybeSwitchToUDP(s *session) {
	if s == nil || s.udp == nil || !s.udp.hasServerAnswered || s.udp.isTCPClosed || l.tcpHoldCount.Load() > 0 || l.watchRegistry.hasSubscriptions() {
		return
	}
	s.udp.isTCPClosed = true
	s.tcpClosedForUDP.Store(true)
	l.cfg.Logger.Debug("Heartbeats use UDP now", "server", s.serverName, "address", s.address)
	l.wg.Go(func() { _ = s.conn.Close() }) // Send no DISCONNECT, because the session continues over UDP.
	s.udp.setInterval(time.Duration(l.stateMachine.intervalPolicy.secondsKnownToServer) * time.Second)
	l.processEvent(packetReceivedEvent{}) // Mark all pending TCP heartbeats as answered: the UDP reply proved that the server works, and no TCP answers can arrive any more.
}

// keepTCPOpen keeps the TCP connection from being closed in UDP mode until release is called. The eventLoop must
// not call it.
func (c *Client) keepTCPOpen() (release func()) {
	c.tcpHoldCount.Add(1)
	return func() {
		if c.tcpHoldCount.Add(-1) == 0 && c.cfg.UDP {
			c.postEvent(tcpReleasedEvent{})
		}
	}
}

// ensureTCPOpen opens the TCP connection if it is closed, and keeps it until release is called.
func (c *Client) ensureTCPOpen() (release func()) {
	release = c.keepTCPOpen()
	if c.cfg.UDP {
		c.postEvent(tcpNeededEvent{})
	}
	return release
}
