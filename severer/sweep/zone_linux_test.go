package sweep

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// zoneSize is a third of 5,000 nodes.
const zoneSize = 1667

// ordersOfZone returns orders for 30 pods each, to which no client is connected.
func ordersOfZone(nodes int, nameFormat string) map[string]*v1alpha1.SweepOrder {
	orders := map[string]*v1alpha1.SweepOrder{}
	for node := range nodes {
		order := &v1alpha1.SweepOrder{Round: 1}
		for pod := range 30 {
			order.Addresses = append(order.Addresses, fmt.Sprintf("10.%d.%d.%d", 128+node/256, node%256, pod))
			order.Services = append(order.Services, fmt.Sprintf("10.97.%d.%d", node%160, pod))
		}
		orders[fmt.Sprintf(nameFormat, node)] = order
	}
	return orders
}

// renewAll delivers orders by node, and renews them.
func (n *testNetwork) renewAll(orders map[string]*v1alpha1.SweepOrder) {
	for node, order := range orders {
		for renewal := range int64(2) {
			renewed := *order
			renewed.RenewedAt = metav1.NewMicroTime(time.Unix(renewal, 0))
			n.sweeper.Follow(&v1alpha1.Failover{
				Namespace: "rollcall-system", UID: uidOf(node),
				Spec:   v1alpha1.FailoverSpec{Scope: v1alpha1.ScopeNode, Server: node},
				Status: v1alpha1.FailoverStatus{Node: &v1alpha1.NodeFailoverStatus{Sweep: &renewed}},
			})
		}
	}
}

func uidOf(node string) types.UID {
	return types.UID(fmt.Sprintf("%36s", node[:min(len(node), 36)]))
}

func TestOnePassServesTheOrdersOfAZone(t *testing.T) {
	n, passes := newTestNetwork(t), 0
	reporter := n.keepReports()
	n.sweeper.cfg.ObserverAddresses = func() map[netip.Addr]bool { passes++; return nil }
	n.startEchoApp(hostFailing)
	n.startEchoApp(hostHealthy)
	pod := n.hosts[hostClient]
	routed, direct := n.dial(pod, "tcp", failingService), n.dial(pod, "tcp", "10.0.2.2:8080")
	spared, living := n.dial(pod, "tcp", exemptService), n.dial(pod, "tcp", healthyService)
	n.powerOffFailingPod()
	orders := ordersOfZone(1000, "idle-%d")
	orders["dead"], orders["back"] = failingPodOrder(), &v1alpha1.SweepOrder{Round: 2, Addresses: []string{"10.0.3.2"}}
	// The terms of one order, such as these, must not apply to another's pods.
	orders["idle-0"].Frozen, orders["idle-1"].Except = true, []string{netip.MustParseAddrPort(failingService).Addr().String()}
	for _, order := range orders {
		order.Batched = true
	}
	n.renewAll(orders)
	if n.sweeper.runDuePass(t.Context()); passes != 1 {
		t.Errorf("The sweeper has made %d passes, want one", passes)
	}
	for node := range orders {
		want := wire.SweepReport{FailoverUID: string(uidOf(node)), Round: orders[node].Round}
		switch node {
		case "dead":
			want.ClosedConnections = 2
		case "back":
			want.RespondingPodAddresses = 1
		default:
			want = wire.SweepReport{}
		}
		if got, _ := reporter.LoadOrStore(node, wire.SweepReport{}); got != want {
			t.Fatalf("The report on %s is %+v, want %+v", node, got, want)
		}
	}
	if got := [...]bool{n.isEstablished(routed), n.isEstablished(direct), n.isEstablished(spared), n.isEstablished(living)}; got != [...]bool{false, false, true, true} {
		t.Errorf("Still open: %v, want only the connections through the excepted Service and to the living pod", got)
	}
}

func TestDialsToDeadPodsLeaveRoomInTheNeighbourTable(t *testing.T) {
	n, began := newTestNetwork(t), time.Now()
	// dial returns how many of the orders from first to last are postponed. Each has 128 pods that don't answer.
	dial := func(after time.Duration, first, last byte) (postponed int) {
		var sweeps []*sweepState
		for node := first; node <= last; node++ {
			sweeps = append(sweeps, sweepOfDeadPods(node, 128))
		}
		if err := n.sweeper.dialer.dial(began.Add(after), n.node, sweeps); err != nil {
			t.Fatal(err)
		}
		return len(slices.DeleteFunc(sweeps, func(f *sweepState) bool { return !f.isPostponed }))
	}
	got := [...]int{dial(0, 1, 6), dial(time.Second, 1, 4), dial(2*time.Second, 5, 6), dial(unansweredTime, 5, 6)}
	if got != [...]int{2, 4, 2, 0} {
		t.Errorf("The four passes have postponed %v orders, want the last two to get the next turn", got)
	}
}

