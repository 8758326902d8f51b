package store

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/goleak"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// The tests mostly wait for etcd. So more of them run at the same time than there are processors.
func TestMain(m *testing.M) {
	flag.Parse()
	if err := flag.Set("test.parallel", "4"); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m)
}

// testTimeout limits every wait. It is long enough for a busy machine.
const testTimeout = time.Minute

// testStore is a store with a clock that the test can move.
type testStore struct {
	*Store
	ctx         context.Context
	clockOffset atomic.Int64 // nanoseconds by which the clock is ahead
}

func openStore(t testing.TB, endpoints []string) *testStore {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*testTimeout)
	o := &testStore{ctx: ctx}
	s, err := openWithClock(ctx, Config{
		Endpoints:  endpoints,
		Logger:     slog.New(slog.NewTextHandler(t.Output(), nil)),
		Registerer: prometheus.NewPedanticRegistry(),
		LeaderTTL:  storetest.LongLeaderTTL,
	}, func() time.Time { return time.Now().Add(time.Duration(o.clockOffset.Load())) })
	if err != nil {
		cancel()
		t.Fatalf("open: %v", err)
	}
	o.Store = s
	t.Cleanup(func() {
		cancel()
		if err := s.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return o
}

// waitUntil polls cond, and fails the test after testTimeout.
func waitUntil(t testing.TB, what string, cond func() bool) {
	t.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for end := time.After(testTimeout); !cond(); {
		select {
		case <-tick.C:
		case <-end:
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func waitForClose(t testing.TB, what string, c <-chan struct{}) {
	t.Helper()
	select {
	case <-c:
	case <-time.After(testTimeout):
		t.Fatalf("timed out waiting until %s", what)
	}
}

func receive[T any](t testing.TB, c <-chan T) T {
	t.Helper()
	select {
	case v, ok := <-c:
		if !ok {
			t.Fatal("the channel was closed")
		}
		return v
	case <-time.After(testTimeout):
		t.Fatal("timed out waiting for an update")
	}
	panic("unreachable")
}

func (o *testStore) requestCount(op, outcome string) int {
	return int(testutil.ToFloat64(o.metrics.requests.WithLabelValues(op, outcome)))
}

func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func (o *testStore) mustCreateBucket(t testing.TB, server, incarnation string) BucketID {
	t.Helper()
	return must(o.NewLeaseBucket(o.ctx, server, incarnation))(t).ID
}

func (o *testStore) mustWrite(t testing.TB, writes ...SessionWrite) []SessionResult {
	t.Helper()
	results, err := o.WriteSessions(o.ctx, writes)
	for errors.Is(err, ErrUnknownOutcome) { // the machine is too busy for the timeout of 3 s
		var found []SessionResult
		for _, w := range writes {
			r := o.mustRead(t, w.Key)
			r.Written = r.IsOwnedBy(w.Session.Incarnation) && r.Revision != w.Revision
			found = append(found, r)
		}
		if slices.ContainsFunc(found, func(r SessionResult) bool { return r.Written }) {
			return found
		}
		results, err = o.WriteSessions(o.ctx, writes)
	}
	return must(results, err)(t)
}

func (o *testStore) mustRead(t testing.TB, k record.SessionKey) SessionResult {
	t.Helper()
	return must(o.ReadSessions(o.ctx, []record.SessionKey{k}))(t)[0]
}

func clientKey(name string) record.SessionKey {
	return record.SessionKey{Namespace: "im", Presence: "android", Client: name}
}

func numberedClientKey(i int) record.SessionKey { return clientKey(fmt.Sprintf("client-%05d", i)) }

// onlineSession returns a session that is online on a server.
func onlineSession(server string) record.Session {
	return record.Session{Server: server, Incarnation: server + ".1", Since: 1, HeartbeatIntervalMillis: 5000}
}

func writtenFlags(results []SessionResult) []bool {
	var w []bool
	for _, r := range results {
		w = append(w, r.Written)
	}
	return w
}

func expectWritten(t testing.TB, results []SessionResult, want ...bool) {
	t.Helper()
	if got := writtenFlags(results); !slices.Equal(got, want) {
		t.Fatalf("got writes accepted: %v, want %v", got, want)
	}
}

func countKeys(t testing.TB, raw *clientv3.Client, prefix string) int64 {
	t.Helper()
	return must(raw.Get(context.Background(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly()))(t).Count
}

// newReport returns a report with one observation, of server A.
func newReport(node string, seq int64, result wire.ProbeResult) wire.AgentReport {
	return wire.AgentReport{
		Node: node, Zone: "z1", BootTime: 1, Seq: seq,
		Observations: map[string]wire.Observation{serverA: {Result: result, Address: "127.0.0.1:1", AnswerTimeMicros: 800}},
	}
}
