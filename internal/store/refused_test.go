package store

import (
	"context"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestPersistRetriesRequestsThatEtcdRefuses(t *testing.T) {
	t.Parallel()
	s := openStore(t, storetest.StartEndpoints(t))
	asked := 0
	if err := s.persist(s.ctx, opServer, func(context.Context) error {
		if asked++; asked < 3 {
			return rpctypes.ErrPermissionDenied
		}
		return nil
	}); err != nil || asked != 3 {
		t.Errorf("got error %v after %d requests, want success at the third", err, asked)
	}
	ctx, cancel := context.WithCancel(s.ctx)
	if err := s.persist(ctx, opServer, func(context.Context) error { cancel(); return rpctypes.ErrPermissionDenied }); err == nil {
		t.Error("persist succeeded after its context ended")
	}
}
