package handover

import (
	"sync"
	"time"
)

const (
	// maxBacklog is about how many handovers a node finishes between two rounds for a crowd.
	maxBacklog = 4 * MaxRelays
	// maxStarting limits the handovers of a pod that are connecting to their receiver. More would only compete for the two
	// severers' processors, until their attempts time out.
	maxStarting = 128
)

// dueRequest is a request that a round has chosen for a handover.
type dueRequest struct {
	request
	old appConnection
}

// backlog has the requests of a pod's last round that have got no slot. Each begins as soon as another handover ends. A
// round with thousands of connections takes far longer than a handover, so most slots would otherwise be unused.
//
// An outdated request does no harm, because takeover.Take checks the connection again.
type backlog struct {
	mu       sync.Mutex
	order    Order
	requests []dueRequest
	listedAt time.Time
	// begun counts the requests that have begun since the last round.
	begun int
	// starting counts those that haven't taken their connections yet.
	starting int
}

// replaceBacklog begins as many of the requests as it can. It returns how many have begun since the previous round.
func (p *pod) replaceBacklog(o Order, requests []dueRequest) (begun int) {
	b := &p.backlog
	b.mu.Lock()
	b.order, b.requests, b.listedAt = o, requests, time.Now()
	b.mu.Unlock()
	p.continueBacklog()
	b.mu.Lock()
	defer b.mu.Unlock()
	begun, b.begun = b.begun, 0
	return begun
}

// continueBacklog begins requests until the node is at a limit.
func (p *pod) continueBacklog() {
	b := &p.backlog
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.listedAt) > MaxStandstill { // the order may have ended
		b.requests = nil
	}
	for ; len(b.requests) > 0 && b.starting < maxStarting; b.requests = b.requests[1:] {
		if p.isBusy(b.requests[0].Cookie) {
			continue
		}
		if !p.beginRequest(b.order, b.requests[0]) {
			return
		}
		b.begun, b.starting = b.begun+1, b.starting+1
	}
}

// endStart follows each successful beginRequest.
func (p *pod) endStart() {
	p.backlog.mu.Lock()
	p.backlog.starting--
	p.backlog.mu.Unlock()
	p.continueBacklog()
}
