package sweep

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/vishvananda/netlink"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// failingPodOrder orders a sweep of the pod that fails, however short its silence is.
func failingPodOrder() *v1alpha1.SweepOrder {
	return &v1alpha1.SweepOrder{Round: 1, Addresses: []string{"10.0.2.2", "fd00:2::2"}, Except: []string{"10.96.0.9"}}
}

// sweepOnce makes a pass for one order.
func (s *Sweeper) sweepOnce(ctx context.Context, t sweepTargets) (wire.SweepReport, error) {
	f := newSweepState(t)
	_ = s.sweepAll(ctx, []*sweepState{f}) // f.err includes this error
	return f.result, f.err
}

func (n *testNetwork) expectSweep(order *v1alpha1.SweepOrder, want wire.SweepReport) {
	n.t.Helper()
	if got, err := n.sweeper.sweepOnce(n.t.Context(), newSweepTargets(order)); err != nil || got != want {
		n.t.Fatalf("The sweep has done %+v (%v), want %+v", got, err, want)
	}
}

func expectAborted(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, syscall.ECONNABORTED) {
		t.Errorf("The client %s got %v, want ECONNABORTED", what, err)
	}
}

func TestEveryKindOfClientOfADeadPodIsFreedAndNoOther(t *testing.T) {
	n := newTestNetwork(t)
	n.startEchoApp(hostFailing)
	n.startEchoApp(hostHealthy)
	pod := n.hosts[hostClient]
	idle := map[string]net.Conn{
		"of a Service":                n.dial(pod, "tcp", failingService),
		"of an IPv6 Service":          n.dial(pod, "tcp", failingServiceIPv6),
		"of the pod's address":        n.dial(pod, "tcp", "10.0.2.2:8080"),
		"of the pod's IPv6 address":   n.dial(pod, "tcp", "[fd00:2::2]:8080"),
		"on the node, of a Service":   n.dial(n.node, "tcp", failingService),
		"on the node, of the address": n.dial(n.node, "tcp", "10.0.2.2:8080"),
	}
	busy, halfClosed := n.dial(pod, "tcp", failingService), n.dial(pod, "tcp", failingService).(*net.TCPConn)
	living := []net.Conn{n.dial(pod, "tcp", healthyService), n.dial(pod, "tcp", "10.0.3.2:8080")}
	spared, outside, udp := n.dial(pod, "tcp", exemptService), n.dial(n.hosts[hostOutside], "tcp", nodePort), n.dial(pod, "udp", failingService)
	if host, err := roundTripByte(udp); err != nil || host != hostFailing {
		t.Fatalf("Host %d has answered over UDP (%v)", host, err)
	}
	listener := namespacetest.Listen(t, pod, "tcp", ":5432")
	n.dial(n.hosts[hostFailing], "tcp", "10.0.1.2:5432")
	accepted, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()

	n.powerOffFailingPod()
	if _, err := busy.Write([]byte("question")); errors.Join(err, halfClosed.CloseWrite()) != nil {
		t.Fatal(err)
	}
	idle["that has sent a question"], idle["that has closed its half"] = busy, halfClosed
	connecting := make(chan error, 1)
	go func() {
		_, err := namespacetest.TryDial(t, pod, "10.0.1.2", failingService)
		connecting <- err
	}()
	harness.Eventually(t, "the client has sent its SYN again", func() bool {
		return slices.ContainsFunc(n.clientSockets(sockets.SynSent), func(s sockets.Socket) bool { return s.RetransmitTimeouts > 0 })
	})
	n.routeServicesTo(hostHealthy)
	n.expectSweep(failingPodOrder(), wire.SweepReport{ClosedConnections: int32(len(idle)) + 1, DeletedConntrackEntries: 2})

	for what, c := range idle {
		_, err := c.Read(make([]byte, 1))
		expectAborted(t, what, err)
	}
	expectAborted(t, "in SYN_SENT", <-connecting)
	if _, err := roundTripByte(outside); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("The client of the NodePort got %v, want a reset from the living pod", err)
	}
	if host, err := roundTripByte(udp); err != nil || host != hostHealthy {
		t.Errorf("Host %d has answered over UDP (%v), want the living pod", host, err)
	}
	for _, c := range living {
		if _, err := roundTripByte(c); err != nil {
			t.Errorf("The client of the living pod at %v got %v", c.RemoteAddr(), err)
		}
	}
	if !n.isEstablished(spared) || !n.isEstablished(accepted) {
		t.Errorf("Still open: through the excepted Service %t, from the dead pod %t; want both", n.isEstablished(spared), n.isEstablished(accepted))
	}
	n.expectSweep(failingPodOrder(), wire.SweepReport{})
}

