package server

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/refusals"
)

// signedPublish signs a PUBLISH as the documentation describes, independently of the server's code.
func signedPublish(key []byte, at time.Time, topic, payload string) *mqtt.Publish {
	stamp := strconv.FormatInt(at.UnixMilli(), 10)
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(topic + "\n" + stamp + "\n" + payload))
	return &mqtt.Publish{Topic: topic, Payload: []byte(payload), UserProperties: []mqtt.UserProperty{
		{Name: wire.PropSignature, Value: stamp + " " + base64.RawURLEncoding.EncodeToString(mac.Sum(nil))},
	}}
}

func TestInvalidSignaturesAreRefused(t *testing.T) {
	now := time.UnixMilli(1_750_000_000_000)
	const skew = 30 * time.Second
	change := func(p *mqtt.Publish, f func(*mqtt.Publish)) *mqtt.Publish { f(p); return p }
	value := func(v string) func(*mqtt.Publish) { return func(p *mqtt.Publish) { p.UserProperties[0].Value = v } }
	for _, c := range []struct {
		name string
		pub  func(key []byte) *mqtt.Publish
		want refusals.Reason // empty: the signature is valid
	}{
		{"with the current time", func(k []byte) *mqtt.Publish { return signedPublish(k, now, wire.TopicHeartbeat, `{"interval":10000}`) }, ""},
		{"without a payload", func(k []byte) *mqtt.Publish { return signedPublish(k, now, wire.TopicHeartbeat, "") }, ""},
		{"of a change of the interval", func(k []byte) *mqtt.Publish { return signedPublish(k, now, wire.TopicKeepAlive, "30") }, ""},
		{"as late as allowed", func(k []byte) *mqtt.Publish { return signedPublish(k, now.Add(-skew), wire.TopicHeartbeat, "") }, ""},
		{"as early as allowed", func(k []byte) *mqtt.Publish { return signedPublish(k, now.Add(skew), wire.TopicHeartbeat, "") }, ""},
		{"too late", func(k []byte) *mqtt.Publish {
			return signedPublish(k, now.Add(-skew-time.Millisecond), wire.TopicHeartbeat, "")
		}, refusals.Skew},
		{"too early", func(k []byte) *mqtt.Publish {
			return signedPublish(k, now.Add(skew+time.Millisecond), wire.TopicHeartbeat, "")
		}, refusals.Skew},
		{"with the highest time", func(k []byte) *mqtt.Publish {
			return signedPublish(k, time.UnixMilli(1<<63-1), wire.TopicHeartbeat, "")
		}, refusals.Skew},
		{"with the lowest time", func(k []byte) *mqtt.Publish { return signedPublish(k, time.UnixMilli(-1<<63), wire.TopicHeartbeat, "") }, refusals.Skew},
		{"none", func([]byte) *mqtt.Publish { return &mqtt.Publish{Topic: wire.TopicHeartbeat} }, refusals.Signature},
		{"with another key", func([]byte) *mqtt.Publish { return signedPublish(make([]byte, 32), now, wire.TopicHeartbeat, "") }, refusals.Signature},
		{"for another topic", func(k []byte) *mqtt.Publish {
			return change(signedPublish(k, now, wire.TopicHeartbeat, "30"), func(p *mqtt.Publish) { p.Topic = wire.TopicKeepAlive })
		}, refusals.Signature},
		{"for another payload", func(k []byte) *mqtt.Publish {
			return change(signedPublish(k, now, wire.TopicKeepAlive, "30"), func(p *mqtt.Publish) { p.Payload = []byte("3000") })
		}, refusals.Signature},
		{"for another time", func(k []byte) *mqtt.Publish {
			return change(signedPublish(k, now, wire.TopicHeartbeat, ""), func(p *mqtt.Publish) {
				p.UserProperties[0].Value = strings.Replace(p.UserProperties[0].Value, "1750000000000 ", "1750000000001 ", 1)
			})
		}, refusals.Signature},
		{"without a time", func(k []byte) *mqtt.Publish {
			return change(signedPublish(k, now, wire.TopicHeartbeat, ""), value("now AAAA"))
		}, refusals.Signature},
		{"without a MAC", func(k []byte) *mqtt.Publish {
			return change(signedPublish(k, now, wire.TopicHeartbeat, ""), value(strconv.FormatInt(now.UnixMilli(), 10)))
		}, refusals.Signature},
		{"too long", func(k []byte) *mqtt.Publish {
			return change(signedPublish(k, now, wire.TopicHeartbeat, ""), value("0000000000000000000000000001 "+strings.Repeat("A", 43)))
		}, refusals.Signature},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, text := newSignatureVerifier()
			key, err := base64.RawURLEncoding.DecodeString(text)
			if err != nil || len(key) != wire.HeartbeatKeySize {
				t.Fatalf("key %q: %v", text, err)
			}
			pub := c.pub(key)
			r := s.verify(pub, now, skew)
			switch {
			case c.want == "" && r != nil:
				t.Errorf("refused: %+v", *r)
			case c.want != "" && (r == nil || r.cause != c.want):
				t.Errorf("got %+v, want it refused with %q", r, c.want)
			case c.want == refusals.Skew && (r.reasonCode == mqtt.NotAuthorized || r.keepConnectionOpen == strings.Contains(r.detail, "ahead")):
				t.Errorf("got %+v; a wrong clock must not count as a wrong credential, and only late heartbeats are tolerated", r)
			case c.want == "":
				if r := s.verify(pub, now, skew); r == nil || r.cause != refusals.Replay {
					t.Errorf("the same signature again: got %+v, want a replay", r)
				}
			}
		})
	}
}

