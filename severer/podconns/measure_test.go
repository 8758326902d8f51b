package podconns

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

func TestTheMeterAndTheCounterKnowTheSameAddressesOfTheKubelet(t *testing.T) {
	pod := Pod{
		Addresses: []netip.Addr{netip.MustParseAddr("10.1.0.9")}, NodeAddress: netip.MustParseAddr("10.0.0.1"),
		NodeSources: sockets.Sources{IPv4: netip.MustParseAddr("10.1.0.147")},
	}
	for address, want := range map[string]bool{"10.0.0.1": true, "10.1.0.1": true, "10.1.0.147": true, "169.254.7.127": true, "10.1.0.148": false, "10.0.0.2": false} {
		a := netip.MustParseAddr(address)
		byMeter := pod.Measure(Conn{Remote: netip.AddrPortFrom(a, 40000)}).IsFromNode
		byCounter := slices.ContainsFunc(pod.KubeletAddresses(), func(p netip.Prefix) bool { return p.Contains(a) })
		if byMeter != want || byCounter != want {
			t.Errorf("%s: the meter says %t and the counter %t, want %t", address, byMeter, byCounter, want)
		}
	}
}
