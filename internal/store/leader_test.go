package store

import (
	"context"
	"errors"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestFormerLeaderCannotWrite(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	raw := etcd.Client()
	a, b := openStore(t, etcd.Endpoints()), openStore(t, etcd.Endpoints())
	first := must(a.Campaign(a.ctx, "a"))(t)
	won := make(chan *Leadership, 1)
	go func() {
		l, err := b.Campaign(b.ctx, "b")
		if err != nil {
			t.Errorf("campaign: %v", err)
		}
		won <- l
	}()
	waitUntil(t, "the second candidate has joined the election", func() bool { return countKeys(t, raw, electionPrefix) == 2 })
	select {
	case <-won:
		t.Fatal("the second candidate became leader beside the first")
	default:
	}

	if err := first.PutDirective(a.ctx, serverA, record.Directive{Failover: "ns/one", Incarnation: "1"}); err != nil {
		t.Fatal(err)
	}
	watch := a.WatchDirectives(a.ctx)
	if got := receive(t, watch).Put[serverA]; got.LeaderTerm != first.Term() || got.Failover != "ns/one" {
		t.Errorf("got directive %+v, want failover ns/one in term %d", got, first.Term())
	}
	bucket := a.mustCreateBucket(t, serverA, serverA+".1")
	rev := a.mustWrite(t, SessionWrite{Key: clientKey("a"), Session: onlineSession(serverA), Bucket: bucket})[0].Revision

	// The leader's lease ends, and the leader hasn't noticed yet.
	must(raw.Revoke(a.ctx, first.lease.id))(t)
	offline := []SessionWrite{{Key: clientKey("a"), Session: record.Session{Offline: true, Server: serverA}, Revision: rev}}
	for what, err := range map[string]error{
		"a directive": first.PutDirective(a.ctx, serverA, record.Directive{Failover: "ns/two"}),
		"a deletion":  first.DeleteDirective(a.ctx, serverA, "ns/one"),
		"an offline": func() error {
			_, err := first.MarkOffline(a.ctx, offline)
			return err
		}(),
	} {
		if !errors.Is(err, ErrNotLeader) {
			t.Errorf("%s of a former leader: got error %v, want %v", what, err, ErrNotLeader)
		}
	}
	waitForClose(t, "the first leadership is lost", first.Lost())
	second := receive(t, won)
	if second.Term() <= first.Term() {
		t.Errorf("got term %d, want more than the first leader's %d", second.Term(), first.Term())
	}

	if err := second.DeleteDirective(b.ctx, serverA, "ns/other"); err != nil {
		t.Fatal(err)
	}
	if countKeys(t, raw, directivesPrefix) != 1 {
		t.Error("another failover's directive was deleted")
	}
	if err := second.DeleteDirective(b.ctx, serverA, "ns/one"); err != nil {
		t.Fatal(err)
	}
	if got := receive(t, watch); len(got.Deleted) != 1 || got.Deleted[0] != serverA {
		t.Errorf("got update %+v, want the directive deleted", got)
	}
	if err := second.DeleteDirective(b.ctx, serverA, "ns/one"); err != nil {
		t.Errorf("deleting a directive a second time: %v", err)
	}
	expectWritten(t, must(second.MarkOffline(b.ctx, offline))(t), true)
	expectWritten(t, must(second.MarkOffline(b.ctx, offline))(t), false)

	if err := second.Resign(b.ctx); err != nil {
		t.Fatal(err)
	}
	waitForClose(t, "a resigned leadership is lost", second.Lost())
	third := must(a.Campaign(a.ctx, "a"))(t)
	if third.Term() <= second.Term() {
		t.Errorf("got term %d, want more than the second leader's %d", third.Term(), second.Term())
	}
}

func TestACampaignEndsWithItsContext(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := openStore(t, etcd.Endpoints()), openStore(t, etcd.Endpoints())
	must(a.Campaign(a.ctx, "a"))(t)
	ctx, cancel := context.WithCancel(b.ctx)
	done := make(chan error, 1)
	go func() {
		_, err := b.Campaign(ctx, "b")
		done <- err
	}()
	raw := etcd.Client()
	waitUntil(t, "the second candidate has joined the election", func() bool { return countKeys(t, raw, electionPrefix) == 2 })
	cancel()
	if err := receive(t, done); !errors.Is(err, context.Canceled) {
		t.Errorf("got error %v, want context.Canceled", err)
	}
	waitUntil(t, "the canceled candidate's keys are deleted", func() bool {
		for _, kv := range must(raw.Get(a.ctx, electionPrefix, clientv3.WithPrefix()))(t).Kvs {
			if string(kv.Value) == "b" {
				return false
			}
		}
		return true
	})
}

func TestLeaderCutOffFromEtcdIsReplaced(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	proxy := etcd.NewProxy()
	a, b := openStore(t, proxy.Endpoints()), openStore(t, etcd.Endpoints())
	a.leaderTTL = LeaderTTL
	first := must(a.Campaign(a.ctx, "a"))(t)
	proxy.Disconnect()
	startedAt := time.Now()
	second := must(b.Campaign(b.ctx, "b"))(t)
	t.Logf("another leader was elected after %v", time.Since(startedAt))
	waitForClose(t, "the first leadership is lost", first.Lost())
	proxy.Heal()
	if err := first.PutDirective(a.ctx, serverA, record.Directive{}); !errors.Is(err, ErrNotLeader) {
		t.Errorf("error %v, want %v", err, ErrNotLeader)
	}
	if second.Term() <= first.Term() {
		t.Errorf("got term %d, want more than the first leader's %d", second.Term(), first.Term())
	}
}