func TestDeadPodsThatKeepShowingUpDoNotPostponeOthersForGood(t *testing.T) {
	for name, passes := range map[string][][]byte{"in one pass": {{1, 2, 3}}, "in a pass each": {{1}, {2}, {3}}} {
		t.Run(name, func(t *testing.T) {
			n, began, served := newTestNetwork(t), time.Now(), map[byte]bool{}
			for at := time.Duration(0); at <= 2*unansweredTime; at += unansweredTime / 2 {
				for _, nodes := range passes {
					var sweeps []*sweepState
					for _, node := range nodes {
						sweeps = append(sweeps, sweepOfDeadPods(node, 200))
					}
					if err := n.sweeper.dialer.dial(began.Add(at), n.node, sweeps); err != nil {
						t.Fatal(err)
					}
					for i, f := range sweeps {
						served[nodes[i]] = served[nodes[i]] || !f.isPostponed
					}
					if dialed := len(n.sweeper.dialer.unansweredAt); dialed > maxUnansweredPods {
						t.Fatalf("%d pods were dialed in vain", dialed)
					}
				}
			}
			if !served[1] || !served[2] || !served[3] {
				t.Errorf("The orders were served: %v, want all", served)
			}
		})
	}
}

func sweepOfDeadPods(node, pods byte) *sweepState {
	f := newSweepState(sweepTargets{})
	f.failoverUID = fmt.Sprint(node)
	for pod := range pods {
		a := netip.AddrFrom4([4]byte{10, 128, node, pod})
		f.dialAddressByPod[a] = netip.AddrPortFrom(a, 8080)
	}
	return f
}

func TestAPostponedOrderClosesAndConfirmsNothing(t *testing.T) {
	n := newTestNetwork(t)
	reporter := n.keepReports()
	n.startEchoApp(hostFailing)
	client := n.dial(n.hosts[hostClient], "tcp", failingService)
	n.powerOffFailingPod()
	for i := range maxUnansweredPods {
		n.sweeper.dialer.unansweredAt[netip.AddrFrom4([4]byte{10, 128, byte(i >> 8), byte(i)})] = time.Now().Add(time.Hour)
	}
	order := failingPodOrder()
	order.Batched, order.RenewsBatch = true, 1
	pass := func() (isOpen, isConfirmed bool) {
		n.renewAll(map[string]*v1alpha1.SweepOrder{"dead": order})
		n.sweeper.runDuePass(t.Context())
		_, isConfirmed = reporter.Load(n.sweeper.cfg.Node)
		return n.isEstablished(client), isConfirmed
	}
	if isOpen, isConfirmed := pass(); !isOpen || isConfirmed {
		t.Errorf("Without room to dial, the connection is open: %t, and the batch is confirmed: %t", isOpen, isConfirmed)
	}
	clear(n.sweeper.dialer.unansweredAt)
	if isOpen, isConfirmed := pass(); isOpen || !isConfirmed {
		t.Errorf("With room to dial, the connection is open: %t, and the batch is confirmed: %t", isOpen, isConfirmed)
	}
}

func TestAProblemWithAllBatchedOrdersIsReportedOnce(t *testing.T) {
	n := newTestNetwork(t)
	reporter := n.keepReports()
	n.sweeper.cfg.NodeNetnsPath = ""
	orders := ordersOfZone(10, "dead-%d")
	for _, order := range orders {
		order.Batched, order.RenewsBatch = true, 7
	}
	n.renewAll(orders)
	n.sweeper.runDuePass(t.Context())
	own, _ := reporter.LoadAndDelete(n.sweeper.cfg.Node)
	if got, _ := own.(wire.SweepReport); got.Batch.Number != 7 || got.Batch.Problem == "" {
		t.Errorf("The report on the severer's node is %+v, want batch 7 with a problem", own)
	}
	for node, report := range reporter.Range {
		t.Errorf("The severer also reports on %s: %+v", node, report)
	}
}

// BenchmarkSweepOfZone follows one renewal of the orders for many failed nodes. The node has 100 pods, and 1,000
// connections to a healthy pod. Nothing needs to be closed, as in most passes.
func BenchmarkSweepOfZone(b *testing.B) {
	for _, nodes := range []int{1, zoneSize} {
		b.Run(fmt.Sprint(nodes), func(b *testing.B) {
			n, orders := newTestNetwork(b), ordersOfZone(nodes, "dead-%d")
			for i := range 99 {
				pod := namespacetest.New(b)
				namespacetest.Listen(b, pod, "tcp4", ":80")
				namespacetest.BindMount(b, pod, n.sweeper.cfg.Namespaces, fmt.Sprint(i))
			}
			for _, c := range n.openManyClients(namespacetest.Listen(b, n.hosts[hostFailing], "tcp", ":8080"), 1000) {
				b.Cleanup(func() { c.Close() })
			}
			b.ReportAllocs()
			for b.Loop() {
				n.renewAll(orders)
				n.sweeper.runDuePass(b.Context())
			}
		})
	}
}
