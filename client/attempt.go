package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	"github.com/eclipse/paho.golang/paho/log"

	"github.com/rollcall-dev/rollcall/internal/tls/certificate"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// receiveMaximum is how many messages the server can send before it waits for a PUBACK. paho
// reserves memory for that many on each connection: 512 KiB with MQTT's default.
const receiveMaximum = 16

// attempt connects to one server: it reads the token, connects and waits for the CONNACK. It
// returns a session and the event accepted, or nil and the event rejected.
func (c *Client) attempt(ctx context.Context, d dial) (*session, any) {
	ctx, cancel := context.WithTimeoutCause(ctx, d.timeout, ErrTimeout)
	defer cancel()
	password := c.cfg.Password
	if c.cfg.Token != nil {
		token, err := c.cfg.Token(ctx)
		if err != nil {
			return nil, rejected{id: d.id, address: d.address, err: fmt.Errorf("read token: %w", err), ours: true}
		}
		password = token
	}
	fail := func(err error, g guidance) (*session, any) {
		r := rejected{id: d.id, address: d.address, guidance: g}
		if ctx.Err() != nil {
			r.unanswered = !unreached(err)
			err = context.Cause(ctx)
		}
		r.err = &AttemptError{d.address, err}
		return nil, r
	}
	nc, err := c.cfg.Dialer(ctx, "tcp", d.address)
	if err == nil && c.cfg.TLS != nil {
		nc, err = certificate.Handshake(ctx, nc, d.address, c.cfg.TLS)
	}
	if err != nil {
		return fail(err, guidance{})
	}
	s := c.newSession(nc, d)
	stop := context.AfterFunc(ctx, func() { _ = s.conn.Close() })
	ack, err := s.paho.Connect(ctx, c.connectPacket(password, d))
	inTime := stop()
	if err == nil {
		if !inTime {
			err = ErrTimeout
		} else if err = s.welcome(ack.Properties); err == nil {
			s.line = c.newLine(ctx, ack.Properties.User)
			a := accepted{id: d.id, address: d.address, server: s.server, guidance: guidanceOf(ack.Properties.User, "")}
			if k := ack.Properties.ServerKeepAlive; k != nil {
				a.keepAlive = *k
			}
			return s, a
		}
		s.close()
		return fail(err, guidance{})
	}
	s.bury()
	if ack != nil {
		return fail(&Refusal{"CONNACK", ack.ReasonCode, ack.Properties.ReasonString},
			guidanceOf(ack.Properties.User, ack.Properties.ServerReference))
	}
	if !brokenPipe(err) && !errors.Is(err, ErrProtocol) {
		err = fmt.Errorf("%w: %w", ErrProtocol, err) // the answer was read, but it makes no sense
	}
	return fail(s.conn.cause(err), guidance{})
}

// newSession returns a session on a new connection.
func (c *Client) newSession(nc net.Conn, d dial) *session {
	s := &session{kernel: kernelOf(nc), address: d.address, adopted: make(chan struct{}), tell: c.hear, now: c.cfg.Clock.Now, taken: make(chan struct{}, 1)}
	s.life, s.bury = context.WithCancel(context.Background())
	s.kernel.fit(time.Duration(d.keepAlive)*time.Second, d.timeout)
	s.conn = newConn(nc, c.cfg.AckTimeout, func(kind byte) {
		s.inTurn(kind)
		s.tell(s, heard{pong: kind == packets.PINGRESP})
	})
	s.paho = paho.NewClient(paho.ClientConfig{
		Conn:        s.conn,
		PingHandler: noPinger{},
		AuthHandler: noAuth{},
		// So long that it has no effect: attempts and messages have their own time limits.
		PacketTimeout: 24 * time.Hour,
		OnPublishReceived: []func(paho.PublishReceived) (bool, error){func(p paho.PublishReceived) (bool, error) {
			c.watches.take(s, p.Packet)
			select {
			case s.taken <- struct{}{}:
			case <-s.life.Done():
			}
			return true, nil
		}},
		OnClientError: func(err error) {
			if !s.closedOnPurpose.Load() {
				s.tell(s, broke{s.conn.cause(err)})
			}
		},
		OnServerDisconnect: func(p *paho.Disconnect) {
			if s.closedOnPurpose.Load() {
				return
			}
			g := guidanceOf(p.Properties.User, p.Properties.ServerReference)
			s.tell(s, dismissed{&Refusal{"DISCONNECT", p.ReasonCode, p.Properties.ReasonString}, g})
		},
	})
	return s
}

