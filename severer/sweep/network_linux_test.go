package sweep

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/vishvananda/netlink"

	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

func TestMain(m *testing.M) { namespacetest.Main(m) }

// The addresses of the network. Host n has 10.0.n.2 and fd00:n::2, and the node is its gateway.
const (
	hostClient, hostFailing, hostHealthy, hostOutside = 1, 2, 3, 4

	// The Services: failingService and exemptService route to the pod that fails, and healthyService to the other one.
	failingService, failingServiceIPv6, exemptService, healthyService = "10.96.0.2:80", "[fd96::2]:80", "10.96.0.9:80", "10.96.0.3:80"
	// nodePort routes to the pod that fails.
	nodePort = "10.0.4.1:30080"
)

// serviceNATRules are the rules of a proxy that sends some of its Services to the host BACKEND.
const serviceNATRules = `
add table inet proxy
delete table inet proxy
table inet proxy {
	chain services {
		ip daddr { 10.96.0.2, 10.96.0.9 } meta l4proto { tcp, udp } dnat ip to 10.0.BACKEND.2:8080
		ip6 daddr fd96::2 meta l4proto tcp dnat ip6 to [fd00:BACKEND::2]:8080
		ip daddr 10.96.0.3 meta l4proto tcp dnat ip to 10.0.3.2:8080
		ip daddr 10.0.4.1 tcp dport 30080 dnat ip to 10.0.BACKEND.2:8080
	}
	chain prerouting { type nat hook prerouting priority -100; jump services; }
	chain output { type nat hook output priority -100; jump services; }
}`

// testNetwork is a node with a client's pod, and three hosts elsewhere: two pods that listen, and a client outside
// the cluster. All are network namespaces, and the node translates the addresses of Services.
type testNetwork struct {
	t       testing.TB
	node    *os.File
	hosts   map[int]*os.File
	sweeper *Sweeper
}

func newTestNetwork(t testing.TB) *testNetwork {
	t.Helper()
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("nft is missing: run hack/test-packages as root")
	}
	n := &testNetwork{t: t, node: namespacetest.New(t), hosts: map[int]*os.File{}}
	n.runIn(n.node, func() error {
		return errors.Join(sysctl("ipv4/ip_forward", "1"), sysctl("ipv6/conf/all/forwarding", "1"), sysctl("ipv6/conf/default/accept_dad", "0"))
	})
	for _, host := range []int{hostClient, hostFailing, hostHealthy, hostOutside} {
		n.addHost(host)
	}
	n.runIn(n.node, func() error { return addRoutes(hostHealthy, 2) }) // for clients on the node itself
	n.routeServicesTo(hostFailing)
	pods := t.TempDir()
	namespacetest.BindMount(t, n.hosts[hostClient], pods, "client")
	var err error
	n.sweeper, err = New(Config{
		Node: "node-1", Namespace: "rollcall-system", Namespaces: pods, NodeNetnsPath: namespacetest.BindMount(t, n.node, t.TempDir(), "net"),
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *testNetwork) runIn(ns *os.File, f func() error) {
	n.t.Helper()
	if err := sockets.RunInNamespace(ns, f); err != nil {
		n.t.Fatal(err)
	}
}

func sysctl(name, value string) error { return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0) }

// addHost adds a host with a link to the node.
func (n *testNetwork) addHost(host int) {
	ns, name := namespacetest.New(n.t), fmt.Sprint("veth", host)
	n.hosts[host] = ns
	n.runIn(ns, func() error { return sysctl("ipv6/conf/default/accept_dad", "0") })
	n.runIn(n.node, func() error {
		link := netlink.NewVeth(netlink.NewLinkAttrs())
		link.Name, link.PeerName, link.PeerNamespace = name, "eth0", netlink.NsFd(ns.Fd())
		return errors.Join(netlink.LinkAdd(link), addAddresses(name, host, 1))
	})
	n.runIn(ns, func() error { return errors.Join(addAddresses("eth0", host, 2), addRoutes(host, 1)) })
}

func addAddresses(name string, host, last int) error {
	link, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	ipv4, err4 := netlink.ParseAddr(fmt.Sprintf("10.0.%d.%d/24", host, last))
	ipv6, err6 := netlink.ParseAddr(fmt.Sprintf("fd00:%d::%d/64", host, last))
	if err := errors.Join(err4, err6); err != nil {
		return err
	}
	return errors.Join(netlink.LinkSetUp(link), netlink.AddrAdd(link, ipv4), netlink.AddrAdd(link, ipv6))
}

