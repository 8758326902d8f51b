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

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/tls/certificate"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// keepalive is the MQTT keepalive in seconds. It is how long a server keeps the session after
	// the probe's node has died. The probe itself sends far more often.
	keepalive = 5
	// maxPacket is the longest packet that a probe reads. The longest that servers send is a
	// CONNACK with a list of servers.
	maxPacket = 16 << 10
)

// packet holds the parts of a received packet that matter to a probe.
type packet struct {
	kind   probe.Kind
	id     uint16
	reason byte
	// goodbye means that it is a DISCONNECT.
	goodbye     bool
	incarnation string        // in a CONNACK; may be empty
	retryAfter  time.Duration // in a CONNACK that refuses the session
	queueDelay  time.Duration // in a PUBACK; negative if there is none
}

// session is one MQTT connection. The prober's loop owns its fields.
type session struct {
	id    int
	conn  net.Conn // carries MQTT: raw, or TLS over it
	raw   *counted
	hello []byte // the CONNECT to send first
}

// secure puts TLS between MQTT and the connection.
func (s *session) secure(address string, config *tls.Config) error {
	config, err := certificate.ForAddress(config, address)
	if err != nil {
		return err
	}
	s.conn = tls.Client(s.raw, config)
	return nil
}

// read sends the CONNECT, after a TLS handshake if there is one. Then it calls each for every
// packet, until that returns false or the connection ends.
//
// The handshake is part of the first question: a server that hangs doesn't complete it, although
// its kernel acknowledges the packets.
func (s *session) read(each func(*packet) bool) error {
	if secure, ok := s.conn.(*tls.Conn); ok {
		if err := secure.Handshake(); err != nil {
			return fmt.Errorf("TLS: %w", err)
		}
	}
	if _, err := s.conn.Write(s.hello); err != nil {
		return err
	}
	buf := make([]byte, 0, 1024)
	for {
		if len(buf) == cap(buf) {
			buf = append(buf, 0)[:len(buf)]
		}
		n, err := s.conn.Read(buf[len(buf):cap(buf)])
		buf = buf[:len(buf)+n]
		if err != nil {
			return err
		}
		for {
			size, err := mqtt.Frame(buf, maxPacket)
			if err != nil {
				return fmt.Errorf("malformed answer: %w", err)
			}
			if size == 0 {
				break
			}
			p, err := parse(buf[:size])
			if err != nil {
				return err
			}
			if p != nil && !each(p) {
				return nil
			}
			buf = buf[:copy(buf, buf[size:])]
		}
	}
}

// parse reads a whole packet. It returns nil if the packet doesn't matter to a probe. The result
// shares no memory with b.
func parse(b []byte) (*packet, error) {
	body := 1
	for b[body]&0x80 != 0 {
		body++
	}
	body++
	pk := packets.Packet{
		FixedHeader:     packets.FixedHeader{Type: b[0] >> 4, Remaining: len(b) - body},
		ProtocolVersion: 5,
	}
	p := &packet{queueDelay: -1}
	var err error
	switch pk.FixedHeader.Type {
	case packets.Connack:
		err = pk.ConnackDecode(b[body:])
		p.kind = probe.Connect
	case packets.Pingresp:
		p.kind = probe.Ping
	case packets.Puback:
		err = pk.PubackDecode(b[body:])
		p.kind, p.id = probe.Beat, pk.PacketID
	case packets.Disconnect:
		err = pk.DisconnectDecode(b[body:])
		p.goodbye = true
	default:
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("malformed answer of type %d: %w", pk.FixedHeader.Type, err)
	}
	p.reason = pk.ReasonCode
	for _, u := range pk.Properties.User {
		switch u.Key {
		case wire.PropIncarnation:
			p.incarnation = strings.Clone(u.Val) // u.Val shares memory with b
		case wire.PropQueueDelay:
			if us, err := strconv.ParseUint(u.Val, 10, 40); err == nil {
				p.queueDelay = time.Duration(us) * time.Microsecond
			}
		case wire.PropRetryAfter:
			if ms, err := strconv.ParseUint(u.Val, 10, 32); err == nil {
				p.retryAfter = time.Duration(ms) * time.Millisecond
			}
		}
	}
	return p, nil
}

// connectPacket returns the CONNECT of a probe.
func connectPacket(clientID, user, token string) ([]byte, error) {
	pk := packets.Packet{
		FixedHeader:     packets.FixedHeader{Type: packets.Connect},
		ProtocolVersion: 5,
		Connect: packets.ConnectParams{
			ProtocolName:     []byte("MQTT"),
			Clean:            true,
			Keepalive:        keepalive,
			ClientIdentifier: clientID,
			UsernameFlag:     true,
			Username:         []byte(user),
			PasswordFlag:     token != "",
			Password:         []byte(token),
		},
		Properties: packets.Properties{User: []packets.UserProperty{{Key: wire.PropProbe, Val: "1"}}},
	}
	var b bytes.Buffer
	if err := pk.ConnectEncode(&b); err != nil {
		return nil, fmt.Errorf("encode CONNECT: %w", err)
	}
	return b.Bytes(), nil
}

// beatPacket returns a heartbeat without data. The answer contains the server's queue delay.
func beatPacket(id uint16) ([]byte, error) {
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

// disconnect is a DISCONNECT packet. It tells the server that the probe leaves on purpose.
var disconnect = []byte{packets.Disconnect << 4, 0}

// dialResult says what the error of an attempt to connect means.
func dialResult(err error) probe.DialResult {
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
	return probe.DialLocal
}

// endedByPeer reports whether the server closed the connection.
func endedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
