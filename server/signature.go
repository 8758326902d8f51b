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
	// lastSignedAtMillis is the Unix time of the last valid signature. The next signature must be later, so
	// that none counts twice.
	lastSignedAtMillis int64
	// These buffers keep verify from allocating. They hold the text before the payload, and both MACs.
	scratch         [len(wire.TopicKeepAlive) + 32]byte
	wantMAC, gotMAC [sha256.Size]byte
}

// newSignatureVerifier returns a verifier with a random key, and that key encoded for the client.
func newSignatureVerifier() (s *signatureVerifier, key string) {
	var secret [wire.HeartbeatKeySize]byte
	_, _ = rand.Read(secret[:]) // never fails
	return &signatureVerifier{mac: hmac.New(sha256.New, secret[:])}, base64.RawURLEncoding.EncodeToString(secret[:])
}

// verify refuses a PUBLISH whose signature is wrong, was used before, or has a wrong time.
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
		r.keepsConnection = true
		return r
	case at <= s.lastSignedAtMillis:
		return &refusal{cause: refusals.Replay, reasonCode: mqtt.NotAuthorized, detail: "the time of a signature must be later than that of the last one"}
	}
	s.lastSignedAtMillis = at
	return nil
}

// clockSkewRefusal refuses a client with a wrong clock. Its reason code lets the client try again,
// because its credential is good.
func clockSkewRefusal(offsetMillis int64, direction string, maxSkew time.Duration) *refusal {
	return &refusal{cause: refusals.Skew, reasonCode: mqtt.ImplementationSpecific, detail: fmt.Sprintf(
		"the client's clock is %v %s the server's, and clients.signedBeats.maxSkew of the Presence allows %v: set the clock",
		time.Duration(min(offsetMillis, int64(maxShownSkew/time.Millisecond)))*time.Millisecond, direction, maxSkew)}
}

// maxShownSkew caps the clock skew that the text of a refusal shows.
const maxShownSkew = 365 * 24 * time.Hour

// macMatches compares the signatures in constant time.
func (s *signatureVerifier) macMatches(pub *mqtt.Publish, stamp, mac string) bool {
	if len(mac) != base64.RawURLEncoding.EncodedLen(sha256.Size) || len(stamp) > 20 || len(pub.Topic) > len(wire.TopicKeepAlive) {
		return false
	}
	copy(s.scratch[:], mac)
	if n, err := base64.RawURLEncoding.Decode(s.gotMAC[:], s.scratch[:len(mac)]); err != nil || n != len(s.gotMAC) {
		return false
	}
	s.mac.Reset()
	s.mac.Write(wire.AppendSignedHeader(s.scratch[:0], pub.Topic, stamp))
	s.mac.Write(pub.Payload)
	return hmac.Equal(s.mac.Sum(s.wantMAC[:0]), s.gotMAC[:])
}
