package client

import (
	"context"
	"crypto/tls"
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

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// mqttReceiveMaximum is the number of unacknowledged messages that the server may send to the client. It is
// low because the MQTT library (paho) reserves memory for that many messages on each connection, which is 512
// KiB with MQTT's default.
const mqttReceiveMaximum = 16

// connectToServer reads the token, dials one server and waits for its CONNACK. It returns a session and a
// connectAcceptedEvent, or nil and a connectFailedEvent.
func (c *Client) connectToServer(attemptCtx context.Context, action dialAction) (*session, any) {
	ctx, cancel := context.WithTimeoutCause(attemptCtx, action.timeout, ErrTimeout)
	defer cancel()
	password := c.cfg.Password
	if c.cfg.Token != nil {
		token, err := c.cfg.Token(ctx)
		if err != nil {
			return nil, connectFailedEvent{attemptID: action.attemptID, address: action.address, err: fmt.Errorf("read token: %w", err), isLocalError: true}
		}
		password = token
	}
	fail := func(err error, g routingHints) (*session, any) {
		r := connectFailedEvent{attemptID: action.attemptID, address: action.address, hints: g}
		if ctx.Err() != nil {
			r.connackTimedOut = !isDialError(err)
			err = context.Cause(ctx)
		}
		r.err = &AttemptError{action.address, err}
		return nil, r
	}
	nc, err := c.cfg.Dialer(ctx, "tcp", action.address)
	if err == nil && c.cfg.TLS != nil {
		nc, err = certificate.ClientHandshake(ctx, nc, action.address, c.cfg.TLS)
	}
	if err != nil {
		return fail(err, routingHints{})
	}
	// CONNACK gets its own time. A slow server that has the CONNECT takes the session over, even if the
	// client has given up.
	sending, timeout := connectSendingEvent{action.attemptID, hasFinishedHandshake(nc)}, action.timeout
	if sending.isAfterHandshake {
		timeout = max(timeout, action.minTimeoutAfterHandshake)
	}
	ctx, cancel = context.WithTimeoutCause(attemptCtx, timeout, ErrTimeout)
	defer cancel()
	if err := c.announceConnect(ctx, sending); err != nil {
		_ = nc.Close()
		return fail(err, routingHints{})
	}
	s := c.newSession(nc, action)
	stop := context.AfterFunc(ctx, func() { _ = s.conn.Close() })
	ack, err := s.mqttClient.Connect(ctx, c.connectPacket(password, action))
	inTime := stop()
	if err == nil {
		if !inTime {
			err = ErrTimeout
		} else if err = s.applyConnack(ack.Properties); err == nil {
			s.udp = c.openUDPChannel(ctx, ack.Properties.User)
			a := connectAcceptedEvent{attemptID: action.attemptID, address: action.address, serverName: s.serverName, hints: parseRoutingHints(ack.Properties.User, "")}
			if k := ack.Properties.ServerKeepAlive; k != nil {
				a.serverKeepAliveSeconds = *k
			}
			return s, a
		}
		s.close()
		return fail(err, routingHints{})
	}
	s.cancel()
	if ack != nil {
		return fail(&Refusal{"CONNACK", ack.ReasonCode, ack.Properties.ReasonString},
			parseRoutingHints(ack.Properties.User, ack.Properties.ServerReference))
	}
	if !isConnError(err) && !errors.Is(err, ErrProtocol) {
		err = fmt.Errorf("%w: %w", ErrProtocol, err) // The CONNACK arrived, but it is invalid.
	}
	return fail(s.conn.failureCause(err), routingHints{})
}

// announceConnect tells the stateMachine that an attempt sends its CONNECT. It returns an error if the attempt
// was cancelled before.
func (c *Client) announceConnect(ctx context.Context, e connectSendingEvent) error {
	select {
	case c.loopInbox <- loopMessage{nil, e}:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// hasFinishedHandshake reports whether nc is an established TLS connection. Config.Dialer can return one, too.
func hasFinishedHandshake(nc net.Conn) bool {
	secure, ok := nc.(interface{ ConnectionState() tls.ConnectionState })
	return ok && secure.ConnectionState().HandshakeComplete
}

func (c *Client) newSession(nc net.Conn, action dialAction) *session {
	s := &session{socket: unwrapTCPSocket(nc), address: action.address, activated: make(chan struct{}), postEvent: c.postSessionEvent, clockNow: c.cfg.Clock.Now, messageHandled: make(chan struct{}, 1)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.socket.setTimeouts(time.Duration(action.keepAliveSeconds)*time.Second, action.timeout)
	s.conn = newValidatingConn(nc, c.cfg.AckTimeout, func(kind byte) {
		s.waitForPreviousMessage(kind)
		s.postEvent(s, packetReceivedEvent{isPingResp: kind == packets.PINGRESP, isDisconnect: kind == packets.DISCONNECT})
	})
	s.mqttClient = paho.NewClient(paho.ClientConfig{
		Conn:        s.conn,
		PingHandler: noopPinger{},
		AuthHandler: noopAuthHandler{},
		// Set paho's timeout so high that it never expires, because connection attempts and messages have
		// their own time limits.
		PacketTimeout: 24 * time.Hour,
		OnPublishReceived: []func(paho.PublishReceived) (bool, error){func(p paho.PublishReceived) (bool, error) {
			c.watchRegistry.handleMessage(s, p.Packet)
			select {
			case s.messageHandled <- struct{}{}:
			case <-s.ctx.Done():
			}
			return true, nil
		}},
		OnClientError: func(err error) {
			if !s.tcpClosedForUDP.Load() {
				s.postEvent(s, connFailedEvent{s.conn.failureCause(err)})
			}
		},
		OnServerDisconnect: func(p *paho.Disconnect) {
			if s.tcpClosedForUDP.Load() {
				return
			}
			g := parseRoutingHints(p.Properties.User, p.Properties.ServerReference)
			s.postEvent(s, disconnectEvent{&Refusal{"DISCONNECT", p.ReasonCode, p.Properties.ReasonString}, g})
		},
	})
	return s
}

func (c *Client) connectPacket(password string, action dialAction) *paho.Connect {
	maxInFlight, size := uint16(mqttReceiveMaximum), uint32(maxPacketBytes)
	p := &paho.Connect{
		ClientID:     c.cfg.ClientID,
		Username:     c.cfg.Presence,
		UsernameFlag: true,
		KeepAlive:    action.keepAliveSeconds,
		CleanStart:   true,
		Properties: &paho.ConnectProperties{
			ReceiveMaximum:     &maxInFlight,
			MaximumPacketSize:  &size,
			RequestProblemInfo: true,
		},
	}
	if password != "" {
		p.Password, p.PasswordFlag = []byte(password), true
	}
	if c.cfg.UDP {
		p.Properties.User.Add(wire.PropUDPHeartbeats, "1")
	}
	if action.previousServerAndReason != "" {
		p.Properties.User.Add(wire.PropPreviousServer, action.previousServerAndReason)
	}
	if action.recentMoves > 0 {
		p.Properties.User.Add(wire.PropRecentMoves, strconv.Itoa(action.recentMoves))
	}
	for _, prop := range c.currentPlace().userProperties() {
		p.Properties.User.Add(prop.Name, prop.Value)
	}
	if c.cfg.Will != nil {
		namespace, presence, _ := wire.ParseUserName(c.cfg.Presence)
		p.WillMessage = &paho.WillMessage{Topic: wire.PresenceTopic(namespace, presence, c.cfg.ClientID), Payload: c.cfg.Will, QoS: 1}
		p.WillProperties = &paho.WillProperties{}
	}
	return p
}

// applyConnack stores the server's name, limits and signing key from a CONNACK.
func (s *session) applyConnack(p *paho.ConnackProperties) (err error) {
	s.serverName, _ = userProperty(p.User, wire.PropServer)
	s.hasSubscriptionIDs = p.SubIDAvailable
	if p.MaximumPacketSize != nil {
		s.maxPacketBytes = int(*p.MaximumPacketSize)
	}
	if key, ok := userProperty(p.User, wire.PropHeartbeatKey); ok {
		s.signer, err = newHeartbeatSigner(key)
	}
	return err
}

// parseRoutingHints reads from a CONNACK or a DISCONNECT which servers the client should use.
func parseRoutingHints(user paho.UserProperties, reference string) routingHints {
	var hints routingHints
	list, hasList := userProperty(user, wire.PropServers)
	if hasList {
		hints.hasServerList, hints.servers = true, wire.ParseServers(list)
	}
	hints.redirectAddresses = strings.Fields(reference)
	retryAfter, _ := userProperty(user, wire.PropRetryAfter)
	if ms, err := strconv.ParseUint(retryAfter, 10, 32); err == nil {
		hints.retryAfter = time.Duration(ms) * time.Millisecond
	}
	return hints
}

func userProperty(user paho.UserProperties, key string) (string, bool) {
	for _, p := range user {
		if p.Key == key {
			return p.Value, true
		}
	}
	return "", false
}

// isConnError reports whether err is a failure of the connection, and not of the protocol.
func isConnError(err error) bool {
	var network net.Error
	return errors.As(err, &network) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.ErrClosedPipe)
}

// isDialError reports whether err means that no connection was established.
func isDialError(err error) bool {
	var network *net.OpError
	return errors.As(err, &network) && network.Op == "dial"
}

// noopPinger stops paho from sending pings, because the eventLoop sends them.
type noopPinger struct{}

func (noopPinger) Run(context.Context, net.Conn, uint16) error { return nil }
func (noopPinger) PacketSent()                                 {}
func (noopPinger) PacketReceived()                             {}
func (noopPinger) PingResp()                                   {}
func (noopPinger) SetDebug(log.Logger)                         {}

// noopAuthHandler is an MQTT authentication handler that does nothing. Without a handler, the paho library
// panics if a CONNACK names an authentication method.
type noopAuthHandler struct{}

func (noopAuthHandler) Authenticate(*paho.Auth) *paho.Auth { return &paho.Auth{} }
func (noopAuthHandler) Authenticated()                     {}
