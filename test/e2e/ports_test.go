package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/agent/gossip"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/test/e2e/fault"
)

// kubeletPort is the kubelet's port. The control plane can always reach it, but in some clusters the
// other nodes can't.
const kubeletPort = 10250

// serverPort is the port of the heartbeat servers.
const serverPort = 8883

// closePort blocks a port between all nodes. With port 0, it only removes the blocks of earlier calls.
// A node loses its firewall rules when it restarts, so the tests call this before each fault.
func (w *world) closePort(ctx context.Context, protocol string, port int) error {
	return w.closePortFrom(ctx, protocol, port, "")
}

// closePortFrom blocks a port of all nodes for packets from one other node. If only is empty, the port is
// blocked for packets from all other nodes.
func (w *world) closePortFrom(ctx context.Context, protocol string, port int, only string) error {
	list, err := w.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range list.Items {
		if err := fault.UnblockPorts(ctx, w.faults, list.Items[i].Name); err != nil || port == 0 {
			if err != nil {
				return err
			}
			continue
		}
		var from []string
		for j := range list.Items {
			if i == j || only != "" && list.Items[j].Name != only {
				continue
			}
			from = append(from, list.Items[j].Spec.PodCIDR)
			for _, a := range list.Items[j].Status.Addresses {
				if a.Type == corev1.NodeInternalIP {
					from = append(from, a.Address)
				}
			}
		}
		if len(from) == 0 {
			continue
		}
		if err := fault.BlockPort(ctx, w.faults, list.Items[i].Name, protocol, port, from...); err != nil {
			return err
		}
	}
	return nil
}

// agentStopped suspends an agent while no node can reach the kubelet of another one. The node itself
// is healthy. So it must not become Dead, and must not be tainted.
func agentStopped(t *testing.T, s *scene) {
	s.needFaults(t)
	s.must(s.upgrade("controller.taintNodes=true", "--wait"))
	s.must(s.onDead(t.Context(), v1alpha1.OnDeadTaint, 2*time.Second))
	s.must(s.closePort(t.Context(), "tcp", kubeletPort))
	t.Cleanup(func() {
		ctx, cancel := lasting(t)
		defer cancel()
		if err := s.closePort(ctx, "", 0); err != nil {
			t.Error(err)
		}
		if err := s.onDead(ctx, v1alpha1.OnDeadAdvise, v1alpha1.DefaultTaintAfter); err != nil {
			t.Error(err)
		}
	})
	s.must(s.allReady(t.Context()))
	node := s.victim(t).Spec.NodeName
	s.begin()
	resume := s.fault(func() {}, func() { s.signalAgent(t, node, "CONT", "") })
	stopped := ""
	for tainted := false; time.Since(s.began) < agentFor && !tainted; {
		// The kubelet restarts a suspended agent because its probes fail. Then suspend the new one.
		stopped = s.signalAgent(t, node, "STOP", stopped)
		var err error
		tainted, err = s.hasTaint(node)
		s.must(err)
		if tainted {
			s.fail("%s was tainted", node)
		}
		s.must(pause(t.Context(), time.Second))
	}
	s.never(nodes, "Dead")
	s.line.say("%s: %s, neither Dead nor tainted", node, s.world.line.says(members, memberOf(nodes, node))["State"])
	resume()
	s.line.say("after the agent resumed: nodes HEALTHY after %s", s.healthy(nodes))
}

// udpBlocked blocks the agents' UDP port between all nodes. No node may become Dead, and the Presence
// must say which port to open.
func udpBlocked(t *testing.T, s *scene) {
	s.needFaults(t)
	s.begin()
	mend := s.fault(func() { s.must(s.closePort(t.Context(), "udp", gossip.DefaultPort)) }, func() {
		ctx, cancel := lasting(t)
		defer cancel()
		if err := s.closePort(ctx, "", 0); err != nil {
			t.Error(err)
		}
	})
	s.await("the Presence to name the port", time.Minute, func() (bool, error) {
		var p v1alpha1.Presence
		if err := s.api.Get(t.Context(), client.ObjectKey{Namespace: namespace, Name: nodes}, &p); err != nil {
			return false, err
		}
		for _, m := range p.Status.NotAlive {
			if strings.Contains(m.Message, "UDP port 7946 is blocked") {
				return true, nil
			}
		}
		return false, fmt.Errorf("its status is %+v", p.Status.NotAlive)
	})
	s.line.say("the message named the port after %s", seconds(time.Since(s.began)))
	s.never(nodes, "Dead")
	mend()
	s.line.say("after the port was open: nodes HEALTHY after %s", s.healthy(nodes))
}

// missing is a patch for the agents: an image that no node has and that is never pulled.
const missing = `{"spec":{"template":{"spec":{"containers":[{"name":"agent","image":"missing:dev","imagePullPolicy":"Never"}]}}}}`

// agentMissing updates the agents to an image that can't be pulled. The first node to be updated then
// has no agent. The Presence must still count this node, and say why the agent is missing.
func agentMissing(t *testing.T, s *scene) {
	set := "daemonset/" + release + "-agent"
	s.begin()
	mend := s.fault(func() {
		_, err := s.run(t.Context(), "", s.kubectl, "patch", set, "--namespace", namespace, "--patch", missing)
		s.must(err)
	}, func() {
		ctx, cancel := lasting(t)
		defer cancel()
		if _, err := s.run(ctx, "", s.kubectl, "rollout", "undo", set, "--namespace", namespace); err != nil {
			t.Error(err)
		}
	})
	s.await("the Presence to say why a node has no agent", 3*time.Minute, func() (bool, error) {
		var p v1alpha1.Presence
		if err := s.api.Get(t.Context(), client.ObjectKey{Namespace: namespace, Name: nodes}, &p); err != nil {
			return false, err
		}
		for _, m := range p.Status.NotAlive {
			if m.State == string(verdict.AgentDown) && strings.Contains(m.Message, "ErrImageNeverPull") {
				s.line.say("%s", m.Message)
				return int(p.Status.Counts.Members) == len(s.nodes(t)), fmt.Errorf("it counts %d members", p.Status.Counts.Members)
			}
		}
		return false, fmt.Errorf("its status is %+v", p.Status.NotAlive)
	})
	s.line.say("the message named the reason after %s", seconds(time.Since(s.began)))
	mend()
	s.line.say("after the update was undone: nodes HEALTHY after %s", s.healthy(nodes))
}

// agentFor is how long the agent is stopped.
const agentFor = time.Minute

// signalAgent sends a signal to the agent of a node, and returns the ID of the agent's container. If the
// container's ID equals but, it doesn't send the signal again.
func (s *scene) signalAgent(t *testing.T, node, signal, but string) string {
	t.Helper()
	ctx, cancel := lasting(t)
	defer cancel()
	agents, err := s.part(ctx, "agent")
	if err != nil {
		t.Error(err)
		return but
	}
	for i := range agents {
		id, err := containerOf(&agents[i])
		if agents[i].Spec.NodeName != node || err != nil || id == but {
			continue
		}
		if err := fault.Signal(ctx, s.faults, node, id, signal); err != nil {
			t.Logf("The agent's container may be gone: %v", err)
			continue
		}
		return id
	}
	return but
}
