package sever

import (
	"math/rand/v2"
	"net/netip"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// tokenBucket limits how many connections may be closed. It starts with an initial burst, the order's
// FirstWave, and then fills at the given rate. So after t seconds, at most FirstWave + rate × t connections
// have been closed.
type tokenBucket struct {
	hasStarted bool
	tokens     float64
	refilledAt time.Time
}

// maxRefillGap limits the time that one refill covers. After a longer delay, the severer doesn't catch up on
// all the connections that it has missed.
const maxRefillGap = 500 * time.Millisecond

// refill adds the tokens for the elapsed time, and returns how many connections may be closed now. Call
// consume with the number that were closed.
func (p *tokenBucket) refill(now time.Time, rate float64, firstWave int) int {
	if !p.hasStarted {
		p.hasStarted, p.tokens = true, float64(firstWave)
	} else {
		elapsed := min(max(now.Sub(p.refilledAt), 0), maxRefillGap)
		p.tokens = min(p.tokens+rate*elapsed.Seconds(), max(p.tokens, rate*maxRefillGap.Seconds(), 1))
	}
	p.refilledAt = now
	return int(p.tokens)
}

func (p *tokenBucket) consume(n int) { p.tokens -= float64(n) }

// closedAddressSet remembers the addresses of clients whose connections were closed recently. Such a client
// may by chance open its next connection from the same port, for example behind a NAT gateway.
// Connection tracking on its node then routes it to this pod again, although the Service no longer
// does.
type closedAddressSet struct {
	current, previous map[netip.AddrPort]bool
	rotatedAt         time.Time
}

// closedAddressTTL is how long an address is remembered at least. The kernel tracks a reset connection for
// 10 s (nf_conntrack_tcp_timeout_close).
const closedAddressTTL = 10 * time.Second

func (s *closedAddressSet) add(remote netip.AddrPort, now time.Time) {
	if s.current == nil || now.Sub(s.rotatedAt) >= closedAddressTTL {
		s.current, s.previous, s.rotatedAt = map[netip.AddrPort]bool{}, s.current, now
	}
	s.current[remote] = true
}

func (s *closedAddressSet) contains(remote netip.AddrPort) bool {
	return s.current[remote] || s.previous[remote]
}

// orderLease tracks whether an order is still valid. The controller renews an order by changing RenewedAt. A
// renewal counts only if this process has seen the change, because an older order may have been abandoned.
// The time of a renewal is taken from this process's clock.
type orderLease struct {
	isInitialized bool
	lastRenewedAt *metav1.MicroTime
	renewalSeenAt time.Time // when lastRenewedAt last changed; zero if it hasn't
}

// observeRenewal records the order's current RenewedAt. Nil means that there is no order.
func (l *orderLease) observeRenewal(renewed *metav1.MicroTime, now time.Time) {
	changed := l.isInitialized && renewed != nil && (l.lastRenewedAt == nil || !l.lastRenewedAt.Equal(renewed))
	l.isInitialized, l.lastRenewedAt = true, renewed
	if changed {
		l.renewalSeenAt = now
	}
}

func (l *orderLease) isValid(now time.Time) bool {
	return l.lastRenewedAt != nil && !l.renewalSeenAt.IsZero() && now.Sub(l.renewalSeenAt) < v1alpha1.SeverOrderGood
}

// reservoirSample keeps a uniform random sample of the offered values, in random order. Its memory depends on
// capacity, and not on the number of connections. offered counts all values.
type reservoirSample[T any] struct {
	capacity, offered int
	items             []T
}

func (s *reservoirSample[T]) offer(v T) {
	s.offered++
	if len(s.items) < s.capacity {
		s.items = append(s.items, v)
		i := rand.IntN(len(s.items))
		last := len(s.items) - 1
		s.items[i], s.items[last] = s.items[last], s.items[i]
	} else if i := rand.IntN(s.offered); i < s.capacity {
		s.items[i] = v
	}
}
