package wire_test

import (
	"math/rand/v2"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestClientIDsAreThoseThatMQTTAllows(t *testing.T) {
	for id, valid := range map[string]bool{
		"phone-4711": true, "mosqsub|1234-host": true, "device/17": true, "sensor 7": true, "werkstatt-ö": true,
		"{uuid}": true, "auth0|5f7c8ec7": true, "+": true, "#": true, "$current": true, "\x1b[31m": true, "%2F": true,
		strings.Repeat("a", wire.MaxClientIDBytes): true, strings.Repeat("ö", wire.MaxClientIDBytes/2): true,
		"": false, "a\x00b": false, "\xff": false, "\xed\xa0\x80": false, strings.Repeat("a", wire.MaxClientIDBytes+1): false,
	} {
		if wire.ValidClientID(id) != valid {
			t.Errorf("%q: got valid %v", id, !valid)
		}
	}
}

func TestEscapeClientIDEncodesSpecialCharacters(t *testing.T) {
	for id, escaped := range map[string]string{
		"aZ09._:-": "aZ09._:-", "node-1:0": "node-1:0", // earlier versions have written such keys to etcd
		"device/17": "device%2F17", "sensor 7": "sensor%207", "100%": "100%25", "+": "%2B", "#": "%23",
		"werkstatt-ö": "werkstatt-%C3%B6", "\x1b[2J": "%1B%5B2J",
	} {
		if got := wire.EscapeClientID(id); got != escaped {
			t.Errorf("%q is escaped as %q, want %q", id, got, escaped)
		}
		if got, ok := wire.UnescapeClientID(escaped); !ok || got != id {
			t.Errorf("%q is read as %q, %v", escaped, got, ok)
		}
	}
	for _, other := range []string{"", "%", "%2", "%2f", "%41", "%zz", "%00", "a/b", "a b", "ö", "%FF", "a%"} {
		if id, ok := wire.UnescapeClientID(other); ok {
			t.Errorf("%q is read as %q, though this ID is escaped differently", other, id)
		}
	}
}

var safeSegmentPattern = regexp.MustCompile(`^[A-Za-z0-9._:%-]+$`)

// checkRoundTrip checks that a client ID survives escaping in a key, in a URL and in a topic.
func checkRoundTrip(t *testing.T, id string) {
	t.Helper()
	escaped := wire.EscapeClientID(id)
	if back, ok := wire.UnescapeClientID(escaped); !ok || back != id {
		t.Fatalf("%q becomes %q and then %q, %v", id, escaped, back, ok)
	}
	if !safeSegmentPattern.MatchString(escaped) {
		t.Fatalf("%q is escaped as %q", id, escaped)
	}
	if back, err := url.PathUnescape(escaped); err != nil || back != id {
		t.Fatalf("%q in a URL's path is read as %q: %v", escaped, back, err)
	}
	topic := wire.PresenceTopic("im", "phone", id)
	if namespace, presence, client, ok := wire.ParsePresenceTopic(topic); !ok || namespace != "im" || presence != "phone" || client != id {
		t.Fatalf("the topic %q is read as %q, %q, %q, %v", topic, namespace, presence, client, ok)
	}
}

func TestEveryClientIDSurvivesEscaping(t *testing.T) {
	const seed = 1
	rnd := rand.New(rand.NewPCG(seed, seed))
	for range 20_000 {
		var b strings.Builder
		for range 1 + rnd.IntN(12) {
			r := rune(1 + rnd.IntN(0x7f))
			if rnd.IntN(4) == 0 {
				r = rune(1 + rnd.IntN(utf8.MaxRune))
			}
			b.WriteRune(r) // writes surrogates as U+FFFD
		}
		checkRoundTrip(t, b.String())
	}
}

func FuzzClientID(f *testing.F) {
	for _, s := range []string{"phone-4711", "device/17", "%2F", "%2f", "werkstatt-ö", "\x1b[31m", "+", "$current", "\x00", "\xff"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if wire.ValidClientID(s) {
			checkRoundTrip(t, s)
		}
		if id, ok := wire.UnescapeClientID(s); ok && (!wire.ValidClientID(id) || wire.EscapeClientID(id) != s) {
			t.Fatalf("%q is read as %q, which is escaped as %q", s, id, wire.EscapeClientID(id))
		}
	})
}
