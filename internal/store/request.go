package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// requestTimeout is the timeout of one attempt of an etcd request. If an etcd member hangs, the next
	// attempt goes to another member.
	requestTimeout = 3 * time.Second
	// reportWriteTimeout limits one attempt to write agents' reports. It is shorter than requestTimeout,
	// because a dead node must be detected quickly.
	reportWriteTimeout = time.Second

	// The delay before a retry is random, below a limit that doubles from minRetryBackoff to maxRetryBackoff
	// ("full jitter" in the AWS article "Exponential Backoff And Jitter").
	minRetryBackoff = 50 * time.Millisecond
	maxRetryBackoff = 2 * time.Second
)

// requestOnce makes one attempt of a request, and records it in the metrics. The error is ErrUnknownOutcome
// if etcd may have made a write without answering.
func (s *Store) requestOnce(ctx context.Context, op string, f func(context.Context) error) error {
	timeout := requestTimeout
	if op == opWriteReport {
		timeout = reportWriteTimeout
	}
	var sent bool
	rctx, cancel := context.WithTimeout(context.WithValue(ctx, requestSentContextKey{}, &sent), timeout)
	defer cancel()
	defer s.etcdElections.cancelAfterElection(rctx, cancel)()
	startedAt := time.Now()
	err := f(rctx)
	if err != nil && grpcCode(err) == codes.DeadlineExceeded && len(s.endpoints) > 2 { // the check avoids a hung member only if a majority answers
		s.triggerMemberCheck()
	}
	outcome := outcomeOK
	switch {
	case err == nil:
	case isRefusedByEtcd(err):
		outcome = outcomeRefused
	case sent:
		outcome = outcomeUnknown
	default:
		outcome = outcomeUnsent
	}
	switch {
	case err == nil:
	case outcome == outcomeUnknown && !idempotentOps[op]:
		err = fmt.Errorf("store: %s: %w: %w", op, ErrUnknownOutcome, err)
	default:
		err = fmt.Errorf("store: %s: %w", op, err)
	}
	s.metrics.observeRequest(op, outcome, time.Since(startedAt))
	return err
}

// requestSentContextKey is the context key of a *bool. interceptRequest sets it once the request has
// reached a connection.
type requestSentContextKey struct{}

// idempotentOps is the set of operations that are safe to repeat. For these operations, it doesn't matter
// whether etcd executed an attempt that got no response.
var idempotentOps = map[string]bool{
	opFetchRevision: true, opHealthCheck: true, opList: true, opRead: true, opManageLease: true, opRenewLease: true, opClaimInstallation: true,
}

// retryRequest repeats a request until it succeeds, ctx ends, or the error is permanent.
func (s *Store) retryRequest(ctx context.Context, op string, f func(context.Context) error) error {
	ctx, cancel := s.withCancelOnClose(ctx)
	defer cancel()
	for wait := (retryBackoff{}); ; {
		err := s.requestOnce(ctx, op, f)
		if err == nil || isPermanentError(err) {
			return err
		}
		if wait.sleep(ctx) != nil {
			return err
		}
		s.metrics.requestRetries.WithLabelValues(op).Inc()
	}
}

// retryUntilSuccess repeats a request until it succeeds or ctx ends. It also retries permanent errors, such
// as missing permissions, because an administrator may fix them.
func (s *Store) retryUntilSuccess(ctx context.Context, op string, f func(context.Context) error) error {
	ctx, cancel := s.withCancelOnClose(ctx)
	defer cancel()
	lastLogged := ""
	for wait := (retryBackoff{}); ; {
		err := s.retryRequest(ctx, op, f)
		if err == nil || ctx.Err() != nil {
			return err
		}
		if text := err.Error(); text != lastLogged {
			lastLogged = text
			s.log.Error("Etcd refused a request; trying again", "error", err)
		}
		if wait.sleep(ctx) != nil {
			return err
		}
	}
}

// getWithRetry reads keys, and repeats that until etcd answers or ctx ends.
func (s *Store) getWithRetry(ctx context.Context, op, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	var got *clientv3.GetResponse
	err := s.retryRequest(ctx, op, func(ctx context.Context) (err error) {
		got, err = s.client.Get(ctx, key, opts...)
		return err
	})
	return got, err
}

// opIfKeyUnchanged returns an operation that makes the changes if the key still has this revision.
// Revision 0 means that the key doesn't exist. If the revision differs, the operation reads
// the key.
func opIfKeyUnchanged(key string, revision int64, changes ...clientv3.Op) clientv3.Op {
	return clientv3.OpTxn(
		[]clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(key), "=", revision)},
		changes,
		[]clientv3.Op{clientv3.OpGet(key)},
	)
}

// isRefusedByEtcd reports whether the error proves that the request was not carried out.
func isRefusedByEtcd(err error) bool {
	if errors.Is(err, ErrNotLeader) || errors.Is(err, ErrLeaseLost) || errors.Is(err, ErrEtcdTooOld) || errors.Is(err, errConflict) {
		return true
	}
	if isLearnerError(err) {
		return true
	}
	switch grpcCode(err) {
	case codes.InvalidArgument, codes.NotFound, codes.FailedPrecondition, codes.OutOfRange,
		codes.ResourceExhausted, codes.PermissionDenied, codes.Unauthenticated, codes.Unimplemented:
		return true
	}
	return false
}

// isPermanentError reports whether repeating the request would give the same error.
func isPermanentError(err error) bool {
	for _, transient := range []error{
		rpctypes.ErrTooManyRequests, rpctypes.ErrNoSpace, errConflict,
		rpctypes.ErrNotCapable,                             // the members of a new cluster haven't agreed on a version yet
		rpctypes.ErrNotLeader, rpctypes.ErrAuthOldRevision, // another attempt reaches the new leader, or has the new permissions
	} {
		if errors.Is(err, transient) {
			return false
		}
	}
	return isRefusedByEtcd(err) && !isLearnerError(err)
}

func grpcCode(err error) codes.Code {
	if e, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return e.Code()
	}
	if errors.Is(err, context.Canceled) {
		return codes.Canceled
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return codes.DeadlineExceeded
	}
	var g interface{ GRPCStatus() *status.Status }
	if errors.As(err, &g) {
		return g.GRPCStatus().Code()
	}
	return codes.Unknown
}

// retryBackoff computes the delays between attempts. The zero value is ready to use.
type retryBackoff struct{ currentMaxDelay time.Duration }

func (b *retryBackoff) nextDelay() time.Duration {
	b.currentMaxDelay = min(max(2*b.currentMaxDelay, minRetryBackoff), maxRetryBackoff)
	return rand.N(b.currentMaxDelay) + time.Millisecond
}

// sleep waits for the next delay. It returns ctx's error if ctx ends first.
func (b *retryBackoff) sleep(ctx context.Context) error { return timing.Sleep(ctx, b.nextDelay()) }
