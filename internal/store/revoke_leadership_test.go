package store

import (
	"errors"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestRevokeLeadershipRemovesOnlyLeaderThatIsGone(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := openStore(t, etcd.Endpoints()), openStore(t, etcd.Endpoints())
	if revoked, err := b.RevokeLeadership(t.Context(), func(string) bool { return true }); revoked || err != nil {
		t.Errorf("without a leader: unseated %v, error %v; want false and no error", revoked, err)
	}
	first := must(a.Campaign(t.Context(), "a"))(t)
	if revoked, err := b.RevokeLeadership(t.Context(), func(id string) bool { return id != "a" }); revoked || err != nil {
		t.Errorf("with a running leader: unseated %v, error %v; want false and no error", revoked, err)
	}
	if err := first.PutDirective(t.Context(), serverA, record.Directive{Failover: "ns/one"}); err != nil {
		t.Fatal(err)
	}

	if revoked, err := b.RevokeLeadership(t.Context(), func(id string) bool { return id == "a" }); !revoked || err != nil {
		t.Fatalf("with a leader that is gone: unseated %v, error %v; want true and no error", revoked, err)
	}
	if err := first.PutDirective(t.Context(), serverA, record.Directive{Failover: "ns/two"}); !errors.Is(err, ErrNotLeader) {
		t.Errorf("a directive of the former leader: got error %v, want ErrNotLeader", err)
	}
	waitForClose(t, "the former leader's leadership is lost", first.Lost())
	if second := must(b.Campaign(t.Context(), "b"))(t); second.Term() <= first.Term() {
		t.Errorf("got term %d, want more than the first leader's %d", second.Term(), first.Term())
	}
}

func TestCandidateThatIsGoneDoesNotBecomeLeader(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	first := must(openStore(t, etcd.Endpoints()).Campaign(t.Context(), "a"))(t)
	revoker := openStore(t, etcd.Endpoints())
	elected := make(chan string, 2)
	for i, id := range []string{"dead", "alive"} {
		s := openStore(t, etcd.Endpoints())
		go func() {
			if _, err := s.Campaign(t.Context(), id); err == nil {
				elected <- id
			}
		}()
		waitUntil(t, id+" takes part", func() bool {
			got, err := revoker.client.Get(t.Context(), electionPrefix+"/", clientv3.WithPrefix())
			return err == nil && len(got.Kvs) == i+2
		})
	}
	if revoked, err := revoker.RevokeLeadership(t.Context(), func(id string) bool { return id == "dead" }); !revoked || err != nil {
		t.Fatalf("unseated %v, error %v; want true and no error", revoked, err)
	}
	if err := first.Resign(t.Context()); err != nil {
		t.Fatal(err)
	}
	if next := <-elected; next != "alive" {
		t.Errorf("%s leads, want the candidate that wasn't removed", next)
	}
}
