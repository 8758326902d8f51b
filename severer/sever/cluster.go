package sever

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	acmeta "k8s.io/client-go/applyconfigurations/meta/v1"
	"k8s.io/client-go/kubernetes"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	ac "github.com/rollcall-dev/rollcall/api/applyconfiguration/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/severer/routes"
)

// +kubebuilder:rbac:groups=rollcall.dev,resources=failovers,verbs=get;list;watch
// +kubebuilder:rbac:groups=rollcall.dev,resources=failovers/status,verbs=patch
// +kubebuilder:rbac:groups="",resources=pods,verbs=get;list
// +kubebuilder:rbac:groups="",resources=services,verbs=list
// +kubebuilder:rbac:groups=discovery.k8s.io,resources=endpointslices,verbs=list
// +kubebuilder:rbac:groups=events.k8s.io,resources=events,verbs=create;patch

// fieldOwner is the field manager for what the severer writes in a Failover.
const fieldOwner = client.FieldOwner("rollcall-sever")

// servicesPerPage limits the memory for listing a large namespace.
const servicesPerPage = 500

// writtenByOthers selects the EndpointSlices that Kubernetes doesn't derive from the selector of a Service. The selector is
// constant, so parsing can't fail.
var writtenByOthers, _ = labels.Parse(discoveryv1.LabelManagedBy + "!=endpointslice-controller.k8s.io")

// kubeCluster implements clusterAPI with the Kubernetes API. It watches only Failovers, and reads the other objects on
// demand, when it closes connections. Instead of a long list, it uses another watch of this process if there is one.
type kubeCluster struct {
	namespace, node  string
	cache            cache.Cache
	isCacheShared    bool
	api              *kube.API
	listResources    resourceLister
	broadcaster      events.EventBroadcaster
	recorder         events.EventRecorder
	observerSelector labels.Selector
	hasSynced        atomic.Bool
	// watches has the *namespaceWatch of each namespace with a followed pod, by name.
	watches sync.Map
	// followed may be nil.
	followed FollowedPods
}

func newKubeCluster(cfg Config) (*kubeCluster, error) {
	api, err := kube.New(cfg.RestConfig)
	if err != nil {
		return nil, fmt.Errorf("sever: %w", err)
	}
	k := &kubeCluster{namespace: cfg.Namespace, node: cfg.Node, api: api, followed: cfg.Followed}
	if k.observerSelector, err = labels.Parse(pods.ObserverSelector); err != nil {
		return nil, fmt.Errorf("sever: %w", err)
	}
	if cfg.Followed != nil {
		k.cache, k.isCacheShared = cfg.Followed.FailoverCache(), true
	} else if k.cache, err = api.Cache(map[client.Object]cache.ByObject{&v1alpha1.Failover{}: {Label: pods.NodeShardSelector(cfg.Node), Transform: strip}}); err != nil {
		return nil, fmt.Errorf("sever: %w", err)
	}
	set, err := kubernetes.NewForConfig(api.Config)
	if err != nil {
		return nil, fmt.Errorf("sever: client of the Kubernetes API: %w", err)
	}
	k.listResources = set.Discovery().ServerPreferredResources
	k.broadcaster = events.NewBroadcaster(&events.EventSinkImpl{Interface: set.EventsV1()})
	k.recorder = k.broadcaster.NewRecorder(api.Scheme(), "rollcall-sever")
	return k, nil
}

func (k *kubeCluster) checkSynced() error {
	if !k.hasSynced.Load() {
		return errors.New("still waiting for the Failovers from the Kubernetes API")
	}
	return nil
}

func (k *kubeCluster) run(ctx context.Context, handler toolscache.ResourceEventHandler) error {
	if err := k.broadcaster.StartRecordingToSinkWithContext(ctx); err != nil {
		return fmt.Errorf("sever: record events: %w", err)
	}
	defer k.broadcaster.Shutdown()
	if err := kube.Handle(ctx, k.cache, &v1alpha1.Failover{}, handler); err != nil {
		return fmt.Errorf("sever: %w", err)
	}
	if k.isCacheShared {
		informer, err := k.cache.GetInformer(ctx, &v1alpha1.Failover{}, cache.BlockUntilSynced(false))
		if err != nil {
			return fmt.Errorf("sever: watch Failovers: %w", err)
		}
		k.hasSynced.Store(toolscache.WaitForCacheSync(ctx.Done(), informer.HasSynced))
		<-ctx.Done()
		return nil
	}
	done := make(chan error, 1)
	go func() { done <- k.cache.Start(ctx) }()
	k.hasSynced.Store(k.cache.WaitForCacheSync(ctx))
	if err := <-done; err != nil {
		return fmt.Errorf("sever: watch the Kubernetes API: %w", err)
	}
	return nil
}

