package store

import (
	"context"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestRetryUntilSuccessRetriesRefusedRequests(t *testing.T) {
	t.Parallel()
	s := openStore(t, storetest.StartEtcd(t))
	requests := 0
	if err := s.retryUntilSuccess(s.ctx, opWriteServer, func(context.Context) error {
		if requests++; requests < 3 {
			return rpctypes.ErrPermissionDenied
		}
		return nil
	}); err != nil || requests != 3 {
		t.Errorf("got error %v after %d requests, want success at the third", err, requests)
	}
	ctx, cancel := context.WithCancel(s.ctx)
	if err := s.retryUntilSuccess(ctx, opWriteServer, func(context.Context) error { cancel(); return rpctypes.ErrPermissionDenied }); err == nil {
		t.Error("persist succeeded after its context ended")
	}
}
