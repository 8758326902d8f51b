package store

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// ServerTTL is how long the record of a server stays after its last renewal.
const ServerTTL = 5 * time.Second

// ServerRegistration is the record of a heartbeat server, with a lease that the store renews.
type ServerRegistration struct {
	key   string
	lease *renewedLease
}

// RegisterServer writes the record of a server ("namespace/pod"), and replaces the record of an
// earlier incarnation. It tries until it succeeds or ctx ends, even if etcd refuses: the server
// must keep running, because it has clients.
func (s *Store) RegisterServer(ctx context.Context, server string, rec record.Server) (*ServerRegistration, error) {
	if err := validatePodName(server); err != nil {
		return nil, fmt.Errorf("store: %w", err)
	}
	value, err := json.Marshal(rec)
	if err != nil {
		return nil, fmt.Errorf("store: encode server: %w", err)
	}
	path := serversPrefix + server
	var (
		id          clientv3.LeaseID
		ttl         time.Duration
		requestedAt time.Time
	)
	// Each attempt uses a new lease, because the previous lease may have expired in the meantime.
	if err := s.retryUntilSuccess(ctx, opWriteServer, func(ctx context.Context) (err error) {
		requestedAt = s.clock()
		if id, ttl, err = s.grantLease(ctx, s.serverTTL); err != nil {
			return err
		}
		_, err = s.client.Put(ctx, path, string(value), clientv3.WithLease(id))
		return err
	}); err != nil {
		return nil, err
	}
	return &ServerRegistration{key: path, lease: s.startRenewingLease(id, kindServer, requestedAt, ttl)}, nil
}

// Update replaces the server's record. If the lease has ended, or another process has registered under the
// same server name, Update returns ErrLeaseLost and closes the channel that Lost returns.
func (r *ServerRegistration) Update(ctx context.Context, rec record.Server) error {
	value, err := json.Marshal(rec)
	if err != nil {
		return fmt.Errorf("store: encode server: %w", err)
	}
	s := r.lease.store
	return s.retryRequest(ctx, opWriteServer, func(ctx context.Context) error {
		if !r.lease.isValid(s.clock()) {
			return ErrLeaseLost
		}
		// The record still belongs to this process only if it is attached to this lease.
		resp, err := s.client.Txn(ctx).
			If(clientv3.Compare(clientv3.LeaseValue(r.key), "=", r.lease.id)).
			Then(clientv3.OpPut(r.key, string(value), clientv3.WithLease(r.lease.id))).
			Commit()
		if err == nil && !resp.Succeeded {
			r.lease.recordLoss("Another process has registered under this name")
			r.lease.markLost()
			return ErrLeaseLost
		}
		return err
	})
}

// IsValid reports, without asking etcd, whether the lease certainly still exists. It is false
// from the moment at which the lease may have ended, even if this process stalled and
// has only just resumed.
func (r *ServerRegistration) IsValid(now time.Time) bool { return r.lease.isValid(now) }

// Lost returns a channel that is closed when the lease has ended, or couldn't be renewed in time.
func (r *ServerRegistration) Lost() <-chan struct{} { return r.lease.lost }

// Close removes the record at once.
func (r *ServerRegistration) Close(ctx context.Context) error { return r.lease.revoke(ctx) }
