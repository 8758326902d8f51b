//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	kube "sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
)

// follower receives each new version of an object. It must not block, or change the object.
type follower interface{ follow(kube.Object) }

// watchCluster passes all EndpointSlices, Presences and Failovers to the followers, until ctx ends. It returns once
// they have the existing ones.
func watchCluster(ctx context.Context, config *rest.Config, group *errgroup.Group, followers ...follower) error {
	scheme := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return err
	}
	informers, err := cache.New(config, cache.Options{Scheme: scheme, DefaultTransform: cache.TransformStripManagedFields()})
	if err != nil {
		return err
	}
	pass := func(o any) {
		for _, f := range followers {
			f.follow(o.(kube.Object))
		}
	}
	for _, kind := range []kube.Object{&discoveryv1.EndpointSlice{}, &v1alpha1.Presence{}, &v1alpha1.Failover{}} {
		informer, err := informers.GetInformer(ctx, kind)
		if err != nil {
			return err
		}
		if _, err := informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{AddFunc: pass, UpdateFunc: func(_, o any) { pass(o) }}); err != nil {
			return err
		}
	}
	group.Go(func() error { return informers.Start(ctx) })
	informers.WaitForCacheSync(ctx)
	return ctx.Err()
}

// census counts what the API server shows.
type census struct {
	// podsInService counts the watched pods with a ready endpoint that no annotation names, and podsOut those of the
	// failed zone without a ready endpoint.
	podsInService, podsOut int
	// These fields come from the statuses of the Presences.
	aliveMembers, deadNodes, deadPods        int
	calibratedPresences, frozenNodePresences int
	// These fields leave out the Failovers of heartbeat servers, because the imitations don't carry them out.
	failovers, openFailovers int
}

func (c *census) add(o census, sign int) {
	c.podsInService += sign * o.podsInService
	c.podsOut += sign * o.podsOut
	c.aliveMembers += sign * o.aliveMembers
	c.deadNodes += sign * o.deadNodes
	c.deadPods += sign * o.deadPods
	c.calibratedPresences += sign * o.calibratedPresences
	c.frozenNodePresences += sign * o.frozenNodePresences
	c.failovers += sign * o.failovers
	c.openFailovers += sign * o.openFailovers
}

// clusterView sees the cluster as a user does. It keeps a census, and notes what Rollcall does to healthy pods.
type clusterView struct {
	clusterSize

	mu            sync.Mutex
	hasEventBegun bool
	total         census
	byObject      map[types.UID]census
	harms         map[string]bool
	// failoverStates has the scope, the reason and the state of each Failover.
	failoverStates map[types.UID]string
}

func newClusterView(s clusterSize) *clusterView {
	return &clusterView{clusterSize: s, byObject: map[types.UID]census{}, harms: map[string]bool{}, failoverStates: map[types.UID]string{}}
}

func (v *clusterView) takeCensus() census {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.total
}

// countFailovers counts the Failovers by scope, reason and state.
func (v *clusterView) countFailovers() map[string]int {
	v.mu.Lock()
	defer v.mu.Unlock()
	counts := map[string]int{}
	for _, state := range v.failoverStates {
		counts[state]++
	}
	return counts
}

// beginEvent says that the pods of the failed zone may leave from now on, and that no other pod is replaced any more.
func (v *clusterView) beginEvent() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.hasEventBegun = true
}

// harm returns an error if Rollcall has acted against a healthy pod, however briefly.
func (v *clusterView) harm() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.harms) == 0 {
		return nil
	}
	all := slices.Sorted(maps.Keys(v.harms))
	return fmt.Errorf("healthy pods were harmed %d times: %s", len(all), strings.Join(all[:min(len(all), 10)], "; "))
}

func (v *clusterView) follow(o kube.Object) {
	v.mu.Lock()
	defer v.mu.Unlock()
	var c census
	switch o := o.(type) {
	case *discoveryv1.EndpointSlice:
		c = v.examineSlice(o)
	case *v1alpha1.Presence:
		c = examinePresence(o)
	case *v1alpha1.Failover:
		c = v.examineFailover(o)
	}
	v.total.add(v.byObject[o.GetUID()], -1)
	v.total.add(c, 1)
	v.byObject[o.GetUID()] = c
}

func (v *clusterView) hasFailed(address string) bool {
	return v.hasEventBegun && inFailedZone(podNumberOf(address)%v.nodes)
}

func (v *clusterView) examineSlice(s *discoveryv1.EndpointSlice) (c census) {
	if s.Namespace == rollcallNamespace {
		return c
	}
	named := cluster.OutOfServicePods(s, rollcallNamespace)
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		isReady, isNamed := cluster.IsEndpointReady(e), slices.Contains(named, e.TargetRef.UID)
		switch {
		case isReady && !isNamed:
			c.podsInService += oneIf(strings.HasPrefix(s.Namespace, watchedNamespacePrefix))
		case v.hasFailed(e.Addresses[0]):
			c.podsOut += oneIf(!isReady)
		case isNamed || v.hasEventBegun && strings.HasPrefix(s.Namespace, watchedNamespacePrefix):
			v.harms[fmt.Sprintf("%s/%s was taken out of its Service", s.Namespace, e.TargetRef.Name)] = true
		}
	}
	return c
}

func examinePresence(p *v1alpha1.Presence) census {
	counts := p.Status.Counts
	c := census{aliveMembers: int(counts.Alive)}
	switch {
	case p.Spec.Nodes != nil:
		c.deadNodes, c.frozenNodePresences = int(counts.Dead), oneIf(meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionFrozen))
	case p.Namespace != rollcallNamespace:
		c.deadPods, c.calibratedPresences = int(counts.Dead), oneIf(meta.IsStatusConditionFalse(p.Status.Conditions, v1alpha1.ConditionCalibrating))
	}
	return c
}

func (v *clusterView) examineFailover(fo *v1alpha1.Failover) census {
	v.failoverStates[fo.UID] = fmt.Sprintf("%s/%s/%s", fo.Spec.Scope, fo.Spec.Reason, failover.ProcessingReason(fo))
	isOfNode := fo.Spec.Scope == v1alpha1.ScopeNode
	if fo.Namespace == rollcallNamespace && !isOfNode {
		return census{}
	}
	if order := sweepOrderOf(fo); order != nil {
		for _, address := range order.Addresses {
			if !v.hasFailed(address) {
				v.harms["the severers were ordered to close the connections to "+address] = true
			}
		}
	}
	isOpen := !failover.IsFinished(fo) || isOfNode && !failover.IsNodeBackInService(fo)
	return census{failovers: 1, openFailovers: oneIf(isOpen)}
}

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}
