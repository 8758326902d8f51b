// Package store keeps Rollcall's records in etcd: sessions of clients, servers and their
// directives, reports of agents, and the leader's checkpoint. No other package depends on
// etcd's client, keys or errors. The store makes no failover decisions.
//
// Start reading at [Open]. Heartbeat servers use [Store.RegisterServer] and [Store.WriteSessions],
// and pass on agents' reports with [Store.PutAgentReport]. Controllers use [Store.Campaign] and the
// methods of [Leadership]. Package record defines the stored types, and keys.go their keys.
//
// The store promises its callers:
//
//   - While nothing changes, it writes nothing. It only renews leases, and reads a missing key
//     once a second to find out whether etcd answers.
//   - A session is written only if it still has the revision that the caller names. A leader's
//     write is made only while it leads. An error shows whether a write may have been made
//     anyway (ErrUnknownOutcome).
//   - A watch starts with all records (Reset) and continues with changes. If it has missed
//     changes, it starts again with all records.
//   - Records that can't be read are logged, counted and skipped.
package store

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
)

const (
	// dialKeepAlive is the interval of gRPC's keepalive pings, and the shortest that gRPC allows.
	dialKeepAlive = 10 * time.Second
	// dialKeepAliveTimeout is how long gRPC waits for the answer to a keepalive ping. It is also the
	// TCP_USER_TIMEOUT: the connection ends if sent data stays unacknowledged for so long. It is short
	// because, if the machine of an etcd member loses power, the reports about that machine must reach
	// another member within 2 s.
	dialKeepAliveTimeout = time.Second
	// flowWindow is how many bytes etcd may send ahead. Without a fixed size, gRPC sends a ping after every answer.
	flowWindow = 4 << 20
)

// dialBackoff replaces gRPC's default reconnect backoff. With gRPC's maximum of 120 s, Rollcall could notice
// two minutes late that etcd is back.
var dialBackoff = grpcbackoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.5, MaxDelay: 2 * time.Second}

// Config holds the settings of a Store.
type Config struct {
	// Endpoints of etcd, as host:port or URL. At least one is required.
	Endpoints []string
	// TLS returns the TLS settings for each new connection. If it is nil, only https endpoints get TLS.
	TLS func() *tls.Config
	// Logger is optional. If it is nil, nothing is logged.
	Logger *slog.Logger
	// Registerer registers the rollcall_store_* metrics. If it is nil, they aren't registered.
	Registerer prometheus.Registerer
	// LeaderTTL replaces the constant LeaderTTL, unless it is zero. A test that writes as the leader sets a longer
	// one, so that it keeps its term on a busy machine.
	LeaderTTL time.Duration
	// ServerTTL replaces the constant ServerTTL, unless it is zero. A test that imitates a server sets a longer one,
	// because the imitation doesn't register again.
	ServerTTL time.Duration
}

func (c Config) validate() error {
	if len(c.Endpoints) == 0 || slices.Contains(c.Endpoints, "") {
		return errors.New("store: name at least one etcd endpoint, and no empty one")
	}
	return nil
}

// Store is a connection to etcd. It is safe for concurrent use.
type Store struct {
	log     *slog.Logger
	metrics *metrics
	client  *clientv3.Client
	clock   func() time.Time

	leaderTTL, serverTTL time.Duration

	// endpoints has all of Config.Endpoints. The etcd client uses only the endpoints of voting members.
	endpoints []string
	// memberCheckSignal is signalled when a request has timed out, or a learner has refused it.
	memberCheckSignal chan struct{}

	ctx    context.Context // ends with Close
	cancel context.CancelFunc

	closeMu sync.Mutex // guards closed, so that startGoroutine adds nothing to wg once Close waits
	closed  bool
	wg      sync.WaitGroup

	etcdContact     etcdContactTracker
	revisionHistory revisionHistory
	restoreDetector restoreDetector
	etcdElections   etcdElectionTracker
	activeWatches   atomic.Int64
	// lastBatchConflictFree reports that no write in the last batch of sessions had a revision conflict.
	lastBatchConflictFree atomic.Bool

	renewedBuckets  leaseBucketSet
	tombstoneLeases tombstoneLeasePool
	agentReports    reportReconciler
}

