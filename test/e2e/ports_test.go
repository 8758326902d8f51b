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
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/test/e2e/fault"
)

// kubeletPort is the kubelet's port. The control plane can always reach it, but in some clusters the
// other nodes can't.
const kubeletPort = 10250

// serverPort is the port of the heartbeat servers.
const serverPort = 8883

// blockPort blocks a port between all nodes. With port 0, it only removes the blocks of earlier calls.
// A node loses its firewall rules when it restarts, so the tests call this before each fault.
func (env *testEnv) blockPort(ctx context.Context, protocol string, port int) error {
	return env.blockPortFrom(ctx, protocol, port, "")
}

// blockPortFrom blocks a port of all nodes for packets from sourceNode. If sourceNode is empty, the port is
// blocked for packets from all other nodes.
func (env *testEnv) blockPortFrom(ctx context.Context, protocol string, port int, sourceNode string) error {
	list, err := env.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range list.Items {
		if err := fault.UnblockPorts(ctx, env.faults, list.Items[i].Name); err != nil || port == 0 {
			if err != nil {
				return err
			}
			continue
		}
		var from []string
		for j := range list.Items {
			if i == j || sourceNode != "" && list.Items[j].Name != sourceNode {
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
		if err := fault.BlockPort(ctx, env.faults, list.Items[i].Name, protocol, port, from...); err != nil {
			return err
		}
	}
	return nil
}

// testAgentStopped suspends an agent while no node can reach the kubelet of another one. The node itself
// is healthy. So it must not become Dead, and must not be tainted.
func testAgentStopped(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	s.must(s.upgradeRelease("controller.taintNodes=true", "--wait"))
	s.must(s.setOnDeadPolicy(t.Context(), v1alpha1.OnDeadTaint, 2*time.Second))
	s.must(s.blockPort(t.Context(), "tcp", kubeletPort))
	t.Cleanup(func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if err := s.blockPort(ctx, "", 0); err != nil {
			t.Error(err)
		}
		if err := s.setOnDeadPolicy(ctx, v1alpha1.OnDeadAdvise, v1alpha1.DefaultTaintAfter); err != nil {
			t.Error(err)
		}
	})
	s.must(s.waitUntilAllReady(t.Context()))
	node := s.victimServer(t).Spec.NodeName
	s.markFaultStarted()
	resume := s.injectFault(func() {}, func() { s.signalAgent(t, node, "CONT", "") })
	stopped := ""
	for tainted := false; time.Since(s.faultStartedAt) < agentStopDuration && !tainted; {
		// The kubelet restarts a suspended agent because its probes fail. Then suspend the new one.
		stopped = s.signalAgent(t, node, "STOP", stopped)
		var err error
		tainted, err = s.hasTaint(node)
		s.must(err)
		if tainted {
			s.fail("%s was tainted", node)
		}
		s.must(sleep(t.Context(), time.Second))
	}
	s.expectColumnAlwaysZero(nodesPresence, "Dead")
	s.result.addObservation("%s: %s, neither Dead nor tainted", node, s.timeline.currentRow(kindMember, timelineMemberName(nodesPresence, node))["State"])
	resume()
	s.result.addObservation("after the agent resumed: nodes HEALTHY after %s", s.waitUntilPresenceHealthy(nodesPresence))
}

// testGossipUDPBlocked blocks the agents' UDP port between all nodes. No node may become Dead, and the Presence
// must say which port to open.
func testGossipUDPBlocked(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	s.markFaultStarted()
	repair := s.injectFault(func() { s.must(s.blockPort(t.Context(), "udp", gossip.DefaultPort)) }, func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if err := s.blockPort(ctx, "", 0); err != nil {
			t.Error(err)
		}
	})
	s.waitFor("the Presence to name the port", time.Minute, func() (bool, error) {
		var p v1alpha1.Presence
		if err := s.api.Get(t.Context(), client.ObjectKey{Namespace: rollcallNamespace, Name: nodesPresence}, &p); err != nil {
			return false, err
		}
		for _, m := range p.Status.NotAlive {
			if strings.Contains(m.Message, "UDP port 7946 is blocked") {
				return true, nil
			}
		}
		return false, fmt.Errorf("its status is %+v", p.Status.NotAlive)
	})
	s.result.addObservation("the message named the port after %s", formatSeconds(time.Since(s.faultStartedAt)))
	s.expectColumnAlwaysZero(nodesPresence, "Dead")
	repair()
	s.result.addObservation("after the port was open: nodes HEALTHY after %s", s.waitUntilPresenceHealthy(nodesPresence))
}

// missingImagePatch is a patch for the agents: an image that no node has and that is never pulled.
const missingImagePatch = `{"spec":{"template":{"spec":{"containers":[{"name":"agent","image":"missing:dev","imagePullPolicy":"Never"}]}}}}`

// testAgentImageMissing updates the agents to an image that can't be pulled. The first node to be updated then
// has no agent. The Presence must still count this node, and say why the agent is missing.
func testAgentImageMissing(t *testing.T, s *faultScenario) {
	set := "daemonset/" + releaseName + "-agent"
	s.markFaultStarted()
	repair := s.injectFault(func() {
		_, err := s.runCommand(t.Context(), "", s.kubectl, "patch", set, "--namespace", rollcallNamespace, "--patch", missingImagePatch)
		s.must(err)
	}, func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if _, err := s.runCommand(ctx, "", s.kubectl, "rollout", "undo", set, "--namespace", rollcallNamespace); err != nil {
			t.Error(err)
		}
	})
	s.waitFor("the Presence to say why a node has no agent", 3*time.Minute, func() (bool, error) {
		var p v1alpha1.Presence
		if err := s.api.Get(t.Context(), client.ObjectKey{Namespace: rollcallNamespace, Name: nodesPresence}, &p); err != nil {
			return false, err
		}
		for _, m := range p.Status.NotAlive {
			if m.State == string(verdict.AgentDown) && strings.Contains(m.Message, "ErrImageNeverPull") {
				s.result.addObservation("%s", m.Message)
				return int(p.Status.Counts.Members) == len(s.schedulableNodes(t)), fmt.Errorf("it counts %d members", p.Status.Counts.Members)
			}
		}
		return false, fmt.Errorf("its status is %+v", p.Status.NotAlive)
	})
	s.result.addObservation("the message named the reason after %s", formatSeconds(time.Since(s.faultStartedAt)))
	repair()
	s.result.addObservation("after the update was undone: nodes HEALTHY after %s", s.waitUntilPresenceHealthy(nodesPresence))
}

const agentStopDuration = time.Minute

// signalAgent sends a signal to the agent of a node, and returns the ID of the agent's container. It skips
// the container with the ID skipID, which has already received the signal.
func (s *faultScenario) signalAgent(t *testing.T, node, signal, skipID string) string {
	t.Helper()
	ctx, cancel := cleanupContext(t)
	defer cancel()
	agents, err := s.componentPods(ctx, "agent")
	if err != nil {
		t.Error(err)
		return skipID
	}
	for i := range agents {
		id, err := containerID(&agents[i])
		if agents[i].Spec.NodeName != node || err != nil || id == skipID {
			continue
		}
		if err := fault.Signal(ctx, s.faults, node, id, signal); err != nil {
			t.Logf("The agent's container may be gone: %v", err)
			continue
		}
		return id
	}
	return skipID
}
