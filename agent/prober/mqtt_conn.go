package prober

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// mqttKeepaliveSeconds is the MQTT keepalive of a probe session, which lets the server end the session
	// after the probe's node has died. The probe sends requests far more often than this.
	mqttKeepaliveSeconds = 5
	// maxMQTTPacketBytes is the size of the largest packet that a probe reads. It leaves room for a CONNACK
	// with a list of servers, which is the largest packet that a server sends.
	maxMQTTPacketBytes = 16 << 10
)

// answerPacket holds the parts of a received packet that matter to a probe.
type answerPacket struct {
	kind              probe.RequestKind
	packetID          uint16
	reasonCode        byte
	isDisconnect      bool
	isServerUnused    bool
	serverIncarnation string        // ID of the server process, from a CONNACK; may be empty
	retryAfter        time.Duration // in a CONNACK that refuses the session
	serverQueueDelay  time.Duration // from a PUBACK; negative if the packet doesn't include it
}

// mqttConn is one MQTT connection. The prober's loop owns its fields.
type mqttConn struct {
	id            int
	conn          net.Conn // carries MQTT: the TCP connection, or TLS on top of it
	tcpConn       *byteCountingConn
	connectPacket []byte // the encoded MQTT CONNECT, which is the first packet to send
}

// enableTLS wraps the connection in a TLS client. The handshake happens later.
func (c *mqttConn) enableTLS(address string, config *tls.Config) error {
	config, err := certificate.ClientConfigForAddress(config, address)
	if err != nil {
		return err
	}
	c.conn = tls.Client(c.tcpConn, config)
	return nil
}

// connectAndRead sends the CONNECT, after a TLS handshake if there is one. Then it calls handle for every
// packet, until handle returns false or the connection ends.
//
// The handshake is part of the first request: a hung server doesn't complete it, although its kernel
// acknowledges the packets.
func (c *mqttConn) connectAndRead(handle func(*answerPacket) bool) error {
	if secure, ok := c.conn.(*tls.Conn); ok {
		if err := secure.Handshake(); err != nil {
			return fmt.Errorf("TLS: %w", err)
		}
	}
	if _, err := c.conn.Write(c.connectPacket); err != nil {
		return err
	}
	buf := make([]byte, 0, 1024)
	for {
		if len(buf) == cap(buf) {
			buf = append(buf, 0)[:len(buf)]
		}
		n, err := c.conn.Read(buf[len(buf):cap(buf)])
		buf = buf[:len(buf)+n]
		if err != nil {
			return err
		}
		for {
			size, err := mqtt.PacketLength(buf, maxMQTTPacketBytes)
			if err != nil {
				return fmt.Errorf("malformed answer: %w", err)
			}
			if size == 0 {
				break
			}
			p, err := parseAnswerPacket(buf[:size])
			if err != nil {
				return err
			}
			if p != nil && !handle(p) {
				return nil
			}
			buf = buf[:copy(buf, buf[size:])]
		}
	}
}

// parseAnswerPacket reads a whole packet. It returns nil if the packet doesn't matter to a probe. The result
// shares no memory with b.
func parseAnswerPacket(b []byte) (*answerPacket, error) {
	body := 1
	for b[body]&0x80 != 0 {
		body++
	}
	body++
	pk := packets.Packet{
		FixedHeader:     packets.FixedHeader{Type: b[0] >> 4, Remaining: len(b) - body},
		ProtocolVersion: 5,
	}
	p := &answerPacket{serverQueueDelay: -1}
	var err error
	switch pk.FixedHeader.Type {
	case packets.Connack:
		err = pk.ConnackDecode(b[body:])
		p.kind = probe.KindConnect
	case packets.Pingresp:
		p.kind = probe.KindPing
	case packets.Puback:
		err = pk.PubackDecode(b[body:])
		p.kind, p.packetID = probe.KindHeartbeat, pk.PacketID
	case packets.Disconnect:
		err = pk.DisconnectDecode(b[body:])
		p.isDisconnect = true
	default:
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("malformed answer of type %d: %w", pk.FixedHeader.Type, err)
	}
	p.reasonCode = pk.ReasonCode
	for _, u := range pk.Properties.User {
		switch u.Key {
		case wire.PropIncarnation:
			p.serverIncarnation = strings.Clone(u.Val) // Copy the value, because it points into the read buffer.
		case wire.PropQueueDelay:
			if us, err := strconv.ParseUint(u.Val, 10, 40); err == nil {
				p.serverQueueDelay = time.Duration(us) * time.Microsecond
			}
		case wire.PropUnused:
			p.isServerUnused = true
		case wire.PropRetryAfter:
			if ms, err := strconv.ParseUint(u.Val, 10, 32); err == nil {
				p.retryAfter = time.Duration(ms) * time.Millisecond
			}
		}
	}
	return p, nil
}

// encodeConnect returns the CONNECT of a probe.
func encodeConnect(clientID, user, token string) ([]byte, error) {
	pk := packets.Packet{
		FixedHeader:     packets.FixedHeader{Type: packets.Connect},
		ProtocolVersion: 5,
		Connect: packets.ConnectParams{
			ProtocolName:     []byte("MQTT"),
			Clean:            true,
			Keepalive:        mqttKeepaliveSeconds,
			ClientIdentifier: clientID,
			UsernameFlag:     true,
			Username:         []byte(user),
			PasswordFlag:     token != "",
			Password:         []byte(token),
		},
		Properties: packets.Properties{User: []packets.UserProperty{{Key: wire.PropProbeSession, Val: "1"}}},
	}
	var b bytes.Buffer
	if err := pk.ConnectEncode(&b); err != nil {
		return nil, fmt.Errorf("encode CONNECT: %w", err)
	}
	return b.Bytes(), nil
}

// encodeHeartbeat returns a heartbeat without data. The answer contains the server's queue delay.
func encodeHeartbeat(id uint16) ([]byte, error) {
	pk := packets.Packet{
		FixedHeader:     packets.FixedHeader{Type: packets.Publish, Qos: 1},
		ProtocolVersion: 5,
		TopicName:       wire.TopicHeartbeat,
		PacketID:        id,
	}
	var b bytes.Buffer
	if err := pk.PublishEncode(&b); err != nil {
		return nil, fmt.Errorf("encode heartbeat: %w", err)
	}
	return b.Bytes(), nil
}

// disconnectPacket signals to the server that the probe closes the connection on purpose.
var disconnectPacket = []byte{packets.Disconnect << 4, 0}

func classifyDialError(err error) probe.DialResult {
	var ne net.Error
	switch {
	case err == nil:
		return probe.DialConnected
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, syscall.ECONNRESET):
		return probe.DialRefused
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.EHOSTDOWN):
		return probe.DialFailed
	case errors.As(err, &ne) && ne.Timeout():
		return probe.DialFailed
	}
	return probe.DialLocalError
}

// isClosedByPeer reports whether the server closed the connection.
func isClosedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
