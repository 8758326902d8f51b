package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/agent/kube"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// +kubebuilder:rbac:groups=rollcall.dev,resources=presences,verbs=get;list;watch
// +kubebuilder:rbac:groups="",resources=pods;nodes,verbs=get;list;watch

// GossipPort is the name of the container port on which agents gossip.
const GossipPort = "gossip"

// KubeCluster implements Cluster with the Kubernetes API. It watches nodes, Presences and the agents' pods.
// Of all other pods, it watches only those that a Presence selects as servers, because a watch of all pods
// from every agent would be too expensive.
type KubeCluster struct {
	installation v1alpha1.Installation
	log          *slog.Logger
	api          *kube.API

	clusterCache         cache.Cache // caches all objects except the servers' pods
	serverPodCaches      map[podSelection]*podCache
	informerChangeSignal kube.Changes // signals changes of any cache

	currentSnapshot atomic.Pointer[clusterSnapshot]
	changed         chan struct{}
}

var _ Cluster = (*KubeCluster)(nil)

// podSelection identifies the pods of a namespace that match a selector.
type podSelection struct{ namespace, selector string }

type podCache struct {
	cache     cache.Cache
	hasSynced atomic.Bool
	stop      context.CancelFunc
	done      chan struct{}
}

// NewCluster returns a KubeCluster for the agents and Presences of one installation. It sends no request
// before Run.
func NewCluster(config *rest.Config, installation v1alpha1.Installation, log *slog.Logger) (*KubeCluster, error) {
	api, err := kube.New(config)
	if err != nil {
		return nil, err
	}
	k := &KubeCluster{
		installation: installation, log: log, api: api, serverPodCaches: map[podSelection]*podCache{},
		informerChangeSignal: make(kube.Changes, 1), changed: make(chan struct{}, 1),
	}
	k.currentSnapshot.Store(&clusterSnapshot{})
	k.clusterCache, err = api.Cache(map[client.Object]cache.ByObject{
		&corev1.Node{}:       {Transform: stripNode},
		&v1alpha1.Presence{}: {},
		&corev1.Pod{}: {
			Namespaces: map[string]cache.Config{installation.Namespace: {}},
			Label:      labels.SelectorFromSet(labels.Set{pods.ComponentLabel: pods.AgentComponent}),
			Transform:  stripAgentPod,
		},
	})
	return k, err
}

// Nodes returns all nodes.
func (k *KubeCluster) Nodes() []Node { return k.currentSnapshot.Load().nodes }

// Agents returns the agents of all nodes.
func (k *KubeCluster) Agents() []Peer { return k.currentSnapshot.Load().agents }

// Servers returns the servers of all Presences.
func (k *KubeCluster) Servers() []Target { return k.currentSnapshot.Load().servers }

// Changed returns a channel that signals when the nodes, agents or servers have changed.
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
	if err := k.informerChangeSignal.Add(ctx, k.clusterCache, nil, &corev1.Node{}, &v1alpha1.Presence{}, &corev1.Pod{}); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- k.clusterCache.Start(ctx) }()
	defer func() {
		for _, p := range k.serverPodCaches {
			p.stop()
			<-p.done
		}
	}()
	if k.clusterCache.WaitForCacheSync(ctx) {
		k.log.Info("Read the state of the cluster")
		if err := k.informerChangeSignal.Follow(ctx, k.refreshSnapshot); err != nil {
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

// refreshSnapshot rebuilds the snapshot, and signals Changed if it differs.
func (k *KubeCluster) refreshSnapshot(ctx context.Context) error {
	next, err := k.snapshotFromCaches(ctx)
	if err != nil {
		return err
	}
	if !next.equal(k.currentSnapshot.Load()) {
		k.currentSnapshot.Store(next)
		timing.Wake(k.changed)
	}
	return nil
}

// snapshotFromCaches builds a snapshot from the caches. It also starts and stops pod watches when the
// Presences have changed.
func (k *KubeCluster) snapshotFromCaches(ctx context.Context) (*clusterSnapshot, error) {
	var nodes corev1.NodeList
	var agents corev1.PodList
	var presences v1alpha1.PresenceList
	for _, list := range []client.ObjectList{&nodes, &agents, &presences} {
		if err := k.clusterCache.List(ctx, list, client.UnsafeDisableDeepCopy); err != nil {
			return nil, fmt.Errorf("list %T: %w", list, err)
		}
	}
	slices.SortFunc(presences.Items, kube.Older)
	var groups []presenceWithPods
	wanted := map[podSelection]bool{}
	for i := range presences.Items {
		p := presences.Items[i].Resolved()
		if p.Spec.Servers == nil || !k.installation.Owns(p) || p.ServiceProblem() != "" {
			continue // the Presence has no servers, or another installation probes them
		}
		selector, err := metav1.LabelSelectorAsSelector(&p.Spec.Servers.Selector)
		if err != nil {
			k.log.Warn("Ignoring a Presence with an invalid selector", "presence", p.Namespace+"/"+p.Name, "error", err)
			continue
		}
		s := podSelection{p.Namespace, selector.String()}
		wanted[s] = true
		pods, err := k.listSelectedPods(ctx, s, selector)
		if err != nil {
			return nil, err
		}
		groups = append(groups, presenceWithPods{p, pods})
	}
	for s, p := range k.serverPodCaches {
		if !wanted[s] {
			p.stop()
			<-p.done
			delete(k.serverPodCaches, s)
		}
	}
	return buildSnapshot(nodes.Items, agents.Items, groups), nil
}

// listSelectedPods returns the cached pods that match a namespace and selector. The result is empty until the
// cache has synced.
func (k *KubeCluster) listSelectedPods(ctx context.Context, s podSelection, selector labels.Selector) ([]corev1.Pod, error) {
	p, ok := k.serverPodCaches[s]
	if !ok {
		var err error
		if p, err = k.watchPods(ctx, s, selector); err != nil {
			return nil, err
		}
		k.serverPodCaches[s] = p
	}
	if !p.hasSynced.Load() {
		return nil, nil
	}
	var pods corev1.PodList
	if err := p.cache.List(ctx, &pods, client.UnsafeDisableDeepCopy); err != nil {
		return nil, fmt.Errorf("list the pods of %s: %w", s.namespace, err)
	}
	return pods.Items, nil
}

func (k *KubeCluster) watchPods(ctx context.Context, s podSelection, selector labels.Selector) (*podCache, error) {
	c, err := k.api.Cache(map[client.Object]cache.ByObject{&corev1.Pod{}: {
		Namespaces: map[string]cache.Config{s.namespace: {}},
		Label:      selector,
		Transform:  pods.StripUnusedFields,
	}})
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(ctx)
	p := &podCache{cache: c, stop: stop, done: make(chan struct{})}
	if err := k.informerChangeSignal.Add(ctx, c, nil, &corev1.Pod{}); err != nil {
		stop()
		return nil, err
	}
	var watches sync.WaitGroup
	watches.Go(func() {
		if err := c.Start(ctx); err != nil {
			k.log.Error("Watch of pods ended", "namespace", s.namespace, "selector", s.selector, "error", err)
		}
	})
	watches.Go(func() {
		if c.WaitForCacheSync(ctx) {
			p.hasSynced.Store(true)
			timing.Wake(k.informerChangeSignal)
		}
	})
	go func() {
		watches.Wait()
		close(p.done)
	}()
	return p, nil
}
