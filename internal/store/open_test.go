package store

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

func TestOpenWaitsForEtcd(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	etcd.Stop()
	opened, logLines := make(chan *Store, 1), make(chan string, 100)
	go func() {
		s, err := Open(context.Background(), Config{
			Endpoints: etcd.Endpoints(),
			Logger:    slog.New(slog.NewTextHandler(lineWriter(logLines), nil)),
		})
		if err != nil {
			t.Errorf("open: %v", err)
		}
		opened <- s
	}()
	for range 2 {
		if line := receive(t, logLines); !strings.Contains(line, "Etcd doesn't answer") {
			t.Errorf("got the log line %q, want that etcd doesn't answer", line)
		}
	}
	if len(opened) > 0 {
		t.Fatal("opened without an etcd")
	}
	etcd.Restart()
	s := receive(t, opened)
	waitUntil(t, "etcd is there", func() bool { return s.UnavailableFor(time.Now()) == 0 })
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// slowMembers answers each request for an endpoint's status after that endpoint's latency.
type slowMembers struct {
	clientv3.Maintenance
	latency map[string]time.Duration
}

func (m slowMembers) Status(ctx context.Context, endpoint string) (*clientv3.StatusResponse, error) {
	return &clientv3.StatusResponse{Header: &etcdserverpb.ResponseHeader{}}, timing.Sleep(ctx, m.latency[endpoint])
}

func TestOnlyTheFirstMemberToAnswerMayBeSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const latency = silentMemberWait + 100*time.Millisecond
		etcd := slowMembers{latency: map[string]time.Duration{"slow": latency, "hung": time.Hour}}
		s := &Store{endpoints: []string{"slow", "hung"}, client: &clientv3.Client{Maintenance: etcd}}
		began := time.Now()
		members := s.fetchMemberStatuses(t.Context())
		if took := time.Since(began); members[0].err != nil || members[1].err == nil || took != latency+silentMemberWait {
			t.Errorf("got %+v after %v, want only the slow member's status after %v", members, took, latency+silentMemberWait)
		}
	})
}

// lineWriter sends each logged line to a channel.
type lineWriter chan<- string

func (l lineWriter) Write(b []byte) (int, error) {
	select {
	case l <- string(b):
	default:
	}
	return len(b), nil
}

func TestOpenEndsWithItsContext(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	etcd.Stop()
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	if _, err := Open(ctx, Config{Endpoints: etcd.Endpoints()}); err == nil {
		t.Error("opened")
	}
}

func TestOpenRefusesAnEmptyConfig(t *testing.T) {
	for _, endpoints := range [][]string{nil, {""}} {
		if _, err := Open(context.Background(), Config{Endpoints: endpoints}); err == nil {
			t.Errorf("Open accepted the endpoints %q", endpoints)
		}
	}
}

func TestCheckVersionRefusesOldEtcd(t *testing.T) {
	for version, ok := range map[string]bool{
		"3.5.13": true, "3.5.21": true, "3.6.0": true, "3.7.0-rc.1": true, "4.0.0": true,
		"3.5.12": false, "3.4.31": false, "3.5.13-rc.0": false, "2.3.8": false, "": false, "new": false,
	} {
		if err := checkEtcdVersion("here", version); ok != (err == nil) || err != nil && !errors.Is(err, ErrEtcdTooOld) {
			t.Errorf("%q: %v", version, err)
		}
	}
}

func TestAwayIncludesTimeWhileProcessWasStopped(t *testing.T) {
	t.Parallel()
	proxy := storetest.Start(t).NewProxy()
	s := openStore(t, proxy.Endpoints())
	waitUntil(t, "etcd answers", func() bool { return s.UnavailableFor(s.clock()) == 0 })
	proxy.Disconnect() // so that etcd can't answer before the check
	s.clockOffset.Store(int64(10 * time.Second))
	if away := s.UnavailableFor(s.clock()); away < 8*time.Second {
		t.Errorf("etcd is away for %v after this process stalled for 10 s, want at least 8 s", away)
	}
	proxy.Heal()
	waitUntil(t, "etcd has answered", func() bool { return s.UnavailableFor(s.clock()) == 0 })
}
