package store

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// healthCheckInterval is how often the store checks that etcd answers. The response to any other request
	// counts as a check. It is a little longer than the time between the renewals of a server's lease.
	healthCheckInterval = 1100 * time.Millisecond
	// etcdUnavailableAfter is how long etcd may go without responding before it counts as unavailable.
	etcdUnavailableAfter = 1500 * time.Millisecond
	// etcdOutageLogDelay is how long etcd must be unavailable before the store logs a warning.
	etcdOutageLogDelay = 5 * time.Second
	// watchProgressInterval is how often the store asks etcd to send its current revision to all watches, so
	// that a broken watch can resume from a recent revision. By default etcd does so only every 10 minutes.
	watchProgressInterval = 30 * time.Second
)

// etcdContactTracker records when etcd last answered. It stores the time at which the request was sent, on the
// monotonic clock. So a response that waited in a buffer while the process stalled doesn't make etcd
// look available.
type etcdContactTracker struct {
	baseTime         time.Time
	lastContactNanos atomic.Int64 // in nanoseconds since etcdContactTracker.baseTime
}

func (p *etcdContactTracker) recordContact(requestedAt time.Time) {
	at := int64(requestedAt.Sub(p.baseTime))
	for {
		old := p.lastContactNanos.Load()
		if at <= old || p.lastContactNanos.CompareAndSwap(old, at) {
			return
		}
	}
}

func (p *etcdContactTracker) sinceLastContact(now time.Time) time.Duration {
	return now.Sub(p.baseTime) - time.Duration(p.lastContactNanos.Load())
}

// UnavailableFor returns for how long etcd has been unavailable, which is the time since its quorum last answered this
// process. It returns 0 for the first 1.5 s without a response.
func (s *Store) UnavailableFor(now time.Time) time.Duration {
	if d := s.etcdContact.sinceLastContact(now); d > etcdUnavailableAfter {
		return d
	}
	return 0
}

// runHealthChecks reads healthCheckKey once a second, unless etcd has answered another request. It always
// reads the key after a new connection, because lease renewals alone don't show that etcd was restored from a
// backup.
func (s *Store) runHealthChecks() {
	var unavailableSince time.Time // zero unless the current outage was logged
	lastProgressAt := s.clock()
	var timeout growingTimeout
	for s.ctx.Err() == nil {
		wait := healthCheckInterval - s.etcdContact.sinceLastContact(s.clock())
		if wait <= 0 || !s.restoreDetector.allConnectionsChecked() {
			err := s.requestOnce(s.ctx, opHealthCheck, func(ctx context.Context) error {
				ctx, cancel := context.WithTimeout(ctx, healthCheckInterval)
				defer cancel()
				ctx, cancel = timeout.withNextTimeout(ctx)
				defer cancel()
				_, err := s.client.Get(ctx, healthCheckKey, clientv3.WithCountOnly())
				return err
			})
			if err == nil {
				timeout = growingTimeout{}
			} else {
				wait = rand.N(healthCheckInterval / 10)
			}
		}
		now := s.clock()
		switch silence := s.etcdContact.sinceLastContact(now); {
		case silence > etcdOutageLogDelay && unavailableSince.IsZero():
			unavailableSince = now.Add(-silence)
			s.log.Warn("Etcd doesn't answer", "away", silence)
		case silence <= etcdUnavailableAfter && !unavailableSince.IsZero():
			s.log.Info("Etcd answers again", "away", now.Sub(unavailableSince))
			unavailableSince = time.Time{}
		}
		if now.Sub(lastProgressAt) >= watchProgressInterval {
			lastProgressAt = now
			if err := s.RequestWatchProgress(s.ctx); err != nil && s.ctx.Err() == nil {
				s.log.Debug("Could not ask for the progress of watches", "error", err)
			}
		}
		_ = timing.Sleep(s.ctx, max(wait, time.Millisecond))
	}
}
