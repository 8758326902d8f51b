package store

import (
	"context"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// A request sent before an etcd leader election may be lost, and must be canceled. A request sent after the
// election must not be.
func TestEtcdElectionCancelsOnlyEarlierRequests(t *testing.T) {
	t.Parallel()
	s := openStore(t, storetest.StartEtcd(t))
	term := s.etcdElections.raftTerm.Load()
	if term == 0 {
		t.Fatal("the term of etcd's leader isn't known")
	}
	started, ended := make(chan struct{}), make(chan error)
	go func() {
		ended <- s.requestOnce(t.Context(), opWriteReport, func(ctx context.Context) error {
			close(started)
			<-ctx.Done()
			return context.Cause(ctx)
		})
	}()
	<-started
	s.etcdElections.observeTerm(term) // the same leader answers
	s.etcdElections.observeTerm(term + 1)
	if err := <-ended; grpcCode(err).String() != "Canceled" {
		t.Errorf("the request ended with %v, want Canceled by the election", err)
	}
	if err := s.requestOnce(t.Context(), opWriteReport, func(ctx context.Context) error {
		s.etcdElections.observeTerm(term + 1) // a second answer of the same leader
		s.etcdElections.mu.Lock()
		defer s.etcdElections.mu.Unlock()
		return s.etcdElections.untilNextElectionCtx.Err()
	}); err != nil {
		t.Errorf("a request after the election: %v", err)
	}
}

func TestLowerTermOfRestoredEtcdIsNoElection(t *testing.T) {
	t.Parallel()
	var e etcdElectionTracker
	e.observeTerm(7)
	e.resetTerm()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	defer e.cancelAfterElection(ctx, cancel)()
	e.observeTerm(2)
	if e.untilNextElectionCtx.Err() != nil || e.raftTerm.Load() != 2 {
		t.Errorf("the first answer after a restored backup counts as an election, or the term is %d and not 2", e.raftTerm.Load())
	}
}
