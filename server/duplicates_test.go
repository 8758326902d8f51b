package server_test

import (
	"context"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/autopaho"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// Both devices have the same configuration and reconnect at once.
func TestDuplicateClientIDIsReported(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a"), startServer(t, etcd.Endpoints(), "b")
	for _, c := range []struct {
		client string
		at     [2]*testServer
	}{{"here", [2]*testServer{a, a}}, {"apart", [2]*testServer{a, b}}} {
		t.Run(c.client, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			var devices []*autopaho.ConnectionManager
			defer func() {
				cancel()
				for _, d := range devices {
					<-d.Done()
				}
			}()
			for _, at := range c.at {
				d, err := autopaho.NewConnection(ctx, autopaho.ClientConfig{
					ServerUrls: []*url.URL{{Scheme: "mqtt", Host: at.addr()}}, KeepAlive: 5,
					ConnectUsername: "im/phone", ConnectPassword: []byte("alice"), ReconnectBackoff: func(int) time.Duration { return 50 * time.Millisecond },
					ClientID: c.client,
				})
				if err != nil {
					t.Fatal(err)
				}
				devices = append(devices, d)
			}
			isReported := func(at *testServer) bool {
				return slices.ContainsFunc(readServerRecord(t, at.store, at.name).DuplicateClientIDs, func(d record.DuplicateClientID) bool {
					return d.Presence == "im/phone" && d.Client == c.client && len(d.Addresses) > 0
				})
			}
			eventually(t, "each server reports the duplicate in its record", func() bool { return isReported(c.at[0]) && isReported(c.at[1]) })
			if n := a.metricValue("rollcall_server_duplicate_client_ids", "", ""); n < 1 {
				t.Errorf("the metric is %v", n)
			}
		})
	}
}