func (k *kubeCluster) resolveTarget(ctx context.Context, fo *v1alpha1.Failover, order *v1alpha1.SeverOrder) (severTarget, error) {
	var pod corev1.Pod
	err := k.api.Get(ctx, client.ObjectKey{Namespace: fo.Namespace, Name: fo.Spec.Server}, &pod)
	if client.IgnoreNotFound(err) != nil {
		return severTarget{}, fmt.Errorf("read the pod: %w", err)
	}
	t, err := targetForPod(&pod, err == nil, order, k.node)
	if err != nil {
		return t, err
	}
	var services []routes.Service
	mustBeDiverted := !fo.Trims() && !fo.ClosesStuckConnections() && !order.Handover.InService
	needsReceivers := order.Handover.RequestsPerSecond > 0 || order.Drain.ToAnyPod && !fo.Trims()
	if mustBeDiverted || needsReceivers || !order.Interchangeable {
		if services, err = k.readServices(ctx, &pod); err != nil {
			return t, err
		}
	}
	if mustBeDiverted {
		if err := checkOutOfService(&pod, order); err != nil {
			return t, err
		}
		if err := checkNoServiceRoutesToPod(&pod, services, order); err != nil {
			return t, err
		}
		withoutSelector, err := k.readServicesWithoutSelector(ctx, &pod)
		if err != nil {
			return t, err
		}
		t.obstacles = findObstacles(&pod, slices.Concat(services, withoutSelector), t.OtherPorts, order)
	}
	t.routes = routesTo(&pod, services)
	t.callers = routes.Callers{AreInterchangeable: order.Interchangeable, RoutedServices: order.RoutedServices, HasIdentity: pods.HasIdentity(&pod)}
	if needsReceivers {
		t.receivers = findReceivers(t.routes, order.Handover)
	}
	t.Observers, err = k.findObservers(ctx)
	return t, err
}

// readServices returns the Services that may select a pod, with their current endpoints from the API server.
func (k *kubeCluster) readServices(ctx context.Context, pod *corev1.Pod) ([]routes.Service, error) {
	found, err := k.findServices(ctx, pod)
	if err != nil {
		return nil, err
	}
	services := make([]routes.Service, len(found))
	for i := range found {
		if services[i], err = readEndpoints(ctx, k.api, &found[i]); err != nil {
			return nil, err
		}
	}
	return services, nil
}

// readServicesWithoutSelector returns the Services whose endpoints another program writes, if they list a pod. The
// operators of some databases do that for their primary. Each Service has only its name and its ports.
func (k *kubeCluster) readServicesWithoutSelector(ctx context.Context, pod *corev1.Pod) (all []routes.Service, _ error) {
	var list discoveryv1.EndpointSliceList
	if err := k.api.List(ctx, &list, client.InNamespace(pod.Namespace), client.MatchingLabelsSelector{Selector: writtenByOthers}); err != nil {
		return nil, fmt.Errorf("list the endpoints of Services without a selector: %w", err)
	}
	slicesByService := map[string][]discoveryv1.EndpointSlice{}
	for _, slice := range list.Items {
		name := routes.ServiceNameOf(&slice)
		slicesByService[name] = append(slicesByService[name], slice)
	}
	for _, name := range slices.Sorted(maps.Keys(slicesByService)) {
		s := routes.Service{Service: &corev1.Service{Namespace: pod.Namespace, Name: name}, Slices: slicesByService[name]}
		if isListed, _ := s.Find(pod); !isListed {
			continue
		}
		for _, p := range s.Slices[0].Ports {
			s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{Name: ptr.Deref(p.Name, ""), Protocol: ptr.Deref(p.Protocol, "")})
		}
		all = append(all, s)
	}
	return all, nil
}

// findServices returns the Services that may select a pod.
// If the namespace is watched, a Service is missing until the watch shows it.
func (k *kubeCluster) findServices(ctx context.Context, pod *corev1.Pod) (found []corev1.Service, _ error) {
	if w, isWatched := k.watches.Load(pod.Namespace); isWatched {
		if cached, hasSynced := w.(*namespaceWatch).selecting(pod); hasSynced {
			return cached, nil
		}
	}
	for next := ""; ; {
		var page corev1.ServiceList
		if err := k.api.List(ctx, &page, client.InNamespace(pod.Namespace), client.Limit(servicesPerPage), client.Continue(next)); err != nil {
			return nil, fmt.Errorf("list Services: %w", err)
		}
		found = append(found, slices.DeleteFunc(page.Items, func(s corev1.Service) bool { return !routes.MaySelect(&s, pod) })...)
		next = page.Continue
		if next == "" {
			return found, nil
		}
	}
}

