package origin

import (
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/cilium/ciliumtest"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

func TestTheConntrackTableShowsTheDestinationOfOpenAndClosedConnections(t *testing.T) {
	n := newTestNode(t)
	for what, c := range map[string]struct {
		from *os.File
		to   string
	}{
		"a pod's call to a Service":        {n.client, clusterIP},
		"a pod's call to another Service":  {n.client, otherClusterIP},
		"a pod's call to an IPv6 Service":  {n.client, clusterIPv6},
		"a pod's call to a NodePort":       {n.client, nodePort},
		"a pod's direct call":              {n.client, podAddress},
		"a pod's direct call over IPv6":    {n.client, podAddressIPv6},
		"a pod's call to its own Service":  {n.callee, clusterIP},
		"the node's call to a Service":     {n.node, clusterIP},
		"the node's direct call":           {n.node, podAddress},
		"a masqueraded call from outside":  {n.outside, nodePort},
		"a call from outside that is kept": {n.outside, localNodePort},
	} {
		conn := n.connect(c.from, 0, c.to)
		n.expect(what, conn.Flow, c.to)
		conn.reset()
		n.expect(what+" after its end", conn.Flow, c.to)
	}
	conn := n.connect(n.client, 0, podAddress)
	n.expect("a connection that doesn't exist", newFlow(podAddress, "10.0.1.2:1"), "")
	n.expect("a connection that the pod has opened", Flow{Local: conn.Remote, Remote: conn.Local}, "")
	n.expect("a flow without addresses", Flow{}, "")
	n.expect("a flow with two IP versions", newFlow(podAddress, "[fd00:1::2]:1"), "")
}

func TestTheConntrackTableShowsWhatIPVSTranslates(t *testing.T) {
	n := newTestNode(t)
	if err := sockets.RunInNamespace(n.node, exec.Command("ipvsadm", "--list", "--numeric").Run); err != nil {
		t.Skipf("the test needs ipvsadm and a kernel with IPVS: run make test-kernel (%v)", err)
	}
	n.applyRules(`flush ruleset
	table inet proxy {
		chain prerouting { type nat hook prerouting priority -100; tcp dport 30080 meta mark set 0x4000; }
		chain postrouting { type nat hook postrouting priority 100; meta mark 0x4000 masquerade fully-random; }
	}`)
	n.runIn(n.node, func() error { return setSysctl("ipv4/vs/conntrack", "1") })
	// IPVS serves only addresses that the node has.
	for service, backend := range map[string]string{"10.0.2.1:80": podAddress, "[fd00:2::1]:80": podAddressIPv6, nodePort: podAddress} {
		n.runIn(n.node, exec.Command("ipvsadm", "-A", "-t", service, "-s", "rr").Run)
		n.runIn(n.node, exec.Command("ipvsadm", "-a", "-t", service, "-r", backend, "-m").Run)
		conn := n.connect(n.client, 0, service)
		n.expect("a call to "+service, conn.Flow, service)
		conn.reset()
		n.expect("a closed call to "+service, conn.Flow, service)
	}
	n.expect("a direct call", n.connect(n.client, 0, podAddress).Flow, podAddress)
}

func TestEachOfManyFlowsGetsItsOwnAnswer(t *testing.T) {
	n := newTestNode(t)
	var flows []Flow
	var want []netip.AddrPort
	for i := range 100 {
		to := []string{clusterIP, podAddress, clusterIPv6}[i%3]
		flows = append(flows, n.connect(n.client, 0, to).Flow, Flow{}, newFlow(podAddress, "10.0.1.2:1"))
		want = append(want, netip.MustParseAddrPort(to), netip.AddrPort{}, netip.AddrPort{})
	}
	got, err := NewTables(n.cfg).Destinations(t.Context(), flows)
	if err != nil {
		t.Fatal(err)
	}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("The destination of %v is %v, want %v", flows[i], got[i], want[i])
		}
	}
}