func TestWhichConnectionsStayOpen(t *testing.T) {
	aMinute := metav1.Duration{Duration: time.Minute}
	for name, c := range map[string]struct {
		prepare func(*testNetwork, *v1alpha1.SweepOrder, net.Conn)
		want    wire.SweepReport
	}{
		"a pod answers, because its node is back or another pod has its address": {
			func(*testNetwork, *v1alpha1.SweepOrder, net.Conn) {}, wire.SweepReport{RespondingPodAddresses: 1},
		},
		"a pod has acknowledged something, though a firewall stops the severer": {
			func(n *testNetwork, o *v1alpha1.SweepOrder, _ net.Conn) {
				n.powerOffFailingPod()
				o.SilentFor = aMinute
			}, wire.SweepReport{RespondingPodAddresses: 1},
		},
		"a pod of a frozen node has sent data": {
			func(n *testNetwork, o *v1alpha1.SweepOrder, c net.Conn) {
				roundTripByte(c)
				o.Frozen, o.SilentFor = true, aMinute
			}, wire.SweepReport{RespondingPodAddresses: 1},
		},
		"a pod with hostNetwork has another port": {
			func(n *testNetwork, o *v1alpha1.SweepOrder, _ net.Conn) {
				n.powerOffFailingPod()
				o.Addresses = []string{"10.0.2.2:9090"}
			}, wire.SweepReport{},
		},
		"the client is an observer": {
			func(n *testNetwork, _ *v1alpha1.SweepOrder, _ net.Conn) {
				n.powerOffFailingPod()
				n.sweeper.cfg.ObserverAddresses = func() map[netip.Addr]bool { return map[netip.Addr]bool{netip.MustParseAddr("10.0.1.2"): true} }
			}, wire.SweepReport{},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n, order := newTestNetwork(t), failingPodOrder()
			n.startEchoApp(hostFailing)
			client := n.dial(n.hosts[hostClient], "tcp", "10.0.2.2:8080")
			c.prepare(n, order, client)
			if n.expectSweep(order, c.want); !n.isEstablished(client) {
				t.Error("The connection is closed")
			}
		})
	}
}

func TestAcknowledgementsOfAFrozenNodeAreNoSignOfLife(t *testing.T) {
	n, order := newTestNetwork(t), failingPodOrder()
	namespacetest.Listen(t, n.hosts[hostFailing], "tcp", ":8080") // the kernel accepts connections, but no process serves them
	client := n.dial(n.hosts[hostClient], "tcp", failingService)
	order.Frozen, order.SilentFor, order.Addresses = true, metav1.Duration{Duration: time.Minute}, []string{"10.0.2.2:8080"}
	harness.Eventually(t, "the connection is old enough to be closed", func() bool {
		done, err := n.sweeper.sweepOnce(t.Context(), newSweepTargets(order))
		return err == nil && done.ClosedConnections == 1
	})
	_, err := roundTripByte(client)
	expectAborted(t, "of the frozen node", err)
}

func TestWithoutTheNodesNamespaceOnlyDirectConnectionsAreClosed(t *testing.T) {
	n := newTestNetwork(t)
	if err := n.sweeper.checkPrerequisites(t.Context()); err != nil {
		t.Fatalf("With all privileges, the check says: %v", err)
	}
	n.sweeper.cfg.NodeNetnsPath = ""
	if got := reportWithError(wire.SweepReport{}, n.sweeper.checkPrerequisites(t.Context())); got.SweepFailureReason != v1alpha1.ReasonNoConntrack || !strings.Contains(got.Detail, "agent.sever.nodeNamespaces") {
		t.Errorf("The check says %+v, want NoConntrack and the Helm value", got)
	}
	n.startEchoApp(hostFailing)
	direct, routed := n.dial(n.hosts[hostClient], "tcp", "10.0.2.2:8080"), n.dial(n.hosts[hostClient], "tcp", failingService)
	n.powerOffFailingPod()
	n.runIn(n.node, func() error { // the probe must not leave the test's network
		done, err := n.sweeper.sweepOnce(t.Context(), newSweepTargets(failingPodOrder()))
		if got := reportWithError(done, err); got.ClosedConnections != 1 || got.SweepFailureReason != v1alpha1.ReasonNoConntrack {
			t.Errorf("The sweep reports %+v, want 1 connection and NoConntrack", got)
		}
		return nil
	})
	if n.isEstablished(direct) || !n.isEstablished(routed) {
		t.Errorf("Still open: direct %t, through the Service %t; want only the second", n.isEstablished(direct), n.isEstablished(routed))
	}
}

