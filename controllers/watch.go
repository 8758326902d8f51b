package controllers

import (
	"context"
	"log/slog"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/retry"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// If more than maxIndividualLeaseReads nodes aren't Alive, the controller lists the Leases of all nodes at
	// once, every nodeLeaseListInterval. Otherwise it reads each Lease separately.
	maxIndividualLeaseReads = 20
	nodeLeaseListInterval   = 10 * time.Second
	// urgentLeaseListInterval applies while failover is stopped for nodes. The clients of a lost zone wait until two
	// lists that are 12 s apart show the same Leases, so the interval is a little over half of that.
	urgentLeaseListInterval = 6*time.Second + 50*time.Millisecond
	// leaseForbiddenBackoff is how long to wait before another attempt if the controller isn't allowed to read
	// Leases.
	leaseForbiddenBackoff = time.Minute
)

// watchStore hands every change in etcd to the core, until the context ends.
func watchStore(ctx context.Context, s *store.Store, namespace string, l *controlLoop) {
	var wg sync.WaitGroup
	forwardStoreUpdates(ctx, &wg, l, s.WatchServers(ctx))
	forwardStoreUpdates(ctx, &wg, l, s.WatchObservations(ctx))
	forwardStoreUpdates(ctx, &wg, l, s.WatchSuspicions(ctx))
	forwardStoreUpdates(ctx, &wg, l, s.WatchPresence(ctx, namespace, evidence.NodesPresenceName))
	forwardStoreUpdates(ctx, &wg, l, s.WatchDirectives(ctx))
	forwardStoreUpdates(ctx, &wg, l, s.WatchPause(ctx))
	forwardStoreUpdates(ctx, &wg, l, s.WatchFallbackAssignments(ctx))
	forwardStoreUpdates(ctx, &wg, l, s.WatchPendingFailbacks(ctx))
	forwardStoreUpdates(ctx, &wg, l, s.WatchFlapPenalties(ctx))
	wg.Wait()
}

func forwardStoreUpdates[K comparable, V any](ctx context.Context, wg *sync.WaitGroup, l *controlLoop, updates <-chan record.WatchUpdate[K, V]) {
	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case u, ok := <-updates:
				if !ok {
					return
				}
				l.Enqueue(core.StoreUpdate[K, V](u))
			}
		}
	})
}

// ReadStore reads everything from etcd that a new controller needs, and returns when that is complete.
// Benchmarks use it.
func ReadStore(ctx context.Context, s *store.Store, namespace string) error {
	ctx, cancel := context.WithCancel(ctx)
	l := newControlLoop(core.Config{}, nil)
	var watches sync.WaitGroup
	watches.Go(func() { watchStore(ctx, s, namespace, l) })
	for !l.core.HasSynced() && ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-l.wake:
			l.feedPendingInputsToCore()
		}
	}
	err := ctx.Err()
	cancel()
	watches.Wait()
	return err
}

// watchKubernetes passes every change of the given kinds of objects to the core. It returns once the core has
// received all existing objects.
func watchKubernetes(ctx context.Context, objects cache.Cache, kinds []client.Object, r *retry.Retrier, l *controlLoop) error {
	var synced []toolscache.InformerSynced
	for _, kind := range kinds {
		var informer cache.Informer
		// The API server may be down, or may not know Rollcall's kinds yet.
		err := r.Do(ctx, "watch", func(ctx context.Context) (err error) {
			informer, err = objects.GetInformer(ctx, kind)
			return err
		})
		if err != nil {
			return err
		}
		handler, err := informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{
			AddFunc:    func(o any) { l.enqueueObject(o, false) },
			UpdateFunc: func(_, o any) { l.enqueueObject(o, false) },
			DeleteFunc: func(o any) { l.enqueueObject(o, true) },
		})
		if err != nil {
			return err
		}
		synced = append(synced, handler.HasSynced)
	}
	toolscache.WaitForCacheSync(ctx.Done(), synced...)
	return ctx.Err()
}

