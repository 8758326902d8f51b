package services

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	kubeclient "sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/webhook"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/fake"
)

// apiServer holds the objects of the Kubernetes API, and tells the watchers of each change. It never changes
// an object that it has handed out.
type apiServer struct {
	in       *installation
	nodes    []*corev1.Node
	pods     []*corev1.Pod
	service  *corev1.Service
	slice    *discoveryv1.EndpointSlice
	presence *v1alpha1.Presence
	// outOfService has the pods that Rollcall's annotation of the slice lists.
	outOfService []types.UID

	failoverStore    *fake.APIServer
	failoversCreated int
	version          int
}

func newAPIServer(in *installation) (a *apiServer, err error) {
	a = &apiServer{in: in, service: serviceObject(in.sim.world), failoverStore: fake.NewAPIServer()}
	for i := range in.sim.world.Nodes {
		a.nodes, a.pods = append(a.nodes, nodeObject(i)), append(a.pods, agentPodObject(i))
	}
	a.presence, err = presenceObject(in.sim, a.service)
	return a, err
}

// snapshot returns all objects, as a new controller lists them.
func (a *apiServer) snapshot() []core.Input {
	all := []core.Input{core.ObjectUpdate{Presence: a.presence}, core.ObjectUpdate{Service: a.service}, core.EndpointSliceUpdate{Slice: a.slice}}
	for _, n := range a.nodes {
		all = append(all, core.ObjectUpdate{Node: n})
	}
	for _, p := range a.pods {
		all = append(all, core.ObjectUpdate{Pod: p})
	}
	for _, fo := range a.failovers() {
		all = append(all, core.ObjectUpdate{Failover: fo})
	}
	return all
}

// failovers returns the Failovers, sorted by name.
func (a *apiServer) failovers() (all []*v1alpha1.Failover) {
	for _, fo := range a.failoverStore.Failovers {
		all = append(all, fo)
	}
	slices.SortFunc(all, func(a, b *v1alpha1.Failover) int { return strings.Compare(a.Name, b.Name) })
	return all
}

func (a *apiServer) nextVersion() string {
	a.version++
	return strconv.Itoa(a.version)
}

func (a *apiServer) publish(u core.ObjectUpdate) {
	a.in.controller.watch(u)
	for _, s := range a.in.severers {
		s.watch(u.Failover, u.Deleted)
	}
}

func (a *apiServer) writePod(p *pod) {
	o := podObject(p)
	o.ResourceVersion = a.nextVersion()
	a.pods = slices.DeleteFunc(a.pods, func(old *corev1.Pod) bool { return old.UID == o.UID })
	if !p.isDeleted {
		a.pods = append(a.pods, o)
	}
	a.publish(core.ObjectUpdate{Pod: o, Deleted: p.isDeleted})
}

// writeEndpointSlice writes the slice through Rollcall's admission, and returns the pods that it has as ready.
func (a *apiServer) writeEndpointSlice() (ready []*pod) {
	members := slices.DeleteFunc(slices.Clone(a.in.sim.pods), func(p *pod) bool { return p.isDeleted })
	slice := endpointSliceObject(members)
	slice.ResourceVersion = a.nextVersion()
	if len(a.outOfService) > 0 {
		var uids []string
		for _, uid := range a.outOfService {
			uids = append(uids, string(uid))
		}
		slice.Annotations = map[string]string{v1alpha1.OutOfServiceAnnotation(home.Namespace): strings.Join(uids, ",")}
	}
	a.slice = webhook.MarkOutOfService(slice, home.Namespace)
	a.in.controller.watch(core.EndpointSliceUpdate{Slice: a.slice})
	for _, s := range a.in.severers {
		s.watchService(a.service, a.slice)
	}
	for i, e := range a.slice.Endpoints {
		if *e.Conditions.Ready {
			ready = append(ready, members[i])
		}
	}
	return ready
}

func (a *apiServer) writePresenceStatus(status v1alpha1.PresenceStatus) (version string) {
	next := *a.presence
	next.Status, next.ResourceVersion = *status.DeepCopy(), a.nextVersion()
	next.Status.FromService = a.presence.Status.FromService // the core doesn't own this field
	if next.Status.Reason != a.presence.Status.Reason {
		a.in.sim.note("Presence: %s", next.Status.Reason)
	}
	a.presence = &next
	a.publish(core.ObjectUpdate{Presence: a.presence})
	for _, agent := range a.in.agents {
		a.in.sim.after(cacheDelay, func() { agent.readSuspicions(&next) })
	}
	return next.ResourceVersion
}

