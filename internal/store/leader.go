package store

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// LeaderTTL is the TTL of the leader's lease. After the leader has died, the next one can take over only
// after this time.
const LeaderTTL = 2 * time.Second

// Leadership is one term of the leading controller. Its writes are fenced: etcd applies them only while the
// term lasts.
type Leadership struct {
	store       *Store
	lease       *renewedLease
	electionKey string
	term        int64
}

// Campaign blocks until this process is elected leader, or ctx ends. The leadership outlives ctx. id
// identifies this candidate in etcd.
func (s *Store) Campaign(ctx context.Context, id string) (*Leadership, error) {
	ctx, cancel := s.withCancelOnClose(ctx)
	defer cancel()
	var timeout growingTimeout
	for wait := (retryBackoff{}); ; {
		l, err := s.campaignOnce(ctx, id, &timeout)
		if err == nil {
			return l, nil
		}
		if ctx.Err() != nil {
			return nil, fmt.Errorf("store: campaign: %w", ctx.Err())
		}
		s.log.Debug("Could not take part in the election; trying again", "error", err)
		if wait.sleep(ctx) != nil {
			return nil, fmt.Errorf("store: campaign: %w", ctx.Err())
		}
		s.metrics.requestRetries.WithLabelValues(opCampaign).Inc()
	}
}

// campaignOnce takes part in the election once, with a new lease.
func (s *Store) campaignOnce(ctx context.Context, id string, timeout *growingTimeout) (*Leadership, error) {
	var (
		lease clientv3.LeaseID
		ttl   time.Duration
	)
	requestedAt := s.clock()
	if err := s.requestOnce(ctx, opCampaign, func(ctx context.Context) (err error) {
		ctx, cancel := timeout.withNextTimeout(ctx)
		defer cancel()
		lease, ttl, err = s.grantLease(ctx, s.leaderTTL)
		return err
	}); err != nil {
		return nil, err
	}
	held := s.startRenewingLease(lease, kindLeader, requestedAt, ttl)
	held.isCandidate.Store(true)
	l, err := s.waitUntilElected(ctx, id, held)
	held.isCandidate.Store(false)
	if err != nil {
		held.markLost()
		s.withdrawCandidacy(ctx, lease)
		return nil, err
	}
	s.startGoroutine(func() { s.runTombstoneCollector(held.ctx) })
	return l, nil
}

// withdrawCandidacy revokes a candidate's lease, so that other candidates, and the next attempt of this
// process, needn't wait until the lease expires.
func (s *Store) withdrawCandidacy(ctx context.Context, lease clientv3.LeaseID) {
	if ctx.Err() != nil { // This process is shutting down.
		_ = s.requestOnce(s.ctx, opCampaign, func(ctx context.Context) error { return s.revokeLeaseOnce(ctx, lease) })
		return
	}
	s.startGoroutine(func() {
		ctx, cancel := context.WithTimeout(s.ctx, 4*s.leaderTTL) // By then, the lease has expired anyway.
		defer cancel()
		var timeout growingTimeout
		_ = s.retryRequest(ctx, opManageLease, func(ctx context.Context) error {
			ctx, cancel := timeout.withNextTimeout(ctx)
			defer cancel()
			return s.revokeLeaseOnce(ctx, lease)
		})
	})
}

func (s *Store) waitUntilElected(ctx context.Context, id string, held *renewedLease) (*Leadership, error) {
	// election.Campaign blocks until this candidate is elected, so cancel it if the lease is lost.
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	s.startGoroutine(func() {
		select {
		case <-held.lost:
			cancel()
		case <-ctx.Done():
		}
	})
	client := clientv3.NewCtxClient(held.ctx)
	client.KV, client.Watcher, client.Lease = s.client.KV, s.client.Watcher, noKeepAliveLeaseClient{s.client.Lease, held}
	session, err := concurrency.NewSession(client, concurrency.WithLease(held.id))
	if err != nil {
		return nil, fmt.Errorf("store: campaign: %w", err)
	}
	election := concurrency.NewElection(session, electionPrefix)
	if err := election.Campaign(ctx, id); err != nil {
		return nil, fmt.Errorf("store: campaign: %w", err)
	}
	l := &Leadership{store: s, lease: held, electionKey: election.Key(), term: election.Rev()}
	// election.Campaign doesn't notice if this candidate's key disappears while it waits, so check the key.
	if err := s.requestOnce(ctx, opCampaign, func(ctx context.Context) error {
		_, err := l.commitIfStillLeader(ctx)
		return err
	}); err != nil {
		return nil, err
	}
	return l, nil
}

// noKeepAliveLeaseClient is a lease client whose KeepAlive sends nothing. It keeps etcd's election library
// from renewing a lease that the store already renews.
type noKeepAliveLeaseClient struct {
	clientv3.Lease
	candidateLease *renewedLease
}

