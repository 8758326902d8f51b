//go:build linux

package client_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
	"github.com/rollcall-dev/rollcall/test/servers"
)

func TestClientLeavesServerWhenPacketsAreDropped(t *testing.T) {
	if testing.Short() {
		t.Skip("runs an etcd")
	}
	t.Parallel()
	if !namespacetest.RerunInIsolatedNetwork(t) {
		return
	}
	s := servers.Start(t, servers.Config{Servers: 3, Hosts: []string{"127.0.1.1", "127.0.1.2", "127.0.1.3"}})
	p := startFleet(t, s)
	startedAt := time.Now()
	namespacetest.DropPacketsTo(t, "127.0.1.1")
	p.waitUntilMovedOff(startedAt, "broken") // the reason isn't "late", because the server isn't at fault
}
