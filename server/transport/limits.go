package transport

import (
	"net/netip"
	"sync"
	"sync/atomic"

	"github.com/rollcall-dev/rollcall/server/refusals"
)

// connLimits counts and limits all connections of a server, and those of each client address.
type connLimits struct {
	maxTotal, maxPerAddress int // 0: no limit
	refusals                *refusals.Log
	openCount               atomic.Int64
	pending                 pendingConns

	mu             sync.Mutex
	countByAddress map[netip.Addr]int // only addresses with a connection
}

// tryAdd counts a connection, unless there are too many.
func (l *connLimits) tryAdd(from netip.AddrPort) bool {
	if n := l.openCount.Add(1); l.maxTotal > 0 && int(n) > l.maxTotal {
		l.openCount.Add(-1)
		l.refusals.Closed(refusals.Connections, from.String())
		return false
	}
	return true
}

// addForAddress changes how many connections a client address has, and returns the result.
func (l *connLimits) addForAddress(a netip.Addr, delta int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.countByAddress == nil {
		l.countByAddress = map[netip.Addr]int{}
	}
	n := l.countByAddress[a] + delta
	if n > 0 {
		l.countByAddress[a] = n
	} else {
		delete(l.countByAddress, a)
	}
	return n
}

func (l *connLimits) addressCount() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.countByAddress)
}

// addressLimitKey returns the key under which a client address is counted: the IPv4 address, or the IPv6 /64
// network, because one machine may use all addresses in that network.
func addressLimitKey(a netip.Addr) netip.Addr {
	a = a.Unmap().WithZone("")
	if a.Is6() {
		p, _ := a.Prefix(64)
		return p.Addr()
	}
	return a
}