// targetForPod checks whether connections of a pod may be closed, and returns its addresses and ports.
func targetForPod(pod *corev1.Pod, exists bool, order *v1alpha1.SeverOrder, node string) (severTarget, error) {
	t := severTarget{Observers: map[netip.Addr]bool{}, endsAt: endOf(pod)}
	if !exists || pod.UID != order.PodUID || pod.Spec.NodeName != node {
		return t, cannotSever(v1alpha1.ReasonNoSuchPod, "The pod is no longer on this node.")
	}
	if pod.Spec.HostNetwork {
		return t, cannotSever(v1alpha1.ReasonHostNetwork,
			"The pod uses its node's network, so the severer can't tell its connections from others.")
	}
	port, ok := pods.PortOf(pod, order.Port)
	if !ok {
		return t, cannotSever(v1alpha1.ReasonNoSuchPort, fmt.Sprintf("No container of the pod has a port called %q.", order.Port.String()))
	}
	t.Port, t.OtherPorts, t.Addresses = port, pods.PortsExcept(order.OtherPorts, port), pods.AddressesOf(pod)
	t.NodeAddress, _ = netip.ParseAddr(pod.Status.HostIP) // a pod without it has no probes yet
	if len(t.Addresses) == 0 {
		return t, cannotSever(v1alpha1.ReasonNoSuchPod, "The pod has no address.")
	}
	return t, nil
}

// endOf returns when the grace period of a terminating pod ends, or zero.
func endOf(pod *corev1.Pod) time.Time {
	if pod.DeletionTimestamp == nil {
		return time.Time{}
	}
	return pod.DeletionTimestamp.Time
}

// readEndpoints adds its EndpointSlices to a Service.
func readEndpoints(ctx context.Context, api client.Reader, s *corev1.Service) (routes.Service, error) {
	var list discoveryv1.EndpointSliceList
	if err := api.List(ctx, &list, client.InNamespace(s.Namespace), client.MatchingLabels{discoveryv1.LabelServiceName: s.Name}); err != nil {
		return routes.Service{}, fmt.Errorf("list the endpoints of Service %s: %w", s.Name, err)
	}
	return routes.Service{Service: s, Slices: list.Items}, nil
}

func (k *kubeCluster) updateStatus(ctx context.Context, fo *v1alpha1.Failover, s v1alpha1.Severed, c severCondition) error {
	since := metav1.Now()
	var current v1alpha1.Failover
	if err := k.api.Get(ctx, client.ObjectKeyFromObject(fo), &current); err != nil {
		return err
	}
	if current.UID != fo.UID {
		return apierrors.NewNotFound(v1alpha1.GroupVersion.WithResource("failovers").GroupResource(), fo.Name)
	}
	if previous := meta.FindStatusCondition(current.Status.Conditions, v1alpha1.ConditionSevering); previous != nil && previous.Status == c.status {
		since = previous.LastTransitionTime
	}
	severed := ac.Severed().WithNode(s.Node).WithPort(s.Port).WithConnections(s.Connections).WithRemaining(s.Remaining)
	severed.FirstAt, severed.LastAt = s.FirstAt, s.LastAt
	if s.HandedOver+s.NotHandedOver > 0 {
		severed.WithHandedOver(s.HandedOver).WithNotHandedOver(s.NotHandedOver)
	}
	if s.Unanswered > 0 {
		severed.WithUnanswered(s.Unanswered)
	}
	if s.Drained > 0 {
		severed.WithDrained(s.Drained)
	}
	if s.Sessions > 0 {
		severed.WithSessions(s.Sessions)
	}
	if s.HandoverProblem != "" {
		severed.WithHandoverProblem(s.HandoverProblem)
	}
	// The UID makes the write fail if another Failover of this name has replaced this one.
	config := ac.Failover(fo.Name, fo.Namespace).WithUID(fo.UID).WithStatus(ac.FailoverStatus().
		WithSevered(severed).
		WithConditions(acmeta.Condition().
			WithType(v1alpha1.ConditionSevering).WithStatus(c.status).WithReason(c.reason).WithMessage(c.message).
			WithObservedGeneration(current.Generation).WithLastTransitionTime(since)))
	return k.api.Status().Apply(ctx, config, fieldOwner, client.ForceOwnership)
}

func (k *kubeCluster) emitSeveredEvent(fo *v1alpha1.Failover, connections int) {
	verb := "Closed"
	hasClosedSessions := fo.Status.Severed != nil && fo.Status.Severed.Sessions > 0
	if (fo.Spec.Reason == v1alpha1.FailoverSlow || fo.Spec.Reason == v1alpha1.FailoverSurplus) && !hasClosedSessions {
		verb = "Drained"
	}
	k.recorder.Eventf(fo, nil, corev1.EventTypeNormal, v1alpha1.EventClientsSevered, "Sever",
		"%s %d client connections of %s on node %s", verb, connections, fo.Spec.Server, k.node)
}
