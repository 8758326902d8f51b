package server_test

import (
	"testing"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server/presences"
)

func init() {
	testPresences["im/theirs"] = presences.Presence{Kind: presences.Clients, Foreign: true, Installation: "rollcall-b"}
	testPresences["im/default"] = presences.Presence{Kind: presences.Clients, Foreign: true}
}

func TestRefusalNamesInstallationOfPresence(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	for presence, want := range map[string]string{
		"im/theirs":  "Presence im/theirs belongs to the installation of Rollcall in namespace rollcall-b: connect to its servers",
		"im/default": "Presence im/default belongs to the cluster's default installation of Rollcall: connect to its servers",
	} {
		r := dialRaw(t, a.addr())
		r.send(connect5Packet("c", presence, "alice", 20))
		if ack := r.expectConnack(0x86); ack.Properties.ReasonString != want {
			t.Errorf("%s: %q", presence, ack.Properties.ReasonString)
		}
	}
}