// addRoutes adds default routes.
func addRoutes(host, last int) error {
	return errors.Join(
		netlink.RouteAdd(&netlink.Route{Gw: net.ParseIP(fmt.Sprintf("10.0.%d.%d", host, last))}),
		netlink.RouteAdd(&netlink.Route{Gw: net.ParseIP(fmt.Sprintf("fd00:%d::%d", host, last))}))
}

func (n *testNetwork) applyNftRules(ns *os.File, rules string) {
	n.t.Helper()
	n.runIn(ns, func() error {
		cmd := exec.Command("nft", "-f", "-") // a child process starts in the network namespace of the calling thread
		cmd.Stdin = strings.NewReader(rules)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("nft: %w: %s", err, out)
		}
		return nil
	})
}

// routeServicesTo makes the Services send new clients to a host.
func (n *testNetwork) routeServicesTo(host int) {
	n.applyNftRules(n.node, strings.ReplaceAll(serviceNATRules, "BACKEND", fmt.Sprint(host)))
}

// powerOffFailingPod makes the failing pod silent.
func (n *testNetwork) powerOffFailingPod() {
	n.applyNftRules(n.hosts[hostFailing], `table inet off {
		chain input { type filter hook input priority 0; meta l4proto { tcp, udp } drop; }
		chain output { type filter hook output priority 0; meta l4proto { tcp, udp } drop; }
	}`)
}

// startEchoApp runs an application that echoes on port 8080 of a host. Over UDP, it answers with the number of the
// host.
func (n *testNetwork) startEchoApp(host int) {
	var apps sync.WaitGroup
	n.t.Cleanup(apps.Wait)
	tcp := namespacetest.Listen(n.t, n.hosts[host], "tcp", ":8080")
	apps.Go(func() {
		for {
			c, err := tcp.Accept()
			if err != nil {
				return
			}
			defer c.Close()
			apps.Go(func() { _, _ = io.Copy(struct{ io.Writer }{c}, struct{ io.Reader }{c}) })
		}
	})
	var udp net.PacketConn
	n.runIn(n.hosts[host], func() (err error) {
		udp, err = net.ListenPacket("udp", ":8080")
		return err
	})
	n.t.Cleanup(func() { udp.Close() })
	apps.Go(func() {
		for {
			_, from, err := udp.ReadFrom(make([]byte, 1))
			if err != nil {
				return
			}
			udp.WriteTo([]byte{byte(host)}, from)
		}
	})
}

// dial connects from a namespace, for the length of the test.
func (n *testNetwork) dial(from *os.File, protocol, to string) (c net.Conn) {
	n.t.Helper()
	n.runIn(from, func() (err error) {
		c, err = (&net.Dialer{KeepAlive: -1}).Dial(protocol, to)
		return err
	})
	n.t.Cleanup(func() { c.Close() })
	return c
}

// roundTripByte sends a byte, and returns the answer.
func roundTripByte(c net.Conn) (byte, error) {
	b := []byte{0}
	if _, err := c.Write(b); err != nil {
		return 0, err
	}
	_, err := c.Read(b)
	return b[0], err
}

// clientSockets lists the client pod's sockets in a state.
func (n *testNetwork) clientSockets(state sockets.State) (all []sockets.Socket) {
	n.t.Helper()
	conn, err := sockets.Open(n.hosts[hostClient])
	if err != nil {
		n.t.Fatal(err)
	}
	defer conn.Close()
	err = conn.List(n.t.Context(), sockets.Query{States: []sockets.State{state}, WithTCPInfo: true}, func(s sockets.Socket) error {
		all = append(all, s)
		return nil
	})
	if err != nil {
		n.t.Fatal(err)
	}
	return all
}

// isEstablished reports whether a connection of the client's pod is still open.
func (n *testNetwork) isEstablished(c net.Conn) bool {
	for _, s := range n.clientSockets(sockets.Established) {
		if s.Local == netip.MustParseAddrPort(c.LocalAddr().String()) && s.Remote == netip.MustParseAddrPort(c.RemoteAddr().String()) {
			return true
		}
	}
	return false
}
