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

// signature checks the signed heartbeats of one connection. Each connection has a key of its
// own, so that heartbeats can't be replayed on another one.
type signature struct {
	mac hash.Hash
	// last is the time of the last valid signature, in Unix milliseconds. The next one must be
	// later, so that none counts twice.
	last int64
	// Buffers, so that a check allocates nothing: the text before the payload, and both MACs.
	text      [len(wire.TopicKeepAlive) + 32]byte
	want, got [sha256.Size]byte
}

// newSignature also returns the key, as the client gets it.
func newSignature() (s *signature, key string) {
	var secret [wire.HeartbeatKeySize]byte
	_, _ = rand.Read(secret[:]) // never fails
	return &signature{mac: hmac.New(sha256.New, secret[:])}, base64.RawURLEncoding.EncodeToString(secret[:])
}

// check refuses a PUBLISH whose signature is wrong, was used before, or has a wrong time.
func (s *signature) check(pub *mqtt.Publish, now time.Time, maxSkew time.Duration) *refusal {
	signed := property(pub.User, wire.PropSignature)
	if signed == "" {
		return &refusal{why: refusals.Signature, reason: mqtt.NotAuthorized, detail: "only signed heartbeats count here: sign with the key from CONNACK (" + wire.PropHeartbeatKey + ")"}
	}
	stamp, mac, _ := strings.Cut(signed, " ")
	at, err := strconv.ParseInt(stamp, 10, 64)
	if err != nil || !s.matches(pub, stamp, mac) {
		return &refusal{why: refusals.Signature, reason: mqtt.NotAuthorized, detail: "the signature doesn't fit this connection's key, the topic, the time and the payload"}
	}
	switch off := at - now.UnixMilli(); {
	case off > maxSkew.Milliseconds():
		return skewed(off, "ahead of", maxSkew)
	case off < -maxSkew.Milliseconds():
		// The client's clock may be slow, or the heartbeat was delayed. In either case, the
		// heartbeat doesn't renew the lease. The client stays connected until the lease ends.
		r := skewed(-off, "behind", maxSkew)
		r.detail += ", unless the heartbeat was delayed for that long"
		r.tolerated = true
		return r
	case at <= s.last:
		return &refusal{why: refusals.Replay, reason: mqtt.NotAuthorized, detail: "the time of a signature must be later than that of the last one"}
	}
	s.last = at
	return nil
}

// skewed refuses a client with a wrong clock. Its reason code lets the client try again,
// because its credential is good.
func skewed(off int64, where string, maxSkew time.Duration) *refusal {
	return &refusal{why: refusals.Skew, reason: mqtt.ImplementationSpecific, detail: fmt.Sprintf(
		"the client's clock is %v %s the server's, and clients.signedBeats.maxSkew of the Presence allows %v: set the clock",
		time.Duration(min(off, int64(maxShownSkew/time.Millisecond)))*time.Millisecond, where, maxSkew)}
}

// maxShownSkew is the largest skew in a message.
const maxShownSkew = 365 * 24 * time.Hour

// matches compares the signatures in constant time.
func (s *signature) matches(pub *mqtt.Publish, stamp, mac string) bool {
	if len(mac) != base64.RawURLEncoding.EncodedLen(sha256.Size) || len(stamp) > 20 || len(pub.Topic) > len(wire.TopicKeepAlive) {
		return false
	}
	copy(s.text[:], mac)
	if n, err := base64.RawURLEncoding.Decode(s.got[:], s.text[:len(mac)]); err != nil || n != len(s.got) {
		return false
	}
	s.mac.Reset()
	s.mac.Write(wire.AppendSignedHeader(s.text[:0], pub.Topic, stamp))
	s.mac.Write(pub.Payload)
	return hmac.Equal(s.mac.Sum(s.want[:0]), s.got[:])
}
