package client

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"hash"
	"strconv"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// heartbeatSigner signs the heartbeats of one connection with the server's key.
type heartbeatSigner struct {
	// sendLock is a semaphore that is held while a message is signed and sent, because signatures must reach
	// the server in the order of their timestamps.
	sendLock chan struct{}

	// sendLock guards the fields below.

	mac                hash.Hash
	lastSignedAtMillis int64 // time of the last signature, in Unix milliseconds
	headerBuf          []byte
}

// newHeartbeatSigner returns a signer with the key from a CONNACK.
func newHeartbeatSigner(key string) (*heartbeatSigner, error) {
	secret, err := base64.RawURLEncoding.DecodeString(key)
	if err != nil || len(secret) != wire.HeartbeatKeySize {
		return nil, fmt.Errorf("%w: %s is not %d bytes in base64url", ErrProtocol, wire.PropHeartbeatKey, wire.HeartbeatKeySize)
	}
	return &heartbeatSigner{sendLock: make(chan struct{}, 1), mac: hmac.New(sha256.New, secret)}, nil
}

// needsSignature reports whether messages on a topic are heartbeats, which need a signature.
func needsSignature(topic string) bool {
	return topic == wire.TopicHeartbeat || topic == wire.TopicKeepAlive
}

// sign returns the signature of a message, for the property wire.PropSignature. The timestamp in a signature
// is always later than that in the previous one, even if the clock was set back.
func (s *heartbeatSigner) sign(now time.Time, topic string, payload []byte) string {
	s.lastSignedAtMillis = max(now.UnixMilli(), s.lastSignedAtMillis+1)
	stamp := strconv.FormatInt(s.lastSignedAtMillis, 10)
	s.headerBuf = wire.AppendSignedHeader(s.headerBuf[:0], topic, stamp)
	s.mac.Reset()
	s.mac.Write(s.headerBuf)
	s.mac.Write(payload)
	return stamp + " " + base64.RawURLEncoding.EncodeToString(s.mac.Sum(nil))
}

// sendHeartbeat sends a PINGREQ. If the server requires signatures, it first sends a signed message, unless
// another goroutine is already sending one.
func (s *session) sendHeartbeat(now time.Time) {
	if s.signer == nil {
		s.conn.sendPing()
		return
	}
	var b bytes.Buffer
	select {
	case s.signer.sendLock <- struct{}{}:
		defer func() { <-s.signer.sendLock }()
		signed := []packets.User{{Key: wire.PropSignature, Value: s.signer.sign(now, wire.TopicHeartbeat, nil)}}
		_, _ = (&packets.Publish{Topic: wire.TopicHeartbeat, Properties: &packets.Properties{User: signed}}).WriteTo(&b) // writes to memory, which can't fail
	default:
	}
	b.Write(pingreqPacket)
	s.conn.Lock()
	defer s.conn.Unlock()
	_, _ = s.conn.Write(b.Bytes()) // if this fails, Read returns the error
}

// signMessage signs a message if it needs a signature. Other goroutines can't sign until done is
// called.
func (s *session) signMessage(ctx context.Context, p *paho.Publish) (done func(), err error) {
	if s.signer == nil || !needsSignature(p.Topic) {
		return func() {}, nil
	}
	select {
	case s.signer.sendLock <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	p.Properties = &paho.PublishProperties{}
	p.Properties.User.Add(wire.PropSignature, s.signer.sign(s.clockNow(), p.Topic, p.Payload))
	return func() { <-s.signer.sendLock }, nil
}
