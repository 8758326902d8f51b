package origin

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

func TestMain(m *testing.M) { namespacetest.Main(m) }

const (
	podAddress, podAddressIPv6             = "10.0.2.2:8080", "[fd00:2::2]:8080"
	clusterIP, otherClusterIP, clusterIPv6 = "10.96.0.2:443", "10.96.0.3:80", "[fd96::2]:80"
	// The node masquerades the clients of nodePort, and not those of localNodePort.
	nodePort, localNodePort = "10.0.3.1:30080", "10.0.3.1:30081"
)

// proxyRules do what kube-proxy does. They also masquerade a pod that a Service sends to itself.
const proxyRules = `table inet proxy {
	chain services {
		ip daddr 10.96.0.0/16 meta l4proto tcp dnat ip to 10.0.2.2:8080
		ip6 daddr fd96::2 meta l4proto tcp dnat ip6 to [fd00:2::2]:8080
		ip daddr 10.0.3.1 tcp dport { 30080, 30081 } dnat ip to 10.0.2.2:8080
	}
	chain prerouting { type nat hook prerouting priority -100; jump services; }
	chain output { type nat hook output priority -100; jump services; }
	chain postrouting {
		type nat hook postrouting priority 100;
		meta l4proto tcp ct original proto-dst 30080 masquerade fully-random
		ip saddr 10.0.2.2 ip daddr 10.0.2.2 masquerade
	}
}`

// testNode is a node with a client's pod, and two hosts elsewhere: the called pod, and a client outside the cluster.
// All are network namespaces. They have the addresses 10.0.N.2 and fd00:N::2, in that order, and the node is their
// gateway.
type testNode struct {
	t                             *testing.T
	node, client, callee, outside *os.File
	listener                      *net.TCPListener
	cfg                           TablesConfig
}

func newTestNode(t *testing.T) *testNode {
	t.Helper()
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("nft is missing: run hack/test-packages as root")
	}
	n := &testNode{t: t, node: namespacetest.New(t)}
	n.runIn(n.node, func() error {
		return errors.Join(setSysctl("ipv4/ip_forward", "1"), setSysctl("ipv6/conf/all/forwarding", "1"), setSysctl("ipv6/conf/default/accept_dad", "0"))
	})
	n.client, n.callee, n.outside = n.addHost(1), n.addHost(2), n.addHost(3)
	n.runIn(n.node, func() error { return addDefaultRoutes(3, 2) }) // for clients on the node itself
	n.applyRules(proxyRules)
	n.listener = namespacetest.Listen(t, n.callee, "tcp", ":8080")
	n.cfg = TablesConfig{Namespaces: t.TempDir(), NodeNetnsPath: namespacetest.BindMount(t, n.node, t.TempDir(), "net")}
	namespacetest.BindMount(t, n.client, n.cfg.Namespaces, "client")
	return n
}

func (n *testNode) runIn(ns *os.File, f func() error) {
	n.t.Helper()
	if err := sockets.RunInNamespace(ns, f); err != nil {
		n.t.Fatal(err)
	}
}

func setSysctl(name, value string) error {
	return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0)
}

func (n *testNode) addHost(host int) *os.File {
	ns, name := namespacetest.New(n.t), fmt.Sprint("veth", host)
	n.runIn(ns, func() error { return setSysctl("ipv6/conf/default/accept_dad", "0") })
	n.runIn(n.node, func() error {
		link := netlink.NewVeth(netlink.NewLinkAttrs())
		link.Name, link.PeerName, link.PeerNamespace = name, "eth0", netlink.NsFd(ns.Fd())
		return errors.Join(netlink.LinkAdd(link), configureLink(name, host, 1))
	})
	n.runIn(ns, func() error { return errors.Join(configureLink("eth0", host, 2), addDefaultRoutes(host, 1)) })
	return ns
}

func configureLink(name string, host, last int) error {
	link, err := netlink.LinkByName(name)
	ipv4, err4 := netlink.ParseAddr(fmt.Sprintf("10.0.%d.%d/24", host, last))
	ipv6, err6 := netlink.ParseAddr(fmt.Sprintf("fd00:%d::%d/64", host, last))
	if err := errors.Join(err, err4, err6); err != nil {
		return err
	}
	return errors.Join(netlink.LinkSetUp(link), netlink.AddrAdd(link, ipv4), netlink.AddrAdd(link, ipv6))
}

func addDefaultRoutes(host, last int) error {
	return errors.Join(
		netlink.RouteAdd(&netlink.Route{Gw: net.ParseIP(fmt.Sprintf("10.0.%d.%d", host, last))}),
		netlink.RouteAdd(&netlink.Route{Gw: net.ParseIP(fmt.Sprintf("fd00:%d::%d", host, last))}))
}

func (n *testNode) applyRules(rules string) {
	n.t.Helper()
	n.runIn(n.node, func() error {
		cmd := exec.Command("nft", "-f", "-") // a child process starts in the network namespace of the calling thread
		cmd.Stdin = strings.NewReader(rules)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("nft: %w: %s", err, out)
		}
		return nil
	})
}

// bypassConntrack makes the node translate clusterIP packet by packet, and track nothing, as Cilium does.
func (n *testNode) bypassConntrack() {
	namespacetest.RequireRealRoot(n.t, "rewrite packets with nftables")
	n.applyRules(`table ip stateless {
		chain prerouting {
			type filter hook prerouting priority -400; notrack
			ip daddr 10.96.0.2 tcp dport 443 ip daddr set 10.0.2.2 tcp dport set 8080
			ip saddr 10.0.2.2 tcp sport 8080 ip saddr set 10.96.0.2 tcp sport set 443
		}
	}`)
}

// testConnection has both ends of a connection.
type testConnection struct {
	Flow
	client, callee *net.TCPConn
}

// connect connects a client to the called pod. With port 0, the kernel chooses the client's port.
func (n *testNode) connect(from *os.File, port int, to string) (c testConnection) {
	n.t.Helper()
	n.runIn(from, func() (err error) {
		if c.client, err = net.DialTCP("tcp", &net.TCPAddr{Port: port}, net.TCPAddrFromAddrPort(netip.MustParseAddrPort(to))); err == nil {
			c.callee, err = n.listener.AcceptTCP()
		}
		return err
	})
	n.t.Cleanup(func() { c.client.Close(); c.callee.Close() })
	c.Flow = newFlow(c.callee.LocalAddr().String(), c.callee.RemoteAddr().String())
	return c
}

// reset ends the connection, and leaves no socket behind.
func (c testConnection) reset() {
	c.client.SetLinger(0)
	c.client.Close()
	c.callee.Read(make([]byte, 1))
	c.callee.Close()
}

func newFlow(local, remote string) Flow {
	return Flow{Local: netip.MustParseAddrPort(local), Remote: netip.MustParseAddrPort(remote)}
}

// expect checks the destination of a flow. An empty want means that the node can't tell.
func (n *testNode) expect(what string, f Flow, want string) {
	n.t.Helper()
	wanted, _ := netip.ParseAddrPort(want)
	if got, err := NewTables(n.cfg).Destinations(n.t.Context(), []Flow{f}); err != nil || got[0] != wanted {
		n.t.Errorf("The destination of %s is %v (%v), want %q", what, got, err, want)
	}
}
