package guard

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// The controller answers three kinds of callers: the API server, the loopback address that kubectl port-forward
// uses, and the readers that the administrator lists. It refuses all others. A list of strangers wouldn't work,
// because a pod can connect before its status has its address, and after its object is gone.
//
// The API server forwards no credential, and anybody can send its headers. So only the address identifies it. No
// object has that address: depending on the cluster, it belongs to a node, a tunnel, a Konnectivity agent or a
// machine outside. The controller finds it with a search.

// Readers has the readers that may ask the controller directly. The zero value has none.
type Readers struct {
	namespaces []string
	networks   []netip.Prefix
}

// ParseReaders reads namespaces, IP addresses and CIDRs, separated by commas.
func ParseReaders(text string) (Readers, error) {
	var l Readers
	for entry := range strings.SplitSeq(text, ",") {
		entry = strings.TrimSpace(entry)
		if network, err := netip.ParsePrefix(entry); err == nil {
			l.networks = append(l.networks, network)
		} else if address, err := netip.ParseAddr(entry); err == nil {
			address = normalize(address)
			l.networks = append(l.networks, netip.PrefixFrom(address, address.BitLen()))
		} else if len(validation.IsDNS1123Label(entry)) == 0 {
			l.namespaces = append(l.namespaces, entry)
		} else if entry != "" {
			return Readers{}, fmt.Errorf("%q is not a namespace, an IP address or a CIDR", entry)
		}
	}
	return l, nil
}

// has reports whether a caller is one of the readers. The status of a pod can be out of date, so several pods may
// claim the caller's address. Then all of them must be readers.
func (l Readers) has(c caller) bool {
	if slices.ContainsFunc(l.networks, func(network netip.Prefix) bool { return network.Contains(c.address) }) {
		return true
	}
	namespaces := c.namespaces()
	return len(namespaces) > 0 && !slices.ContainsFunc(namespaces, func(name string) bool { return !slices.Contains(l.namespaces, name) })
}