func TestSignatureTimesMustIncrease(t *testing.T) {
	s, text := newSignatureVerifier()
	key, _ := base64.RawURLEncoding.DecodeString(text)
	now := time.UnixMilli(1_750_000_000_000)
	for _, c := range []struct {
		offset   time.Duration
		accepted bool
	}{{0, true}, {time.Millisecond, true}, {time.Millisecond, false}, {-time.Second, false}, {2 * time.Millisecond, true}} {
		if r := s.verify(signedPublish(key, now.Add(c.offset), wire.TopicHeartbeat, ""), now, time.Minute); (r == nil) != c.accepted {
			t.Errorf("signed at %v: got %+v, want accepted %v", c.offset, r, c.accepted)
		}
	}
}

func TestPublishedSignatureExamplesAreValid(t *testing.T) {
	text, err := os.ReadFile("../client/testdata/signed.json") // docs/reference/mqtt.md links to this file
	if err != nil {
		t.Fatal(err)
	}
	var vectors []struct{ Key, Topic, Payload, Signed string }
	if err := json.Unmarshal(text, &vectors); err != nil || len(vectors) == 0 {
		t.Fatalf("%d vectors: %v", len(vectors), err)
	}
	for _, v := range vectors {
		key, err := base64.RawURLEncoding.DecodeString(v.Key)
		if err != nil {
			t.Fatal(err)
		}
		stamp, _, _ := strings.Cut(v.Signed, " ")
		ms, err := strconv.ParseInt(stamp, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		s := &signatureVerifier{mac: hmac.New(sha256.New, key)}
		pub := &mqtt.Publish{Topic: v.Topic, Payload: []byte(v.Payload), UserProperties: []mqtt.UserProperty{{Name: wire.PropSignature, Value: v.Signed}}}
		if r := s.verify(pub, time.UnixMilli(ms), time.Second); r != nil {
			t.Errorf("%+v: %+v", v, *r)
		}
	}
}

func TestSignatureCheckNeedsNoAllocation(t *testing.T) {
	s, text := newSignatureVerifier()
	key, _ := base64.RawURLEncoding.DecodeString(text)
	now := time.UnixMilli(1_750_000_000_000)
	pub := signedPublish(key, now, wire.TopicHeartbeat, `{"interval":10000}`)
	if n := testing.AllocsPerRun(100, func() {
		s.lastSignedAtMillis = 0
		if s.verify(pub, now, time.Second) != nil {
			t.Error("refused")
		}
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func FuzzSignature(f *testing.F) {
	f.Add("1750000000000 AAAA", []byte("{}"))
	f.Add(" ", []byte(nil))
	f.Add("-9223372036854775808 "+strings.Repeat("A", 43), []byte("x"))
	f.Fuzz(func(t *testing.T, signed string, payload []byte) {
		s, _ := newSignatureVerifier()
		pub := &mqtt.Publish{Topic: wire.TopicHeartbeat, Payload: payload, UserProperties: []mqtt.UserProperty{{Name: wire.PropSignature, Value: signed}}}
		if s.verify(pub, time.UnixMilli(1_750_000_000_000), time.Minute) == nil {
			t.Error("a random signature was accepted")
		}
	})
}

func BenchmarkSignature(b *testing.B) {
	s, text := newSignatureVerifier()
	key, _ := base64.RawURLEncoding.DecodeString(text)
	now := time.UnixMilli(1_750_000_000_000)
	pub := signedPublish(key, now, wire.TopicHeartbeat, "")
	b.ReportAllocs()
	for b.Loop() {
		s.lastSignedAtMillis = 0
		s.verify(pub, now, time.Second)
	}
}
