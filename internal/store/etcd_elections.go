package store

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// inFlightGraceAfterElection is how long the store keeps waiting for in-flight requests after etcd has
// elected a new leader. Then it cancels them.
const inFlightGraceAfterElection = 100 * time.Millisecond

// etcdElectionTracker detects that etcd has elected a new leader. If the previous leader has died, the
// requests that it had received are lost. The other members don't report the loss, so a client would wait for
// the whole timeout. Soon after an election, the store therefore cancels the requests that began before it,
// and the caller repeats them.
type etcdElectionTracker struct {
	// raftTerm is the highest Raft term in any response. It is only written under mu.
	raftTerm atomic.Uint64

	mu                   sync.Mutex
	untilNextElectionCtx context.Context    // ends when etcd has elected the next leader
	signalElection       context.CancelFunc // cancels untilNextElectionCtx
}

// observeTerm records the Raft term of a response, and signals an election if the term has risen.
func (e *etcdElectionTracker) observeTerm(term uint64) {
	if term <= e.raftTerm.Load() {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	known := e.raftTerm.Load()
	if term <= known {
		return
	}
	e.raftTerm.Store(term)
	if known != 0 && e.untilNextElectionCtx != nil {
		e.signalElection()
		e.untilNextElectionCtx = nil
	}
}

// resetTerm is called after etcd's data was replaced, because Raft terms may then restart from a lower value.
func (e *etcdElectionTracker) resetTerm() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.raftTerm.Store(0)
}

// cancelAfterElection calls cancel if ctx is still running soon after the next election. Call stop before ctx ends.
func (e *etcdElectionTracker) cancelAfterElection(ctx context.Context, cancel context.CancelFunc) (stop func() bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.untilNextElectionCtx == nil {
		e.untilNextElectionCtx, e.signalElection = context.WithCancel(context.Background())
	}
	return context.AfterFunc(e.untilNextElectionCtx, func() {
		if timing.Sleep(ctx, inFlightGraceAfterElection) == nil {
			cancel()
		}
	})
}
