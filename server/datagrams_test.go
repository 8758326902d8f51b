package server

import (
	"hash/maphash"
	"net/netip"
	"testing"

	"github.com/rollcall-dev/rollcall/server/load"
)

// Many forged datagrams take little time, whether they come from one address or from many.
func TestForgedDatagramsAreRateLimited(t *testing.T) {
	g := forgedDatagramLimiter{seed: maphash.MakeSeed()}
	opened := 0
	for i := range 2_000_000 {
		if b := g.counterFor(uint64(i), 100); *b < maxForgedDatagramsPerSecond {
			*b++
			opened++
		}
	}
	if opened > maxForgedDatagramsPerSecond*forgeryHashBuckets {
		t.Errorf("%d forged datagrams were decrypted in a second, want at most %d", opened, maxForgedDatagramsPerSecond*forgeryHashBuckets)
	}
	if b := g.counterFor(1, 100+load.Second-1); *b != maxForgedDatagramsPerSecond {
		t.Errorf("in the same second, %d forged datagrams are counted, want all", *b)
	}
	if b := g.counterFor(1, 100+load.Second); *b != 0 {
		t.Errorf("a second later, %d forged datagrams are still counted, want none", *b)
	}
}

func TestIPv6NetworkCountsAsOneSource(t *testing.T) {
	of := func(s string) uint64 { return sourceAddressKey(netip.MustParseAddr(s)) }
	if of("10.0.0.1") != of("::ffff:10.0.0.1") || of("10.0.0.1") == of("10.0.0.2") {
		t.Error("each IPv4 address must be one source, also as an IPv4-mapped address")
	}
	if of("2001:db8::1") != of("2001:db8::ffff:2") || of("2001:db8::1") == of("2001:db8:0:1::1") {
		t.Error("each IPv6 network of 64 bits must be one source")
	}
}
