package store

import (
	"context"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
)

// All communication with etcd passes through the two gRPC interceptors in this file. They track whether etcd
// responds, its current revision, whether it has lost data, and whether a request reached a learner member.

// interceptRequest is called for each request.
//
//nolint:revive // gRPC prescribes the parameters
func (s *Store) interceptRequest(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	historyID := s.DataLossCount() // read before knownRev: if etcd loses revisions in between, the response is ignored
	knownRev, requestedAt := s.Revision(), s.clock()
	var p peer.Peer
	opts = append(opts, grpc.Peer(&p))
	err := invoke(ctx, method, req, reply, cc, opts...)
	for range 2 * len(s.endpoints) { // each attempt uses the next connection
		if !isLearnerError(err) {
			break
		}
		s.triggerMemberCheck()
		err = invoke(ctx, method, req, reply, cc, opts...)
	}
	if cause, ok := ctx.Value(grpcErrorContextKey{}).(*error); ok {
		*cause = err
	}
	if sent, ok := ctx.Value(requestSentContextKey{}).(*bool); ok && (err == nil || p.Addr != nil) {
		*sent = true
	}
	if err != nil || strings.HasPrefix(method, "/etcdserverpb.Maintenance/") {
		return err // a member answers Maintenance requests without the quorum
	}
	s.etcdContact.recordContact(requestedAt)
	if rev := revisionOf(reply); rev > 0 {
		cluster := reply.(etcdResponse).GetHeader().GetClusterId()
		if strings.HasPrefix(method, "/etcdserverpb.KV/") && s.revisionHistory.responseShowsDataLoss(knownRev, rev, cluster, historyID) {
			s.handleDataLoss(knownRev, rev, cluster, historyID)
		}
		s.etcdElections.observeTerm(reply.(etcdResponse).GetHeader().GetRaftTerm())
		s.checkForRestore(ctx)
		s.revisionHistory.observeRevision(rev, historyID)
	}
	return nil
}

// interceptStream is called when a watch or a lease renewal starts.
func (s *Store) interceptStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string,
	open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	historyID := s.DataLossCount()
	stream, err := open(ctx, desc, cc, method, opts...)
	if err != nil {
		return nil, err
	}
	return revisionTrackingStream{stream, s, historyID}, nil
}

// revisionTrackingStream records the revision of every message that it receives.
type revisionTrackingStream struct {
	grpc.ClientStream
	store     *Store
	historyID uint32
}

func (s revisionTrackingStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	switch {
	case err == nil:
		s.store.revisionHistory.observeRevision(revisionOf(m), s.historyID)
	case isLearnerError(err):
		s.store.triggerMemberCheck()
	}
	return err
}

// etcdResponse is implemented by all of etcd's responses.
type etcdResponse interface{ GetHeader() *pb.ResponseHeader }

func revisionOf(reply any) int64 {
	if h, ok := reply.(etcdResponse); ok {
		return h.GetHeader().GetRevision()
	}
	return 0
}
