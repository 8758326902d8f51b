package handover

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// MaxStandstill is how long requests may wait while none is handed over, before Round returns an error. With the
// default deadline, it is shorter than the time between a pod's removal from its Service and the reset of the pod's
// connections. So handovers that don't work don't delay that reset.
const MaxStandstill = 2 * time.Second

var errStandstill = fmt.Errorf("the severer can't take the connections, or already relays %d requests", MaxRelays)

// slot reserves a share of the node's limits for relaying one connection. It also
// keeps the node's watchdog armed.
type slot struct {
	pod *pod
	// cookie is that of the application's socket, or 0 for a connection from the accept queue.
	cookie uint64
	// bytes is how much unread data the severer may take from the socket into its memory.
	bytes int
	// owned has the cookies of the sockets that Conceal hides for this slot.
	owned []uint64
	// keepsNetwork is true if the connection to the client passes through the pod's network: see lingering.
	keepsNetwork bool
	// isSplice is true if the slot counts toward MaxSplices instead of MaxRelays. If isIdle, it also counts toward MaxHeld.
	isSplice, isIdle bool
}

// takeSlot returns the slot for a connection of one of the pod's clients. It returns nil if the node is at a limit, or the
// connection has a slot already.
func (p *pod) takeSlot(cookie uint64, bytes int) *slot {
	return p.reserve(&slot{pod: p, cookie: cookie, bytes: bytes, keepsNetwork: true})
}

func (p *pod) reserve(s *slot) *slot {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.busy[s.cookie] || !s.acquireShares() {
		return nil
	}
	p.node.watchdog.Hold()
	if s.keepsNetwork {
		p.lingering.begin()
	}
	p.relays++
	p.busy[s.cookie] = s.cookie != 0
	return s
}

// share is a slot's part of one limit.
type share struct {
	of    *semaphore.Weighted
	count int64
}

func (s *slot) shares() []share {
	n := s.pod.node
	all := []share{{n.slots, 1}, {n.unreadBytes, int64(s.bytes)}}
	if s.isSplice {
		all[0].of = n.spliceSlots
	}
	if s.isIdle {
		all = append(all, share{n.heldSlots, 1})
	}
	return all
}

// acquireShares takes all shares or none.
func (s *slot) acquireShares() bool {
	all := s.shares()
	for i, one := range all {
		if !one.of.TryAcquire(one.count) {
			releaseShares(all[:i])
			if one.of != s.pod.node.heldSlots { // no request waits for that
				s.pod.node.noteLimit()
			}
			return false
		}
	}
	return true
}

func releaseShares(all []share) {
	for _, one := range all {
		one.of.Release(one.count)
	}
}

// concealSockets makes Conceal hide some sockets, until maxListAge after the slot is released.
func (s *slot) concealSockets(cookies ...uint64) {
	for _, cookie := range cookies {
		s.pod.node.owned.Store(cookie, true)
	}
	s.owned = append(s.owned, cookies...)
}

func (s *slot) release() {
	p := s.pod
	p.mu.Lock()
	defer p.mu.Unlock()
	p.relays--
	if s.keepsNetwork {
		p.lingering.end()
	}
	p.node.watchdog.Release()
	delete(p.busy, s.cookie)
	releaseShares(s.shares())
	// Keep hiding the sockets for a while, because a list that was made before now may still have them.
	time.AfterFunc(maxListAge, func() {
		for _, cookie := range s.owned {
			p.node.owned.Delete(cookie)
		}
	})
}

func (p *pod) isBusy(cookie uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.busy[cookie]
}

func (p *pod) isUnused() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.relays == 0
}

// noteResult records how an attempt to take a request has ended.
func (p *pod) noteResult(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.failure, p.standstillSince = nil, time.Time{}
	} else if !errors.Is(err, takeover.ErrChanged) {
		p.failure = err
	}
}

// checkStandstill records a round. hasWork says whether that round has found requests to hand over.
//
// It returns an error once requests have waited for MaxStandstill while none was taken. From then on, it returns the
// error even for rounds without work. The error ends when a request is taken, or when no round has run for
// MaxStandstill.
func (p *pod) checkStandstill(hasWork bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if hasFailed := p.lastRoundAt.Sub(p.standstillSince) >= MaxStandstill; now.Sub(p.lastRoundAt) > MaxStandstill || !hasWork && !hasFailed {
		p.standstillSince = time.Time{}
	}
	p.lastRoundAt = now
	if hasWork && p.standstillSince.IsZero() {
		p.standstillSince = now
	}
	if p.standstillSince.IsZero() || now.Sub(p.standstillSince) < MaxStandstill {
		return nil
	}
	return cmp.Or(p.failure, errStandstill)
}
