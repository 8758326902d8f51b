package store

import (
	"context"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// A request from before an election of etcd's leader may be lost. A later one isn't.
func TestEtcdElectionCancelsOnlyEarlierRequests(t *testing.T) {
	t.Parallel()
	s := openStore(t, storetest.StartEndpoints(t))
	term := s.elections.term.Load()
	if term == 0 {
		t.Fatal("the term of etcd's leader isn't known")
	}
	begun, ended := make(chan struct{}), make(chan error)
	go func() {
		ended <- s.attempt(t.Context(), opReport, func(ctx context.Context) error {
			close(begun)
			<-ctx.Done()
			return context.Cause(ctx)
		})
	}()
	<-begun
	s.elections.see(term) // the same leader answers
	s.elections.see(term + 1)
	if err := <-ended; code(err).String() != "Canceled" {
		t.Errorf("the request ended with %v, want Canceled by the election", err)
	}
	if err := s.attempt(t.Context(), opReport, func(ctx context.Context) error {
		s.elections.see(term + 1) // a second answer of the same leader
		s.elections.mu.Lock()
		defer s.elections.mu.Unlock()
		return s.elections.next.Err()
	}); err != nil {
		t.Errorf("a request after the election: %v", err)
	}
}

func TestLowerTermOfRestoredEtcdIsNoElection(t *testing.T) {
	t.Parallel()
	var e elections
	e.see(7)
	e.forget()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	defer e.giveUp(ctx, cancel)()
	e.see(2)
	if e.next.Err() != nil || e.term.Load() != 2 {
		t.Errorf("the first answer after a restored backup counts as an election, or the term is %d and not 2", e.term.Load())
	}
}
