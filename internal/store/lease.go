package store

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// grantLease creates a lease and returns its actual TTL, which is at least 1.5 times etcd's election
// timeout.
func (s *Store) grantLease(ctx context.Context, ttl time.Duration) (clientv3.LeaseID, time.Duration, error) {
	got, err := s.client.Grant(ctx, int64((ttl+time.Second-1)/time.Second))
	if err != nil {
		return 0, 0, err
	}
	return got.ID, time.Duration(got.TTL) * time.Second, nil
}

// renewLease renews a lease once. If the lease no longer exists, it returns ErrLeaseLost.
//
// The etcd client's own methods don't fit. KeepAlive sends all renewals over one stream, which
// stays at a hung etcd member for 12 s. KeepAliveOnce uses a whole processor while it can't
// connect.
func (s *Store) renewLease(ctx context.Context, id clientv3.LeaseID) (time.Duration, error) {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel() // ends the stream
	requestedAt := s.clock()
	stream, err := pb.NewLeaseClient(s.client.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return 0, err
	}
	if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}); err != nil {
		return 0, err
	}
	got, err := stream.Recv()
	if err != nil {
		if errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseNotFound) {
			return 0, ErrLeaseLost
		}
		return 0, err
	}
	s.etcdContact.recordContact(requestedAt) // a renewal proves that etcd has a quorum
	if got.TTL <= 0 {
		return 0, ErrLeaseLost
	}
	return time.Duration(got.TTL) * time.Second, nil
}

// revokeLease ends a lease and removes its records. It does nothing if the lease has already ended.
func (s *Store) revokeLease(ctx context.Context, id clientv3.LeaseID) error {
	return s.retryRequest(ctx, opManageLease, func(ctx context.Context) error { return s.revokeLeaseOnce(ctx, id) })
}

func (s *Store) revokeLeaseOnce(ctx context.Context, id clientv3.LeaseID) error {
	_, err := s.client.Revoke(ctx, id)
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return nil
	}
	return err
}

// leaseTimeToLive returns the remaining TTL of a lease, which is 0 or less if the lease has ended. Pass
// clientv3.WithAttachedKeys to get the lease's keys too.
func (s *Store) leaseTimeToLive(ctx context.Context, op string, id clientv3.LeaseID, opts ...clientv3.LeaseOption) (*clientv3.LeaseTimeToLiveResponse, error) {
	var got *clientv3.LeaseTimeToLiveResponse
	err := s.retryRequest(ctx, op, func(ctx context.Context) (err error) {
		got, err = s.client.TimeToLive(ctx, id, opts...)
		return err
	})
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return &clientv3.LeaseTimeToLiveResponse{ID: id, TTL: -1}, nil
	}
	return got, err
}

// renewedLease is a lease that is renewed until it is lost.
//
// The deadline counts from the moment when the last successful renewal was requested, on this
// process's monotonic clock. So the lease ends here no later than in etcd, even if the process
// was suspended.
type renewedLease struct {
	store     *Store
	id        clientv3.LeaseID
	kindLabel string // for logs and metrics

	deadlineNanos atomic.Int64 // in nanoseconds since etcdContactTracker.baseTime
	lost          chan struct{}
	closeLostOnce sync.Once
	ctx           context.Context // ends when the lease is lost
	cancel        context.CancelFunc
}

// startRenewingLease starts to renew a lease. If the store is closed, the lease is lost at once.
func (s *Store) startRenewingLease(id clientv3.LeaseID, kind string, requestedAt time.Time, ttl time.Duration) *renewedLease {
	ctx, cancel := context.WithCancel(s.ctx)
	l := &renewedLease{store: s, id: id, kindLabel: kind, lost: make(chan struct{}), ctx: ctx, cancel: cancel}
	l.setDeadline(requestedAt.Add(ttl))
	if !s.startGoroutine(func() { l.runRenewals(ttl) }) {
		l.markLost()
	}
	return l
}

// isValid reports whether the lease certainly still exists.
func (l *renewedLease) isValid(now time.Time) bool {
	select {
	case <-l.lost:
		return false
	default:
		return l.remainingTTL(now) > 0
	}
}

func (l *renewedLease) remainingTTL(now time.Time) time.Duration {
	return time.Duration(l.deadlineNanos.Load()) - now.Sub(l.store.etcdContact.baseTime)
}

func (l *renewedLease) setDeadline(deadline time.Time) {
	l.deadlineNanos.Store(int64(deadline.Sub(l.store.etcdContact.baseTime)))
}

// markLost stops the renewals and closes l.lost. It is idempotent.
func (l *renewedLease) markLost() {
	l.cancel()
	l.closeLostOnce.Do(func() { close(l.lost) })
}

func (l *renewedLease) runRenewals(ttl time.Duration) {
	defer l.markLost()
	ctx := l.ctx
	var wait retryBackoff
	delay := jitteredRenewInterval(ttl)
	for {
		if timing.Sleep(ctx, min(delay, max(l.remainingTTL(l.store.clock()), 0))) != nil {
			return
		}
		requestedAt := l.store.clock()
		remaining := l.remainingTTL(requestedAt)
		if remaining <= 0 {
			l.recordLoss("Could not be renewed in time")
			return
		}
		var renewedTTL time.Duration
		err := l.store.requestOnce(ctx, opRenewLease, func(ctx context.Context) (err error) {
			ctx, cancel := context.WithTimeout(ctx, min(remaining, ttl/3))
			defer cancel()
			renewedTTL, err = l.store.renewLease(ctx, l.id)
			return err
		})
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, ErrLeaseLost):
			l.recordLoss("Expired or revoked")
			return
		case l.remainingTTL(l.store.clock()) <= 0: // the renewal's response came after the lease's deadline
			l.recordLoss("Could not be renewed in time")
			return
		case err != nil:
			delay = min(wait.nextDelay(), ttl/10)
			l.store.metrics.requestRetries.WithLabelValues(opRenewLease).Inc()
		default:
			wait = retryBackoff{}
			l.setDeadline(requestedAt.Add(renewedTTL))
			delay = jitteredRenewInterval(renewedTTL)
		}
	}
}

// recordLoss logs and counts a lost lease.
func (l *renewedLease) recordLoss(reason string) {
	l.store.metrics.leasesLost.WithLabelValues(l.kindLabel).Inc()
	l.store.log.Warn("A lease was lost", "kind", l.kindLabel, "lease", int64(l.id), "reason", reason)
}

// jitteredRenewInterval returns a fifth of the TTL, shortened by up to a tenth at random, so that processes don't
// renew their leases at the same moment.
func jitteredRenewInterval(ttl time.Duration) time.Duration {
	return ttl/5 - rand.N(max(ttl/50, 1))
}

// revoke ends the lease, which removes its records at once.
func (l *renewedLease) revoke(ctx context.Context) error {
	l.markLost()
	return l.store.revokeLease(ctx, l.id)
}
