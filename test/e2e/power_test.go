package e2e

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// powerOffDetectionTarget is the time limit from powering a node off until its status is Dead. The table only counts
// how often it is exceeded. The test doesn't fail, because a busy machine can exceed it.
const powerOffDetectionTarget = 3 * time.Second

type powerOffResult struct {
	round              int
	node               string
	leadersOnNode      string        // which leaders ran on the node, in words; empty if none
	kubeletPortBlocked bool          // whether the kubelets' port was blocked between nodes
	detectedAfter      time.Duration // time from the power-off until the node's state was Dead
}

// deadNodesEvent is a status of the Presence "nodes" that contains dead nodes.
type deadNodesEvent struct {
	at    time.Time
	nodes []string
}

// watchForDeadNodes watches the Presence "nodes", and sends the first status that contains dead nodes.
func (s *faultScenario) watchForDeadNodes(t *testing.T) <-chan deadNodesEvent {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	events, err := s.api.Watch(ctx, &v1alpha1.PresenceList{}, client.InNamespace(rollcallNamespace), client.MatchingFields{"metadata.name": nodesPresence})
	s.must(err)
	result := make(chan deadNodesEvent, 1)
	go func() {
		defer events.Stop()
		for e := range events.ResultChan() {
			p, ok := e.Object.(*v1alpha1.Presence)
			if !ok {
				continue
			}
			h := deadNodesEvent{at: time.Now()}
			for _, m := range p.Status.NotAlive {
				if m.State == string(verdict.Dead) {
					h.nodes = append(h.nodes, m.Name)
				}
			}
			if len(h.nodes) > 0 {
				result <- h
				return
			}
		}
	}()
	return result
}

// TestPower powers off one node after the other, and lists how long it takes until each is Dead.
func TestPower(t *testing.T) {
	if *powerOffRounds == 0 {
		t.Skip("the flag -rounds is 0. Run `make measure NAME=power`")
	}
	env := requireCluster(t)
	env.requireFaultInjector(t)
	env.installFullProfile(t)
	env.startClientsAndWatchers(t)
	env.runScenario(t, "an agent is stopped where port 10250 is closed", testAgentStopped)
	env.runScenario(t, "gossip is blocked over UDP", testGossipUDPBlocked)
	env.runScenario(t, "the image of an agent can't be pulled", testAgentImageMissing)
	t.Cleanup(func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if err := env.blockPort(ctx, "", 0); err != nil {
			t.Error(err)
		}
	})
	var all []powerOffResult
	for round := 1; round <= *powerOffRounds && !t.Failed(); round++ {
		node := env.chooseNodeToPowerOff(t, round)
		closed := round%2 == 0 // Six rounds cover each kind of leader with the port open and blocked.
		port := 0
		if closed {
			port = kubeletPort
		}
		if err := env.blockPort(t.Context(), "tcp", port); err != nil {
			t.Fatal(err)
		}
		env.runScenario(t, fmt.Sprintf("power off %d", round), func(t *testing.T, s *faultScenario) {
			p := s.measurePowerOff(t, round, node)
			p.kubeletPortBlocked = closed
			all = append(all, p)
		})
		if round%roundsPerServerReplacement == 0 {
			for _, n := range env.schedulableNodes(t)[1:] {
				env.replacePods(t, "server", n.Name)
			}
		}
	}
	var b strings.Builder
	b.WriteString("| round | node | a leader was on it | port 10250 between nodes | Dead after |\n|---|---|---|---|---|\n")
	missed := 0
	for _, p := range all {
		verdict := ""
		if p.detectedAfter > powerOffDetectionTarget {
			missed, verdict = missed+1, " **missed**"
		}
		port := "open"
		if p.kubeletPortBlocked {
			port = "closed"
		}
		fmt.Fprintf(&b, "| %d | %s | %s | %s | %.2f s%s |\n", p.round, p.node, cmp.Or(p.leadersOnNode, "no"), port, p.detectedAfter.Seconds(), verdict)
	}
	publishResults(t, "power", "make measure NAME=power", summarizePowerOffs(all, len(all)-missed)+"\n\n"+b.String())
	if len(all) < *powerOffRounds {
		t.Errorf("the test ended after %d of %d power-offs", len(all), *powerOffRounds)
	}
}

