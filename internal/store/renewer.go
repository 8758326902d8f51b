package store

import (
	"cmp"
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// leaderLookupTimeout is short, because the next renewal waits for it.
	leaderLookupTimeout = 100 * time.Millisecond
	// After maxStreamAge, the renewals visit the other members. A timeout there makes the store avoid one that hangs.
	maxStreamAge = 30 * time.Second
)

// renewer sends the renewals of leases. Only one goroutine may use it.
//
// It keeps its stream while etcd's leader answers on it, because every other member forwards a renewal there.
// Otherwise each renewal gets a new stream, and so the next member.
//
// The etcd client's own methods don't fit. The stream of KeepAlive stays at a hung member for 12 s. KeepAliveOnce uses
// a whole processor while it can't connect.
type renewer struct {
	store     *Store
	stream    pb.Lease_LeaseKeepAliveClient
	endStream context.CancelFunc
	openedAt  time.Time
	// answeredBy is the header of the last answer. leader has led etcd in raftTerm.
	answeredBy       *pb.ResponseHeader
	leader, raftTerm uint64
}

// renew renews a lease once, and returns its TTL. If the lease no longer exists, it returns ErrLeaseLost.
func (r *renewer) renew(ctx context.Context, id clientv3.LeaseID) (time.Duration, error) {
	requestedAt := r.store.clock()
	got, err := r.exchange(ctx, id)
	if err != nil || ctx.Err() != nil {
		r.close()
	}
	switch {
	case errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseNotFound):
		return 0, ErrLeaseLost
	case err != nil:
		return 0, cmp.Or(ctx.Err(), err) // the stream knows no deadline
	}
	r.answeredBy = got.Header
	r.store.etcdContact.recordContact(requestedAt) // a renewal proves that etcd has a quorum
	if got.TTL <= 0 {
		return 0, ErrLeaseLost
	}
	return time.Duration(got.TTL) * time.Second, nil
}

func (r *renewer) exchange(ctx context.Context, id clientv3.LeaseID) (_ *pb.LeaseKeepAliveResponse, err error) {
	var streamCtx context.Context
	if r.stream == nil {
		r.openedAt = r.store.clock()
		streamCtx, r.endStream = context.WithCancel(clientv3.WithRequireLeader(r.store.ctx))
	}
	defer context.AfterFunc(ctx, r.endStream)()
	if r.stream == nil {
		if r.stream, err = pb.NewLeaseClient(r.store.client.ActiveConnection()).LeaseKeepAlive(streamCtx); err != nil {
			return nil, err
		}
	}
	if err := r.stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}); err != nil {
		return nil, err
	}
	return r.stream.Recv()
}

// leaveFollower ends the stream, unless it is young and etcd's leader has answered the last renewal.
func (r *renewer) leaveFollower(ctx context.Context) {
	if r.answeredBy.GetRaftTerm() != r.raftTerm {
		ctx, cancel := context.WithTimeout(ctx, leaderLookupTimeout)
		defer cancel()
		status, _ := pb.NewMaintenanceClient(r.store.client.ActiveConnection()).Status(ctx, &pb.StatusRequest{}) // the next renewal tries again
		r.leader = status.GetLeader()
		if r.leader != 0 {
			r.raftTerm = status.RaftTerm
		}
	}
	if r.answeredBy.GetMemberId() != r.leader || r.store.clock().Sub(r.openedAt) > maxStreamAge {
		r.close()
	}
}

func (r *renewer) close() {
	if r.endStream != nil {
		r.endStream()
	}
	r.stream, r.endStream = nil, nil
}
