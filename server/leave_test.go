package server_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// Clients connect and leave at any time while both servers send clients to each other.
func TestClientLeavingDuringMoveGoesOffline(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a"), startServer(t, etcd.Endpoints(), "b")
	l := becomeLeader(t, b.store)
	ctx, cancel := context.WithCancel(context.Background())
	var everybody sync.WaitGroup
	const people = 40
	for i := range people {
		everybody.Go(func() {
			for ctx.Err() == nil {
				c, err := client.New(client.Config{
					Servers: []string{a.addr(), b.addr()}, Presence: "im/quick", ClientID: fmt.Sprint("c", i), Password: "alice",
					Interval: time.Second,
				})
				if err != nil {
					t.Error(err)
					return
				}
				stay, leave := context.WithTimeout(ctx, time.Duration(rand.IntN(600))*time.Millisecond)
				<-stay.Done()
				leave()
				_ = c.Close() // the server may have disconnected the client already
			}
		})
	}
	for n := range 40 {
		from, to := a, b
		if n%2 == 1 {
			from, to = b, a
		}
		failover := fmt.Sprint("im/f", n)
		putDirective(t, l, from, record.Directive{Failover: failover, ClientsToMove: 10, ClientsPerSecond: 1000, Targets: []record.MoveTarget{{Server: to.name, Address: to.addr(), Weight: 1}}})
		eventually(t, "some clients have moved", func() bool {
			d := readServerRecord(t, b.store, from.name).Drain
			return d != nil && d.Failover == failover && d.Done
		})
	}
	cancel()
	everybody.Wait()
	for i := range people {
		name := fmt.Sprint("c", i)
		eventually(t, name+" is recorded offline", func() bool {
			s, revision := readSession(t, a.store, "quick", name)
			return revision == 0 || s.Offline
		})
	}
}
