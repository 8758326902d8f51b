package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/internal/timing"
	faults "github.com/rollcall-dev/rollcall/test/e2e/fault"
)

// ofNode is the fault of a node that has neither the clients nor the leading controller.
func ofNode(text string, steps ...step) fault {
	return fault{text: text, steps: steps, chooseNode: func(ctx context.Context, c *cluster) (string, error) {
		leader, err := c.leaderPod(ctx)
		if err != nil || leader.Spec.NodeName == "node3" {
			return "node2", err
		}
		return "node3", nil
	}}
}

// zoneCount is the number of zones in the lab.
const zoneCount = 3

// zoneMates has the second node of the zones without clients, in a lab of six nodes.
var zoneMates = map[string]string{"node2": "node5", "node3": "node6"}

// ofZone is the fault of a zone of two nodes, which has neither the clients nor the leading controller.
func ofZone(text string, steps ...step) fault {
	return fault{text: text, steps: steps, isOfZone: true, chooseNode: func(ctx context.Context, c *cluster) (string, error) {
		if err := c.api.Get(ctx, client.ObjectKey{Name: "node6"}, &corev1.Node{}); err != nil {
			return "", fmt.Errorf("the case needs a lab of six nodes, which hack/e2e starts if KUBECONFIG isn't set: %w", err)
		}
		leader, err := c.leaderPod(ctx)
		if err != nil || leader.Spec.NodeName == "node3" || leader.Spec.NodeName == zoneMates["node3"] {
			return "node2", err
		}
		return "node3", nil
	}}
}

// failedNodes returns the nodes that have the fault.
func (a *attempt) failedNodes() []string {
	switch {
	case a.node == "":
		return nil
	case a.testCase.fault.isOfZone:
		return []string{a.node, zoneMates[a.node]}
	}
	return []string{a.node}
}

// ofLeadersNode is the fault of the leading controller's node.
func ofLeadersNode(text string, steps ...step) fault {
	return fault{text: text, steps: steps, chooseNode: func(ctx context.Context, c *cluster) (string, error) {
		leader, err := c.leaderPod(ctx)
		if err == nil && leader.Spec.NodeName == clientNode {
			if err = errors.Join(c.run(ctx, "kubectl delete pod -n %s %s", systemNamespace, leader.Name), c.waitUntilHealthy(ctx)); err == nil {
				leader, err = c.leaderPod(ctx)
			}
		}
		if err != nil {
			return "", err
		}
		return leader.Spec.NodeName, unless(leader.Spec.NodeName != clientNode, "the leader stays on the clients' node")
	}}
}

func (c *cluster) ownPods(ctx context.Context, component string) ([]corev1.Pod, error) {
	var list corev1.PodList
	err := c.api.List(ctx, &list, client.InNamespace(systemNamespace), client.MatchingLabels{"app.kubernetes.io/component": component})
	return list.Items, err
}

// leaderPod returns the pod of the leading controller, according to the metrics.
func (c *cluster) leaderPod(ctx context.Context) (*corev1.Pod, error) {
	port := [...]int{small: 8090, full: 8080}[c.installedProfile]
	pods, err := c.podsWith(ctx, "controller")
	for i := range pods {
		metrics, err := c.shell(ctx, fmt.Sprintf("kubectl get --raw /api/v1/namespaces/%s/pods/%s:%d/proxy/metrics", systemNamespace, pods[i].Name, port), "")
		if err == nil && strings.Contains(metrics, "\nrollcall_controller_leading 1\n") {
			return &pods[i], nil
		}
	}
	return nil, errors.Join(err, errors.New("no controller leads"))
}

// nodeAction injects or repairs the fault of a node.
type nodeAction func(l *faults.Lab, ctx context.Context, node string) error

// breakNode injects a fault. It repairs the node after the given time, or with 0 when the case ends. In the end,
// the node's pods must return to their Service.
func breakNode(inject, repair nodeAction, duration time.Duration) step {
	return func(ctx context.Context, s *side) error {
		repairOnce := sync.OnceValue(func() error {
			var errs []error
			for _, node := range s.failedNodes() { // the lab starts one node at a time
				errs = append(errs, repair(s.lab, context.WithoutCancel(ctx), node))
			}
			return errors.Join(errs...)
		})
		s.atEnd(func(ctx context.Context) error {
			return errors.Join(repairOnce(), s.waitUntilHealthy(ctx), s.waitForEndpoints(ctx, s.spec.server, startLimit))
		})
		for _, other := range s.sides {
			other.faultAt = time.Now()
		}
		err := inParallel(s.failedNodes(), func(node string) error { return inject(s.lab, ctx, node) })
		if err != nil || duration == 0 {
			return err
		}
		return errors.Join(timing.Sleep(ctx, duration), repairOnce())
	}
}

var (
	powerOff = breakNode((*faults.Lab).PowerOff, (*faults.Lab).PowerOn, 0)
	freeze   = breakNode((*faults.Lab).Freeze, (*faults.Lab).Thaw, 0)
	cutOff   = breakNode((*faults.Lab).Partition, func(l *faults.Lab, ctx context.Context, _ string) error { return l.HealPartitions(ctx) }, 0)
)

func unplug(d time.Duration) step {
	return breakNode((*faults.Lab).DisconnectNetwork, (*faults.Lab).ReconnectNetwork, d)
}

// terminateAgent sends SIGTERM to the node's agent, as a shutdown of the machine does.
func terminateAgent(ctx context.Context, s *side) error {
	agents, err := s.ownPods(ctx, "agent")
	if i := slices.IndexFunc(agents, func(p corev1.Pod) bool { return p.Spec.NodeName == s.node }); i >= 0 {
		return sendSignal("TERM")(ctx, s, victim{&agents[i], agents[i].Name})
	}
	return errors.Join(err, errors.New("the node has no agent"))
}

// waitUntilNodeNotReady waits until Kubernetes has noticed the fault, and schedules no more pods to the node.
func waitUntilNodeNotReady(ctx context.Context, s *side) error {
	return s.run(ctx, "kubectl wait node/%s --for condition=Ready=Unknown --timeout 2m", s.node)
}

// upgradeNodes drains and restarts one node after the other. Rollcall must then spread its pods by itself.
func upgradeNodes(ctx context.Context, a *attempt) error {
	for _, node := range []string{"node1", "node2", "node3"} {
		a.atEnd(func(ctx context.Context) error { return a.run(ctx, "kubectl uncordon %s", node) })
		if err := a.run(ctx, "kubectl drain %s --ignore-daemonsets --delete-emptydir-data --timeout 3m", node); err != nil {
			return err
		}
		if err := errors.Join(a.lab.PowerOff(ctx, node), timing.Sleep(ctx, 10*time.Second), a.lab.PowerOn(context.WithoutCancel(ctx), node),
			timing.Sleep(ctx, 15*time.Second), a.run(ctx, "kubectl uncordon %s", node)); err != nil {
			return err
		}
	}
	return nil
}

func addWindowsNode(ctx context.Context, a *attempt) error {
	node := &corev1.Node{Name: "windows", Labels: map[string]string{corev1.LabelOSStable: "windows"}, Spec: corev1.NodeSpec{Unschedulable: true}}
	a.atEnd(func(ctx context.Context) error { return a.api.Delete(ctx, node) })
	return errors.Join(a.api.Create(ctx, node), timing.Sleep(ctx, 15*time.Second))
}
