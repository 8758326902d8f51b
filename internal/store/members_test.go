package store

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestLearnerEndpointIsNotUsed(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	learner := etcd.AddLearner()
	for name, endpoints := range map[string][]string{
		"first": slices.Concat(learner.Endpoints(), etcd.Endpoints()),
		"last":  slices.Concat(etcd.Endpoints(), learner.Endpoints()),
	} {
		t.Run(name, func(t *testing.T) {
			s := openStore(t, endpoints)
			bucket := s.mustCreateBucket(t, serverA, "1")
			lease := must(s.RegisterServer(s.ctx, serverA, record.Server{Incarnation: "1"}))(t)
			follow := s.WatchServers(s.ctx)
			for _, found := receive(t, follow).Put[serverA]; !found; _, found = receive(t, follow).Put[serverA] {
			}
			for i := range 20 {
				k := numberedClientKey(i)
				k.Presence = name
				expectWritten(t, s.mustWrite(t, SessionWrite{Key: k, Session: onlineSession(serverA), Bucket: bucket}), true)
			}
			if got := s.client.Endpoints(); !slices.Equal(got, etcd.Endpoints()) {
				t.Errorf("the store uses the endpoints %v, want %v", got, etcd.Endpoints())
			}
			if err := lease.Close(s.ctx); err != nil {
				t.Error(err)
			}
		})
	}
}

// After a member of etcd was replaced, the new one is a learner at first, at the same address.
func TestALearnerThatAppearsLaterFailsNoRequest(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	learner := etcd.AddLearner()
	learner.Stop()
	s := openStore(t, slices.Concat(etcd.Endpoints(), learner.Endpoints()))
	learner.Restart()
	bucket := s.mustCreateBucket(t, serverA, "1")
	i := 0
	waitUntil(t, "the store stops using the learner", func() bool {
		i++
		expectWritten(t, s.mustWrite(t, SessionWrite{Key: numberedClientKey(i), Session: onlineSession(serverA), Bucket: bucket}), true)
		return slices.Equal(s.client.Endpoints(), etcd.Endpoints())
	})
}

func TestEndpointsOfTwoClustersAreRefused(t *testing.T) {
	t.Parallel()
	logLines := make(chan string, 100)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	endpoints := slices.Concat(storetest.StartEtcd(t), storetest.StartEtcd(t))
	go func() {
		_, err := Open(ctx, Config{Endpoints: endpoints, Logger: slog.New(slog.NewTextHandler(lineWriter(logLines), nil))})
		ended <- err
	}()
	line := receive(t, logLines)
	for !strings.Contains(line, "different clusters") {
		line = receive(t, logLines)
	}
	if !strings.Contains(line, endpoints[0]) || !strings.Contains(line, endpoints[1]) {
		t.Errorf("got the log line %q", line)
	}
	cancel()
	if err := receive(t, ended); err == nil {
		t.Error("Open succeeded with endpoints of two clusters")
	}
}

func TestLogExplainsWhyNoEndpointAnswers(t *testing.T) {
	t.Parallel()
	logLines := make(chan string, 100)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		_, err := Open(ctx, Config{Endpoints: []string{"http://127.0.0.1:1"}, Logger: slog.New(slog.NewTextHandler(lineWriter(logLines), nil))})
		ended <- err
	}()
	if line := receive(t, logLines); !strings.Contains(line, "127.0.0.1:1: connect: connection refused") {
		t.Errorf("got the log line %q", line)
	}
	cancel()
	if err := receive(t, ended); err == nil {
		t.Error("Open succeeded without a reachable endpoint")
	}
}

func TestRequestRefusedByLearnerCanBeRetried(t *testing.T) {
	for name, err := range map[string]error{
		"etcd 3.5":        status.Error(codes.Unavailable, "etcdserver: rpc not supported for learner"),
		"etcd 3.6":        rpctypes.ErrGRPCNotSupportedForLearner,
		"as an EtcdError": rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner),
	} {
		if !isRefusedByEtcd(err) || isPermanentError(err) {
			t.Errorf("%s: got refused %v and permanent %v, want true and false", name, isRefusedByEtcd(err), isPermanentError(err))
		}
	}
	if _, learners := votingEndpoints([]memberStatus{{endpoint: "a", isLearner: true}, {endpoint: "b", err: errors.New("away")}}); learners != 1 {
		t.Errorf("got %d learners, want 1", learners)
	}
	if all, _ := votingEndpoints([]memberStatus{{endpoint: "a", isLearner: true}}); len(all) != 1 {
		t.Errorf("with a learner as the only member, got %v, want this member", all)
	}
}

func TestAMemberThatHangsGetsNoRequestsUntilItAnswers(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	hung := etcd.NewProxy()
	s := openStore(t, slices.Concat(etcd.Endpoints(), etcd.NewProxy().Endpoints(), hung.Endpoints()))
	isUsed := func() bool { return slices.Contains(s.client.Endpoints(), hung.Endpoints()[0]) }
	for range 30 { // the client connects to all members meanwhile
		s.mustRead(t, clientKey("a"))
	}
	hung.HoldResponses()
	waitUntil(t, "the store avoids the member", func() bool { s.mustRead(t, clientKey("a")); return !isUsed() })
	hung.Heal()
	waitUntil(t, "the store uses the member again", isUsed)
}