func TestAnEarlierConnectionDoesNotMakeADirectOneLookLikeAServices(t *testing.T) {
	n := newTestNode(t)
	n.connect(n.client, 4000, clusterIP).reset()
	n.expect("a tracked connection", n.connect(n.client, 4000, podAddress).Flow, podAddress)

	n.connect(n.client, 4001, clusterIP).reset()
	n.applyRules(`table ip untracked { chain prerouting { type filter hook prerouting priority -400; notrack; }; }`)
	n.expect("an untracked connection", n.connect(n.client, 4001, podAddress).Flow, "")
	n.expect("an untracked connection with new ports", n.connect(n.client, 4002, podAddress).Flow, podAddress)
}

func TestCiliumsMapsShowTheDestinationOfTranslatedPackets(t *testing.T) {
	maps, n := ciliumtest.NewNode(t, ciliumtest.ValueSize), newTestNode(t)
	n.cfg.NodeRoot = maps.Root

	tracked := n.connect(n.client, 0, podAddress) // the conntrack table sees the translated packets
	maps.Connect(tracked.Remote.String(), clusterIP, podAddress, 0)
	n.expect("a call to a Service", tracked.Flow, clusterIP)
	maps.Connect("[fd00:1::2]:1", clusterIPv6, podAddressIPv6, 2)
	n.expect("a closed call to an IPv6 Service", newFlow(podAddressIPv6, "[fd00:1::2]:1"), clusterIPv6)
	maps.ConnectToItself("10.0.2.2:2", "169.254.42.1:2", clusterIP, podAddress)
	n.expect("a pod's call to its own Service", newFlow(podAddress, "169.254.42.1:2"), clusterIP)
	maps.ConnectDirectly("10.0.1.2:3", podAddress)
	n.expect("a direct call", newFlow(podAddress, "10.0.1.2:3"), podAddress)
	n.expect("a call to a NodePort of kube-proxy", n.connect(n.outside, 0, nodePort).Flow, nodePort)

	maps.ConnectToNodePort("10.0.3.2:4", "10.0.2.1:5", nodePort, podAddress, 0)
	n.expect("a call to a NodePort of Cilium", newFlow(podAddress, "10.0.2.1:5"), nodePort)
	maps.ConnectToNodePort("10.0.3.2:4", "10.0.2.1:5", nodePort, podAddress, 1)
	n.expect("a closed call to a NodePort of Cilium", newFlow(podAddress, "10.0.2.1:5"), "")

	earlier := n.connect(n.client, 0, localNodePort)
	earlier.reset()
	maps.ConnectDirectly(earlier.Remote.String(), podAddress)
	n.expect("a direct call after one through kube-proxy", earlier.Flow, "")

	maps.Connect("10.0.1.2:6", "10.96.1.2:80", podAddress, 0) // it takes the number of clusterIP
	n.expect("a call to a deleted Service", tracked.Flow, "")
}

func TestCiliumsMapsShowTheDestinationOfTranslatedSockets(t *testing.T) {
	maps, n := ciliumtest.NewNode(t, ciliumtest.ValueSize), newTestNode(t)
	n.cfg.NodeRoot = maps.Root
	for what, c := range map[string]struct {
		from             *os.File
		service, backend string
	}{
		"a pod's call":           {n.client, clusterIP, podAddress},
		"a pod's call over IPv6": {n.client, clusterIPv6, podAddressIPv6},
		"the node's call":        {n.node, clusterIP, podAddress},
	} {
		translated, direct := n.connect(c.from, 0, c.backend), n.connect(c.from, 0, c.backend)
		maps.ConnectSocket(cookieOf(t, translated), c.service, c.backend)
		n.expect(what+" to a Service", translated.Flow, c.service)
		n.expect(what+" to the pod", direct.Flow, c.backend)
		direct.client.Close()
		n.expect(what+" whose socket is closed", direct.Flow, "")
	}
}

func cookieOf(t *testing.T, c testConnection) (cookie uint64) {
	raw, err := c.client.SyscallConn()
	if err == nil {
		raw.Control(func(fd uintptr) { cookie, err = unix.GetsockoptUint64(int(fd), unix.SOL_SOCKET, unix.SO_COOKIE) })
	}
	if err != nil {
		t.Fatal(err)
	}
	return cookie
}