func (r noKeepAliveLeaseClient) KeepAlive(context.Context, clientv3.LeaseID) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	ended := make(chan *clientv3.LeaseKeepAliveResponse)
	if !r.candidateLease.store.startGoroutine(func() { <-r.candidateLease.lost; close(ended) }) {
		close(ended)
	}
	return ended, nil
}

// Term returns the number of this term. Each later leader has a higher one.
func (l *Leadership) Term() int64 { return l.term }

// Lost returns a channel that is closed when the term has ended.
func (l *Leadership) Lost() <-chan struct{} { return l.lease.lost }

// Resign ends the term, so that another controller can lead at once. It tries until ctx ends.
func (l *Leadership) Resign(ctx context.Context) error {
	l.lease.markLost()
	var timeout growingTimeout
	return l.store.retryRequest(ctx, opManageLease, func(ctx context.Context) error {
		ctx, cancel := timeout.withNextTimeout(ctx)
		defer cancel()
		return l.store.revokeLeaseOnce(ctx, l.lease.id)
	})
}

// RevokeLeadership removes from the leader election every controller for whose ID isGone returns true,
// whether it is the leader or a candidate. It reports whether it removed any. This spares the next candidate
// the wait for the dead leader's lease to expire, which takes three seconds longer if etcd has lost its own
// leader too. It also keeps a dead candidate from being elected.
//
// If a removed leader is still alive, etcd refuses its writes, and its term ends at its next lease renewal. A
// removed candidate that is still alive campaigns again.
func (s *Store) RevokeLeadership(ctx context.Context, isGone func(id string) bool) (bool, error) {
	var timeout growingTimeout
	revoked := false
	err := s.retryRequest(ctx, opManageLease, func(ctx context.Context) error {
		ctx, cancel := timeout.withNextTimeout(ctx)
		defer cancel()
		got, err := s.client.Get(ctx, electionPrefix+"/", clientv3.WithPrefix())
		if err != nil {
			return err
		}
		for _, kv := range got.Kvs {
			if !isGone(string(kv.Value)) {
				continue
			}
			if err := s.revokeLeaseOnce(ctx, clientv3.LeaseID(kv.Lease)); err != nil {
				return err
			}
			revoked = true
		}
		return nil
	})
	if err != nil {
		return revoked, fmt.Errorf("store: unseat the leader: %w", err)
	}
	return revoked, nil
}

// growingTimeout is the timeout for attempts of an urgent request. An attempt may reach an etcd member that
// has just died, so the first timeout is short, and the next attempt asks another member. The timeout doubles
// each time, because etcd may only be slow. The zero value is ready to use.
type growingTimeout struct{ current time.Duration }

func (g *growingTimeout) withNextTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	g.current = min(max(2*g.current, LeaderTTL/4), requestTimeout)
	return context.WithTimeout(ctx, g.current)
}

// stillLeaderCondition returns a transaction condition that is true only while this term lasts.
func (l *Leadership) stillLeaderCondition() clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(l.electionKey), "=", l.term)
}

// commitIfStillLeader commits the operations if this term still lasts, and otherwise returns ErrNotLeader.
func (l *Leadership) commitIfStillLeader(ctx context.Context, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	resp, err := l.store.client.Txn(ctx).If(l.stillLeaderCondition()).Then(ops...).Commit()
	if err == nil && !resp.Succeeded {
		l.lease.markLost()
		return nil, ErrNotLeader
	}
	return resp, err
}

// readModifyWrite reads the records with the given keys, passes them to modify, and commits the operations
// that modify returns. modify gets nil for a record that doesn't exist. If another writer changes the first
// record in the meantime, readModifyWrite starts again.
func (l *Leadership) readModifyWrite(ctx context.Context, op string, keys []string, modify func(current []*mvccpb.KeyValue) ([]clientv3.Op, error)) error {
	reads := make([]clientv3.Op, len(keys))
	for i, key := range keys {
		reads[i] = clientv3.OpGet(key)
	}
	var timeout growingTimeout
	var modifyErr error
	err := l.store.retryRequest(ctx, op, func(ctx context.Context) error {
		ctx, cancel := timeout.withNextTimeout(ctx)
		defer cancel()
		resp, err := l.commitIfStillLeader(ctx, reads...)
		if err != nil {
			return err
		}
		current := make([]*mvccpb.KeyValue, len(keys))
		for i, r := range resp.Responses {
			if kvs := r.GetResponseRange().Kvs; len(kvs) > 0 {
				current[i] = kvs[0]
			}
		}
		ops, err := modify(current)
		modifyErr = err
		if err != nil || len(ops) == 0 {
			return nil
		}
		var revision int64
		if current[0] != nil {
			revision = current[0].ModRevision
		}
		resp, err = l.commitIfStillLeader(ctx, opIfKeyUnchanged(keys[0], revision, ops...))
		if err == nil && !resp.Responses[0].GetResponseTxn().Succeeded {
			return errConflict
		}
		return err
	})
	if modifyErr != nil {
		return modifyErr
	}
	return err
}
