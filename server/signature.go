package server

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"hash"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/refusals"
)

// signatureVerifier checks the signed heartbeats of one connection. Each connection has a key of its
// own, so that heartbeats can't be replayed on another one.
type signatureVerifier struct {
	mac hash.Hash
	// lastSignedAtMillis is the Unix timestamp in the last valid signature. The next signature must have a
	// later timestamp, which prevents replays.
	lastSignedAtMillis int64
	// These buffers let verify run without allocating. scratchBuffer holds the signed header, which consists
	// of the topic and the timestamp.
	scratchBuffer            [len(wire.TopicKeepAlive) + 32]byte
	expectedMAC, receivedMAC [sha256.Size]byte
}

// newSignatureVerifier returns a verifier with a random key, and that key encoded for the client.
func newSignatureVerifier() (s *signatureVerifier, key string) {
	var secret [wire.HeartbeatKeySize]byte
	_, _ = rand.Read(secret[:]) // never fails
	return &signatureVerifier{mac: hmac.New(sha256.New, secret[:])}, base64.RawURLEncoding.EncodeToString(secret[:])
}

// verify refuses a PUBLISH whose signature is invalid or replayed, or whose timestamp differs from now by
// more than maxSkew.
func (s *signatureVerifier) verify(pub *mqtt.Publish, now time.Time, maxSkew time.Duration) *refusal {
	signed := userProperty(pub.UserProperties, wire.PropSignature)
	if signed == "" {
		return &refusal{cause: refusals.Signature, reasonCode: mqtt.NotAuthorized, detail: "only signed heartbeats count here: sign with the key from CONNACK (" + wire.PropHeartbeatKey + ")"}
	}
	stamp, mac, _ := strings.Cut(signed, " ")
	at, err := strconv.ParseInt(stamp, 10, 64)
	if err != nil || !s.macMatches(pub, stamp, mac) {
		return &refusal{cause: refusals.Signature, reasonCode: mqtt.NotAuthorized, detail: "the signature doesn't fit this connection's key, the topic, the time and the payload"}
	}
	switch offset := at - now.UnixMilli(); {
	case offset > maxSkew.Milliseconds():
		return clockSkewRefusal(offset, "ahead of", maxSkew)
	case offset < -maxSkew.Milliseconds():
		// The client's clock may be slow, or the heartbeat was delayed. In either case, the
		// heartbeat doesn't renew the lease. The client stays connected until the lease ends.
		r := clockSkewRefusal(-offset, "behind", maxSkew)
		r.detail += ", unless the heartbeat was delayed for that long"
		r.keepConnectionOpen = true
		return r
	case at <= s.lastSignedAtMillis:
		return &refusal{cause: refusals.Replay, reasonCode: mqtt.NotAuthorized, detail: "the time of a signature must be later than that of the last one"}
	}
	s.lastSignedAtMillis = at
	return nil
}

// clockSkewRefusal returns the refusal for a client whose clock is wrong. The client's credential is valid,
// so the refusal has a reason code that allows a retry.
func clockSkewRefusal(offsetMillis int64, direction string, maxSkew time.Duration) *refusal {
	return &refusal{cause: refusals.Skew, reasonCode: mqtt.ImplementationSpecificError, detail: fmt.Sprintf(
		"the client's clock is %v %s the server's, and clients.signedBeats.maxSkew of the Presence allows %v: set the clock",
		time.Duration(min(offsetMillis, int64(maxClockSkewInMessage/time.Millisecond)))*time.Millisecond, direction, maxSkew)}
}

// maxClockSkewInMessage is the largest clock skew that an error message shows. Larger values are capped.
const maxClockSkewInMessage = 365 * 24 * time.Hour

// macMatches compares the signatures in constant time.
func (s *signatureVerifier) macMatches(pub *mqtt.Publish, stamp, mac string) bool {
	if len(mac) != base64.RawURLEncoding.EncodedLen(sha256.Size) || len(stamp) > 20 || len(pub.Topic) > len(wire.TopicKeepAlive) {
		return false
	}
	copy(s.scratchBuffer[:], mac)
	if n, err := base64.RawURLEncoding.Decode(s.receivedMAC[:], s.scratchBuffer[:len(mac)]); err != nil || n != len(s.receivedMAC) {
		return false
	}
	s.mac.Reset()
	s.mac.Write(wire.AppendSignedHeader(s.scratchBuffer[:0], pub.Topic, stamp))
	s.mac.Write(pub.Payload)
	return hmac.Equal(s.mac.Sum(s.expectedMAC[:0]), s.receivedMAC[:])
}
