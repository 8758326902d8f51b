package store

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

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
// stalled.
type renewedLease struct {
	store     *Store
	id        clientv3.LeaseID
	kindLabel string // for logs and metrics

	deadlineNanos atomic.Int64 // in nanoseconds since etcdContactTracker.baseTime
	isCandidate   atomic.Bool  // its controller waits to be elected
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
	r := renewer{store: l.store}
	defer r.close()
	delay := l.renewalDelay(ttl)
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
			renewedTTL, err = r.renew(ctx, l.id)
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
			r.leaveFollower(ctx)
			delay = l.renewalDelay(renewedTTL)
		}
	}
}

// recordLoss logs and counts a lost lease.
func (l *renewedLease) recordLoss(reason string) {
	l.store.metrics.leasesLost.WithLabelValues(l.kindLabel).Inc()
	l.store.log.Warn("A lease was lost", "kind", l.kindLabel, "lease", int64(l.id), "reason", reason)
}

// renewalDelay returns the time until the next renewal. There are five within the TTL. A candidate needs half as many,
// because it only campaigns again if its lease ends.
func (l *renewedLease) renewalDelay(ttl time.Duration) time.Duration {
	now, interval := l.store.clock(), ttl/5
	if l.isCandidate.Load() {
		interval *= 2
	}
	return timing.NextTick(now, interval).Sub(now)
}

// revoke ends the lease, which removes its records at once.
func (l *renewedLease) revoke(ctx context.Context) error {
	l.markLost()
	return l.store.revokeLease(ctx, l.id)
}
