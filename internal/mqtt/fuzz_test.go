package mqtt

import (
	"bytes"
	"testing"

	mochi "github.com/mochi-mqtt/server/v2/packets"
)

// addSeedCorpus adds the test cases of mochi, another MQTT implementation.
func addSeedCorpus(f *testing.F) {
	for _, cases := range mochi.TPacketData {
		for _, c := range cases {
			f.Add(c.RawBytes, true)
			f.Add(c.RawBytes, false)
		}
	}
	f.Add(buildConnectV5(0xc6, "\x11\x00\x00\x00\x0a\x26\x00\x01a\x00\x01b", "\x00\x01c\x00\x00\x01t\x00\x01p\x00\x01u\x00\x01p"), true)
	f.Add([]byte{0x82, 8, 0, 1, 0, 0, 1, 't', 1}, true)
}

const fuzzLimit = 4096

// PacketLength must find the same packets however the input is split, and none may exceed the limit.
func FuzzPacketLength(f *testing.F) {
	addSeedCorpus(f)
	f.Fuzz(func(t *testing.T, b []byte, _ bool) {
		n, err := PacketLength(b, fuzzLimit)
		if n < 0 || n > len(b) || n > fuzzLimit || err != nil && n != 0 {
			t.Fatalf("PacketLength of %d bytes = %d, %v", len(b), n, err)
		}
		for cut := range b {
			m, e := PacketLength(b[:cut], fuzzLimit)
			switch {
			case m != 0 && m != n:
				t.Fatalf("the first %d bytes give the length %d, all bytes %d", cut, m, n)
			case e != nil && (err == nil || reasonOf(e) != reasonOf(err)):
				t.Fatalf("the first %d bytes give error %v, all bytes %v", cut, e, err)
			}
		}
	})
}

// Reading a packet never panics, and the result isn't larger than the packet.
func FuzzPackets(f *testing.F) {
	addSeedCorpus(f)
	f.Fuzz(func(t *testing.T, b []byte, isV5 bool) {
		n, err := PacketLength(b, fuzzLimit)
		if err != nil || n == 0 {
			return
		}
		frame, v := b[:n], V311
		if isV5 {
			v = V5
		}
		size := 0
		users := func(l []UserProperty) {
			for _, u := range l {
				size += len(u.Name) + len(u.Value)
			}
			if len(l) > MaxUserProperties {
				t.Fatalf("%d user properties", len(l))
			}
		}
		switch PacketTypeOf(frame[0]) {
		case CONNECT:
			c, err := ParseConnect(frame)
			if err != nil {
				return
			}
			if PeekVersion(frame) != c.Version {
				t.Fatalf("version %d, seen as %d", c.Version, PeekVersion(frame))
			}
			size = len(c.ClientID) + len(c.UserName) + len(c.Password) + len(c.AuthMethod)
			users(c.UserProperties)
			compareWithMochi(t, frame, c)
		case PUBLISH:
			p, _ := ParsePublish(frame, v)
			size = len(p.Topic) + len(p.Payload)
			users(p.UserProperties)
		case SUBSCRIBE:
			s, _ := ParseSubscribe(frame, v)
			size = 3 * len(s.Filters)
			for _, f := range s.Filters {
				if f.QoS > 2 || f.RetainHandling > RetainDoNotSend {
					t.Fatalf("%+v", f)
				}
			}
		case UNSUBSCRIBE:
			s, _ := ParseUnsubscribe(frame, v)
			size = 3 * len(s.Filters)
		case DISCONNECT:
			_, _ = ParseDisconnect(frame, v)
		default:
			_, _ = ParseAck(frame, v)
		}
		if size > n {
			t.Fatalf("%d bytes were read from a frame of %d", size, n)
		}
	})
}

// compareWithMochi checks that another implementation accepts the same packets, and reads the same.
func compareWithMochi(t *testing.T, frame []byte, c Connect) {
	_, varintSize, _ := decodeVarint(frame[1:])
	other := mochi.Packet{FixedHeader: mochi.FixedHeader{Type: mochi.Connect}}
	if err := other.ConnectDecode(bytes.Clone(frame[1+varintSize:])); err != nil {
		t.Fatalf("mochi refuses % x: %v", frame, err)
	}
	o := other.Connect
	if o.ClientIdentifier != c.ClientID || string(o.Username) != c.UserName || !bytes.Equal(o.Password, c.Password) ||
		o.Keepalive != c.KeepAlive || o.WillFlag != (c.Will != nil) || o.Clean != c.CleanStart || len(other.Properties.User) != len(c.UserProperties) {
		t.Fatalf("mochi reads % x as %+v, this package as %+v", frame, o, c)
	}
}
