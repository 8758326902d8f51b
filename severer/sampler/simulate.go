package sampler

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/sever"
	"github.com/rollcall-dev/rollcall/severer/simhost"
)

// Simulate returns a sampler for the simulator, and the pods that its severer must follow. localObjects has the
// Presences, the Failovers and the node's pods. observerPods has the pods that probe other pods.
func Simulate(host simhost.Host, localObjects, observerPods client.Reader) (simhost.Sampler, sever.FollowedPods) {
	k := newKubeCluster(host.Installation, host.Node)
	k.followed.source = host.Source
	k.nodeLocalCache, k.observerPodCache = readerCache{reader: localObjects}, readerCache{reader: observerPods}
	s := newSampler(Config{Node: host.Node, Cluster: k, Logger: host.Logger})
	s.source, s.collector, s.nodeProcesses = host.Source, host.Collector, host.Kernel
	s.openNamespace = func(_ context.Context, addresses []netip.Addr) (podSockets, error) {
		return host.Kernel.Enter(addresses)
	}
	return &simulatedSampler{Sampler: s, cluster: k, host: host, running: map[string]runningWatcher{}}, k
}

// simulatedSampler takes the place of the goroutines of a Sampler and its KubeCluster.
type simulatedSampler struct {
	*Sampler
	cluster  *KubeCluster
	host     simhost.Host
	running  map[string]runningWatcher
	watchers []*simulatedWatcher // in the order of their start
}

type simulatedWatcher struct {
	*podWatcher
	due time.Time // zero if the watcher has ended
}

func (s *simulatedSampler) ReadAPI(ctx context.Context) error {
	k := s.cluster
	k.cacheChanges.Invalidate(&k.failoversFreshness, &k.targetsFreshness, &k.localPresencesFreshness, &k.observersFreshness)
	return k.refreshFromCaches(ctx)
}

func (s *simulatedSampler) Step(ctx context.Context) (next time.Time) {
	if timing.TakeWake(s.cluster.changed) {
		s.updateWatchers(s.running, s.startWatcher)
	}
	for _, w := range s.watchers {
		if isWoken := timing.TakeWake(w.wake); !w.due.IsZero() && (isWoken || !w.source.Now().Before(w.due)) {
			w.due = w.step(ctx, w.due, isWoken)
		}
		next = timing.Earliest(next, w.due)
	}
	return next
}

func (s *simulatedSampler) startWatcher(w *podWatcher) (stop func()) {
	w.handover = s.host.Handover
	w.openCgroups = func(t Target) (cgroupReader, error) { return s.host.Kernel.OpenCgroups(t.UID) }
	s.watchers = append(s.watchers, &simulatedWatcher{w, w.start()})
	return func() {
		s.watchers = slices.DeleteFunc(s.watchers, func(o *simulatedWatcher) bool { return o.podWatcher == w })
	}
}

// readerCache is a cache that can only be read.
type readerCache struct {
	cache.Cache
	reader client.Reader
}

func (c readerCache) Get(ctx context.Context, key client.ObjectKey, o client.Object, opts ...client.GetOption) error {
	return c.reader.Get(ctx, key, o, opts...)
}

func (c readerCache) List(ctx context.Context, list client.ObjectList, opts ...client.ListOption) error {
	return c.reader.List(ctx, list, opts...)
}
