package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/server/datagram"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// maxUDPTrials is how many heartbeats the client sends over TCP and also as datagrams, to test UDP. If
// it gets no answer to the datagrams, the network drops them, and the client keeps its TCP
// connection.
const maxUDPTrials = 3

// udpChannel sends and receives datagrams for a session. Each session starts with a TCP connection. The
// client closes the TCP connection after the first answer to a datagram, unless a caller needs it.
type udpChannel struct {
	conn         net.Conn
	now          func() time.Time
	receiveCodec *datagram.ClientCipher // only for the reading goroutine

	mu             sync.Mutex
	sendCodec      *datagram.ClientCipher
	counter        uint32
	unanswered     []sentDatagram // the latest unanswered datagrams, oldest first
	intervalMillis uint32         // the interval that datagrams declare; 0: the one from CONNECT
	// serverTimeMillis is the latest known reading of the server's clock.
	serverTimeMillis     uint64
	serverTimeReceivedAt time.Time

	readerDone chan struct{} // closed when readReplies has returned

	// Only the eventLoop uses the fields below.

	trialsSent  int
	hasAnswered bool
	isTCPClosed bool
}

// sentDatagram is a datagram that the server hasn't answered yet.
type sentDatagram struct {
	counter        uint32
	sentAt         time.Time
	intervalMillis uint32
}

// datagramReplyEvent is a server's answer. sentAt and sentIntervalMillis are from the datagram that it
// answers. They are zero if the client has forgotten that datagram.
type datagramReplyEvent struct {
	message            datagram.Message
	sentAt             time.Time
	sentIntervalMillis uint32
}

// udpFailedEvent: the UDP socket has returned an error.
type udpFailedEvent struct{ err error }

// openUDPChannel opens a UDP socket to the address that a CONNACK offers. It returns nil without an
// offer, or if that fails.
func (c *Client) openUDPChannel(ctx context.Context, user paho.UserProperties) *udpChannel {
	offer, ok := userProperty(user, wire.PropUDP)
	if !c.cfg.UDP || !ok {
		return nil
	}
	at := c.cfg.Clock.Now()
	ch, err := func() (*udpChannel, error) {
		grant, err := datagram.ParseGrant(offer)
		if err != nil {
			return nil, err
		}
		ch := &udpChannel{now: c.cfg.Clock.Now, serverTimeMillis: grant.TimeMillis, serverTimeReceivedAt: at, readerDone: make(chan struct{})}
		if ch.sendCodec, err = datagram.NewClientCipher(grant.Session, grant.Key); err != nil {
			return nil, err
		}
		if ch.receiveCodec, err = datagram.NewClientCipher(grant.Session, grant.Key); err != nil {
			return nil, err
		}
		ch.conn, err = c.cfg.Dialer(ctx, "udp", grant.Address)
		return ch, err
	}()
	if err != nil {
		c.cfg.Logger.Debug("Could not use UDP", "error", err)
		return nil
	}
	return ch
}

// send sends a datagram and returns its counter. at is the time of the decision to send it.
func (u *udpChannel) send(k datagram.Kind, at time.Time) uint32 {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.counter++
	u.unanswered = append(u.unanswered, sentDatagram{u.counter, at, u.intervalMillis})
	if len(u.unanswered) > 16 {
		u.unanswered = u.unanswered[1:]
	}
	var b [datagram.Size]byte
	u.sendCodec.Seal(b[:], datagram.Message{
		Kind: k, Counter: u.counter, TimeMillis: u.serverTimeMillis + uint64(max(u.now().Sub(u.serverTimeReceivedAt), 0).Milliseconds()), IntervalMillis: u.intervalMillis,
	})
	_, _ = u.conn.Write(b[:]) // if this fails, Read returns the error
	return u.counter
}

// setInterval changes the interval that the next datagrams declare to the server.
func (u *udpChannel) setInterval(d time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.intervalMillis = uint32(d.Milliseconds())
}

// recordReply records an answer. It also ends the wait for answers to earlier datagrams.
func (u *udpChannel) recordReply(m datagram.Message) (r datagramReplyEvent) {
	u.mu.Lock()
	defer u.mu.Unlock()
	r.message = m
	for len(u.unanswered) > 0 && u.unanswered[0].counter <= m.Counter {
		if q := u.unanswered[0]; q.counter == m.Counter {
			r.sentAt, r.sentIntervalMillis = q.sentAt, q.intervalMillis
		}
		u.unanswered = u.unanswered[1:]
	}
	if m.Kind != datagram.KindSessionGone && (m.TimeMillis > u.serverTimeMillis || m.Kind == datagram.KindClockSkew && !r.sentAt.IsZero()) {
		u.serverTimeMillis, u.serverTimeReceivedAt = m.TimeMillis, u.now()
	}
	return r
}

