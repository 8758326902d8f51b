package store

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// AlreadyClaimedError means that etcd belongs to another installation.
type AlreadyClaimedError struct{ OwnerNamespace, ClaimantNamespace string }

func (e *AlreadyClaimedError) Error() string {
	return fmt.Sprintf("this etcd belongs to the Rollcall installation in namespace %s. Give the one in namespace %s its own etcd. "+
		"If the other installation no longer exists, delete its keys: etcdctl del --prefix %s", e.OwnerNamespace, e.ClaimantNamespace, rootPrefix)
}

// ClaimForInstallation permanently reserves etcd for one installation, named by its namespace. It returns an
// *AlreadyClaimedError if another installation has claimed etcd. Call it before the first write, because two
// installations would use each other's servers, leaders and directives.
func (s *Store) ClaimForInstallation(ctx context.Context, installation string) error {
	var owner string
	err := s.retryRequest(ctx, opClaimInstallation, func(ctx context.Context) error {
		got, err := s.client.Txn(ctx).
			If(clientv3.Compare(clientv3.CreateRevision(installationKey), "=", 0)).
			Then(clientv3.OpPut(installationKey, installation)).
			Else(clientv3.OpGet(installationKey)).
			Commit()
		if err != nil {
			return err
		}
		owner = installation
		if !got.Succeeded {
			owner = string(got.Responses[0].GetResponseRange().Kvs[0].Value)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("store: claim etcd for the installation: %w", err)
	}
	if owner != installation {
		return &AlreadyClaimedError{OwnerNamespace: owner, ClaimantNamespace: installation}
	}
	return nil
}
