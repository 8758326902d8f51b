package controllers

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// This file moves Rollcall's own pods to different nodes. The scheduler spreads pods only when it places them.
// So after a node of a small cluster was drained, two replicas can remain on one node, and the failure of that node
// would stop Rollcall.
//
// The leader evicts one of these pods once another node can take it. Stricter scheduling rules are no alternative.
// The pod would then stay Pending while a node is drained, and its disruption budget would block the drain of the
// next node.

// +kubebuilder:rbac:groups="",resources=pods/eviction,verbs=create

const (
	// spreadCheckInterval is how often the leader checks whether a node is crowded.
	spreadCheckInterval = 10 * time.Second
	// If a node is still crowded after an eviction, the next eviction waits. The wait doubles each time, from
	// minSpreadBackoff to maxSpreadBackoff. The scheduler may have chosen the same node again for a reason that this file
	// doesn't know.
	minSpreadBackoff, maxSpreadBackoff = 10 * time.Minute, 24 * time.Hour
	// maxNodesTried limits how many nodes one attempt reads from the API server.
	maxNodesTried = 20
)

// spreadConfig configures spreadOwnPods. All fields are required.
type spreadConfig struct {
	// Namespace is the namespace of the installation, and Self the name of this controller's pod.
	Namespace, Self string
	// Judgement returns the controller's last judgement, or nil.
	Judgement func() *assess.Result
	// API evicts pods. Live reads whole objects from the API server, because the cache has only some fields.
	API    client.Client
	Live   client.Reader
	Logger *slog.Logger
}

// spreadOwnPods spreads the pods until ctx ends. Only the leader may call it.
func spreadOwnPods(ctx context.Context, cfg spreadConfig) {
	s := spreader{spreadConfig: cfg}
	for timing.Sleep(ctx, spreadCheckInterval) == nil {
		if err := s.step(ctx, time.Now()); err != nil && ctx.Err() == nil {
			cfg.Logger.Warn("Can't move one of Rollcall's pods to another node. The controller tries again", "error", err)
		}
	}
}

type spreader struct {
	spreadConfig
	// backoff is how long to wait after lastEvictionAt. It is reset to zero once no node has been crowded for
	// spreadSettleTime. spreadSince is when that period began, and is zero while a node is crowded.
	backoff        time.Duration
	lastEvictionAt time.Time
	spreadSince    time.Time
}

// step evicts at most one pod.
func (s *spreader) step(ctx context.Context, now time.Time) error {
	r := s.Judgement()
	if r == nil {
		return nil
	}
	crowded := r.Inventory.CrowdedNode
	if crowded.Node == "" {
		s.spreadSince = timing.Earliest(s.spreadSince, now)
		if now.Sub(s.spreadSince) >= spreadSettleTime {
			s.backoff = 0
		}
		return nil
	}
	s.spreadSince = time.Time{}
	if now.Before(s.lastEvictionAt.Add(s.backoff)) || !canSparePod(r, now) {
		return nil
	}
	var replicas corev1.PodList
	labels := client.MatchingLabels{pods.NameLabel: pods.RollcallName, pods.ComponentLabel: crowded.Component}
	if err := s.Live.List(ctx, &replicas, client.InNamespace(s.Namespace), labels); err != nil {
		return fmt.Errorf("listing Rollcall's pods: %w", err)
	}
	// Ignore finished pods. If the kubelet evicts a pod, the pod's object remains.
	replicas.Items = slices.DeleteFunc(replicas.Items, func(p corev1.Pod) bool { return pods.IsFinished(&p) })
	pod := choosePodToSpread(replicas.Items, crowded.Node, s.Self, now)
	if pod == nil || slices.ContainsFunc(replicas.Items, func(p corev1.Pod) bool { return mayBeFailing(r, &p) }) {
		return nil
	}
	target, err := s.findTargetNode(ctx, r, pod, replicas.Items, now)
	if target == "" {
		return err
	}
	eviction := &policyv1.Eviction{DeleteOptions: &metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(pod.UID))}}
	if err := s.API.SubResource("eviction").Create(ctx, pod, eviction); err != nil {
		return fmt.Errorf("evicting pod %s: %w", pod.Name, err)
	}
	s.lastEvictionAt, s.backoff = now, min(max(2*s.backoff, minSpreadBackoff), maxSpreadBackoff)
	s.Logger.Info("Evicted one of Rollcall's pods, because too many share a node", "pod", pod.Name, "node", crowded.Node, "freeNode", target)
	return nil
}

// canSparePod reports whether Rollcall can do without one of its pods for a moment. Failover must not be stopped for
// the nodes, the cluster must be large enough for the failover of nodes, and no Failover may have begun within
// spreadSettleTime.
func canSparePod(r *assess.Result, now time.Time) bool {
	isNew := func(fo *v1alpha1.Failover) bool { return now.Sub(fo.CreationTimestamp.Time) < spreadSettleTime }
	return !r.NodeJudgement.Brake.FailoverStopped && len(r.Inventory.Nodes) >= cluster.MinNodesForFailover &&
		!slices.ContainsFunc(r.Failovers, isNew) && !slices.ContainsFunc(r.NodeFailovers, isNew)
}

// mayBeFailing reports whether Rollcall has evidence that a replica or its node is failing. Kubernetes may still show
// such a pod as ready. If another replica were evicted then, two would be missing, and etcd would lose its quorum.
func mayBeFailing(r *assess.Result, p *corev1.Pod) bool {
	server := r.PodState(pods.NamespacedName(p))
	return r.NodeJudgement.Verdicts[p.Spec.NodeName].State != verdict.Alive || server != verdict.Alive && server != verdict.Unknown
}

// findTargetNode returns a node without a replica that could take the pod, or "".
func (s *spreader) findTargetNode(ctx context.Context, r *assess.Result, pod *corev1.Pod, replicas []corev1.Pod, now time.Time) (string, error) {
	tried := 0
	for _, c := range r.Inventory.ObserverCandidates {
		v := r.NodeJudgement.Verdicts[c.Name]
		hasReplica := slices.ContainsFunc(replicas, func(p corev1.Pod) bool { return p.Spec.NodeName == c.Name })
		if hasReplica || v.State != verdict.Alive || now.Sub(v.Since) < spreadSettleTime {
			continue
		}
		var node corev1.Node
		if err := s.API.Get(ctx, client.ObjectKey{Name: c.Name}, &node); err != nil || !nodeAllowsPod(&node, pod) {
			// The cache has the labels and taints of all nodes, so an error means that the node is gone.
			continue
		}
		tried++
		if tried > maxNodesTried {
			break
		}
		var podsOnNode corev1.PodList
		if err := s.Live.Get(ctx, client.ObjectKey{Name: c.Name}, &node); err != nil {
			return "", fmt.Errorf("reading node %s: %w", c.Name, err)
		}
		if err := s.Live.List(ctx, &podsOnNode, client.MatchingFields{"spec.nodeName": c.Name}); err != nil {
			return "", fmt.Errorf("listing the pods of node %s: %w", c.Name, err)
		}
		if nodeAllowsPod(&node, pod) && hasRoom(&node, podsOnNode.Items, pod) {
			return c.Name, nil
		}
	}
	return "", nil
}
