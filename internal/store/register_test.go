package store

import (
	"errors"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestRegistrationLastsAsLongAsItsLease(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	raw := etcd.Client()
	record := record.Server{Incarnation: "1", Address: "127.0.0.1:1883", Capacity: 10}
	held := func(t *testing.T, s *testStore, server string) int {
		return len(must(raw.Get(s.ctx, serversPrefix+server))(t).Kvs)
	}
	for _, c := range []struct {
		name string
		run  func(t *testing.T, s *testStore)
	}{
		{"a record exists until its registration is closed", func(t *testing.T, s *testStore) {
			r := must(s.RegisterServer(s.ctx, "ns/closed", record))(t)
			if held(t, s, "ns/closed") != 1 || !r.IsValid(time.Now()) {
				t.Fatal("the record doesn't exist, or the registration isn't valid")
			}
			if err := r.Close(s.ctx); err != nil {
				t.Fatal(err)
			}
			waitForClose(t, "a closed registration is lost", r.Lost())
			if held(t, s, "ns/closed") != 0 || r.IsValid(time.Now()) {
				t.Error("the record still exists, or the registration is still valid")
			}
			if err := r.Update(s.ctx, record); !errors.Is(err, ErrLeaseLost) {
				t.Errorf("update after Close: got error %v, want ErrLeaseLost", err)
			}
		}},
		{"a lease that is revoked is lost within a second or so", func(t *testing.T, s *testStore) {
			r := must(s.RegisterServer(s.ctx, "ns/revoked", record))(t)
			must(raw.Revoke(s.ctx, r.lease.id))(t)
			waitForClose(t, "the registration is lost", r.Lost())
		}},
		{"an incarnation that has been replaced cannot write its record", func(t *testing.T, s *testStore) {
			old := must(s.RegisterServer(s.ctx, "ns/replaced", record))(t)
			newer := record
			newer.Incarnation = "2"
			must(s.RegisterServer(s.ctx, "ns/replaced", newer))(t)
			if err := old.Update(s.ctx, record); !errors.Is(err, ErrLeaseLost) {
				t.Errorf("error %v, want %v", err, ErrLeaseLost)
			}
			waitForClose(t, "the old registration is lost", old.Lost())
			w := receive(t, s.WatchServers(s.ctx))
			if got := w.Put["ns/replaced"]; got.Incarnation != "2" {
				t.Errorf("got record %+v, want that of incarnation 2", got)
			}
		}},
		{"a watch gets an update", func(t *testing.T, s *testStore) {
			r := must(s.RegisterServer(s.ctx, "ns/updated", record))(t)
			watch := s.WatchServers(s.ctx)
			if got := receive(t, watch); !got.Reset || got.Put["ns/updated"].Capacity != 10 {
				t.Fatalf("the first update is %+v, want a reset with capacity 10", got)
			}
			changed := record
			changed.Sessions = map[string]int{"im/android": 3}
			if err := r.Update(s.ctx, changed); err != nil {
				t.Fatal(err)
			}
			got := receive(t, watch)
			if up := got.Put["ns/updated"]; got.Reset || up.TotalSessions() != 3 {
				t.Errorf("the second update is %+v, want 3 sessions without a reset", got)
			}
		}},
		{"a process that stalled for longer than the TTL loses its lease at once", func(t *testing.T, s *testStore) {
			r := must(s.RegisterServer(s.ctx, "ns/stopped", record))(t)
			s.clockOffset.Store(int64(ServerTTL + time.Second))
			if r.IsValid(s.clock()) {
				t.Error("the registration is still valid")
			}
			if err := r.Update(s.ctx, record); !errors.Is(err, ErrLeaseLost) {
				t.Errorf("error %v, want %v", err, ErrLeaseLost)
			}
			waitForClose(t, "the registration is lost", r.Lost())
		}},
		{"an invalid name is refused", func(t *testing.T, s *testStore) {
			if _, err := s.RegisterServer(s.ctx, "pod", record); err == nil {
				t.Error("registered")
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(t, openStore(t, etcd.Endpoints())) })
	}
}

func TestALeaseIsLostWhenEtcdStopsAndNotBefore(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	s := openStore(t, etcd.Endpoints())
	r := must(s.RegisterServer(s.ctx, serverA, record.Server{Incarnation: "1"}))(t)
	stopped := time.Now()
	etcd.Stop()
	waitUntil(t, "etcd is detected as away", func() bool { return s.UnavailableFor(time.Now()) > 0 })
	waitForClose(t, "the lease is lost", r.Lost())
	// The last renewal may have been up to a second before the stop, or more on a busy machine.
	after := time.Since(stopped)
	t.Logf("lost after %v", after)
	if after < ServerTTL/4 {
		t.Errorf("the lease was lost after only %v", after)
	}
	etcd.Restart()
	waitUntil(t, "etcd answers", func() bool { return s.UnavailableFor(time.Now()) == 0 })
	must(s.RegisterServer(s.ctx, serverA, record.Server{Incarnation: "1"}))(t)
}

func TestShortEtcdOutageKeepsLease(t *testing.T) {
	t.Parallel()
	for range 5 { // on a busy machine, an outage can last too long
		outage, isKept := interruptLeaseRenewal(t)
		if isKept {
			return
		}
		if outage <= ServerTTL/2 {
			t.Fatalf("the lease was lost in an outage of %v", outage)
		}
		t.Logf("the outage took %v", outage)
	}
	t.Error("the lease was lost in every attempt")
}

// interruptLeaseRenewal registers a server, and disconnects it from etcd until one renewal has failed.
func interruptLeaseRenewal(t *testing.T) (outage time.Duration, isLeaseKept bool) {
	t.Helper()
	etcd := storetest.Start(t)
	proxy := etcd.NewProxy()
	s := openStore(t, proxy.Endpoints())
	r := must(s.RegisterServer(s.ctx, serverA, record.Server{Incarnation: "1"}))(t)
	cut := time.Now()
	proxy.Disconnect()
	waitUntil(t, "a renewal fails", func() bool {
		return s.requestCount(opRenewLease, outcomeUnsent)+s.requestCount(opRenewLease, outcomeUnknown) > 0
	})
	proxy.Heal()
	before := s.requestCount(opRenewLease, outcomeOK)
	waitUntil(t, "the lease is renewed again or lost", func() bool {
		return s.requestCount(opRenewLease, outcomeOK) > before || !r.IsValid(time.Now())
	})
	return time.Since(cut), r.IsValid(time.Now())
}

func TestNothingIsWrittenToEtcdWithoutChanges(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	s := openStore(t, etcd.Endpoints())
	must(s.RegisterServer(s.ctx, serverA, record.Server{Incarnation: "1"}))(t)
	bucket := s.mustCreateBucket(t, serverA, "1")
	s.mustWrite(t, SessionWrite{Key: clientKey("a"), Session: onlineSession(serverA), Bucket: bucket})
	l := must(s.Campaign(s.ctx, "me"))(t)
	report := newReport("n1", 1, "ok")
	for range 2 {
		if err := s.PutAgentReport(s.ctx, report); err != nil {
			t.Fatal(err)
		}
		if err := l.PutDirective(s.ctx, serverA, record.Directive{Failover: "ns/f"}); err != nil {
			t.Fatal(err)
		}
	}
	rest := must(s.FetchRevision(s.ctx))(t)
	renewals := s.requestCount(opRenewLease, outcomeOK)
	waitUntil(t, "leases are renewed a few times", func() bool { return s.requestCount(opRenewLease, outcomeOK) >= renewals+8 })
	for seq := range int64(5) {
		report.Seq = 2 + seq
		if err := s.PutAgentReport(s.ctx, report); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.renewBuckets(s.ctx); err != nil {
		t.Fatal(err)
	}
	if err := l.PutDirective(s.ctx, serverA, record.Directive{Failover: "ns/f"}); err != nil {
		t.Fatal(err)
	}
	if err := s.ClearPause(s.ctx); err != nil {
		t.Fatal(err)
	}
	if now := must(s.FetchRevision(s.ctx))(t); now != rest {
		t.Errorf("something was written at rest: etcd went from revision %d to %d", rest, now)
	}
	keys := must(etcd.Client().Get(s.ctx, rootPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly()))(t).Count
	if keys != 6 { // server, bucket, session, election, observation, directive
		t.Errorf("etcd holds %d keys, want 6", keys)
	}
}