func TestCheckNamesAWrongDirectory(t *testing.T) {
	n := newTestNetwork(t)
	n.sweeper.cfg.Namespaces = t.TempDir()
	if got := reportWithError(wire.SweepReport{}, n.sweeper.checkPrerequisites(t.Context())); got.SweepFailureReason != v1alpha1.ReasonKernelBlind || !strings.Contains(got.Detail, "agent.sever.networkNamespaces") {
		t.Errorf("The check says %+v, want KernelBlind and the Helm value", got)
	}
}

// fakeReporter is a Reporter that keeps the last report about each node.
type fakeReporter struct{ sync.Map }

func (r *fakeReporter) ReportSweep(node string, s wire.SweepReport) { r.Store(node, s) }
func (r *fakeReporter) ForgetSweep(node string)                     { r.Delete(node) }

func (n *testNetwork) keepReports() *fakeReporter {
	reporter := &fakeReporter{}
	n.sweeper.cfg.Reporter, n.sweeper.orders = reporter, NewOrderBook(reporter)
	return reporter
}

func TestOnlyRenewedOrdersOfTheInstallationAreFollowed(t *testing.T) {
	n := newTestNetwork(t)
	reporter := n.keepReports()
	n.startEchoApp(hostFailing)
	client := n.dial(n.hosts[hostClient], "tcp", failingService)
	n.powerOffFailingPod()
	ordered := func(namespace, node string, renewal int64) *v1alpha1.Failover {
		order := failingPodOrder()
		order.RenewedAt = metav1.NewMicroTime(time.Unix(renewal, 0))
		return &v1alpha1.Failover{
			Namespace: namespace, UID: "uid",
			Spec:   v1alpha1.FailoverSpec{Scope: v1alpha1.ScopeNode, Server: node},
			Status: v1alpha1.FailoverStatus{Node: &v1alpha1.NodeFailoverStatus{Sweep: order}},
		}
	}
	for _, fo := range []*v1alpha1.Failover{
		ordered("shop", "node-2", 1), ordered("shop", "node-2", 2), // Failovers in a user's namespace
		ordered("rollcall-system", "node-1", 1), ordered("rollcall-system", "node-1", 2), // about the severer's own node
		ordered("rollcall-system", "node-2", 1), ordered("rollcall-system", "node-2", 1), // from before the severer started
	} {
		if n.sweeper.Follow(fo); len(n.sweeper.beginPass().Sweeps) > 0 {
			t.Fatalf("The sweeper follows the order in namespace %s about %s", fo.Namespace, fo.Spec.Server)
		}
	}
	harness.Start(t, n.sweeper)
	renewed := ordered("rollcall-system", "node-2", 2)
	n.sweeper.Follow(renewed)
	harness.Eventually(t, "the sweeper reports the sweep, and that it has no problem", func() bool {
		other, _ := reporter.Load("node-2")
		own, _ := reporter.Load("node-1")
		return other == wire.SweepReport{FailoverUID: "uid", Round: 1, ClosedConnections: 1} && own == wire.SweepReport{}
	})
	_, err := roundTripByte(client)
	expectAborted(t, "of the Service", err)
	n.sweeper.Forget(renewed)
	if last, stays := reporter.Load("node-2"); stays {
		t.Errorf("The report %+v stays after the Failover", last)
	}
}

// BenchmarkSweep closes connections through a Service, on a node with 100 pods. It includes the time
// podDialTimeout, in which the dead pod could answer.
func BenchmarkSweep(b *testing.B) {
	for _, connections := range []int{1000, 10000} {
		b.Run(fmt.Sprint(connections), func(b *testing.B) {
			n := newTestNetwork(b)
			for i := range 99 {
				pod := namespacetest.New(b)
				namespacetest.Listen(b, pod, "tcp4", ":80")
				namespacetest.BindMount(b, pod, n.sweeper.cfg.Namespaces, fmt.Sprint(i))
			}
			listener := namespacetest.Listen(b, n.hosts[hostFailing], "tcp", ":8080")
			b.ReportAllocs()
			for b.Loop() {
				b.StopTimer()
				n.applyNftRules(n.hosts[hostFailing], "flush ruleset")
				clients := n.openManyClients(listener, connections)
				n.powerOffFailingPod()
				runtime.GC()
				b.StartTimer()
				n.expectSweep(failingPodOrder(), wire.SweepReport{ClosedConnections: int32(connections)})
				b.StopTimer()
				for _, c := range clients {
					c.Close()
				}
				b.StartTimer()
			}
		})
	}
}

