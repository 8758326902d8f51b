package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// +kubebuilder:rbac:groups=rollcall.dev,resources=presences,verbs=get;list;watch
// +kubebuilder:rbac:groups="",resources=nodes,verbs=get;list;watch
// +kubebuilder:rbac:groups="",namespace=rollcall-system,resources=pods;configmaps,verbs=list;watch

// GossipPort is the name of the container port on which agents gossip.
const GossipPort = "gossip"

// KubeCluster implements Cluster with the Kubernetes API. It has four watches, however many Presences there are:
// of nodes, of Presences, of the pods in the installation's namespace, and of the list in which the controller
// names the other pods to probe (see pods.ProbeTarget). Agent.Run starts the last one, because it knows the node.
type KubeCluster struct {
	installation v1alpha1.Installation
	log          *slog.Logger
	api          *kube.API

	clusterCache cache.Cache
	cacheChanges kube.Changes
	// listedPods is the last valid list from the controller. listedPresences are the Presences of these pods.
	listedPods      atomic.Pointer[[]pods.ProbeTarget]
	listedPresences atomic.Pointer[map[types.NamespacedName]bool]

	// Each part of the snapshot is computed again only if an object that it depends on has changed. Only
	// refreshSnapshot uses ownTargets, which are those in the installation's namespace, and listedTargets.
	nodesFreshness, agentsFreshness, ownTargetsFreshness, listedTargetsFreshness kube.Freshness
	ownTargets, listedTargets                                                    []Target

	currentSnapshot atomic.Pointer[clusterSnapshot]
	changed         chan struct{}
}

var _ Cluster = (*KubeCluster)(nil)

// NewCluster returns a KubeCluster for the agents and Presences of one installation. It sends no request
// before Run.
func NewCluster(config *rest.Config, installation v1alpha1.Installation, log *slog.Logger) (*KubeCluster, error) {
	api, err := kube.New(config)
	if err != nil {
		return nil, err
	}
	k := &KubeCluster{installation: installation, log: log, api: api, cacheChanges: make(kube.Changes, 1), changed: make(chan struct{}, 1)}
	k.currentSnapshot.Store(&clusterSnapshot{})
	k.listedPods.Store(&[]pods.ProbeTarget{})
	k.listedPresences.Store(&map[types.NamespacedName]bool{})
	k.clusterCache, err = api.Cache(map[client.Object]cache.ByObject{
		&corev1.Node{}:       {Transform: stripNode},
		&v1alpha1.Presence{}: {Transform: kube.StripPresence},
		&corev1.Pod{}: {
			Namespaces: map[string]cache.Config{installation.Namespace: {}},
			Label:      pods.AllButSeverers(),
			Transform:  stripPod,
		},
	})
	return k, err
}

// Nodes returns all nodes.
func (k *KubeCluster) Nodes() []Node { return k.currentSnapshot.Load().nodes }

// Agents returns the agents of all nodes.
func (k *KubeCluster) Agents() []Peer { return k.currentSnapshot.Load().agents }

// Targets returns all targets in the installation's namespace, and the others that the controller has assigned
// to this agent.
func (k *KubeCluster) Targets() []Target { return k.currentSnapshot.Load().targets }

// Changed returns a channel that signals when the nodes, agents or pods have changed.
func (k *KubeCluster) Changed() <-chan struct{} { return k.changed }

// Secret reads a Secret from the API. It isn't cached, so the agent only needs the permission to
// get this Secret.
func (k *KubeCluster) Secret(ctx context.Context, name types.NamespacedName) (map[string][]byte, error) {
	var s corev1.Secret
	if err := k.api.Get(ctx, name, &s); err != nil {
		return nil, err //nolint:wrapcheck // the caller checks the kind of error, and explains it
	}
	return s.Data, nil
}

// Run watches the API until ctx ends. While the API is down, Run tries again, and the last known
// state stays.
func (k *KubeCluster) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	err := errors.Join(
		kube.OnChange(ctx, k.clusterCache, func(_, _ *corev1.Node) { k.cacheChanges.Invalidate(&k.nodesFreshness) }),
		kube.OnChange(ctx, k.clusterCache, func(_, _ *corev1.Pod) { k.cacheChanges.Invalidate(&k.agentsFreshness, &k.ownTargetsFreshness) }),
		kube.OnChange(ctx, k.clusterCache, k.onPresenceChange))
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- k.clusterCache.Start(ctx) }()
	if k.clusterCache.WaitForCacheSync(ctx) {
		k.log.Info("Read the state of the cluster")
		if err := k.cacheChanges.Follow(ctx, k.refreshSnapshot); err != nil {
			cancel()
			return errors.Join(err, <-done)
		}
	}
	cancel()
	if err := <-done; err != nil {
		return fmt.Errorf("watch the Kubernetes API: %w", err)
	}
	return nil
}

// onPresenceChange ignores the Presences of pods that only other agents probe.
func (k *KubeCluster) onPresenceChange(before, after *v1alpha1.Presence) {
	switch p := cmp.Or(after, before); {
	case p.Namespace == k.installation.Namespace:
		k.cacheChanges.Invalidate(&k.ownTargetsFreshness)
	case (*k.listedPresences.Load())[client.ObjectKeyFromObject(p)]:
		k.cacheChanges.Invalidate(&k.listedTargetsFreshness)
	}
}

