// Package storetest starts real etcd servers for tests. They run in the test's process, on loopback, with
// their data in a temporary directory.
package storetest

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/rollcall-dev/rollcall/test/testport"
)

// Server is an etcd server that a test can stop and start again, with the same address.
type Server struct {
	t         testing.TB
	dataDir   string
	clientURL url.URL
	peerURL   url.URL
	etcd      *embed.Etcd
	name      string
	// clusterMembersToJoin lists the members of the cluster that this server joins, as "name=URL". It is
	// empty if the server starts its own cluster.
	clusterMembersToJoin string
	proxies              []*Proxy // Endpoints returns the address of the first proxy
	options              []grpc.ServerOption
}

// LongLeaderTTL is a store.Config.LeaderTTL for tests that write as the leader. A busy machine can stop a test for
// longer than the default.
const LongLeaderTTL = 30 * time.Second

// LongServerTTL is a store.Config.ServerTTL with which the record of an imitated server stays until the test ends it.
const LongServerTTL = time.Hour

// StartEtcd starts an etcd server and returns its endpoints. It stops with the test.
func StartEtcd(t testing.TB) []string {
	t.Helper()
	return Start(t).Endpoints()
}

// Start starts an etcd server that the test can stop and restart.
func Start(t testing.TB, options ...grpc.ServerOption) *Server {
	t.Helper()
	s := &Server{t: t, name: "test", options: options, dataDir: t.TempDir(), clientURL: reserveLoopbackURL(t), peerURL: reserveLoopbackURL(t)}
	s.Restart()
	t.Cleanup(s.Stop)
	s.NewProxy()
	return s
}

// AddLearner starts a second server and adds it to this one's cluster as a learner: it has the data but can't
// vote. Client().MemberPromote makes it a voting member.
func (s *Server) AddLearner() *Server {
	s.t.Helper()
	l := &Server{t: s.t, name: "learner", dataDir: s.t.TempDir(), clientURL: reserveLoopbackURL(s.t), peerURL: reserveLoopbackURL(s.t)}
	l.clusterMembersToJoin = s.name + "=" + s.peerURL.String()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if _, err := s.Client().MemberAddAsLearner(ctx, []string{l.peerURL.String()}); err != nil {
		s.t.Fatalf("add a learner: %v", err)
	}
	l.Restart()
	s.t.Cleanup(l.Stop)
	l.NewProxy()
	return l
}

// Endpoints returns the address of the server. It stays the same after a Restart.
func (s *Server) Endpoints() []string { return s.proxies[0].Endpoints() }

// Restart starts the stopped server with its data, and waits until it is ready.
func (s *Server) Restart() {
	s.t.Helper()
	cfg := embed.NewConfig()
	cfg.Dir = s.dataDir
	cfg.Name = s.name
	cfg.GRPCAdditionalServerOptions = s.options
	cfg.UnsafeNoFsync = true
	cfg.LogLevel = "fatal"
	cfg.LogOutputs = []string{"/dev/null"}
	cfg.ListenClientUrls = []url.URL{s.clientURL}
	cfg.AdvertiseClientUrls = cfg.ListenClientUrls
	cfg.ListenPeerUrls = []url.URL{s.peerURL}
	cfg.AdvertisePeerUrls = cfg.ListenPeerUrls
	cfg.InitialCluster = cfg.Name + "=" + s.peerURL.String()
	if s.clusterMembersToJoin != "" {
		cfg.InitialCluster += "," + s.clusterMembersToJoin
		cfg.ClusterState = embed.ClusterStateFlagExisting
	}
	etcd, err := embed.StartEtcd(cfg)
	if err != nil {
		s.t.Fatalf("start etcd: %v", err)
	}
	select {
	case <-etcd.Server.ReadyNotify():
		s.etcd = etcd
	case err := <-etcd.Err():
		etcd.Close()
		s.t.Fatalf("start etcd: %v", err)
	case <-time.After(30 * time.Second):
		etcd.Close()
		s.t.Fatal("etcd was not ready after 30 s")
	}
}

// Stop stops the server and keeps its data. It is idempotent.
func (s *Server) Stop() {
	if s.etcd == nil {
		return
	}
	// Break all connections first. Otherwise etcd would wait 7 s for watches to end.
	defer s.disconnectClients()()
	s.etcd.Close()
	s.etcd = nil
}

// Wipe stops the server, and starts it without data.
func (s *Server) Wipe() {
	s.t.Helper()
	s.Stop()
	s.dataDir = s.t.TempDir()
	s.Restart()
}

// Backup is a copy of a server's data.
type Backup struct {
	// Revision of the data.
	Revision int64
	dataDir  string
}

// TakeBackup makes a backup. The server is stopped during that time.
func (s *Server) TakeBackup() Backup {
	s.t.Helper()
	defer s.disconnectClients()()
	c := Backup{dataDir: s.t.TempDir()}
	s.Stop()
	s.copyDataDir(c.dataDir, s.dataDir)
	s.Restart()
	c.Revision = s.etcd.Server.KV().Rev()
	return c
}

// Restore replaces the server's data with a backup. Later changes are lost, and their revisions are used
// again.
func (s *Server) Restore(c Backup) {
	s.t.Helper()
	defer s.disconnectClients()()
	s.Stop()
	s.dataDir = s.t.TempDir()
	s.copyDataDir(s.dataDir, c.dataDir)
	s.Restart()
}

// disconnectClients closes all connections and refuses new ones, until the returned function is called.
func (s *Server) disconnectClients() (undo func()) {
	var undos []func()
	for _, p := range s.proxies {
		undos = append(undos, p.disconnectTemporarily())
	}
	return func() {
		for _, undo := range undos {
			undo()
		}
	}
}

func (s *Server) copyDataDir(to, from string) {
	s.t.Helper()
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		s.t.Fatalf("copy etcd's data: %v", err)
	}
}

// Compact deletes the history before the present revision.
func (s *Server) Compact() {
	s.t.Helper()
	c := s.Client()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	got, err := c.Get(ctx, "/", clientv3.WithCountOnly())
	if err == nil {
		_, err = c.Compact(ctx, got.Header.Revision, clientv3.WithCompactPhysical())
	}
	if err != nil {
		s.t.Fatalf("compact: %v", err)
	}
}

// Client returns a plain etcd client, so that a test can change data without the store. It is closed with the
// test.
func (s *Server) Client() *clientv3.Client {
	s.t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: s.Endpoints(), DialTimeout: 5 * time.Second, Logger: zap.NewNop()})
	if err != nil {
		s.t.Fatalf("etcd client: %v", err)
	}
	s.t.Cleanup(func() {
		if err := c.Close(); err != nil && !errors.Is(err, context.Canceled) {
			s.t.Errorf("close etcd client: %v", err)
		}
	})
	return c
}

func reserveLoopbackURL(t testing.TB) url.URL {
	t.Helper()
	return url.URL{Scheme: "http", Host: fmt.Sprint("127.0.0.1:", testport.For(t))}
}
