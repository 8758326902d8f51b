package store

import (
	"errors"
	"fmt"
)

var (
	// ErrNotLeader means that this process no longer leads. Nothing was written.
	ErrNotLeader = errors.New("not the leader any more")
	// ErrBatchTooLarge means that a batch has more than MaxBatchSize writes. Nothing was written.
	ErrBatchTooLarge = fmt.Errorf("more than %d in one batch", MaxBatchSize)
	// ErrUnknownOutcome means that etcd got the write and didn't answer. The write may have been
	// made, or may still be made. Read the record to find out.
	ErrUnknownOutcome = errors.New("the outcome is unknown")
	// ErrLeaseLost means that the record's lease has ended or may have ended, or that another process has
	// taken over the record. Nothing was written.
	ErrLeaseLost = errors.New("the lease has ended")
	// ErrEtcdTooOld means that an etcd member is older than MinEtcdVersion.
	ErrEtcdTooOld = errors.New("etcd is too old")
)

// errConflict means that another writer changed a record after it was read. The request is retried.
var errConflict = errors.New("the record was changed in the meantime")

// BucketExpiredError means that buckets of a batch have expired or were revoked. Nothing was
// written. Create new buckets and write again.
type BucketExpiredError struct{ Buckets []BucketID }

func (e *BucketExpiredError) Error() string {
	return fmt.Sprintf("%d session bucket(s) have ended", len(e.Buckets))
}