// watchProbeList follows the controller's list for a node until ctx ends. It has a cache of its own, so that the
// agent works even if it may not read the list.
func (k *KubeCluster) watchProbeList(ctx context.Context, node string) error {
	c, err := k.api.Cache(map[client.Object]cache.ByObject{&corev1.ConfigMap{}: {
		Namespaces: map[string]cache.Config{k.installation.Namespace: {}},
		Field:      fields.OneTermEqualSelector("metadata.name", pods.ProbeListName(node)),
	}})
	if err != nil {
		return err
	}
	if err := kube.OnChange(ctx, c, func(_, list *corev1.ConfigMap) { k.setProbeList(list) }); err != nil {
		return err
	}
	if err := c.Start(ctx); err != nil {
		return fmt.Errorf("watch the list of pods to probe: %w", err)
	}
	return nil
}

// setProbeList applies the controller's list. list is nil if the agent has no pods to probe.
func (k *KubeCluster) setProbeList(list *corev1.ConfigMap) {
	var listed []pods.ProbeTarget
	if list != nil {
		var err error
		if listed, err = pods.DecodeProbeList(list.Data); err != nil {
			k.log.Warn("Can't read the list of pods to probe. The agent keeps the last one", "configMap", list.Name, "error", err)
			return
		}
	}
	// Ignore listed pods in the installation's namespace. Pods there receive the agent's credential, so a ConfigMap
	// must not be able to add one.
	listed = slices.DeleteFunc(listed, func(p pods.ProbeTarget) bool { return p.Namespace == k.installation.Namespace })
	presences := map[types.NamespacedName]bool{}
	for i := range listed {
		presences[presenceOf(&listed[i])] = true
	}
	k.listedPresences.Store(&presences)
	k.listedPods.Store(&listed)
	k.cacheChanges.Invalidate(&k.listedTargetsFreshness)
}

func presenceOf(p *pods.ProbeTarget) types.NamespacedName {
	return types.NamespacedName{Namespace: p.Namespace, Name: p.Presence}
}

// refreshSnapshot computes the stale parts of the snapshot, and signals Changed if it differs.
func (k *KubeCluster) refreshSnapshot(ctx context.Context) (err error) {
	next := *k.currentSnapshot.Load()
	if k.nodesFreshness.Renew() {
		var nodes corev1.NodeList
		if err := k.clusterCache.List(ctx, &nodes, client.UnsafeDisableDeepCopy); err != nil {
			return fmt.Errorf("list nodes: %w", err)
		}
		next.nodes = nodesOf(nodes.Items)
	}
	if k.agentsFreshness.Renew() {
		var agents corev1.PodList
		if err := k.clusterCache.List(ctx, &agents, client.MatchingLabels{pods.ComponentLabel: pods.AgentComponent}, client.UnsafeDisableDeepCopy); err != nil {
			return fmt.Errorf("list agents: %w", err)
		}
		next.agents = peersOf(agents.Items)
	}
	if k.ownTargetsFreshness.Renew() {
		if k.ownTargets, err = k.readOwnTargets(ctx); err != nil {
			return err
		}
	}
	if k.listedTargetsFreshness.Renew() {
		if k.listedTargets, err = k.readListedTargets(ctx); err != nil {
			return err
		}
	}
	next.targets = sortTargets(slices.Concat(k.ownTargets, k.listedTargets))
	if !next.equal(k.currentSnapshot.Load()) {
		k.currentSnapshot.Store(&next)
		timing.Wake(k.changed)
	}
	return nil
}

// readOwnTargets returns the targets in the installation's namespace.
func (k *KubeCluster) readOwnTargets(ctx context.Context) ([]Target, error) {
	var presences v1alpha1.PresenceList
	if err := k.clusterCache.List(ctx, &presences, client.InNamespace(k.installation.Namespace), client.UnsafeDisableDeepCopy); err != nil {
		return nil, fmt.Errorf("list Presences: %w", err)
	}
	slices.SortFunc(presences.Items, kube.Older)
	var groups []presenceWithPods
	for i := range presences.Items {
		p := presences.Items[i].Resolved()
		selector, ok := kube.ServerSelector(p, k.installation)
		if !ok {
			continue
		}
		var selected corev1.PodList
		if err := k.clusterCache.List(ctx, &selected, client.MatchingLabelsSelector{Selector: selector}, client.UnsafeDisableDeepCopy); err != nil {
			return nil, fmt.Errorf("list the pods of Presence %s: %w", p.Name, err)
		}
		groups = append(groups, presenceWithPods{p, selected.Items})
	}
	return targetsOf(groups), nil
}

// readListedTargets returns the targets in the controller's list. It leaves out the pods of a Presence that is
// gone, or that now belongs to another installation.
func (k *KubeCluster) readListedTargets(ctx context.Context) ([]Target, error) {
	var targets []Target
	for _, pod := range *k.listedPods.Load() {
		var p v1alpha1.Presence
		if err := k.clusterCache.Get(ctx, presenceOf(&pod), &p, client.UnsafeDisableDeepCopy); client.IgnoreNotFound(err) != nil {
			return nil, fmt.Errorf("get Presence %s: %w", presenceOf(&pod), err)
		}
		if !kube.HasServers(&p, k.installation) {
			continue
		}
		if t, ok := targetForPod(p.Resolved(), &pod); ok {
			targets = append(targets, t)
		}
	}
	return targets, nil
}
