package sweep

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/cilium/ciliumtest"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// routeWithoutConntrack makes the node translate failingService packet by packet, as Cilium does by default.
func (n *testNetwork) routeWithoutConntrack() {
	n.applyNftRules(n.node, `table ip stateless {
		chain prerouting {
			type filter hook prerouting priority -400;
			ip daddr 10.96.0.2 tcp dport 80 notrack ip daddr set 10.0.2.2 tcp dport set 8080
			ip saddr 10.0.2.2 tcp sport 8080 notrack ip saddr set 10.96.0.2 tcp sport set 80
		}
	}`)
}

func TestServicesThatBypassConntrackAreReportedBeforehandAndInASweep(t *testing.T) {
	for name, bypassesConntrack := range map[string]bool{"kube-proxy": false, "eBPF": true} {
		t.Run(name, func(t *testing.T) {
			n, order := newTestNetwork(t), failingPodOrder()
			order.Services, n.sweeper.cfg.APIServerClusterIP = []string{"10.96.0.2"}, netip.MustParseAddr("10.96.0.2")
			want := ""
			if bypassesConntrack {
				namespacetest.RequireRealRoot(t, "rewrite packets with nftables")
				n.routeWithoutConntrack()
				want = v1alpha1.ReasonNoConntrack
			}
			n.startEchoApp(hostFailing)
			n.dial(n.hosts[hostClient], "tcp", failingService)
			n.runIn(n.hosts[hostClient], func() error { // the client stands in for the severer's own connection
				if got := reportWithError(wire.SweepReport{}, n.sweeper.checkPrerequisites(t.Context())); got.SweepFailureReason != want {
					t.Errorf("The check says %+v, want the reason %q", got, want)
				}
				return nil
			})
			n.powerOffFailingPod()
			got := reportWithError(n.sweeper.sweepOnce(t.Context(), newSweepTargets(order)))
			if got.SweepFailureReason != want || strings.Contains(got.Detail, "socketLB") != bypassesConntrack {
				t.Errorf("The sweep reports %+v, want the reason %q", got, want)
			}
		})
	}
}

func TestCiliumsMapsShowTheConnectionsThroughServices(t *testing.T) {
	node, n, order := ciliumtest.NewNode(t, ciliumtest.ValueSize), newTestNetwork(t), failingPodOrder()
	order.Services, n.sweeper.cfg.APIServerClusterIP, n.sweeper.cfg.NodeRoot = []string{"10.96.0.2"}, netip.MustParseAddr("10.96.0.2"), node.Root
	n.routeWithoutConntrack()
	n.startEchoApp(hostFailing)
	toFailing, toHealthy := n.dial(n.hosts[hostClient], "tcp", failingService), n.dial(n.hosts[hostClient], "tcp", failingService)
	node.Connect(toFailing.LocalAddr().String(), failingService, "10.0.2.2:8080", 0)
	node.Connect(toHealthy.LocalAddr().String(), failingService, "10.0.3.2:8080", 0) // the sweeper believes the map
	n.runIn(n.hosts[hostClient], func() error { return n.sweeper.checkPrerequisites(t.Context()) })

	n.powerOffFailingPod()
	got, err := n.sweeper.sweepOnce(t.Context(), newSweepTargets(order))
	if err != nil || got.ClosedConnections != 1 || n.isEstablished(toFailing) || !n.isEstablished(toHealthy) {
		t.Errorf("The sweep reports %+v and %v, want only the connection to the failed pod closed", got, err)
	}
}

func TestASocketThatCiliumHasConnectedForAServiceIsNotDirect(t *testing.T) {
	node, n, order := ciliumtest.NewNode(t, ciliumtest.ValueSize), newTestNetwork(t), failingPodOrder()
	order.SparesDirect, n.sweeper.cfg.NodeRoot = order.Addresses, node.Root
	n.startEchoApp(hostFailing)
	ofService := n.dial(n.hosts[hostClient], "tcp", "10.0.2.2:8080")
	node.ConnectSocket(n.clientSockets(sockets.Established)[0].Cookie, failingService, "10.0.2.2:8080")
	direct := n.dial(n.hosts[hostClient], "tcp", "10.0.2.2:8080")

	n.powerOffFailingPod()
	n.expectSweep(order, wire.SweepReport{ClosedConnections: 1})
	if n.isEstablished(ofService) || !n.isEstablished(direct) {
		t.Error("The sweep has closed the wrong connection")
	}
}