func (c *Client) connectPacket(password string, d dial) *paho.Connect {
	most, size := uint16(receiveMaximum), uint32(maxPacket)
	p := &paho.Connect{
		ClientID:     c.cfg.ClientID,
		Username:     c.cfg.Presence,
		UsernameFlag: true,
		KeepAlive:    d.keepAlive,
		CleanStart:   true,
		Properties: &paho.ConnectProperties{
			ReceiveMaximum:     &most,
			MaximumPacketSize:  &size,
			RequestProblemInfo: true,
		},
	}
	if password != "" {
		p.Password, p.PasswordFlag = []byte(password), true
	}
	if c.cfg.UDP {
		p.Properties.User.Add(wire.PropUDP, "1")
	}
	if d.left != "" {
		p.Properties.User.Add(wire.PropLeftServer, d.left)
	}
	for _, where := range c.where().properties() {
		p.Properties.User.Add(where.Name, where.Value)
	}
	if c.cfg.Will != nil {
		namespace, presence, _ := wire.ParseUserName(c.cfg.Presence)
		p.WillMessage = &paho.WillMessage{Topic: wire.PresenceTopic(namespace, presence, c.cfg.ClientID), Payload: c.cfg.Will, QoS: 1}
		p.WillProperties = &paho.WillProperties{}
	}
	return p
}

// welcome reads what a CONNACK says about the server.
func (s *session) welcome(p *paho.ConnackProperties) (err error) {
	s.server, _ = property(p.User, wire.PropServer)
	if p.MaximumPacketSize != nil {
		s.largest = int(*p.MaximumPacketSize)
	}
	if key, ok := property(p.User, wire.PropHeartbeatKey); ok {
		s.signer, err = newSigner(key)
	}
	return err
}

// guidanceOf reads from a CONNACK or a DISCONNECT which servers the client should use.
func guidanceOf(user paho.UserProperties, reference string) guidance {
	var g guidance
	list, listed := property(user, wire.PropServers)
	if listed {
		g.listed, g.servers = true, wire.ParseServers(list)
	}
	g.references = strings.Fields(reference)
	after, _ := property(user, wire.PropRetryAfter)
	if ms, err := strconv.ParseUint(after, 10, 32); err == nil {
		g.retryAfter = time.Duration(ms) * time.Millisecond
	}
	return g
}

func property(user paho.UserProperties, key string) (string, bool) {
	for _, p := range user {
		if p.Key == key {
			return p.Value, true
		}
	}
	return "", false
}

// brokenPipe reports whether err is a failure of the connection, and not of the protocol.
func brokenPipe(err error) bool {
	var network net.Error
	return errors.As(err, &network) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.ErrClosedPipe)
}

// unreached reports whether err says that no connection was established.
func unreached(err error) bool {
	var network *net.OpError
	return errors.As(err, &network) && network.Op == "dial"
}

// noPinger stops paho from sending pings, because the loop sends them.
type noPinger struct{}

func (noPinger) Run(context.Context, net.Conn, uint16) error { return nil }
func (noPinger) PacketSent()                                 {}
func (noPinger) PacketReceived()                             {}
func (noPinger) PingResp()                                   {}
func (noPinger) SetDebug(log.Logger)                         {}

// noAuth handles an authentication method in a CONNACK. Without a handler, paho panics.
type noAuth struct{}

func (noAuth) Authenticate(*paho.Auth) *paho.Auth { return &paho.Auth{} }
func (noAuth) Authenticated()                     {}
