package client

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
)

// session is one connection to one server. The eventLoop handles its events only while it is the active
// session.
type session struct {
	address, server string
	conn            *validatingConn
	socket          tcpSocket
	maxPacketBytes  int // the server's packet size limit; 0: no limit
	paho            *paho.Client

	adopted chan struct{} // closed when the eventLoop has made this the active session
	// ctx ends when the eventLoop has given up the session.
	ctx       context.Context
	cancel    context.CancelFunc
	postEvent func(*session, any)

	// udp is nil if the server or the client doesn't use UDP. closedOnPurpose is set when the client closes
	// the TCP connection because it has switched to UDP. Errors of the connection are then ignored.
	udp             *udpChannel
	closedOnPurpose atomic.Bool

	// signer signs heartbeats. Nil: the server doesn't ask for signatures.
	signer   *heartbeatSigner
	clockNow func() time.Time

	// isSyncingSubscriptions is set after the first Watch. Only the eventLoop uses it.
	isSyncingSubscriptions bool
	// hasUnhandledMessage is set if the last packet was a message that the watchRegistry may not have handled
	// yet. Only the reading goroutine uses it. messageHandled receives a value when the message has been
	// handled.
	hasUnhandledMessage bool
	messageHandled      chan struct{} // capacity 1
}

// waitForPreviousMessage is called for each packet. If the previous packet was a message, it waits until the
// watchRegistry has handled that message, which paho passes to another goroutine. Without the wait, a message
// from before an UNSUBACK could be attributed to the next subscription with the same filter.
func (s *session) waitForPreviousMessage(kind byte) {
	if s.hasUnhandledMessage {
		select {
		case <-s.messageHandled:
		case <-s.ctx.Done():
		}
	}
	s.hasUnhandledMessage = kind == packets.PUBLISH
}

// publish sends with QoS 1 and waits for the PUBACK. After a *Refusal the server doesn't have the
// message. After any other error it may have it.
func (s *session) publish(ctx context.Context, topic string, payload []byte) error {
	return s.publishWithHook(ctx, topic, payload, func() {})
}

// publishWithHook is like publish, but calls beforeSend just before it sends the message.
func (s *session) publishWithHook(ctx context.Context, topic string, payload []byte, beforeSend func()) error {
	// paho would wait for the PUBACK even after the connection has ended.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	p := &paho.Publish{Topic: topic, QoS: 1, Payload: payload}
	done, err := s.signMessage(ctx, p)
	if err != nil {
		return err
	}
	defer done()
	if n := packetSize(p); s.maxPacketBytes > 0 && n > s.maxPacketBytes {
		return fmt.Errorf("%w: the packet has %d bytes, and the maximum is %d", ErrTooLarge, n, s.maxPacketBytes)
	}
	beforeSend()
	r, err := s.paho.Publish(ctx, p)
	if r != nil && r.ReasonCode >= 0x80 {
		refusal := &Refusal{Packet: "PUBACK", Code: r.ReasonCode}
		if r.Properties != nil {
			refusal.Reason = r.Properties.ReasonString
		}
		return refusal
	}
	return err
}

// packetSize returns the size of a message as a packet, in bytes.
func packetSize(p *paho.Publish) int {
	n, _ := p.Packet().WriteTo(io.Discard)
	return int(n)
}

// subscribe subscribes to a filter. It returns a *Refusal if the server refuses.
func (s *session) subscribe(ctx context.Context, filter string) error {
	r, err := s.paho.Subscribe(ctx, &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: filter, QoS: 1}}})
	if r != nil && len(r.Reasons) > 0 && r.Reasons[0] >= 0x80 {
		refusal := &Refusal{Packet: "SUBACK", Code: r.Reasons[0]}
		if r.Properties != nil {
			refusal.Reason = r.Properties.ReasonString
		}
		return refusal
	}
	return err
}

// close closes the connection without a DISCONNECT, and waits for paho.
func (s *session) close() {
	s.cancel()
	_ = s.conn.Close()
	<-s.paho.Done()
	if s.udp != nil {
		_ = s.udp.conn.Close()
	}
}

// disconnect ends the session properly, so that the server reports the client offline.
func (s *session) disconnect(timeout time.Duration) error {
	s.cancel()
	if s.udp != nil {
		defer func() { _ = s.udp.conn.Close() }()
	}
	if s.isUDPOnly() {
		err := s.udp.sendLeave(timeout)
		<-s.paho.Done()
		return err
	}
	err := s.paho.Disconnect(&paho.Disconnect{Properties: &paho.DisconnectProperties{}})
	<-s.paho.Done()
	return err
}

func (s *session) unsubscribe(filter string) {
	_, _ = s.paho.Unsubscribe(s.ctx, &paho.Unsubscribe{Topics: []string{filter}}) // an error means that the session has ended
}
