package wire

import (
	"net/netip"
	"slices"
	"strings"
)

// MaxPeers limits the addresses in HangFindings.Peers.
const MaxPeers = 32

// HangFindings is what a severer has found out about a pod while any pod of its Presence may hang.
type HangFindings struct {
	// CanLook is true in every report of a severer. Only controllers of 0.7.0 read it: without it, they ignore the rest.
	CanLook bool `json:"canLook,omitempty"`
	// HasLooked is true once the severer has listed the pod's connections. It is false while no pod is suspect.
	HasLooked bool `json:"looked,omitempty"`
	// Peers holds the addresses that the pod connects to (its dependencies), encoded by JoinPeers.
	Peers string `json:"peers,omitempty"`
	// Reason is a CauseReason of the API, and Message one sentence for users. Both are empty while the severer
	// can't tell yet, and after the signs of the cause have gone.
	Reason  string `json:"cause,omitempty"`
	Message string `json:"message,omitempty"`
	// AwaitedPeer is the "ip:port" that the pod waits for. Without a Reason, the severer still has to confirm it.
	AwaitedPeer string `json:"awaitedPeer,omitempty"`
}

// JoinPeers encodes addresses as one string, so that reports can be compared with ==.
func JoinPeers(peers []netip.AddrPort) string {
	words := make([]string, len(peers))
	for i, p := range peers {
		words[i] = p.String()
	}
	slices.Sort(words)
	return strings.Join(words, " ")
}

// UsesPeer reports whether the pod connects to an "ip:port".
func (f HangFindings) UsesPeer(peer string) bool {
	return f.AwaitedPeer == peer || slices.Contains(strings.Fields(f.Peers), peer)
}