func (a *apiServer) createFailover(fo *v1alpha1.Failover) *v1alpha1.Failover {
	a.failoversCreated++
	created := a.failoverStore.Create(a.in.now(), fo)
	a.in.sim.note("Failover %s: %s: %s", fo.Name, fo.Spec.Reason, fo.Spec.Evidence)
	a.publish(core.ObjectUpdate{Failover: created})
	return created
}

// writeControllerStatus returns the Failover's new version. It is empty if the Failover is gone.
func (a *apiServer) writeControllerStatus(fo *v1alpha1.Failover) (version string) {
	old := a.failoverStore.Failovers[fo.UID]
	if old == nil {
		return ""
	}
	next := a.failoverStore.UpdateAsController(fo)
	a.publishChange(old, next)
	return next.ResourceVersion
}

func (a *apiServer) writeSevererStatus(fo *v1alpha1.Failover, severed v1alpha1.Severed, severing metav1.Condition) {
	old := a.failoverStore.Failovers[fo.UID]
	if old == nil {
		return
	}
	next := old.DeepCopy()
	next.Status.Severed = &severed
	meta.SetStatusCondition(&next.Status.Conditions, severing)
	a.publishChange(old, a.failoverStore.Update(next))
}

// publishChange publishes a Failover, and notes its changed conditions in the timeline.
func (a *apiServer) publishChange(old, next *v1alpha1.Failover) {
	for _, c := range next.Status.Conditions {
		if was := meta.FindStatusCondition(old.Status.Conditions, c.Type); was == nil || was.Reason != c.Reason {
			a.in.sim.note("Failover %s: %s=%s, %s: %s", next.Name, c.Type, c.Status, c.Reason, c.Message)
		}
	}
	a.publish(core.ObjectUpdate{Failover: next})
}

func (a *apiServer) deleteFailover(uid types.UID) {
	if fo := a.failoverStore.Delete(uid); fo != nil {
		a.publish(core.ObjectUpdate{Failover: fo, Deleted: true})
	}
}

// apiReader reads the objects of an apiServer. It implements only Get and List. The embedded Client is nil, so the
// other methods panic.
type apiReader struct {
	kubeclient.Client
	api *apiServer
	// hasPod selects the pods that a cache would hold. Nil means all.
	hasPod func(*corev1.Pod) bool
}

func (r apiReader) Get(_ context.Context, key kubeclient.ObjectKey, into kubeclient.Object, _ ...kubeclient.GetOption) error {
	switch into := into.(type) {
	case *corev1.Pod:
		return getObject(into, key, r.pods()...)
	case *corev1.Node:
		return getObject(into, key, r.api.nodes...)
	case *v1alpha1.Presence:
		return getObject(into, key, r.api.presence)
	}
	return r.unknownKind(into)
}

func (r apiReader) List(_ context.Context, into kubeclient.ObjectList, opts ...kubeclient.ListOption) error {
	o := new(kubeclient.ListOptions).ApplyOptions(opts)
	switch into := into.(type) {
	case *corev1.PodList:
		into.Items = listObjects(o, r.pods()...)
	case *corev1.ServiceList:
		into.Items = listObjects(o, r.api.service)
	case *discoveryv1.EndpointSliceList:
		into.Items = listObjects(o, r.api.slice)
	case *v1alpha1.PresenceList:
		into.Items = listObjects(o, r.api.presence)
	case *v1alpha1.FailoverList:
		into.Items = listObjects(o, r.api.failovers()...)
	default:
		return r.unknownKind(into)
	}
	return nil
}

func (r apiReader) pods() []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(r.api.pods), func(p *corev1.Pod) bool { return r.hasPod != nil && !r.hasPod(p) })
}

func (r apiReader) unknownKind(o any) error {
	err := fmt.Errorf("the simulated API has no %T", o)
	r.api.in.fail(err)
	return err
}

type objectPointer[T any] interface {
	*T
	kubeclient.Object
}

func getObject[T any, P objectPointer[T]](into P, key kubeclient.ObjectKey, all ...P) error {
	for _, o := range all {
		if kubeclient.ObjectKeyFromObject(o) == key {
			*into = *o
			return nil
		}
	}
	return apierrors.NewNotFound(schema.GroupResource{}, key.Name)
}

func listObjects[T any, P objectPointer[T]](options *kubeclient.ListOptions, all ...P) []T {
	items := make([]T, 0, len(all))
	for _, o := range all {
		if (options.Namespace == "" || options.Namespace == o.GetNamespace()) &&
			(options.LabelSelector == nil || options.LabelSelector.Matches(labels.Set(o.GetLabels()))) {
			items = append(items, *o)
		}
	}
	return items
}
