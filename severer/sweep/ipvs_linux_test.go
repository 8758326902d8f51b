package sweep

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// ipvsMasqueradeRules are what the iptables rules of kube-proxy do in IPVS mode: they masquerade the clients of
// NodePorts, and those on the node itself. They also turn conntrack on.
const ipvsMasqueradeRules = `
flush ruleset
table inet proxy {
	chain prerouting { type nat hook prerouting priority -100; tcp dport 30080 meta mark set 0x4000; }
	chain output { type nat hook output priority -100; ip daddr 10.96.0.0/16 meta mark set 0x4000; }
	chain postrouting { type nat hook postrouting priority 100; meta mark 0x4000 masquerade fully-random; }
}`

// ipvsServices are the Services that route to the pod that fails, with ipvsadm's flag for their protocol.
var ipvsServices = []struct{ protocol, address string }{
	{"-t", failingService}, {"-t", failingServiceIPv6}, {"-t", exemptService}, {"-t", nodePort}, {"-u", failingService},
}

// ipvsNetwork is a testNetwork whose node routes Services as kube-proxy does in IPVS mode. See proxier.go and
// graceful_termination.go in pkg/proxy/ipvs of Kubernetes.
type ipvsNetwork struct{ *testNetwork }

func newIPVSNetwork(t *testing.T) ipvsNetwork {
	t.Helper()
	n := ipvsNetwork{newTestNetwork(t)}
	if err := sockets.RunInNamespace(n.node, exec.Command("ipvsadm", "--list", "--numeric").Run); err != nil {
		t.Skipf("the test needs ipvsadm and a kernel with IPVS: run make test-kernel (%v)", err)
	}
	n.applyNftRules(n.node, ipvsMasqueradeRules)
	n.runIn(n.node, func() error {
		// kube-proxy uses a dummy interface, which not every kernel has. Any interface makes an address local.
		lo, err := netlink.LinkByName("lo")
		for _, service := range []string{failingService, failingServiceIPv6, exemptService} {
			if err == nil {
				ip := net.IP(netip.MustParseAddrPort(service).Addr().AsSlice())
				err = netlink.AddrAdd(lo, &netlink.Addr{IPNet: netlink.NewIPNet(ip), Flags: syscall.IFA_F_NODAD})
			}
		}
		return errors.Join(err, sysctl("ipv4/vs/conntrack", "1"), sysctl("ipv4/vs/expire_nodest_conn", "1"), sysctl("ipv4/vs/expire_quiescent_template", "1"))
	})
	var commands []string
	for _, s := range ipvsServices {
		commands = append(commands, fmt.Sprintln("-A", s.protocol, s.address, "-s rr"), backendCommand("-a", s.protocol, s.address, hostFailing, "-m -w 1"))
	}
	n.runIPVSAdm(commands)
	n.startEchoApp(hostFailing)
	n.startEchoApp(hostHealthy)
	return n
}

func backendCommand(verb, protocol, service string, host int, options string) string {
	backend := fmt.Sprintf("10.0.%d.2:8080", host)
	if service == failingServiceIPv6 {
		backend = fmt.Sprintf("[fd00:%d::2]:8080", host)
	}
	return fmt.Sprintln(verb, protocol, service, "-r", backend, options)
}

func (n ipvsNetwork) runIPVSAdm(commands []string) {
	n.t.Helper()
	n.runIn(n.node, func() error {
		cmd := exec.Command("ipvsadm", "--restore")
		cmd.Stdin = strings.NewReader(strings.Join(commands, ""))
		if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
			return errors.Join(fmt.Errorf("ipvsadm: %s", out), err)
		}
		return nil
	})
}

// replaceFailingPod does what kube-proxy does when the pod leaves the EndpointSlices. It removes a UDP backend at
// once. A TCP backend stays with weight 0 for as long as it has connections.
func (n ipvsNetwork) replaceFailingPod() {
	var commands []string
	for _, s := range ipvsServices {
		remove := backendCommand("-e", s.protocol, s.address, hostFailing, "-m -w 0")
		if s.protocol == "-u" {
			remove = backendCommand("-d", s.protocol, s.address, hostFailing, "")
		}
		commands = append(commands, backendCommand("-a", s.protocol, s.address, hostHealthy, "-m -w 1"), remove)
	}
	n.runIPVSAdm(commands)
}

