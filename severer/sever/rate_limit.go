package sever

import (
	"net/netip"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// tokenBucket limits how many connections may be closed. It starts with an initial burst, the order's
// FirstWave, and then fills at the given rate. So after t seconds, at most FirstWave + rate × t connections
// have been closed.
type tokenBucket struct {
	hasGrantedInitialBurst bool
	tokens                 float64
	refilledAt             time.Time
}

// maxTokenRefillPeriod is the longest elapsed time for which one refill adds tokens. It keeps the severer
// from closing a large burst of connections after a delay.
const maxTokenRefillPeriod = 500 * time.Millisecond

// refill adds the tokens for the elapsed time, and returns how many connections may be closed now. Call
// consume with the number that were closed.
func (p *tokenBucket) refill(now time.Time, rate float64, firstWave int) int {
	if !p.hasGrantedInitialBurst {
		p.hasGrantedInitialBurst, p.tokens = true, float64(firstWave)
	} else {
		elapsed := min(max(now.Sub(p.refilledAt), 0), maxTokenRefillPeriod)
		p.tokens = min(p.tokens+rate*elapsed.Seconds(), max(p.tokens, rate*maxTokenRefillPeriod.Seconds(), 1))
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
	currentGeneration, previousGeneration map[netip.AddrPort]bool
	generationStartedAt                   time.Time
}

// add remembers an address for at least policy.ResetTrackingTime.
func (s *closedAddressSet) add(remote netip.AddrPort, now time.Time) {
	if s.currentGeneration == nil || now.Sub(s.generationStartedAt) >= policy.ResetTrackingTime {
		s.currentGeneration, s.previousGeneration, s.generationStartedAt = map[netip.AddrPort]bool{}, s.currentGeneration, now
	}
	s.currentGeneration[remote] = true
}

func (s *closedAddressSet) contains(remote netip.AddrPort) bool {
	return s.currentGeneration[remote] || s.previousGeneration[remote]
}

// orderLease tracks whether the controller's order to close connections is still valid. The controller renews
// the order by changing its RenewedAt. Only a change that this process has seen counts as a renewal, because
// an order that existed at startup may be stale. Renewals are timed by this process's clock.
type orderLease struct {
	hasObservedFailover bool
	lastRenewedAt       *metav1.MicroTime
	renewalSeenAt       time.Time // when lastRenewedAt last changed; zero if it hasn't
}

// observeRenewal records the order's current RenewedAt. Nil means that there is no order.
func (l *orderLease) observeRenewal(renewed *metav1.MicroTime, now time.Time) {
	changed := l.hasObservedFailover && renewed != nil && (l.lastRenewedAt == nil || !l.lastRenewedAt.Equal(renewed))
	l.hasObservedFailover, l.lastRenewedAt = true, renewed
	if changed {
		l.renewalSeenAt = now
	}
}

func (l *orderLease) isValid(now time.Time) bool {
	return l.lastRenewedAt != nil && !l.renewalSeenAt.IsZero() && now.Sub(l.renewalSeenAt) < v1alpha1.SeverOrderGood
}

// reservoirSample keeps a uniform random sample of at most capacity values, in random order. offeredCount is
// the number of all values that were passed to offer.
type reservoirSample[T any] struct {
	capacity, offeredCount int
	items                  []T
	random                 *timing.Source
}

func (s *reservoirSample[T]) offer(v T) {
	s.offeredCount++
	if len(s.items) < s.capacity {
		s.items = append(s.items, v)
		i := s.random.IntN(len(s.items))
		last := len(s.items) - 1
		s.items[i], s.items[last] = s.items[last], s.items[i]
	} else if i := s.random.IntN(s.offeredCount); i < s.capacity {
		s.items[i] = v
	}
}