// Open connects to etcd. If etcd doesn't answer, it tries again until ctx ends. If etcd is too
// old, it returns ErrEtcdTooOld at once. The Store outlives ctx: end it with Close.
func Open(ctx context.Context, cfg Config) (*Store, error) { return openWithClock(ctx, cfg, time.Now) }

// openWithClock is Open with a custom clock, so that a test can simulate a stalled process.
func openWithClock(ctx context.Context, cfg Config, clock func() time.Time) (*Store, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Store{
		log: cfg.Logger, clock: clock, endpoints: cfg.Endpoints, memberCheckSignal: make(chan struct{}, 1),
		etcdContact: etcdContactTracker{baseTime: clock()}, revisionHistory: revisionHistory{dataLost: make(chan struct{})},
		leaderTTL: cmp.Or(cfg.LeaderTTL, LeaderTTL), serverTTL: cmp.Or(cfg.ServerTTL, ServerTTL),
	}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	s.metrics = newMetrics(s)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	options := []grpc.DialOption{
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: dialBackoff, MinConnectTimeout: requestTimeout}),
		grpc.WithChainUnaryInterceptor(s.interceptRequest),
		grpc.WithChainStreamInterceptor(s.interceptStream),
		grpc.WithInitialWindowSize(flowWindow), grpc.WithInitialConnWindowSize(flowWindow),
		grpc.WithStatsHandler(&s.restoreDetector),
		grpc.WithTransportCredentials(handshaker{cfg.credentials(), cfg}),
	}
	client, err := clientv3.New(clientv3.Config{
		Context:              s.ctx,
		Endpoints:            cfg.Endpoints,
		Logger:               zap.New(zapToSlogCore{s.log}),
		DialKeepAliveTime:    dialKeepAlive,
		DialKeepAliveTimeout: dialKeepAliveTimeout,
		MaxUnaryRetries:      1, // the store does and counts its own retries
		DialOptions:          options,
	})
	if err != nil {
		s.cancel()
		return nil, fmt.Errorf("store: connect to etcd: %w", err)
	}
	s.client = client
	if err := s.connect(ctx); err != nil {
		_ = s.Close() // return the connection error, not the error of Close
		return nil, err
	}
	if cfg.Registerer != nil {
		if err := s.metrics.register(cfg.Registerer); err != nil {
			_ = s.Close()
			return nil, fmt.Errorf("store: register metrics: %w", err)
		}
	}
	s.startGoroutine(s.runHealthChecks)
	s.startGoroutine(s.runBucketRenewal)
	s.startGoroutine(s.runMemberChecks)
	return s, nil
}

// Close stops all watches and lease renewals, and waits for them to end. It doesn't revoke the leases, which
// expire by themselves.
func (s *Store) Close() error {
	s.closeMu.Lock()
	s.closed = true
	s.closeMu.Unlock()
	s.cancel()
	s.wg.Wait()
	if err := s.client.Close(); err != nil && !errors.Is(err, context.Canceled) {
		return fmt.Errorf("store: close: %w", err)
	}
	return nil
}

// startGoroutine runs f in a goroutine that Close waits for. After Close it returns false and doesn't
// run f.
func (s *Store) startGoroutine(f func()) bool {
	s.closeMu.Lock()
	defer s.closeMu.Unlock()
	if s.closed {
		return false
	}
	s.wg.Go(f)
	return true
}

// withCancelOnClose returns a context that ends with ctx or with the store.
func (s *Store) withCancelOnClose(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(s.ctx, cancel)
	return ctx, func() { stop(); cancel() }
}

// Revision returns the highest etcd revision that this process has seen in an answer.
func (s *Store) Revision() int64 { return s.revisionHistory.highestRevision.Load() }

// FetchRevision returns etcd's current revision, confirmed by its quorum. Every write that was
// acknowledged before the call has this revision or a lower one.
func (s *Store) FetchRevision(ctx context.Context) (int64, error) {
	got, err := s.getWithRetry(ctx, opFetchRevision, healthCheckKey, clientv3.WithCountOnly())
	if err != nil {
		return 0, err
	}
	return got.Header.Revision, nil
}
