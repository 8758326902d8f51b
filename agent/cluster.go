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

// KubeCluster is the Cluster of a Kubernetes API. It watches nodes, Presences and the pods of
// agents. For each Presence of servers, it watches only the pods that match its selector:
// every agent has these watches, so they must not cover all pods.
type KubeCluster struct {
	ours v1alpha1.Installation
	log  *slog.Logger
	api  *kube.API

	base  cache.Cache // everything but the servers' pods
	pods  map[selection]*podCache
	dirty kube.Changes // of all caches

	now     atomic.Pointer[snapshot]
	changed chan struct{} // has room for one element
}

var _ Cluster = (*KubeCluster)(nil)

// selection is the pods of a namespace that match a selector.
type selection struct{ namespace, selector string }

type podCache struct {
	cache  cache.Cache
	synced atomic.Bool
	stop   context.CancelFunc
	done   chan struct{}
}

// NewCluster prepares to watch the API of config, for the agents and Presences of one
// installation. It sends nothing before Run.
func NewCluster(config *rest.Config, ours v1alpha1.Installation, log *slog.Logger) (*KubeCluster, error) {
	api, err := kube.New(config)
	if err != nil {
		return nil, err
	}
	k := &KubeCluster{
		ours: ours, log: log, api: api, pods: map[selection]*podCache{},
		dirty: make(kube.Changes, 1), changed: make(chan struct{}, 1),
	}
	k.now.Store(&snapshot{})
	k.base, err = api.Cache(map[client.Object]cache.ByObject{
		&corev1.Node{}:       {Transform: stripNode},
		&v1alpha1.Presence{}: {},
		&corev1.Pod{}: {
			Namespaces: map[string]cache.Config{ours.Namespace: {}},
			Label:      labels.SelectorFromSet(labels.Set{pods.ComponentLabel: pods.AgentComponent}),
			Transform:  stripAgent,
		},
	})
	return k, err
}

// Nodes returns all nodes.
func (k *KubeCluster) Nodes() []Node { return k.now.Load().nodes }

// Agents returns the agents of all nodes.
func (k *KubeCluster) Agents() []Peer { return k.now.Load().agents }

// Servers returns the servers of all Presences.
func (k *KubeCluster) Servers() []Target { return k.now.Load().servers }

// Changed receives an element after one of the above has changed.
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
	if err := k.dirty.Add(ctx, k.base, nil, &corev1.Node{}, &v1alpha1.Presence{}, &corev1.Pod{}); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- k.base.Start(ctx) }()
	defer func() {
		for _, p := range k.pods {
			p.stop()
			<-p.done
		}
	}()
	if k.base.WaitForCacheSync(ctx) {
		k.log.Info("Read the state of the cluster")
		if err := k.dirty.Follow(ctx, k.read); err != nil {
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

// read brings the snapshot up to date.
func (k *KubeCluster) read(ctx context.Context) error {
	next, err := k.look(ctx)
	if err != nil {
		return err
	}
	if !next.equal(k.now.Load()) {
		k.now.Store(next)
		timing.Wake(k.changed)
	}
	return nil
}

// look reads the caches. It starts and stops watches of pods when the Presences have changed.
func (k *KubeCluster) look(ctx context.Context) (*snapshot, error) {
	var nodes corev1.NodeList
	var agents corev1.PodList
	var presences v1alpha1.PresenceList
	for _, list := range []client.ObjectList{&nodes, &agents, &presences} {
		if err := k.base.List(ctx, list, client.UnsafeDisableDeepCopy); err != nil {
			return nil, fmt.Errorf("list %T: %w", list, err)
		}
	}
	slices.SortFunc(presences.Items, kube.Older)
	var populations []population
	wanted := map[selection]bool{}
	for i := range presences.Items {
		p := &presences.Items[i]
		if p.Spec.Servers == nil || !k.ours.Owns(p) {
			continue // the agents of its own installation probe its servers
		}
		selector, err := metav1.LabelSelectorAsSelector(&p.Spec.Servers.Selector)
		if err != nil {
			k.log.Warn("Ignoring a Presence with an invalid selector", "presence", p.Namespace+"/"+p.Name, "error", err)
			continue
		}
		s := selection{p.Namespace, selector.String()}
		wanted[s] = true
		pods, err := k.podsOf(ctx, s, selector)
		if err != nil {
			return nil, err
		}
		populations = append(populations, population{p, pods})
	}
	for s, p := range k.pods {
		if !wanted[s] {
			p.stop()
			<-p.done
			delete(k.pods, s)
		}
	}
	return compose(nodes.Items, agents.Items, populations), nil
}

// podsOf returns the pods of a selection. It returns none until their cache is filled.
func (k *KubeCluster) podsOf(ctx context.Context, s selection, selector labels.Selector) ([]corev1.Pod, error) {
	p, ok := k.pods[s]
	if !ok {
		var err error
		if p, err = k.watchPods(ctx, s, selector); err != nil {
			return nil, err
		}
		k.pods[s] = p
	}
	if !p.synced.Load() {
		return nil, nil
	}
	var pods corev1.PodList
	if err := p.cache.List(ctx, &pods, client.UnsafeDisableDeepCopy); err != nil {
		return nil, fmt.Errorf("list the pods of %s: %w", s.namespace, err)
	}
	return pods.Items, nil
}

func (k *KubeCluster) watchPods(ctx context.Context, s selection, selector labels.Selector) (*podCache, error) {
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
	if err := k.dirty.Add(ctx, c, nil, &corev1.Pod{}); err != nil {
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
			p.synced.Store(true)
			timing.Wake(k.dirty)
		}
	})
	go func() {
		watches.Wait()
		close(p.done)
	}()
	return p, nil
}
