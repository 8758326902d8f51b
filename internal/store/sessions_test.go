package store

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

const (
	serverA = "rollcall/server-a"
	serverB = "rollcall/server-b"
)

func TestWriteSessionsChecksRevisions(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	proxy := etcd.NewProxy()
	s := openStore(t, proxy.Endpoints())
	raw := etcd.Client()
	inA, inB := s.mustCreateBucket(t, serverA, serverA+".1"), s.mustCreateBucket(t, serverB, serverB+".1")
	online := func(name, server string, bucket BucketID, revision int64) SessionWrite {
		return SessionWrite{Key: clientKey(name), Session: onlineSession(server), Bucket: bucket, Revision: revision}
	}
	arrive := func(t *testing.T, name string) int64 {
		t.Helper()
		r := s.mustWrite(t, online(name, serverA, inA, 0))
		expectWritten(t, r, true)
		return r[0].Revision
	}

	for _, c := range []struct {
		name string
		run  func(t *testing.T)
	}{
		{"a new client's record is written, and its revision is the session's epoch", func(t *testing.T) {
			rev := arrive(t, "new")
			got := s.mustRead(t, clientKey("new"))
			if got.Written || got.Revision != rev || got.CurrentSession == nil || got.CurrentSession.Server != serverA {
				t.Errorf("read %+v, want the record at %d", got, rev)
			}
			if s.Revision() < rev {
				t.Errorf("the known revision is %d, want at least that of the last write, %d", s.Revision(), rev)
			}
		}},
		{"a write for a new record fails if one exists, and returns that one", func(t *testing.T) {
			rev := arrive(t, "there")
			r := s.mustWrite(t, online("there", serverB, inB, 0))
			expectWritten(t, r, false)
			if r[0].Revision != rev || r[0].CurrentSession.Server != serverA || r[0].IsOwnedBy(serverB+".1") {
				t.Errorf("the failed write returned %+v", r[0])
			}
		}},
		{"a write for a deleted record fails, and returns no record", func(t *testing.T) {
			r := s.mustWrite(t, online("gone", serverA, inA, 7))
			expectWritten(t, r, false)
			if r[0].CurrentSession != nil || r[0].Revision != 0 {
				t.Errorf("the failed write returned %+v", r[0])
			}
		}},
		{"each write of a batch succeeds or fails by its own epoch", func(t *testing.T) {
			one, two := arrive(t, "one"), arrive(t, "two")
			taken := s.mustWrite(t, online("one", serverB, inB, one))
			expectWritten(t, taken, true)
			r := s.mustWrite(t,
				online("one", serverA, inA, one), // server B has taken it over
				online("two", serverA, inA, two),
				online("three", serverA, inA, 0),
			)
			expectWritten(t, r, false, true, true)
			if r[0].Revision != taken[0].Revision || r[0].CurrentSession.Server != serverB {
				t.Errorf("the failed write returned %+v, want the record of server B", r[0])
			}
			if r[1].Revision != r[2].Revision || r[1].Revision <= two {
				t.Errorf("the successful writes have epochs %d and %d, want the same new one", r[1].Revision, r[2].Revision)
			}
		}},
		{"a stalled server can't write a session that another server has taken over", func(t *testing.T) {
			old := arrive(t, "sleeper")
			taken := s.mustWrite(t, online("sleeper", serverB, inB, old))
			tomb := SessionWrite{Key: clientKey("sleeper"), Session: record.Session{Offline: true, Server: serverA}, Revision: old}
			remove := SessionWrite{Key: clientKey("sleeper"), Revision: old, Delete: true}
			for _, w := range []SessionWrite{online("sleeper", serverA, inA, old), tomb, remove} {
				expectWritten(t, s.mustWrite(t, w), false)
			}
			if got := s.mustRead(t, clientKey("sleeper")); got.Revision != taken[0].Revision || got.CurrentSession.Server != serverB {
				t.Errorf("got record %+v, want the one of server B", got)
			}
		}},
		{"after a lost answer, the server finds its own write", func(t *testing.T) {
			proxy.HoldResponses()
			ctx, cancel := context.WithCancel(s.ctx)
			defer cancel()
			written := make(chan error, 1)
			go func() {
				_, err := s.WriteSessions(ctx, []SessionWrite{online("mine", serverA, inA, 0)})
				written <- err
			}()
			waitUntil(t, "the write has arrived", func() bool { return countKeys(t, raw, sessionsPrefix+"im/android/mine") == 1 })
			cancel()
			err := receive(t, written)
			proxy.Heal()
			if !errors.Is(err, ErrUnknownOutcome) {
				t.Fatalf("error %v, want %v", err, ErrUnknownOutcome)
			}
			r := s.mustWrite(t, online("mine", serverA, inA, 0))
			expectWritten(t, r, false)
			if !r[0].IsOwnedBy(serverA + ".1") {
				t.Fatalf("got %+v, want the server's own write", r[0])
			}
			expectWritten(t, s.mustWrite(t, online("mine", serverA, inA, r[0].Revision)), true)
		}},
		{"a revoked bucket fails the whole batch, and the error names the bucket", func(t *testing.T) {
			dead := s.mustCreateBucket(t, serverA, serverA+".1")
			must(raw.Revoke(s.ctx, clientv3.LeaseID(dead)))(t)
			_, err := s.WriteSessions(s.ctx, []SessionWrite{online("x", serverA, inA, 0), online("y", serverA, dead, 0)})
			var gone *BucketExpiredError
			if !errors.As(err, &gone) || !slices.Equal(gone.Buckets, []BucketID{dead}) {
				t.Fatalf("error %v, want bucket %d named", err, dead)
			}
			if got := s.mustRead(t, clientKey("x")); got.CurrentSession != nil {
				t.Errorf("the other client was written: %+v", got)
			}
			if slices.Contains(s.renewedBuckets.ids(), dead) {
				t.Error("the revoked bucket is still renewed")
			}
		}},
		{"a tombstone without a bucket is kept for its retention", func(t *testing.T) {
			rev := arrive(t, "leaver")
			expectWritten(t, s.mustWrite(t, SessionWrite{
				Key: clientKey("leaver"), Session: record.Session{Offline: true, Server: serverA, LastSeen: 5}, Revision: rev,
				TombstoneRetention: time.Hour,
			}), true)
			if got := s.mustRead(t, clientKey("leaver")); !got.CurrentSession.Offline || got.CurrentSession.LastSeen != 5 {
				t.Errorf("got record %+v, want it offline and last seen at 5", got.CurrentSession)
			}
			kv := must(raw.Get(s.ctx, sessionEtcdKey(clientKey("leaver"))))(t).Kvs[0]
			ttl := must(raw.TimeToLive(s.ctx, clientv3.LeaseID(kv.Lease)))(t).GrantedTTL
			if ttl < 3600 || ttl > 3800 {
				t.Errorf("its lease was granted for %d s, want an hour and a little", ttl)
			}
		}},
		{"a tombstone's lease is replaced after it was revoked", func(t *testing.T) {
			tomb := func(name string) SessionWrite {
				return SessionWrite{Key: clientKey(name), Session: record.Session{Offline: true, Server: serverA}}
			}
			expectWritten(t, s.mustWrite(t, tomb("tomb-1")), true)
			kv := must(raw.Get(s.ctx, sessionEtcdKey(clientKey("tomb-1"))))(t).Kvs[0]
			must(raw.Revoke(s.ctx, clientv3.LeaseID(kv.Lease)))(t)
			expectWritten(t, s.mustWrite(t, tomb("tomb-2")), true)
		}},
		{"a record that can't be read has no owner and can be replaced", func(t *testing.T) {
			must(raw.Put(s.ctx, sessionEtcdKey(clientKey("foreign")), "not ours"))(t)
			r := s.mustWrite(t, online("foreign", serverA, inA, 0))
			expectWritten(t, r, false)
			if r[0].CurrentSession == nil || r[0].IsOwnedBy("") {
				t.Fatalf("the failed write returned %+v, want a record without an owner", r[0])
			}
			expectWritten(t, s.mustWrite(t, online("foreign", serverA, inA, r[0].Revision)), true)
		}},
		{"128 clients are too many for one batch", func(t *testing.T) {
			_, err := s.WriteSessions(s.ctx, make([]SessionWrite, MaxBatchSize+1))
			if !errors.Is(err, ErrBatchTooLarge) {
				t.Errorf("error %v, want %v", err, ErrBatchTooLarge)
			}
		}},
		{"127 clients fit into one batch", func(t *testing.T) {
			var writes []SessionWrite
			for i := range MaxBatchSize {
				writes = append(writes, SessionWrite{Key: numberedClientKey(i), Session: onlineSession(serverA), Bucket: inA})
			}
			for _, r := range s.mustWrite(t, writes...) {
				if !r.Written {
					t.Fatalf("lost: %+v", r)
				}
			}
		}},
		{"invalid writes are refused before they are sent", func(t *testing.T) {
			twice := online("twice", serverA, inA, 0)
			slash := online("a", serverA, inA, 0)
			slash.Key.Presence = "a/b"
			for what, writes := range map[string][]SessionWrite{
				"a slash in a name":           {slash},
				"a null in a client's ID":     {online("a\x00b", serverA, inA, 0)},
				"an empty key":                {online("", serverA, inA, 0)},
				"online without a bucket":     {online("z", serverA, 0, 0)},
				"a delete without a revision": {{Key: clientKey("z"), Delete: true}},
				"the same client twice":       {twice, twice},
				"a retention in the past":     {{Key: clientKey("z"), Session: record.Session{Offline: true}, TombstoneRetention: -1}},
			} {
				before := s.requestCount(opWriteSessions, outcomeOK) + s.requestCount(opWriteSessions, outcomeRefused)
				if _, err := s.WriteSessions(s.ctx, writes); err == nil {
					t.Errorf("%s was accepted", what)
				}
				if s.requestCount(opWriteSessions, outcomeOK)+s.requestCount(opWriteSessions, outcomeRefused) != before {
					t.Errorf("%s was sent", what)
				}
			}
		}},
	} {
		t.Run(c.name, c.run)
	}
}

func TestUnsentWriteHasKnownOutcome(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	proxy := etcd.NewProxy()
	s := openStore(t, proxy.Endpoints())
	bucket := s.mustCreateBucket(t, serverA, serverA+".1")
	proxy.Disconnect()
	waitUntil(t, "a write fails before it is sent", func() bool {
		_, err := s.WriteSessions(s.ctx, []SessionWrite{{Key: clientKey("a"), Session: onlineSession(serverA), Bucket: bucket}})
		return err != nil && !errors.Is(err, ErrUnknownOutcome)
	})
	proxy.Heal()
	waitUntil(t, "etcd answers", func() bool { return s.UnavailableFor(time.Now()) == 0 })
	expectWritten(t, s.mustWrite(t, SessionWrite{Key: clientKey("a"), Session: onlineSession(serverA), Bucket: bucket}), true)
}
