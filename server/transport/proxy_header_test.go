package transport

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"strings"
	"testing"
)

// buildProxyHeader returns a header with these bytes after the signature, and the right length.
func buildProxyHeader(command, family byte, rest string) []byte {
	b := append([]byte(proxySignature), command, family)
	b = binary.BigEndian.AppendUint16(b, uint16(len(rest)))
	return append(b, rest...)
}

const (
	addresses4 = "\xcb\x00\x71\x07" + "\x0a\x00\x00\x01" + "\xd4\x31" + "\x22\xb3"
	addresses6 = "\x20\x01\x0d\xb8\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01" +
		"\x20\x01\x0d\xb8\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02" + "\x00\x50" + "\x22\xb3"
	addresses4In6 = "\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\xff\xff\xcb\x00\x71\x07" +
		"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\xff\xff\x0a\x00\x00\x01" + "\xd4\x31" + "\x22\xb3"
	alpnTLV = "\x01\x00\x04mqtt"
	noopTLV = "\x04\x00\x00"
)

func TestParseReadsClientAddress(t *testing.T) {
	for _, c := range []struct {
		name    string
		header  []byte
		client  string // empty: the header has no client address
		wantErr string // empty: the header is valid
	}{
		{"IPv4", buildProxyHeader(0x21, 0x11, addresses4), "203.0.113.7:54321", ""},
		{"IPv4 and what is skipped", buildProxyHeader(0x21, 0x11, addresses4+alpnTLV+noopTLV), "203.0.113.7:54321", ""},
		{"IPv6", buildProxyHeader(0x21, 0x21, addresses6), "[2001:db8::1]:80", ""},
		{"IPv4 in IPv6", buildProxyHeader(0x21, 0x21, addresses4In6), "203.0.113.7:54321", ""},
		{"the longest", buildProxyHeader(0x21, 0x11, addresses4+"\x04\x0f\xe1"+strings.Repeat("x", 0xfe1)), "203.0.113.7:54321", ""},
		{"LOCAL", buildProxyHeader(0x20, 0x00, ""), "", ""},
		{"LOCAL, with what is ignored", buildProxyHeader(0x20, 0x31, "anything"), "", ""},
		{"no family", buildProxyHeader(0x21, 0x00, ""), "", ""},
		{"no family, with what is ignored", buildProxyHeader(0x21, 0x00, "x"), "", ""},

		{"version 1", []byte("PROXY TCP4 203.0.113.7 10.0.0.1 54321 8883\r\n"), "", "version 2"},
		{"an MQTT client", []byte("\x10\x10\x00\x04MQTT\x05"), "", "no PROXY protocol v2 header"},
		{"a TLS client", []byte("\x16\x03\x01\x02\x00\x01"), "", "no PROXY protocol v2 header"},
		{"an HTTP client", []byte("GET / HTTP/1.1\r\n"), "", "no PROXY protocol v2 header"},
		{"a blank line", []byte("\r\n\r\n\r\n\r\n"), "", "no PROXY protocol v2 header"},
		{"version 3", buildProxyHeader(0x31, 0x11, addresses4), "", "version and command"},
		{"another command", buildProxyHeader(0x22, 0x11, addresses4), "", "version and command"},
		{"UDP", buildProxyHeader(0x21, 0x12, addresses4), "", "family and protocol"},
		{"a path", buildProxyHeader(0x21, 0x31, strings.Repeat("/", 216)), "", "family and protocol"},
		{"too few bytes for IPv4", buildProxyHeader(0x21, 0x11, addresses4[:11]), "", "too few"},
		{"IPv4's addresses as IPv6's", buildProxyHeader(0x21, 0x21, addresses4), "", "too few"},
		{"too long", buildProxyHeader(0x21, 0x11, addresses4+strings.Repeat("\x04\x00\x00", 1500)), "", "more than"},
		{"half a vector", buildProxyHeader(0x21, 0x11, addresses4+"\x01\x00"), "", "incomplete"},
		{"a vector longer than the header", buildProxyHeader(0x21, 0x11, addresses4+"\x01\x00\x05mqtt"), "", "incomplete"},
	} {
		client, n, err := parseProxyHeader(append(bytes.Clone(c.header), "what follows"...))
		if c.wantErr != "" {
			if err == nil || !strings.Contains(err.Error(), c.wantErr) || n != 0 {
				t.Errorf("%s: %d, %v, want a fault with %q", c.name, n, err, c.wantErr)
			}
			continue
		}
		want := netip.AddrPort{}
		if c.client != "" {
			want = netip.MustParseAddrPort(c.client)
		}
		if err != nil || client != want || n != len(c.header) {
			t.Errorf("%s: %v, %d, %v, want %v and %d bytes", c.name, client, n, err, want, len(c.header))
		}
	}
}

func TestParseRefusesInvalidHeaderEarly(t *testing.T) {
	for name, b := range map[string][]byte{
		"the first byte": {0x10}, "the command": buildProxyHeader(0x22, 0, "")[:13], "the family": buildProxyHeader(0x21, 0x12, "")[:14],
		"the length": buildProxyHeader(0x21, 0x11, strings.Repeat("x", 5000))[:16],
	} {
		if _, _, err := parseProxyHeader(b); err == nil {
			t.Errorf("%s is accepted", name)
		}
		if _, n, err := parseProxyHeader(b[:len(b)-1]); err != nil || n != 0 {
			t.Errorf("%s: the byte before it: %d, %v", name, n, err)
		}
	}
}

// However the bytes are split, the header is the same. remainingProxyHeaderBytes never leads to reading beyond the header.
func FuzzParse(f *testing.F) {
	f.Add(buildProxyHeader(0x21, 0x11, addresses4+alpnTLV))
	f.Add(buildProxyHeader(0x21, 0x21, addresses6))
	f.Add(buildProxyHeader(0x20, 0x00, noopTLV))
	f.Add(buildProxyHeader(0x21, 0x11, addresses4+"\x01\x00\x05mqtt"))
	f.Add([]byte("PROXY TCP4 203.0.113.7 10.0.0.1 54321 8883\r\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		client, n, err := parseProxyHeader(b)
		if n < 0 || n > min(len(b), maxProxyHeaderLength) || err != nil && (n != 0 || client.IsValid()) {
			t.Fatalf("Parse of %d bytes = %v, %d, %v", len(b), client, n, err)
		}
		for cut := range b {
			_, m, e := parseProxyHeader(b[:cut])
			switch {
			case m != 0 && m != n:
				t.Fatalf("the first %d bytes give the length %d, all bytes %d", cut, m, n)
			case e != nil && err == nil:
				t.Fatalf("the first %d bytes give error %v, but the whole header is valid", cut, e)
			}
		}
		have := 0 // read in pieces, as from a connection
		for have < len(b) {
			_, m, e := parseProxyHeader(b[:have])
			if m != 0 || e != nil {
				break
			}
			more := remainingProxyHeaderBytes(b[:have])
			if more < 1 || have+more > maxProxyHeaderLength {
				t.Fatalf("%d bytes are missing behind %d of no whole header", more, have)
			}
			have = min(len(b), have+more)
		}
		if n != 0 && have != n {
			t.Fatalf("%d bytes were read of a header of %d", have, n)
		}
	})
}