func TestWithAnUnknownCiliumNoConnectionIsKnownToBeDirect(t *testing.T) {
	maps, n := ciliumtest.NewNode(t, ciliumtest.ValueSize+8), newTestNode(t)
	n.cfg.NodeRoot = maps.Root
	n.expect("untranslated packets", n.connect(n.client, 0, podAddress).Flow, "")
	n.expect("a call through kube-proxy", n.connect(n.outside, 0, nodePort).Flow, nodePort)
}

func TestAddressesAndConnectionsAreFoundInTheirOwnNamespace(t *testing.T) {
	n := newTestNode(t)
	tables := NewTables(n.cfg)
	for address, want := range map[string]bool{"10.0.1.1": true, "fd00:3::1": true, "::ffff:10.0.2.1": true, "10.0.1.2": false} {
		if got := tables.HasAddress(netip.MustParseAddr(address)); got != want {
			t.Errorf("The node has %s: %v, want %v", address, got, want)
		}
	}
	expectConnected := func(pod string, want bool) {
		t.Helper()
		got, err := tables.IsConnectedTo(t.Context(), netip.MustParseAddr(pod), []netip.AddrPort{netip.MustParseAddrPort(clusterIP)})
		if got != want || err != nil {
			t.Errorf("%s is connected: %v (%v), want %v", pod, got, err, want)
		}
	}
	n.connect(n.outside, 0, clusterIP)
	n.connect(n.client, 0, otherClusterIP)
	expectConnected("10.0.1.2", false)
	expectConnected("10.0.3.2", false)
	namespacetest.BindMount(t, n.outside, n.cfg.Namespaces, "new")
	expectConnected("10.0.3.2", true)
	expectConnected("fd00:3::2", true)
}

func TestProblemsAreReportedWithoutFalseAlarms(t *testing.T) {
	withCilium := func(n *testNode, valueSize uint32) *ciliumtest.Node {
		maps := ciliumtest.NewNode(n.t, valueSize)
		n.cfg.NodeRoot = maps.Root
		return maps
	}
	for name, c := range map[string]struct {
		prepare func(*testNode)
		want    string
	}{
		"kube-proxy":                       {prepare: func(n *testNode) { n.connect(n.client, 0, clusterIP) }},
		"no connection to the API server":  {prepare: func(*testNode) {}},
		"the API server refuses":           {prepare: func(n *testNode) { n.listener.Close() }},
		"the node's namespace isn't given": {prepare: func(n *testNode) { n.cfg.NodeNetnsPath = "" }, want: "agent.sever.nodeNamespaces"},
		"the node's root isn't given":      {prepare: (*testNode).bypassConntrack, want: "agent.sever.processes"},
		"an unknown proxy":                 {prepare: func(n *testNode) { n.bypassConntrack(); n.cfg.NodeRoot = n.t.TempDir() }, want: "use kube-proxy or Cilium"},
		"an unknown Cilium":                {prepare: func(n *testNode) { withCilium(n, ciliumtest.ValueSize+8) }, want: "use Cilium 1.20"},
		"Cilium translates packets": {prepare: func(n *testNode) {
			n.bypassConntrack()
			withCilium(n, ciliumtest.ValueSize).Connect(n.connect(n.client, 0, clusterIP).Remote.String(), clusterIP, podAddress, 0)
		}},
		"Cilium translates sockets": {prepare: func(n *testNode) {
			conn := n.connect(n.client, 0, podAddress)
			n.bypassConntrack()
			withCilium(n, ciliumtest.ValueSize).ConnectSocket(cookieOf(n.t, conn), clusterIP, podAddress)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			c.prepare(n)
			var got error
			n.runIn(n.client, func() error { // the client stands in for the severer's pod
				got = NewTables(n.cfg).Problem(t.Context(), netip.MustParseAddrPort(clusterIP).Addr())
				return nil
			})
			if (got == nil) != (c.want == "") || got != nil && !strings.Contains(got.Error(), c.want) {
				t.Errorf("The problem is %v, want %q", got, c.want)
			}
		})
	}
}