func summarizePowerOffs(all []powerOffResult, onTarget int) string {
	if len(all) == 0 {
		return ""
	}
	var took []time.Duration
	for _, p := range all {
		took = append(took, p.detectedAfter)
	}
	slices.Sort(took)
	return fmt.Sprintf("%d power-offs: Dead after %s to %s, %s at the median. %d of them within 3 s. In two of three rounds, the leader of the controllers or of etcd was on the node.",
		len(all), formatSeconds(took[0]), formatSeconds(took[len(took)-1]), formatSeconds(took[len(took)/2]), onTarget)
}

// chooseNodeToPowerOff chooses the node to power off in a round. In turn, the node has the leading controller, the
// leader of etcd, or no leader. It is never the clients' node, because the clients must stay online.
func (env *testEnv) chooseNodeToPowerOff(t *testing.T, round int) string {
	t.Helper()
	home, others := env.clientNode(t), env.schedulableNodes(t)[1:]
	switch round % 3 {
	case 1:
		return env.moveLeaderOffNode(t, "controller", home)
	case 2:
		return env.moveLeaderOffNode(t, "etcd", home)
	}
	node := others[0].Name
	if env.moveLeaderOffNode(t, "controller", "") == node {
		node = others[1].Name
	}
	env.moveLeaderOffNode(t, "etcd", node)
	return node
}

// moveLeaderOffNode makes sure that the leader of a component ("controller" or "etcd") isn't on avoidNode. It
// returns the leader's node. To move the leader, it deletes the pod. It doesn't kill the process, because the
// kubelet waits for minutes before it restarts a container that was killed repeatedly.
func (env *testEnv) moveLeaderOffNode(t *testing.T, component, avoidNode string) string {
	t.Helper()
	for {
		var leader *corev1.Pod
		if err := poll(t.Context(), "a leader of "+component, readyTimeout, func() (bool, error) {
			var err error
			leader, err = env.leaderPod(t.Context(), component)
			return err == nil, err
		}); err != nil {
			t.Fatal(err)
		}
		if leader.Spec.NodeName != avoidNode {
			return leader.Spec.NodeName
		}
		env.replacePods(t, component, avoidNode)
	}
}

// roundsPerServerReplacement is the number of rounds after which the test replaces the servers. Otherwise Rollcall
// would keep a server out of service after its seventh failure, for longer than the test waits.
const roundsPerServerReplacement = 5

// replacePods deletes a component's pods on a node, and waits until everything is Ready. Rollcall doesn't
// count the failures of the old pods against the new ones.
func (env *testEnv) replacePods(t *testing.T, component, node string) {
	t.Helper()
	pods, err := env.componentPods(t.Context(), component)
	if err != nil {
		t.Fatal(err)
	}
	gone := map[types.UID]bool{}
	for i := range pods {
		if pods[i].Spec.NodeName != node {
			continue
		}
		if err := env.kube.CoreV1().Pods(rollcallNamespace).Delete(t.Context(), pods[i].Name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		gone[pods[i].UID] = true
	}
	if err := poll(t.Context(), component+" to be replaced", readyTimeout, func() (bool, error) {
		now, err := env.componentPods(t.Context(), component)
		if err != nil {
			return false, err
		}
		for i := range now {
			if gone[now[i].UID] {
				return false, fmt.Errorf("%s is still ending", now[i].Name)
			}
		}
		return len(now) == len(pods), fmt.Errorf("there are %d of %d", len(now), len(pods))
	}); err != nil {
		t.Fatal(err)
	}
	if err := env.waitUntilAllReady(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func (s *faultScenario) measurePowerOff(t *testing.T, round int, node string) powerOffResult {
	p := powerOffResult{round: round, node: node, leadersOnNode: s.describeLeadersOn(t.Context(), node)}
	deadEvents := s.watchForDeadNodes(t)
	powerOn := s.makeNodeUnreachable(node, s.faults.PowerOff, s.faults.PowerOn)
	select {
	case h := <-deadEvents:
		if !slices.Equal(h.nodes, []string{node}) {
			t.Fatalf("the test powered off %s, but these nodes are Dead: %v", node, h.nodes)
		}
		p.detectedAfter = h.at.Sub(s.faultStartedAt)
	case <-t.Context().Done():
		t.Fatal(t.Context().Err())
	case <-time.After(time.Minute):
		t.Fatalf("%s was not Dead within a minute", node)
	}
	s.result.addObservation("DEAD 1 after %.2f s; leaders on the node: %s", p.detectedAfter.Seconds(), cmp.Or(p.leadersOnNode, "none"))
	powerOn()
	if p.detectedAfter > powerOffDetectionTarget {
		s.saveAllLogs() // The logs help to find the reason for the delay.
	}
	return p
}
