package wire

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"testing"
)

var testSession = DatagramSession{TableSlot: 42, ConnectSeq: 7}

// newCipherPair returns a server, and a client with a key from it.
func newCipherPair(t testing.TB, id DatagramSession) (*ServerCipher, *ClientCipher) {
	t.Helper()
	var key [DatagramKeySize]byte
	for i := range key {
		key[i] = byte(i)
	}
	s, err := NewServerCipher(key)
	if err != nil {
		t.Fatal(err)
	}
	c, err := NewClientCipher(id, s.SessionKey(id))
	if err != nil {
		t.Fatal(err)
	}
	return s, c
}

func TestServerAndClientDecryptEachOther(t *testing.T) {
	s, c := newCipherPair(t, testSession)
	var b [DatagramSize]byte
	for _, m := range []Datagram{
		{Kind: DatagramHeartbeat, Session: testSession, RequestCounter: 1, ServerTimeMillis: 1},
		{Kind: DatagramHeartbeat, Session: testSession, RequestCounter: 1<<32 - 1, ServerTimeMillis: 1<<64 - 1, HeartbeatIntervalMillis: 1<<32 - 1},
		{Kind: DatagramLeave, Session: testSession, RequestCounter: 2},
	} {
		c.Seal(b[:], m)
		if id, counter, ok := PeekDatagramHeader(b[:]); !ok || id != m.Session || counter != m.RequestCounter {
			t.Errorf("unencrypted, got session %v and counter %d, want those of %+v", id, counter, m)
		}
		if got, err := s.Open(b[:]); err != nil || got != m {
			t.Errorf("the server reads %+v (%v), want %+v", got, err, m)
		}
		if _, err := c.Open(b[:]); !errors.Is(err, ErrMalformedDatagram) {
			t.Errorf("the client accepted its own datagram as an answer: %v", err)
		}
		for _, k := range []DatagramKind{DatagramOK, DatagramDraining, DatagramSessionGone, DatagramClockSkew} {
			m := m
			m.Kind = k
			s.Seal(b[:], m)
			if got, err := c.Open(b[:]); err != nil || got != m {
				t.Errorf("the client reads %+v (%v), want %+v", got, err, m)
			}
			if _, _, ok := PeekDatagramHeader(b[:]); ok {
				t.Error("an answer looks like a question")
			}
			if _, err := s.Open(b[:]); !errors.Is(err, ErrMalformedDatagram) {
				t.Errorf("the server takes an answer for a question: %v", err)
			}
		}
	}
}

// The encoded bytes must never change, because clients in other languages and other Rollcall versions depend
// on them.
func TestWireFormatNeverChanges(t *testing.T) {
	s, c := newCipherPair(t, testSession)
	key := s.SessionKey(testSession)
	var request, response [DatagramSize]byte
	c.Seal(request[:], Datagram{Kind: DatagramHeartbeat, RequestCounter: 3, ServerTimeMillis: 1000, HeartbeatIntervalMillis: 30_000})
	s.Seal(response[:], Datagram{Kind: DatagramOK, Session: testSession, RequestCounter: 3, ServerTimeMillis: 1001, HeartbeatIntervalMillis: 30_000})
	for _, v := range []struct {
		name, want string
		got        []byte
	}{
		{"key", "17f24100f5e4906a326f95f3200623eb8de3c4a877c4b5453ef1e7518c8752dc", key[:]},
		{"question", "010100000000002a000000000000000700000003d05f2b6df295caf06a68c80b1a09f3f8610668d0dba3ffa53ede2310", request[:]},
		{"answer", "010300000000002a0000000000000007000000035fa7d1f5200fd8b63894a99f017ab282922a99c48d97fb0e811e2355", response[:]},
	} {
		if got := hex.EncodeToString(v.got); got != v.want {
			t.Errorf("%s is %s, want %s", v.name, got, v.want)
		}
	}
}

func TestChangedAndForgedDatagramsAreRefused(t *testing.T) {
	s, c := newCipherPair(t, testSession)
	var b [DatagramSize]byte
	c.Seal(b[:], Datagram{Kind: DatagramHeartbeat, RequestCounter: 5, ServerTimeMillis: 9, HeartbeatIntervalMillis: 1})
	for i := range b {
		for bit := range 8 {
			x := b
			x[i] ^= 1 << bit
			if _, err := s.Open(x[:]); err == nil {
				t.Errorf("a datagram with a changed bit was accepted: byte %d, bit %d", i, bit)
			}
		}
	}
	if _, err := s.Open(b[:DatagramSize-1]); !errors.Is(err, ErrMalformedDatagram) {
		t.Errorf("a datagram without its last byte: got error %v", err)
	}
	if _, err := s.Open(append(b[:], 0)); !errors.Is(err, ErrMalformedDatagram) {
		t.Errorf("a datagram with one more byte: got error %v", err)
	}
	x := b // a client can't forge datagrams of another session
	other, err := NewClientCipher(testSession, s.SessionKey(DatagramSession{TableSlot: 42, ConnectSeq: 8}))
	if err != nil {
		t.Fatal(err)
	}
	other.Seal(x[:], Datagram{Kind: DatagramHeartbeat, RequestCounter: 6})
	if _, err := s.Open(x[:]); !errors.Is(err, ErrForgedDatagram) {
		t.Errorf("with the key of an earlier arrival: %v", err)
	}
	restarted, err := NewServerCipher([DatagramKeySize]byte{1})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := restarted.Open(b[:]); !errors.Is(err, ErrForgedDatagram) {
		t.Errorf("after a restart: %v", err)
	}
}

