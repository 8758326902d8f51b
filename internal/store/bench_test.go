package store

import (
	"errors"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestTenThousandSessionsAreWrittenAndFound(t *testing.T) {
	t.Parallel()
	s := openStore(t, storetest.StartEtcd(t))
	const n = 10_000
	startedAt := time.Now()
	for i := 0; i < n; i += MaxSessionsPerBucket {
		bucket := s.mustCreateBucket(t, serverA, serverA+".1")
		var writes []SessionWrite
		for j := i; j < min(n, i+MaxSessionsPerBucket); j++ {
			writes = append(writes, SessionWrite{Key: numberedClientKey(j), Session: onlineSession(serverA), Bucket: bucket})
		}
		for len(writes) > 0 {
			batch := writes[:min(MaxBatchSize, len(writes))]
			results, err := s.WriteSessions(s.ctx, batch)
			if errors.Is(err, ErrUnknownOutcome) {
				continue // a timeout on a busy machine; the next attempt shows whether the write was made
			}
			if err != nil {
				t.Fatal(err)
			}
			writes = writes[len(batch):]
			for _, r := range results {
				if !r.Written && !r.IsOwnedBy(serverA+".1") {
					t.Fatalf("lost: %+v", r)
				}
			}
		}
	}
	t.Logf("wrote %d sessions in %v", n, time.Since(startedAt))
	startedAt = time.Now()
	found := 0
	for k, err := range s.ListServerSessions(s.ctx, serverA, serverA+".1") {
		if err != nil {
			t.Fatal(err)
		}
		if k.Session.Server != serverA || k.Revision == 0 {
			t.Fatalf("found the unexpected session %+v", k)
		}
		found++
	}
	if found != n {
		t.Errorf("found %d sessions, want %d", found, n)
	}
	t.Logf("found them in %v", time.Since(startedAt))
}

// BenchmarkWriteSessions measures takeovers of sessions in full batches. Each operation is one session.
func BenchmarkWriteSessions(b *testing.B) {
	s := openStore(b, storetest.StartEtcd(b))
	bucket := s.mustCreateBucket(b, serverA, serverA+".1")
	revisions := make([]int64, MaxBatchSize)
	writes := make([]SessionWrite, MaxBatchSize)
	b.ResetTimer()
	for done := 0; done < b.N; done += MaxBatchSize {
		for i := range writes {
			writes[i] = SessionWrite{Key: numberedClientKey(i), Session: onlineSession(serverA), Bucket: bucket, Revision: revisions[i]}
		}
		for i, r := range s.mustWrite(b, writes...) {
			if !r.Written {
				b.Fatalf("lost: %+v", r)
			}
			revisions[i] = r.Revision
		}
	}
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "sessions/s")
}
