package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/store"
)

const (
	// darkFor is how long a node is powered off or disconnected. Kubernetes needs about 54 s to
	// notice.
	darkFor = 65 * time.Second
	// splitFor is how long a node can reach only the control plane. Kubernetes doesn't notice this.
	splitFor = 40 * time.Second
)

// dead matches a member with the state Dead.
var dead = row{"State": string(verdict.Dead)}

// poweredOff powers off a server's node.
func poweredOff(t *testing.T, s *scene) {
	s.needFaults(t)
	victim := s.victim(t)
	s.dark(victim.Spec.NodeName, victim.Name, darkFor, s.faults.PowerOff, s.faults.PowerOn)
}

// besideItsServer powers off a node. Before that, a firewall lets the node's agent reach only the
// heartbeat server on the same node. So no other server can report that the agent's heartbeats stopped.
func besideItsServer(t *testing.T, s *scene) {
	s.needFaults(t)
	victim := s.victim(t)
	node := victim.Spec.NodeName
	t.Cleanup(func() {
		ctx, cancel := lasting(t)
		defer cancel()
		if err := s.closePort(ctx, "", 0); err != nil {
			t.Error(err)
		}
	})
	s.must(s.closePortFrom(t.Context(), "tcp", serverPort, node))
	s.await("the agent to use only "+victim.Name, 3*time.Minute, func() (bool, error) {
		all := map[string]string{}
		_, err := s.witness.stores[0].ListPresence(t.Context(), namespace, nodes, func(k store.KeyedSession) error {
			if strings.HasPrefix(k.Key.Client, node+":") && !k.Session.Offline {
				all[k.Key.Client] = k.Session.Server
			}
			return nil
		})
		if err != nil {
			return false, err
		}
		for _, server := range all {
			if server != namespace+"/"+victim.Name {
				return false, fmt.Errorf("its sessions are %v", all)
			}
		}
		return len(all) == 2, fmt.Errorf("its sessions are %v", all)
	})
	s.must(s.closePort(t.Context(), "", 0)) // the agent needs a few seconds to connect to other servers
	mend := s.takeAway(node, s.faults.PowerOff, s.faults.PowerOn)
	s.lost(node)
	mend()
	s.line.say("after the node was back: nodes HEALTHY after %s", s.healthy(nodes))
}

// unplugged disconnects the network of a server's node.
func unplugged(t *testing.T, s *scene) {
	s.needFaults(t)
	victim := s.victim(t)
	s.dark(victim.Spec.NodeName, victim.Name, darkFor, s.faults.Unplug, s.faults.Plug)
}

// splitOff blocks traffic between a server's node and the other nodes. The control plane still
// reaches the node, so Kubernetes doesn't notice.
func splitOff(t *testing.T, s *scene) {
	s.needFaults(t)
	victim := s.victim(t)
	s.dark(victim.Spec.NodeName, victim.Name, splitFor, s.faults.Partition, func(ctx context.Context, _ string) error { return s.faults.HealPartitions(ctx) })
}

// sayWhoLeads records whether a leader runs on the node. If it does, detection can take twice as long.
func (s *scene) sayWhoLeads(node string) {
	if led := s.ledFrom(s.t.Context(), node); led != "" {
		s.line.say("%s leader was on the node", led)
	}
}

// takeAway makes a node unreachable for the others. The node may become Dead from now on. The
// returned function makes the node reachable again.
func (s *scene) takeAway(node string, away, back func(context.Context, string) error) (mend func()) {
	s.t.Helper()
	s.away = node
	s.begin()
	return s.fault(func() {
		s.must(away(s.t.Context(), node))
		if took := time.Since(s.began); took > time.Second { // A split adds many firewall rules.
			s.line.say("the fault was complete after %s", seconds(took))
		}
	}, func() {
		ctx, cancel := lasting(s.t)
		defer cancel()
		if err := back(ctx, node); err != nil {
			s.t.Error(err)
		}
	})
}

// dark makes a server's node unreachable for the given time. Rollcall must detect this and move the
// server's clients.
func (s *scene) dark(node, server string, length time.Duration, away, back func(context.Context, string) error) {
	s.t.Helper()
	s.sayWhoLeads(node)
	mend := s.takeAway(node, away, back)
	s.lost(node)
	s.line.say("servers: DEAD 1 after %s", seconds(s.said(members, memberOf(servers, server), time.Minute, dead)))
	s.movedAway(server, 90*time.Second)
	s.lasts(length)
	s.line.kubernetes("%s", s.unready(nodeReady, node))
	mend()
	s.line.say("after the node was back: nodes HEALTHY after %s", s.healthy(nodes))
}

// lost waits until a node is Dead, or Isolated if its kubelet still reaches the control plane.
func (s *scene) lost(node string) {
	s.t.Helper()
	name, state := memberOf(nodes, node), ""
	so := func(r row) bool {
		if r["State"] == string(verdict.Dead) || r["State"] == string(verdict.Isolated) {
			state = r["State"]
		}
		return state != ""
	}
	s.await(node+" to be Dead or Isolated", time.Minute, func() (bool, error) {
		return !s.world.line.first(s.began, members, name, so).IsZero(), fmt.Errorf("its status is %v", s.world.line.says(members, name))
	})
	s.line.say("nodes: %s after %s", state, seconds(s.world.line.first(s.began, members, name, so).Sub(s.began)))
}

// lossy drops packets at a server's node. No node or server may become Dead, and no client offline.
// But clients may leave a server that answers late, and return.
func lossy(t *testing.T, s *scene) {
	s.needFaults(t)
	victim := s.victim(t)
	node := victim.Spec.NodeName
	s.begin()
	heal := s.fault(func() { s.must(s.faults.SetPacketLoss(t.Context(), node, 30)) }, func() {
		ctx, cancel := lasting(t)
		defer cancel()
		if err := s.faults.SetPacketLoss(ctx, node, 0); err != nil {
			t.Error(err)
		}
	})
	s.lasts(*lossFor)
	s.never(nodes, "Dead")
	s.never(servers, "Dead")
	s.never(servers, "Overloaded")
	s.noFailover()
	s.saidOf(nodes, "Suspect", "Dead")
	s.saidOfServers()
	told, err := s.people.heard(t.Context(), sdkName, s.began)
	s.must(err)
	s.line.say("clients of the SDK moved on their own %d times", told["Moved late"]+told["Moved broken"])
	s.line.kubernetes("%s", s.unready(nodeReady, node))
	s.line.Fault = fmt.Sprintf("30 %% of the packets to a node are lost, for %s", *lossFor)
	heal()
}