// openManyClients opens many connections through the Service. The application forgets each without a packet, so that
// they need half as many files.
func (n *testNetwork) openManyClients(listener *net.TCPListener, size int) (clients []net.Conn) {
	const tcpRepair = 19
	n.runIn(n.hosts[hostClient], func() error {
		for range size {
			client, err := (&net.Dialer{KeepAlive: -1}).Dial("tcp", failingService)
			if err != nil {
				return err
			}
			clients = append(clients, client)
			app, err := listener.AcceptTCP()
			if err != nil {
				return err
			}
			raw, _ := app.SyscallConn()
			raw.Control(func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpRepair, 1) })
			if err := errors.Join(err, app.Close()); err != nil {
				return err
			}
		}
		return nil
	})
	return clients
}

// BenchmarkListConntrack compares the streaming reader of package sockets with the library netlink, which
// returns the whole table at once.
func BenchmarkListConntrack(b *testing.B) {
	const connections = 10000
	n := newTestNetwork(b)
	for _, c := range n.openManyClients(namespacetest.Listen(b, n.hosts[hostFailing], "tcp", ":8080"), connections) {
		b.Cleanup(func() { c.Close() })
	}
	table, err := sockets.OpenConntrack(n.node)
	if err != nil {
		b.Fatal(err)
	}
	defer table.Close()
	b.Run("Rollcall", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			entries := 0
			if err := table.List(func(sockets.ConntrackEntry) { entries++ }); err != nil || entries < connections {
				b.Fatal(entries, err)
			}
		}
	})
	b.Run("netlink", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			var entries []*netlink.ConntrackFlow
			n.runIn(n.node, func() (err error) {
				entries, err = netlink.ConntrackTableList(netlink.ConntrackTable, netlink.FAMILY_V4)
				return err
			})
			if len(entries) < connections {
				b.Fatal(len(entries))
			}
		}
	})
}

func TestRequestsToANodeThatMayBeCutOffGetTheirTime(t *testing.T) {
	n := newTestNetwork(t)
	n.startEchoApp(hostFailing)
	n.startEchoApp(hostHealthy)
	namespacetest.Listen(t, n.hosts[hostFailing], "tcp", ":9090") // it never answers
	pod := n.hosts[hostClient]
	idle, undelivered, delivered := n.dial(pod, "tcp", failingService), n.dial(pod, "tcp", failingService), n.dial(pod, "tcp", "10.0.2.2:9090")
	n.dial(n.hosts[hostOutside], "tcp", nodePort)
	if _, err := delivered.Write([]byte("question")); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the pod has acknowledged a request", func() bool {
		return !slices.ContainsFunc(n.clientSockets(sockets.Established), func(s sockets.Socket) bool { return s.WriteQueue > 0 })
	})
	n.powerOffFailingPod()
	if _, err := undelivered.Write([]byte("question")); err != nil {
		t.Fatal(err)
	}
	n.routeServicesTo(hostHealthy)
	expectOnlyClosed := func(order *v1alpha1.SweepOrder, c net.Conn, what string, entries int32) {
		t.Helper()
		n.expectSweep(order, wire.SweepReport{ClosedConnections: 1, DeletedConntrackEntries: entries})
		_, err := c.Read(make([]byte, 1))
		expectAborted(t, what, err)
	}
	order := failingPodOrder()
	order.SparesWaiting = order.Addresses
	expectOnlyClosed(order, idle, "without a request", 0)
	order.SparesWaiting, order.SparesDelivered = nil, order.Addresses
	expectOnlyClosed(order, undelivered, "with an undelivered request", 0)
	expectOnlyClosed(failingPodOrder(), delivered, "with a delivered request", 1) // the entry is the NodePort's
}

func TestCallersThatPickedThePodCanBeSpared(t *testing.T) {
	n, order := newTestNetwork(t), failingPodOrder()
	n.startEchoApp(hostFailing)
	pod := n.hosts[hostClient]
	ofService := n.dial(pod, "tcp", failingService)
	direct := []net.Conn{n.dial(pod, "tcp", "10.0.2.2:8080"), n.dial(pod, "tcp", "[fd00:2::2]:8080"), n.dial(n.node, "tcp", "10.0.2.2:8080")}
	n.powerOffFailingPod()

	order.SparesDirect = order.Addresses
	n.expectSweep(order, wire.SweepReport{ClosedConnections: 1})
	_, err := ofService.Read(make([]byte, 1))
	expectAborted(t, "of the Service", err)
	n.expectSweep(failingPodOrder(), wire.SweepReport{ClosedConnections: int32(len(direct))})
}
