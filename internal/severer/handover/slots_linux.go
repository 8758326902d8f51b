package handover

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/takeover"
)

// maxStandstill is how long requests may wait while none is handed over. It is shorter than the time between a
// pod's removal from its Service and the usual reset, so a handover that fails doesn't delay that.
const maxStandstill = 2 * time.Second

var errStandstill = fmt.Errorf("the severer can't take the connections, or already relays %d requests", maxRelays)

// slot is the right to relay one connection.
type slot struct {
	pod *pod
	// cookie is that of the server's connection, or 0. bytes is how much of it the severer may hold in memory.
	cookie uint64
	bytes  int
	owned  []uint64
}

// takeSlot returns nil if the node is at a limit, or the connection has a slot already.
func (p *pod) takeSlot(cookie uint64, bytes int) *slot {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.busy[cookie] || !p.node.slots.TryAcquire(1) {
		return nil
	}
	if !p.node.unreadBytes.TryAcquire(int64(bytes)) {
		p.node.slots.Release(1)
		return nil
	}
	p.relays++
	p.busy[cookie] = cookie != 0
	return &slot{pod: p, cookie: cookie, bytes: bytes}
}

// own makes Conceal hide sockets until the slot is released.
func (s *slot) own(cookies ...uint64) {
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
	delete(p.busy, s.cookie)
	p.node.slots.Release(1)
	p.node.unreadBytes.Release(int64(s.bytes))
	time.AfterFunc(maxListAge, func() { // a list from before may still show them
		for _, cookie := range s.owned {
			p.node.owned.Delete(cookie)
		}
	})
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
		p.failure, p.stillSince = nil, time.Time{}
	} else if !errors.Is(err, takeover.ErrChanged) {
		p.failure = err
	}
}

// health returns an error once requests have waited for maxStandstill while none was taken. The error lasts until
// one is taken, or the rounds end.
func (p *pod) health(hasWork bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if hasFailed := p.lastRoundAt.Sub(p.stillSince) >= maxStandstill; now.Sub(p.lastRoundAt) > maxStandstill || !hasWork && !hasFailed {
		p.stillSince = time.Time{}
	}
	p.lastRoundAt = now
	if hasWork && p.stillSince.IsZero() {
		p.stillSince = now
	}
	if p.stillSince.IsZero() || now.Sub(p.stillSince) < maxStandstill {
		return nil
	}
	return cmp.Or(p.failure, errStandstill)
}