func TestSealAndOpenDoNotAllocate(t *testing.T) {
	s, c := newCipherPair(t, testSession)
	b := make([]byte, DatagramSize)
	n := testing.AllocsPerRun(100, func() {
		c.Seal(b, Datagram{Kind: DatagramHeartbeat, RequestCounter: 5, ServerTimeMillis: 9})
		m, err := s.Open(b)
		if err != nil {
			t.Fatal(err)
		}
		m.Kind = DatagramOK
		s.Seal(b, m)
		if _, err := c.Open(b); err != nil {
			t.Fatal(err)
		}
		b[30] ^= 1
		if _, err := s.Open(b); err == nil {
			t.Fatal("it opens")
		}
	})
	if n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestParseGrantReadsFormattedGrant(t *testing.T) {
	g := DatagramGrant{ServerAddress: "[fd00::1]:1884", Session: testSession, Key: [DatagramKeySize]byte{1, 2, 0xff}, ServerTimeMillis: 12345}
	got, err := ParseDatagramGrant(g.Format())
	if err != nil || got != g {
		t.Errorf("%+v (%v), want %+v", got, err, g)
	}
	if got, err := ParseDatagramGrant(g.Format() + " more"); err != nil || got != g {
		t.Errorf("a newer server's: %v", err)
	}
	for name, s := range map[string]string{
		"nothing": "", "no key": "10.0.0.1:1 1 2", "place": "a:1 x 2 AAAA 3", "short key": "a:1 1 2 AAAA 3",
	} {
		if _, err := ParseDatagramGrant(s); err == nil {
			t.Errorf("%s: %q is accepted", name, s)
		}
	}
}

// Opening never panics, and succeeds only if the datagram was encrypted with the key.
func FuzzOpen(f *testing.F) {
	s, c := newCipherPair(f, testSession)
	var b [DatagramSize]byte
	for _, m := range []Datagram{{Kind: DatagramHeartbeat, RequestCounter: 1, ServerTimeMillis: 9, HeartbeatIntervalMillis: 1000}, {Kind: DatagramLeave, RequestCounter: 2}} {
		c.Seal(b[:], m)
		f.Add(bytes.Clone(b[:]))
	}
	s.Seal(b[:], Datagram{Kind: DatagramSessionGone, Session: testSession, RequestCounter: 1})
	f.Add(bytes.Clone(b[:]))
	f.Add([]byte{})
	f.Add(make([]byte, 64))
	f.Fuzz(func(t *testing.T, d []byte) {
		for _, open := range []func([]byte) (Datagram, error){s.Open, c.Open} {
			m, err := open(d)
			if err != nil {
				continue
			}
			var again [DatagramSize]byte
			if s.Seal(again[:], m); !bytes.Equal(again[:], d) {
				t.Fatalf("%x opens as %+v, which is sealed as %x", d, m, again)
			}
		}
	})
}

// Open returns what was given to Seal, and fails if any bit was changed.
func FuzzSealed(f *testing.F) {
	f.Add(uint32(42), uint64(7), uint32(1), uint64(9), uint32(1000), uint16(3))
	f.Add(uint32(0), uint64(0), uint32(0), uint64(0), uint32(0), uint16(DatagramSize*8-1))
	f.Fuzz(func(t *testing.T, place uint32, arrival uint64, counter uint32, time uint64, interval uint32, flip uint16) {
		id := DatagramSession{place, arrival}
		s, c := newCipherPair(t, id)
		want := Datagram{DatagramHeartbeat, id, counter, time, interval}
		var b [DatagramSize]byte
		c.Seal(b[:], want)
		if got, err := s.Open(b[:]); err != nil || got != want {
			t.Fatalf("%+v (%v), want %+v", got, err, want)
		}
		bit := int(flip) % (DatagramSize * 8)
		b[bit/8] ^= 1 << (bit % 8)
		if got, err := s.Open(b[:]); err == nil {
			t.Fatalf("a datagram with the changed bit %d was accepted: %+v", bit, got)
		}
	})
}

func FuzzParseGrant(f *testing.F) {
	f.Add(DatagramGrant{ServerAddress: "10.0.0.1:1884", Session: testSession, ServerTimeMillis: 1}.Format())
	f.Add("a:1 1 2 AAAA 3")
	f.Fuzz(func(t *testing.T, s string) {
		g, err := ParseDatagramGrant(s)
		if err != nil {
			return
		}
		if again, err := ParseDatagramGrant(g.Format()); err != nil || again != g {
			t.Fatalf("%+v becomes %+v (%v)", g, again, err)
		}
	})
}

// BenchmarkAnswer measures decrypting a heartbeat and encrypting its answer, each for another
// session.
func BenchmarkAnswer(b *testing.B) {
	s, _ := newCipherPair(b, testSession)
	d := make([][]byte, 1024)
	for i := range d {
		id := DatagramSession{TableSlot: uint32(i), ConnectSeq: 1}
		c, err := NewClientCipher(id, s.SessionKey(id))
		if err != nil {
			b.Fatal(err)
		}
		d[i] = make([]byte, DatagramSize)
		c.Seal(d[i], Datagram{Kind: DatagramHeartbeat, RequestCounter: 1, ServerTimeMillis: 9})
	}
	answer := make([]byte, DatagramSize)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		m, err := s.Open(d[i%len(d)])
		if err != nil {
			b.Fatal(err)
		}
		m.Kind = DatagramOK
		s.Seal(answer, m)
	}
}

// BenchmarkForged measures refusing a forged datagram.
func BenchmarkForged(b *testing.B) {
	s, c := newCipherPair(b, testSession)
	d := make([]byte, DatagramSize)
	c.Seal(d, Datagram{Kind: DatagramHeartbeat, RequestCounter: 1})
	binary.BigEndian.PutUint32(d[16:], 2)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := s.Open(d); err == nil {
			b.Fatal("it opens")
		}
	}
}
