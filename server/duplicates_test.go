package server_test

import (
	"context"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/autopaho"
	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// Both devices have the same configuration and reconnect at once.
func TestDuplicateClientIDIsReported(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := start(t, etcd.Endpoints(), "a"), start(t, etcd.Endpoints(), "b")
	for _, c := range []struct {
		client string
		at     [2]*running
	}{{"here", [2]*running{a, a}}, {"apart", [2]*running{a, b}}} {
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
					ClientConfig: paho.ClientConfig{ClientID: c.client},
				})
				if err != nil {
					t.Fatal(err)
				}
				devices = append(devices, d)
			}
			told := func(at *running) bool {
				return slices.ContainsFunc(entry(t, at.store, at.name).Duplicates, func(d record.DuplicateClientID) bool {
					return d.Presence == "im/phone" && d.Client == c.client && len(d.Addresses) > 0
				})
			}
			eventually(t, "each server reports the duplicate in its record", func() bool { return told(c.at[0]) && told(c.at[1]) })
			if n := a.metric("rollcall_server_duplicate_client_ids", "", ""); n < 1 {
				t.Errorf("the metric is %v", n)
			}
		})
	}
}