// enqueueObject queues a changed or deleted Kubernetes object as an input of the core.
func (l *controlLoop) enqueueObject(o any, deleted bool) {
	if tombstone, ok := o.(toolscache.DeletedFinalStateUnknown); ok {
		o = tombstone.Obj
	}
	in := core.ObjectUpdate{Deleted: deleted}
	switch o := o.(type) {
	case *v1alpha1.Presence:
		in.Presence = o
	case *v1alpha1.Failover:
		in.Failover = o
	case *corev1.Node:
		in.Node = o
	case *corev1.Pod:
		in.Pod = o
	case *corev1.Service:
		in.Service = o
	case *corev1.Namespace:
		in.Namespace = o
	case *discoveryv1.EndpointSlice:
		l.Enqueue(core.EndpointSliceUpdate{Slice: o, Deleted: deleted})
		return
	default:
		return
	}
	l.Enqueue(in)
}

// leaseReader reads Leases from the API server, and not from a cache.
type leaseReader interface {
	Get(ctx context.Context, name string, options metav1.GetOptions) (*coordinationv1.Lease, error)
	List(ctx context.Context, options metav1.ListOptions) (*coordinationv1.LeaseList, error)
}

// pollNodeLeases polls the kubelet Leases of all nodes that aren't Alive, until the context ends.
func pollNodeLeases(ctx context.Context, leases leaseReader, l *controlLoop, log *slog.Logger) error {
	warned := false
	for ctx.Err() == nil {
		nodes, began := l.loadLatestJudgement().NodesNotAlive(), time.Now()
		err := readNodeLeases(ctx, leases, nodes, l)
		wait := core.KubeletLeasePollInterval
		if apierrors.IsForbidden(err) {
			wait = leaseForbiddenBackoff
			if !warned {
				log.Warn("The controller isn't allowed to read the Leases of kubelets, so it may take a node for dead when only the node's agent has failed. Give it the permission to get and list leases in namespace kube-node-lease", "error", err)
			}
		} else if err != nil && ctx.Err() == nil {
			log.Debug("Leases of kubelets could not be read", "error", err)
		}
		warned = apierrors.IsForbidden(err)
		if timing.Sleep(ctx, wait) == nil && len(nodes) > maxIndividualLeaseReads {
			_ = waitForNextLeaseList(ctx, l, began) // it fails only if ctx has ended
		}
	}
	return nil
}

// waitForNextLeaseList waits until the list after the one that began at listedAt is due.
func waitForNextLeaseList(ctx context.Context, l *controlLoop, listedAt time.Time) error {
	if err := timing.Sleep(ctx, time.Until(listedAt.Add(urgentLeaseListInterval))); err != nil || l.loadLatestJudgement().NodeFailoverBrake.FailoverStopped {
		return err
	}
	return timing.Sleep(ctx, time.Until(listedAt.Add(nodeLeaseListInterval)))
}

func readNodeLeases(ctx context.Context, leases leaseReader, nodes []string, l *controlLoop) error {
	ctx, cancel := context.WithTimeout(ctx, nodeLeaseListInterval)
	defer cancel()
	readStartedAt := l.clock.now()
	if len(nodes) > maxIndividualLeaseReads {
		all, err := leases.List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for i := range all.Items {
			l.enqueueNodeLease(&all.Items[i], readStartedAt)
		}
		return nil
	}
	for _, n := range nodes {
		readStartedAt = l.clock.now()
		lease, err := leases.Get(ctx, n, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return err
		}
		l.enqueueNodeLease(lease, readStartedAt)
	}
	return nil
}

func (l *controlLoop) enqueueNodeLease(nodeLease *coordinationv1.Lease, readStartedAt time.Time) {
	if nodeLease.Spec.RenewTime == nil {
		return
	}
	lease := evidence.KubeletLease{Node: nodeLease.Name, RenewTime: nodeLease.Spec.RenewTime.Time, ReadStartedAt: readStartedAt}
	if s := nodeLease.Spec.LeaseDurationSeconds; s != nil {
		lease.Duration = time.Duration(*s) * time.Second
	}
	l.Enqueue(core.LeaseUpdate{KubeletLease: lease})
}
