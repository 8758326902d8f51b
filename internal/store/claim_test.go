package store

import (
	"errors"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestEtcdBelongsToOneInstallation(t *testing.T) {
	t.Parallel()
	endpoints := storetest.Start(t).Endpoints()
	first, second := openStore(t, endpoints), openStore(t, endpoints)
	for range 2 { // an installation repeats its claim at every start
		if err := first.ClaimForInstallation(first.ctx, "rollcall-a"); err != nil {
			t.Fatal(err)
		}
	}
	err := second.ClaimForInstallation(second.ctx, "rollcall-b")
	var owned *AlreadyClaimedError
	if !errors.As(err, &owned) || owned.OwnerNamespace != "rollcall-a" || !strings.Contains(err.Error(), "Give the one in namespace rollcall-b its own etcd") {
		t.Fatalf("a second installation got %v, want an AlreadyClaimedError that names the first", err)
	}
	if err := second.ClaimForInstallation(second.ctx, "rollcall-a"); err != nil {
		t.Errorf("another component of the first installation got %v", err)
	}
}
