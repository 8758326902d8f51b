package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	faults "github.com/rollcall-dev/rollcall/test/e2e/fault"
)

// podAction does something to a pod or to one of its processes.
type podAction func(context.Context, *side, victim) error

// toVictim applies an action to the latest victim. The time to recover counts from its end, because
// finding a process can take a second.
func toVictim(action podAction) step {
	return func(ctx context.Context, s *side) error {
		err := action(ctx, s, s.victims[len(s.victims)-1])
		s.faultAt = time.Now()
		return err
	}
}

// toAllVictims applies an action to all victims at the same time.
func toAllVictims(action podAction) step {
	return func(ctx context.Context, s *side) error {
		err := inParallel(s.victims, func(v victim) error { return action(ctx, s, v) })
		s.faultAt = time.Now()
		return err
	}
}

// toAllOf applies an action to all pods of a server.
func toAllOf(serverName string, action podAction) step {
	return func(ctx context.Context, s *side) error {
		pods, err := s.pods(ctx, serverName)
		return errors.Join(err, inParallel(pods, func(p corev1.Pod) error { return action(ctx, s, victim{&p, p.Name}) }))
	}
}

func (v victim) containerID() string {
	_, id, _ := strings.Cut(v.pod.Status.ContainerStatuses[0].ContainerID, "://")
	return id
}

// sendSignal sends a signal, such as STOP.
func sendSignal(name string) podAction {
	return func(ctx context.Context, s *side, v victim) error {
		if _, pid, isProcess := strings.Cut(v.server, "/"); isProcess {
			return faults.SignalProcess(ctx, s.lab, v.pod.Spec.NodeName, v.containerID(), pid, name)
		}
		return faults.Signal(ctx, s.lab, v.pod.Spec.NodeName, v.containerID(), name)
	}
}

// signalFirstProcess sends a signal to the process that the container has started.
func signalFirstProcess(name string) podAction {
	return func(ctx context.Context, s *side, v victim) error {
		return sendSignal(name)(ctx, s, victim{v.pod, v.pod.Name + "/1"})
	}
}

// plant makes one of our programs misbehave: see programs/README.md.
func plant(fault string) podAction {
	return func(_ context.Context, s *side, v victim) error {
		return s.writeFile(filepath.Join("faults", strings.ReplaceAll(v.server, "/", "@")), fault)
	}
}

func suspend(d time.Duration) podAction {
	return func(ctx context.Context, s *side, v victim) error {
		return faults.Pause(ctx, s.lab, v.pod.Spec.NodeName, v.containerID(), d)
	}
}

func limitCPU(percent int) podAction {
	return func(ctx context.Context, s *side, v victim) error {
		return faults.SetCPUQuota(ctx, s.lab, v.pod.Spec.NodeName, v.containerID(), percent*10_000)
	}
}

// dropPackets drops what other nodes and pods send to a pod. Its kubelet still reaches it.
func dropPackets(ctx context.Context, s *side, v victim) error {
	return s.filter(ctx, v.pod.Spec.NodeName, "ip daddr "+v.pod.Status.PodIP+" drop")
}

// filter adds a rule for the packets that a node forwards, until the case ends.
func (s *side) filter(ctx context.Context, node, rule string) error {
	table := fmt.Sprintf("ip fault_%s_%d", s.role, time.Now().UnixNano())
	if _, err := s.lab.RunOnNode(ctx, node, "nft", "table "+table+" { chain forward { type filter hook forward priority -10; "+rule+"; }; }"); err != nil {
		return err
	}
	s.atEnd(func(ctx context.Context) error {
		_, err := s.lab.RunOnNode(ctx, node, "nft", "delete table "+table)
		return err
	})
	return nil
}

var (
	stop    = toVictim(sendSignal("STOP"))
	stopped = ofPod("a pod is stopped", stop)
	// blockedForGood begins between two requests of a Node server.
	blockedForGood = ofPod("the event loop blocks for good", toVictim(plant("deadlock")))
)

// pause blocks the event loop of a Node victim, as a garbage collection does, and waits until that is over.
func pause(d time.Duration) step {
	return inOrder(toVictim(plant(fmt.Sprint("pause ", d.Milliseconds()))), wait(d))
}

// stopFor stops the victim, and lets it continue.
func stopFor(d time.Duration) step {
	return inOrder(toVictim(suspend(d)), func(_ context.Context, s *side) error { s.faultAt = s.faultAt.Add(-d); return nil })
}

// recovery waits until the watched victim is in service again, and gets new connections.
var recovery = inOrder(wait(2*time.Second), together(waitUntilInService), wait(kubeProxyDelay))

// rollOut replaces all pods of a server.
func rollOut(serverName string) step {
	return inOrder(kubectl("rollout restart deployment/"+serverName), kubectl("rollout status --timeout 3m deployment/"+serverName))
}

// scaleTo adds pods. The time to recover counts from the moment at which they are in service.
func scaleTo(pods int) step {
	return inOrder(kubectl(fmt.Sprint("scale deployment/web --replicas ", pods)), func(ctx context.Context, s *side) error {
		err := s.waitForEndpoints(ctx, s.spec.server.times(pods), startLimit)
		s.faultAt = time.Now()
		return err
	}, updateLeastConn)
}

// restartClients gives each pod its share of the clients again.
func restartClients(ctx context.Context, s *side) error {
	return inOrder(kubectl("delete pod -l app="+clientsPodName), wait(5*time.Second), func(ctx context.Context, s *side) error { return s.waitForAnswers(ctx) })(ctx, s)
}
