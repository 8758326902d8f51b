package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// fault is what happens to the servers of a case.
type fault struct {
	// text describes it in the tables.
	text   string
	target target
	// chooseNode is set if a whole node fails. All its pods are then victims.
	chooseNode func(context.Context, *cluster) (string, error)
	// isOfZone is true if the other node of that zone fails too.
	isOfZone bool
	// steps run on all sides at the same time. The steps for a node run only once.
	steps []step
}

// target says which server is the victim.
type target int

const (
	noVictim target = iota
	// onePod and oneProcess are those with the most clients.
	onePod
	oneProcess
)

func ofPod(text string, steps ...step) fault { return fault{text: text, target: onePod, steps: steps} }
func ofProcess(text string, steps ...step) fault {
	return fault{text: text, target: oneProcess, steps: steps}
}

// noFault is for events after which every pod still works as well as the others.
func noFault(text string, steps ...step) fault { return fault{text: text, steps: steps} }

// noting adds a circumstance to the text.
func (f fault) noting(text string) fault { f.text += ", " + text; return f }

func (f fault) inject(ctx context.Context, a *attempt) error {
	if f.chooseNode != nil {
		return inOrder(f.steps...)(ctx, a.sides[0])
	}
	return a.onAllSides(ctx, inOrder(f.steps...))
}

// step is something that happens on a side.
type step func(context.Context, *side) error

// inOrder runs steps until one fails. It skips those that are nil.
func inOrder(steps ...step) step {
	return func(ctx context.Context, s *side) error {
		for _, f := range steps {
			if f == nil {
				continue
			}
			if err := f(ctx, s); err != nil {
				return err
			}
		}
		return nil
	}
}

func repeated(times int, steps ...step) step { return inOrder(slices.Repeat(steps, times)...) }

func onlyWatched(steps ...step) step {
	return func(ctx context.Context, s *side) error {
		if !s.isWatched() {
			return nil
		}
		return inOrder(steps...)(ctx, s)
	}
}

// together lets the twin and the rivals wait for steps that only the watched side needs.
func together(steps ...step) step {
	return func(ctx context.Context, s *side) error { return inOrder(steps...)(ctx, s.sides[0]) }
}

func wait(d time.Duration) step {
	return func(ctx context.Context, _ *side) error { return timing.Sleep(ctx, d) }
}

func kubectl(args string) step {
	return func(ctx context.Context, s *side) error { return s.kubectl(ctx, "%s", args) }
}

func applyManifest(manifest string) step {
	return func(ctx context.Context, s *side) error {
		_, err := s.shell(ctx, "kubectl apply -f - -n "+s.namespace, manifest)
		return err
	}
}

// chooseVictims chooses the victims, unless a prelude has.
func chooseVictims(ctx context.Context, s *side) error {
	if s.node == "" {
		if s.spec.fault.target == noVictim || len(s.victims) > 0 {
			return nil
		}
		return chooseAnotherVictim(ctx, s)
	}
	pods, err := s.pods(ctx, "")
	for _, pod := range pods {
		if slices.Contains(s.failedNodes(), pod.Spec.NodeName) {
			s.victims = append(s.victims, victim{&pod, pod.Name})
		}
	}
	return err
}

// chooseAnotherVictim adds the server with the most clients. It prefers those on other nodes than the clients'.
func chooseAnotherVictim(ctx context.Context, s *side) error {
	pods, err := s.pods(ctx, "web")
	if err != nil {
		return err
	}
	counts, err := s.clientsByServer()
	if err != nil {
		return err
	}
	hasChoice := len(pods) > 2 && !s.spec.server.hasAffinity
	pods = slices.DeleteFunc(pods, func(p corev1.Pod) bool { return s.isAffected(p.Name) || p.Spec.NodeName == clientNode && hasChoice })
	if len(pods) == 0 {
		return fmt.Errorf("%s has no pod that could fail", s.namespace)
	}
	best, sums := victim{&pods[0], pods[0].Name}, map[string]int{}
	for server, count := range counts {
		podName, _, _ := strings.Cut(server, "/")
		if s.spec.fault.target != oneProcess {
			server = podName
		}
		sums[server] += count
		if i := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Name == podName }); i >= 0 && sums[server] > sums[best.server] {
			best = victim{&pods[i], server}
		}
	}
	s.victims = append(s.victims, best)
	return nil
}

// chooseVictimOn chooses a pod on a node.
func chooseVictimOn(node string) step {
	return func(ctx context.Context, s *side) error {
		pods, err := s.pods(ctx, "web")
		i := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Spec.NodeName == node })
		if i < 0 {
			return errors.Join(err, fmt.Errorf("%s has no pod on %s", s.namespace, node))
		}
		s.victims = append(s.victims, victim{&pods[i], pods[i].Name})
		return nil
	}
}
