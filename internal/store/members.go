package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// A learner is a new member of etcd that doesn't vote yet. It refuses all of the store's requests, so the store uses
// only the endpoints of voting members. The store also avoids a member that hangs, because gRPC would keep sending that
// member its share of the requests until a keepalive fails.

// memberCheckInterval is how often the store asks whether a member that it avoids has become usable.
const memberCheckInterval = 5 * time.Second

// silentMemberWait is how long the store waits for the status of the other members, once one member has answered.
const silentMemberWait = time.Second

var errMultipleClusters = errors.New("the etcd endpoints belong to different clusters. Name the endpoints of one cluster only, or records get lost")

// isLearnerError reports whether a learner has refused a request. etcd 3.5 returns the code
// Unavailable, and newer versions FailedPrecondition, so it compares the text.
func isLearnerError(err error) bool {
	return err != nil && strings.Contains(err.Error(), rpctypes.ErrorDesc(rpctypes.ErrGRPCNotSupportedForLearner))
}

// memberStatus is the status of the etcd member at an endpoint.
type memberStatus struct {
	endpoint, version string
	clusterID         uint64
	isLearner         bool
	err               error // non-nil if the member didn't answer
}

// fetchMemberStatuses queries all endpoints concurrently. The first answer may take as long as any request, because
// the network or this process may be slow.
func (s *Store) fetchMemberStatuses(ctx context.Context) []memberStatus {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	limitWaitForOthers := sync.OnceFunc(func() { time.AfterFunc(silentMemberWait, cancel) })
	all := make([]memberStatus, len(s.endpoints))
	var wg sync.WaitGroup
	for i, e := range s.endpoints {
		wg.Go(func() {
			all[i].endpoint = e
			var cause error
			got, err := s.client.Status(context.WithValue(ctx, grpcErrorContextKey{}, &cause), e)
			if err != nil {
				all[i].err = unreachableError(e, err, cause)
				return
			}
			limitWaitForOthers()
			all[i].version, all[i].clusterID, all[i].isLearner = got.Version, got.Header.ClusterId, got.IsLearner
		})
	}
	wg.Wait()
	return all
}

// grpcErrorContextKey is the context key of an *error, in which interceptRequest stores gRPC's own error.
type grpcErrorContextKey struct{}

// unreachableError returns why an endpoint doesn't answer. It prefers gRPC's error (cause), which shows a
// refused connection or a wrong name or certificate. The etcd client's error is only a timeout.
func unreachableError(endpoint string, err, cause error) error {
	if cause == nil {
		return fmt.Errorf("%s: %w", endpoint, err)
	}
	text := status.Convert(cause).Message()
	if _, inner, ok := strings.Cut(text, `desc = "transport: `); ok {
		text = strings.TrimPrefix(strings.TrimSuffix(inner, `"`), "Error while dialing: ")
	}
	return fmt.Errorf("%s: %s", endpoint, text)
}

// checkSingleCluster returns an error if the members belong to different clusters.
func checkSingleCluster(members []memberStatus) error {
	var first *memberStatus
	for _, m := range members {
		switch {
		case m.err != nil:
		case first == nil:
			first = &m
		case m.clusterID != first.clusterID:
			return fmt.Errorf("%w (%s is in cluster %x, %s in cluster %x)", errMultipleClusters, first.endpoint, first.clusterID, m.endpoint, m.clusterID)
		}
	}
	return nil
}

// votingEndpoints returns the endpoints that don't belong to learners, and the number of learners. If only
// learners have answered, it returns all endpoints.
func votingEndpoints(members []memberStatus) (endpoints []string, learners int) {
	for _, m := range members {
		if m.isLearner {
			learners++
			continue
		}
		endpoints = append(endpoints, m.endpoint)
	}
	if len(endpoints) == 0 {
		for _, m := range members {
			endpoints = append(endpoints, m.endpoint)
		}
	}
	return endpoints, learners
}

// useVotingEndpoints makes the client use voting members only.
func (s *Store) useVotingEndpoints(members []memberStatus) {
	endpoints, learners := votingEndpoints(members)
	if !slices.Equal(endpoints, s.client.Endpoints()) {
		s.log.Info("Using the etcd endpoints of voting members that answer", "endpoints", endpoints, "learners", learners)
		s.client.SetEndpoints(endpoints...)
	}
}

// triggerMemberCheck wakes runMemberChecks.
func (s *Store) triggerMemberCheck() {
	timing.Wake(s.memberCheckSignal)
}

// withoutSilentMembers returns only the voting members that have answered, if these are a majority of all members.
// Otherwise it returns all members: if most don't answer, the cause is probably this process or its network.
func withoutSilentMembers(all []memberStatus) []memberStatus {
	if answering := slices.DeleteFunc(slices.Clone(all), func(m memberStatus) bool { return m.err != nil || m.isLearner }); 2*len(answering) > len(all) {
		return answering
	}
	return all
}

// runMemberChecks chooses the endpoints again after a request has timed out, or after a learner has refused a request.
// While the store avoids a member, it also checks every memberCheckInterval.
func (s *Store) runMemberChecks() {
	for {
		var recheck <-chan time.Time
		if len(s.client.Endpoints()) < len(s.endpoints) {
			recheck = time.After(memberCheckInterval)
		}
		select {
		case <-s.ctx.Done():
			return
		case <-s.memberCheckSignal:
		case <-recheck:
		}
		all := s.fetchMemberStatuses(s.ctx)
		if s.ctx.Err() != nil {
			return
		}
		s.useVotingEndpoints(withoutSilentMembers(all))
		// Wait between two checks, because each check costs every member a TLS handshake.
		if timing.Sleep(s.ctx, requestTimeout) != nil {
			return
		}
	}
}
