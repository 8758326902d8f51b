//go:build linux

package handover

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// newScriptWithFirewall applies a rule to the packets that enter and leave the pod.
func newScriptWithFirewall(t *testing.T, rule string) *script {
	nft, err := exec.LookPath("nft")
	if err != nil {
		if nft, err = exec.LookPath("/usr/sbin/nft"); err != nil {
			t.Skip("nft is missing: run hack/test-packages")
		}
	}
	s := newScript(t)
	for _, hook := range []string{"input", "output"} {
		commands := fmt.Sprintf("add table inet pod; add chain inet pod %[1]s { type filter hook %[1]s priority 0; }; add rule inet pod %[1]s %s", hook, rule)
		s.must(sockets.RunInNamespace(s.pod, exec.Command(nft, commands).Run))
	}
	return s
}

// Conntrack takes both halves of a splice for one connection.
func TestASplicePassesAFirewallThatTracksConnections(t *testing.T) {
	s := newScriptWithFirewall(t, "ct state invalid drop")
	for _, address := range []string{podAddress, podAddressIPv6} {
		for _, size := range []int{2, 5_000_000} {
			length, body := fmt.Sprintf("Content-Length: %d\r\n", size), "\r\n"+strings.Repeat("x", size)
			client, app := s.keptAlive(address)
			s.drainOne()
			client.tell(app, post)
			go func() { io.WriteString(app, "HTTP/1.1 200 OK\r\n"+length+body); app.Close() }()
			client.expect("HTTP/1.1 200 OK\r\n" + length + "Connection: close\r\n" + body)
			client.expectEnd(io.EOF)
			client.Close()
		}
	}
}

func TestAnApplicationKeepsItsConnectionsIfItsFirewallBlocksTheLoopback(t *testing.T) {
	s := newScriptWithFirewall(t, "iif lo drop")
	client, app := s.keptAlive(podAddress)
	s.await("the error", func() bool { _, err := s.drain(); return errors.Is(err, takeover.ErrNoLoopback) })
	s.expectDirect(client, app)
}

func TestAHopPassesAFirewallAndAStrictReversePathFilter(t *testing.T) {
	s := newScriptWithFirewall(t, "ct state invalid drop")
	s.must(sockets.RunInNamespace(s.pod, func() error { return os.WriteFile("/proc/sys/net/ipv4/conf/all/rp_filter", []byte("1"), 0) }))
	for _, client := range clientAddresses {
		sender, app := s.hop(client)
		sender.tell(app, post)
		app.tell(sender, answer)
	}
}
