package store

import (
	"context"
	"fmt"
	"slices"

	"github.com/coreos/go-semver/semver"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// MinEtcdVersion is the oldest etcd that Rollcall accepts. Older versions revoke leases that are
// still renewed if etcd's leader gets too little processor time (etcd issue 15247).
const MinEtcdVersion = "3.5.13"

// connect retries until etcd's quorum answers or the error is permanent.
func (s *Store) connect(ctx context.Context) error {
	for wait := (retryBackoff{}); ; {
		err := s.connectOnce(ctx)
		if err == nil || isPermanentError(err) {
			return err
		}
		s.log.Warn("Etcd doesn't answer; trying again", "endpoints", s.endpoints, "error", err)
		if ctxErr := wait.sleep(ctx); ctxErr != nil {
			return fmt.Errorf("%w while waiting for etcd: %w", ctxErr, err)
		}
	}
}

func (s *Store) connectOnce(ctx context.Context) error {
	// Ask each member separately first. The client must use neither learners nor several clusters.
	members := s.fetchMemberStatuses(ctx)
	if !slices.ContainsFunc(members, func(m memberStatus) bool { return m.err == nil }) {
		return fmt.Errorf("no etcd endpoint answers: %w", members[0].err)
	}
	for _, m := range members {
		if m.err != nil {
			continue
		}
		if err := checkEtcdVersion(m.endpoint, m.version); err != nil {
			return err
		}
	}
	if err := checkSingleCluster(members); err != nil {
		return err
	}
	s.useVotingEndpoints(members)
	return s.requestOnce(ctx, opFetchRevision, func(ctx context.Context) error {
		_, err := s.client.Get(ctx, healthCheckKey, clientv3.WithCountOnly())
		return err
	})
}

func checkEtcdVersion(endpoint, version string) error {
	v, err := semver.NewVersion(version)
	if err != nil {
		return fmt.Errorf("store: etcd at %s reports the version %q: %w", endpoint, version, ErrEtcdTooOld)
	}
	if v.LessThan(*semver.New(MinEtcdVersion)) {
		return fmt.Errorf("store: etcd at %s has version %s, and Rollcall needs %s or newer: %w", endpoint, version, MinEtcdVersion, ErrEtcdTooOld)
	}
	return nil
}
