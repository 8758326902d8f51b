package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
)

// After its node has returned, an etcd member can lack a leader, and let writes time out. The first server of a
// client then sees only that it is silent.
func TestClientStaysOnlineWhileItsNextServerCannotRecordIt(t *testing.T) {
	t.Parallel()
	const incarnation, stalledWrites = "stalled.1", 4 // each takes 3 s, so they outlast the client's lease
	var writes atomic.Int32
	etcd := storetest.Start(t, grpc.ChainUnaryInterceptor(func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		if text := fmt.Sprint(request); strings.Contains(text, "/sessions/") && strings.Contains(text, incarnation) && writes.Add(1) <= stalledWrites {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return handle(ctx, request)
	}))
	a := startServer(t, etcd.Endpoints(), "a")
	b := startServer(t, etcd.Endpoints(), "b", func(c *server.Config) { c.Incarnation = incarnation })
	for _, at := range []*testServer{a, b} {
		conn := mustConnect(t, at.addr(), withClientID("c"), withUserName("im/late"), withKeepAlive(1)).conn
		pingUntilOnline(t, at, "late", "c", conn)
		conn.Close()
	}
	if writes.Load() <= stalledWrites {
		t.Errorf("the second server needed only %d writes, so the fault is missing", writes.Load())
	}
	if got := sessionHistory(t, etcd.Client(), "late", "c"); slices.ContainsFunc(got, func(s record.Session) bool { return s.Offline }) {
		t.Errorf("the client was offline: %+v", got)
	}
}
