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
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// powerBar is the time limit from powering a node off until its status is Dead. The table only counts
// how often it is exceeded. The test doesn't fail, because a busy machine can exceed it.
const powerBar = 3 * time.Second

// powered is one power-off.
type powered struct {
	round  int
	node   string
	leader string        // which leaders ran on the node, in words; empty if none
	closed bool          // whether the kubelets' port was blocked between nodes
	dead   time.Duration // until the status was Dead
}

// heard is a status of the Presence "nodes" that contains dead nodes.
type heard struct {
	at    time.Time
	nodes []string
}

// heardDead watches the Presence "nodes", and sends the first status that contains dead nodes.
func (s *scene) heardDead(t *testing.T) <-chan heard {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	events, err := s.api.Watch(ctx, &v1alpha1.PresenceList{}, client.InNamespace(namespace), client.MatchingFields{"metadata.name": nodes})
	s.must(err)
	told := make(chan heard, 1)
	go func() {
		defer events.Stop()
		for e := range events.ResultChan() {
			p, ok := e.Object.(*v1alpha1.Presence)
			if !ok {
				continue
			}
			h := heard{at: time.Now()}
			for _, m := range p.Status.NotAlive {
				if m.State == string(verdict.Dead) {
					h.nodes = append(h.nodes, m.Name)
				}
			}
			if len(h.nodes) > 0 {
				told <- h
				return
			}
		}
	}()
	return told
}

// TestPower powers off one node after the other, and lists how long it takes until each is Dead.
func TestPower(t *testing.T) {
	if *rounds == 0 {
		t.Skip("the flag -rounds is 0. Run `make e2e-power`")
	}
	w := givenCluster(t)
	w.needFaults(t)
	w.install(t)
	w.settle(t)
	w.scene(t, "an agent is stopped where port 10250 is closed", agentStopped)
	w.scene(t, "gossip is blocked over UDP", udpBlocked)
	w.scene(t, "the image of an agent can't be pulled", agentMissing)
	t.Cleanup(func() {
		ctx, cancel := lasting(t)
		defer cancel()
		if err := w.closePort(ctx, "", 0); err != nil {
			t.Error(err)
		}
	})
	var all []powered
	for round := 1; round <= *rounds && !t.Failed(); round++ {
		node := w.darkens(t, round)
		closed := round%2 == 0 // Six rounds cover each kind of leader with the port open and blocked.
		port := 0
		if closed {
			port = kubeletPort
		}
		if err := w.closePort(t.Context(), "tcp", port); err != nil {
			t.Fatal(err)
		}
		w.scene(t, fmt.Sprintf("power off %d", round), func(t *testing.T, s *scene) {
			p := s.powerOff(t, round, node)
			p.closed = closed
			all = append(all, p)
		})
		if round%replacedEvery == 0 {
			for _, n := range w.nodes(t)[1:] {
				w.replace(t, "server", n.Name)
			}
		}
	}
	var b strings.Builder
	b.WriteString("| round | node | a leader was on it | port 10250 between nodes | Dead after |\n|---|---|---|---|---|\n")
	missed := 0
	for _, p := range all {
		verdict := ""
		if p.dead > powerBar {
			missed, verdict = missed+1, " **missed**"
		}
		port := "open"
		if p.closed {
			port = "closed"
		}
		fmt.Fprintf(&b, "| %d | %s | %s | %s | %.2f s%s |\n", p.round, p.node, p.leader, port, p.dead.Seconds(), verdict)
	}
	fmt.Fprintf(&b, "\n%d power-offs, %d of them Dead within 3 s.\n", len(all), len(all)-missed)
	publish(t, "power", b.String(), inBrief(all, len(all)-missed))
	if len(all) < *rounds {
		t.Errorf("the test ended after %d of %d power-offs", len(all), *rounds)
	}
}

func inBrief(all []powered, within int) string {
	if len(all) == 0 {
		return ""
	}
	var took []time.Duration
	for _, p := range all {
		took = append(took, p.dead)
	}
	slices.Sort(took)
	return fmt.Sprintf("%d power-offs: Dead after %s to %s, %s at the median. %d of them within 3 s. In two of three rounds, the leader of the controllers or of etcd was on the node.",
		len(all), seconds(took[0]), seconds(took[len(took)-1]), seconds(took[len(took)/2]), within)
}

// darkens chooses the node to power off in a round. In turn, the node has the leading controller, the
// leader of etcd, or no leader. It is never the clients' node, because the clients must stay online.
func (w *world) darkens(t *testing.T, round int) string {
	t.Helper()
	home, others := w.home(t), w.nodes(t)[1:]
	switch round % 3 {
	case 1:
		return w.moveLead(t, "controller", home)
	case 2:
		return w.moveLead(t, "etcd", home)
	}
	node := others[0].Name
	if w.moveLead(t, "controller", "") == node {
		node = others[1].Name
	}
	w.moveLead(t, "etcd", node)
	return node
}

// moveLead makes sure that the leader of a part ("controller" or "etcd") isn't on the node away. It
// returns the leader's node. To move the leader, it deletes the pod. It doesn't kill the process,
// because the kubelet waits for minutes before it restarts a container that was killed repeatedly.
func (w *world) moveLead(t *testing.T, part, away string) string {
	t.Helper()
	for {
		var leader *corev1.Pod
		if err := poll(t.Context(), "a leader of "+part, readyWithin, func() (bool, error) {
			var err error
			leader, err = w.leader(t.Context(), part)
			return err == nil, err
		}); err != nil {
			t.Fatal(err)
		}
		if leader.Spec.NodeName != away {
			return leader.Spec.NodeName
		}
		w.replace(t, part, away)
	}
}

// replacedEvery is the number of rounds after which the test replaces the servers. Otherwise Rollcall
// would keep a server out of service after its seventh failure, for longer than the test waits.
const replacedEvery = 5

// replace deletes a part's pods on a node, and waits until everything is Ready. Rollcall doesn't count
// the failures of the old pods against the new ones.
func (w *world) replace(t *testing.T, part, node string) {
	t.Helper()
	pods, err := w.part(t.Context(), part)
	if err != nil {
		t.Fatal(err)
	}
	gone := map[types.UID]bool{}
	for i := range pods {
		if pods[i].Spec.NodeName != node {
			continue
		}
		if err := w.kube.CoreV1().Pods(namespace).Delete(t.Context(), pods[i].Name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		gone[pods[i].UID] = true
	}
	if err := poll(t.Context(), part+" to be replaced", readyWithin, func() (bool, error) {
		now, err := w.part(t.Context(), part)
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
	if err := w.allReady(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func (s *scene) powerOff(t *testing.T, round int, node string) powered {
	p := powered{round: round, node: node, leader: s.ledFrom(t.Context(), node)}
	told := s.heardDead(t)
	on := s.takeAway(node, s.faults.PowerOff, s.faults.PowerOn)
	select {
	case h := <-told:
		if !slices.Equal(h.nodes, []string{node}) {
			t.Fatalf("the test powered off %s, but these nodes are Dead: %v", node, h.nodes)
		}
		p.dead = h.at.Sub(s.began)
	case <-t.Context().Done():
		t.Fatal(t.Context().Err())
	case <-time.After(time.Minute):
		t.Fatalf("%s was not Dead within a minute", node)
	}
	s.line.say("DEAD 1 after %.2f s; leaders on the node: %s", p.dead.Seconds(), cmp.Or(p.leader, "none"))
	on()
	if p.dead > powerBar {
		s.logs() // to find the reason later
	}
	return p
}