func TestWithIPVSClientsInTheClusterAreFreed(t *testing.T) {
	n := newIPVSNetwork(t)
	pod := n.hosts[hostClient]
	clients := map[string]net.Conn{
		"of a Service":               n.dial(pod, "tcp", failingService),
		"of an IPv6 Service":         n.dial(pod, "tcp", failingServiceIPv6),
		"of a NodePort on its node":  n.dial(pod, "tcp", nodePort),
		"on the node, of a Service":  n.dial(n.node, "tcp", failingService),
		"that has sent its question": n.dial(pod, "tcp", failingService),
	}
	spared := n.dial(pod, "tcp", exemptService)
	n.powerOffFailingPod()
	if _, err := clients["that has sent its question"].Write([]byte("question")); err != nil {
		t.Fatal(err)
	}
	n.replaceFailingPod()
	living := n.dial(pod, "tcp", failingService)
	n.expectSweep(failingPodOrder(), wire.SweepReport{ClosedConnections: int32(len(clients))})

	for what, c := range clients {
		_, err := c.Read(make([]byte, 1))
		expectAborted(t, what, err)
	}
	for _, c := range []net.Conn{living, n.dial(pod, "tcp", failingService), n.dial(pod, "tcp", failingServiceIPv6), n.dial(n.node, "tcp", failingService)} {
		if _, err := roundTripByte(c); err != nil {
			t.Errorf("A new client of %v got %v", c.RemoteAddr(), err)
		}
	}
	if !n.isEstablished(spared) {
		t.Error("The connection through the excepted Service is closed")
	}
	n.expectSweep(failingPodOrder(), wire.SweepReport{})
}

func TestWithIPVSAConnectingClientStopsWaiting(t *testing.T) {
	n := newIPVSNetwork(t)
	n.powerOffFailingPod()
	connecting := make(chan error, 1)
	go func() {
		_, err := namespacetest.TryDial(t, n.hosts[hostClient], "10.0.1.2", failingService)
		connecting <- err
	}()
	harness.Eventually(t, "the client has sent its SYN", func() bool { return len(n.clientSockets(sockets.SynSent)) > 0 })
	n.replaceFailingPod()
	if _, err := n.sweeper.sweepOnce(t.Context(), newSweepTargets(failingPodOrder())); err != nil {
		t.Fatal(err)
	}
	// If the client hasn't repeated its SYN yet, the sweep leaves it alone, and IPVS chooses another pod.
	harness.Eventually(t, "the client has connected, or got an error", func() bool { return len(connecting) > 0 })
	if err := <-connecting; err != nil {
		expectAborted(t, "in SYN_SENT", err)
	}
}

// kube-proxy does this by itself, so it doesn't depend on the sweep.
func TestWithIPVSUDPClientsReachAnotherPod(t *testing.T) {
	n := newIPVSNetwork(t)
	udp := n.dial(n.hosts[hostClient], "udp", failingService)
	if host, err := roundTripByte(udp); err != nil || host != hostFailing {
		t.Fatalf("Host %d has answered over UDP (%v)", host, err)
	}
	n.powerOffFailingPod()
	n.replaceFailingPod()
	if _, err := n.sweeper.sweepOnce(t.Context(), newSweepTargets(failingPodOrder())); err != nil {
		t.Fatal(err)
	}
	answer := make(chan byte, 1)
	go func() {
		b := []byte{0}
		_, _ = udp.Read(b) // after an error, the answer names no host
		answer <- b[0]
	}()
	harness.Eventually(t, "the client gets an answer", func() bool { // IPVS can drop a packet while it forgets the old pod
		_, err := udp.Write([]byte{0})
		return err != nil || len(answer) > 0
	})
	if host := <-answer; host != hostHealthy {
		t.Errorf("Host %d has answered over UDP, want the living pod", host)
	}
}

// This is a limit of the sweep. IPVS routes by a table of its own, which the sweep doesn't change.
func TestWithIPVSTCPClientsOutsideTheClusterKeepWaiting(t *testing.T) {
	n := newIPVSNetwork(t)
	outside := n.dial(n.hosts[hostOutside], "tcp", nodePort)
	n.powerOffFailingPod()
	n.replaceFailingPod()
	n.expectSweep(failingPodOrder(), wire.SweepReport{DeletedConntrackEntries: 1})
	if _, err := outside.Write([]byte("question")); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the client has sent its question three more times, and got no reset", func() bool {
		return slices.ContainsFunc(n.outsideSockets(), func(s sockets.Socket) bool { return s.RetransmitTimeouts >= 3 })
	})
	// The client's packets have recreated the conntrack entry, again with the dead pod.
	n.expectSweep(failingPodOrder(), wire.SweepReport{DeletedConntrackEntries: 1})
}

// outsideSockets lists the established connections of the client outside the cluster.
func (n ipvsNetwork) outsideSockets() (all []sockets.Socket) {
	n.t.Helper()
	conn, err := sockets.Open(n.hosts[hostOutside])
	if err != nil {
		n.t.Fatal(err)
	}
	defer conn.Close()
	err = conn.List(n.t.Context(), sockets.Query{States: []sockets.State{sockets.Established}}, func(s sockets.Socket) error {
		all = append(all, s)
		return nil
	})
	if err != nil {
		n.t.Fatal(err)
	}
	return all
}