// readReplies passes answers to postEvent, until the channel is closed or sendLeave is called.
func (u *udpChannel) readReplies(postEvent func(any)) {
	defer close(u.readerDone)
	b := make([]byte, datagram.Size+1)
	for {
		n, err := u.conn.Read(b)
		switch {
		case errors.Is(err, net.ErrClosed), errors.Is(err, os.ErrDeadlineExceeded):
			return
		case err != nil:
			postEvent(udpFailedEvent{fmt.Errorf("datagrams: %w", err)})
			return
		}
		if m, err := u.receiveCodec.Open(b[:n]); err == nil {
			postEvent(u.recordReply(m))
		} // a datagram that can't be decrypted isn't from the server
	}
}

// maxLeaveAttempts is how often sendLeave tries to reach the server.
const maxLeaveAttempts = 3

// sendLeave takes the client offline.
func (u *udpChannel) sendLeave(timeout time.Duration) error {
	_ = u.conn.SetReadDeadline(time.Now())
	<-u.readerDone
	b, first := make([]byte, datagram.Size+1), uint32(0)
	for range maxLeaveAttempts {
		counter := u.send(datagram.KindLeave, u.now())
		first = cmp.Or(first, counter)
		_ = u.conn.SetReadDeadline(time.Now().Add(timeout / maxLeaveAttempts))
		for {
			n, err := u.conn.Read(b)
			if err != nil {
				break
			}
			m, err := u.receiveCodec.Open(b[:n])
			if err == nil && m.Kind == datagram.KindClockSkew {
				u.recordReply(m)
				break // send the leave datagram again, with the server's time
			}
			if err == nil && (m.Kind == datagram.KindSessionGone || m.Kind == datagram.KindOK && m.Counter >= first) {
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
	if s.udp.isTCPClosed || !s.udp.hasAnswered && s.udp.trialsSent < maxUDPTrials {
		s.udp.trialsSent++
		s.udp.send(datagram.KindHeartbeat, l.lastStepAt)
	}
	return s.udp.isTCPClosed
}

// handleDatagramReply handles an answer to a datagram. It ignores answers that the client doesn't wait for,
// because the network or an attacker can repeat them.
func (l *eventLoop) handleDatagramReply(s *session, r datagramReplyEvent) {
	switch k := r.message.Kind; {
	case r.sentAt.IsZero():
		return
	case k == datagram.KindSessionGone && s.udp.isTCPClosed:
		l.step(sessionLostEvent{})
		return
	case k == datagram.KindSessionGone:
		return // the server will also close the TCP connection
	case k == datagram.KindClockSkew: // resend the heartbeat with the server's time
		s.udp.send(datagram.KindHeartbeat, r.sentAt)
		return
	case !s.udp.hasAnswered:
		s.udp.hasAnswered = true
		l.maybeSwitchToUDP(s)
	case s.udp.isTCPClosed:
		l.metrics.answerSeconds.Observe(l.cfg.Clock.Now().Sub(r.sentAt).Seconds())
		l.step(packetEvent{isPingResp: true, heartbeatSentAt: r.sentAt})
	}
	if l.activeSession != s || !s.udp.isTCPClosed {
		return
	}
	switch serverInterval := r.message.IntervalMillis; {
	case r.message.Kind == datagram.KindDraining:
		l.step(disconnectEvent{refusal: &Refusal{"datagram", packets.DisconnectUseAnotherServer, "clients are moved away from here"}})
	case serverInterval < r.sentIntervalMillis && r.sentIntervalMillis == 1000*uint32(l.machine.intervals.declaredSeconds): // the server has refused the declared interval as too long
		l.step(intervalRefusedEvent{uint16(serverInterval / 1000)})
	}
}

// maybeSwitchToUDP closes the TCP connection if the server answers datagrams and nothing else needs the
// connection.
func (l *eventLoop) maybeSwitchToUDP(s *session) {
	if s == nil || s.udp == nil || !s.udp.hasAnswered || s.udp.isTCPClosed || l.tcpUsers.Load() > 0 || l.watchRegistry.hasSubscriptions() {
		return
	}
	s.udp.isTCPClosed = true
	s.closedOnPurpose.Store(true)
	l.cfg.Logger.Debug("Heartbeats use UDP now", "server", s.server, "address", s.address)
	l.wg.Go(func() { _ = s.conn.Close() }) // without a DISCONNECT, because the session continues
	s.udp.setInterval(time.Duration(l.machine.intervals.declaredSeconds) * time.Second)
	l.step(packetEvent{}) // the datagram has proved that the server works; answers over TCP won't come any more
}

// holdTCP keeps the TCP connection from being closed in UDP mode until release is called. The eventLoop must
// not call it.
func (c *Client) holdTCP() (release func()) {
	c.tcpUsers.Add(1)
	return func() {
		if c.tcpUsers.Add(-1) == 0 && c.cfg.UDP {
			c.postEvent(tcpReleasedEvent{})
		}
	}
}

// requireTCP opens the TCP connection if it is closed, and keeps it until release is called.
func (c *Client) requireTCP() (release func()) {
	release = c.holdTCP()
	if c.cfg.UDP {
		c.postEvent(tcpNeededEvent{})
	}
	return release
}
