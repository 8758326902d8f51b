package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/store"
)

const (
	// nodeDownDuration is how long a node is powered off or disconnected. Kubernetes needs about 54 s to
	// notice.
	nodeDownDuration = 65 * time.Second
	// partitionDuration is how long a node can reach only the control plane. Kubernetes doesn't notice this.
	partitionDuration = 40 * time.Second
)

// deadStateRow matches a member with the state Dead.
var deadStateRow = tableRow{"State": string(verdict.Dead)}

// testNodePoweredOff powers off a server's node.
func testNodePoweredOff(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	victim := s.victimServer(t)
	s.runNodeOutage(victim.Spec.NodeName, victim.Name, nodeDownDuration, s.faults.PowerOff, s.faults.PowerOn)
}

// testNodeDiesWithAgentsServer powers off a node. Before that, a firewall lets the node's agent reach only the
// heartbeat server on the same node. So no other server can report that the agent's heartbeats stopped.
func testNodeDiesWithAgentsServer(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	victim := s.victimServer(t)
	node := victim.Spec.NodeName
	t.Cleanup(func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if err := s.blockPort(ctx, "", 0); err != nil {
			t.Error(err)
		}
	})
	s.must(s.blockPortFrom(t.Context(), "tcp", serverPort, node))
	s.waitFor("the agent to use only "+victim.Name, 3*time.Minute, func() (bool, error) {
		all := map[string]string{}
		_, err := s.sessions.stores[0].ListPresence(t.Context(), rollcallNamespace, nodesPresence, func(k store.KeyedSession) error {
			if strings.HasPrefix(k.Key.Client, node+":") && !k.Session.Offline {
				all[k.Key.Client] = k.Session.Server
			}
			return nil
		})
		if err != nil {
			return false, err
		}
		for _, server := range all {
			if server != rollcallNamespace+"/"+victim.Name {
				return false, fmt.Errorf("its sessions are %v", all)
			}
		}
		return len(all) == 2, fmt.Errorf("its sessions are %v", all)
	})
	s.must(s.blockPort(t.Context(), "", 0)) // the agent needs a few seconds to connect to other servers
	repair := s.makeNodeUnreachable(node, s.faults.PowerOff, s.faults.PowerOn)
	s.waitForNodeDeadOrIsolated(node)
	repair()
	s.result.addObservation("after the node was back: nodes HEALTHY after %s", s.waitUntilPresenceHealthy(nodesPresence))
}

// testNodeUnplugged disconnects the network of a server's node.
func testNodeUnplugged(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	victim := s.victimServer(t)
	s.runNodeOutage(victim.Spec.NodeName, victim.Name, nodeDownDuration, s.faults.DisconnectNetwork, s.faults.ReconnectNetwork)
}

// testNodePartitioned blocks traffic between a server's node and the other nodes. The control plane still
// reaches the node, so Kubernetes doesn't notice.
func testNodePartitioned(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	victim := s.victimServer(t)
	s.runNodeOutage(victim.Spec.NodeName, victim.Name, partitionDuration, s.faults.Partition, func(ctx context.Context, _ string) error { return s.faults.HealPartitions(ctx) })
}

// noteLeadersOnNode records whether a leader runs on the node. If it does, detection can take twice as long.
func (s *faultScenario) noteLeadersOnNode(node string) {
	if led := s.describeLeadersOn(s.t.Context(), node); led != "" {
		s.result.addObservation("%s leader was on the node", led)
	}
}

// makeNodeUnreachable makes a node unreachable for the others. The node may become Dead from now on. The
// returned function makes the node reachable again.
func (s *faultScenario) makeNodeUnreachable(node string, inject, undo func(context.Context, string) error) (repair func()) {
	s.t.Helper()
	s.allowedDeadNode = node
	s.markFaultStarted()
	return s.injectFault(func() {
		s.must(inject(s.t.Context(), node))
		if took := time.Since(s.faultStartedAt); took > time.Second { // A partition adds many firewall rules.
			s.result.addObservation("the fault was complete after %s", formatSeconds(took))
		}
	}, func() {
		ctx, cancel := cleanupContext(s.t)
		defer cancel()
		if err := undo(ctx, node); err != nil {
			s.t.Error(err)
		}
	})
}

// runNodeOutage makes a server's node unreachable for the given time. Rollcall must detect this and move the
// server's clients.
func (s *faultScenario) runNodeOutage(node, server string, duration time.Duration, inject, undo func(context.Context, string) error) {
	s.t.Helper()
	s.noteLeadersOnNode(node)
	repair := s.makeNodeUnreachable(node, inject, undo)
	s.waitForNodeDeadOrIsolated(node)
	s.result.addObservation("servers: DEAD 1 after %s", formatSeconds(s.waitForRow(kindMember, timelineMemberName(serversPresence, server), time.Minute, deadStateRow)))
	s.waitForClientsMoved(server, 90*time.Second)
	s.holdFaultFor(duration)
	s.result.addKubernetesReaction("%s", s.describeNotReady(kindNode, node))
	repair()
	s.result.addObservation("after the node was back: nodes HEALTHY after %s", s.waitUntilPresenceHealthy(nodesPresence))
}

// waitForNodeDeadOrIsolated waits until a node is Dead, or Isolated if its kubelet still reaches the control
// plane.
func (s *faultScenario) waitForNodeDeadOrIsolated(node string) {
	s.t.Helper()
	name, state := timelineMemberName(nodesPresence, node), ""
	match := func(r tableRow) bool {
		if r["State"] == string(verdict.Dead) || r["State"] == string(verdict.Isolated) {
			state = r["State"]
		}
		return state != ""
	}
	s.waitFor(node+" to be Dead or Isolated", time.Minute, func() (bool, error) {
		return !s.timeline.firstMatchAt(s.faultStartedAt, kindMember, name, match).IsZero(), fmt.Errorf("its status is %v", s.timeline.currentRow(kindMember, name))
	})
	s.result.addObservation("nodes: %s after %s", state, formatSeconds(s.timeline.firstMatchAt(s.faultStartedAt, kindMember, name, match).Sub(s.faultStartedAt)))
}

// testPacketLoss drops packets at a server's node. No node or server may become Dead. A client may go offline only if
// a capture proves that its pings didn't arrive. Clients may leave a server that answers late, and return.
func testPacketLoss(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	victim := s.victimServer(t)
	node := victim.Spec.NodeName
	s.excuseOfflineClients = s.capturePings(victim)
	s.markFaultStarted()
	heal := s.injectFault(func() { s.must(s.faults.SetPacketLoss(t.Context(), node, 30)) }, func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if err := s.faults.SetPacketLoss(ctx, node, 0); err != nil {
			t.Error(err)
		}
	})
	s.holdFaultFor(*packetLossDuration)
	s.expectColumnAlwaysZero(nodesPresence, "Dead")
	s.expectColumnAlwaysZero(serversPresence, "Dead")
	s.expectColumnAlwaysZero(serversPresence, "Overloaded")
	s.expectNoFailover()
	s.noteNonZeroColumns(nodesPresence, "Suspect", "Dead")
	s.noteServerStates()
	events, err := s.heartbeatClients.countSDKEvents(t.Context(), sdkPodName, s.faultStartedAt)
	s.must(err)
	s.result.addObservation("clients of the SDK moved on their own %d times", events["Moved late"]+events["Moved broken"])
	s.result.addKubernetesReaction("%s", s.describeNotReady(kindNode, node))
	s.result.Fault = fmt.Sprintf("30 %% of the packets to a node are lost, for %s", *packetLossDuration)
	heal()
}
