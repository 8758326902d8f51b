package sever

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/interceptor"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/routes"
)

// numberedService returns a Service with three pods, and its slice.
func numberedService(n int) (*corev1.Service, *discoveryv1.EndpointSlice) {
	name := fmt.Sprint("service-", n)
	service := &corev1.Service{Name: name, Spec: corev1.ServiceSpec{
		Selector: map[string]string{"app": name}, Ports: []corev1.ServicePort{{Port: 80}},
	}}
	slice := &discoveryv1.EndpointSlice{
		Name: name + "-abcde", Labels: map[string]string{discoveryv1.LabelServiceName: name},
		Ports: []discoveryv1.EndpointPort{{Port: new(int32(80))}},
	}
	for i := range 3 {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{fmt.Sprintf("10.%d.%d.%d", i, n/256, n%256)}, TargetRef: &corev1.ObjectReference{UID: types.UID(fmt.Sprintf("%034d-%d", n, i))},
			NodeName: new(fmt.Sprintf("ip-10-0-%d-%d.ec2.internal", i, n%256)), Zone: new(fmt.Sprint("zone-", i)),
			Conditions: discoveryv1.EndpointConditions{Ready: new(true), Serving: new(true), Terminating: new(false)},
		})
	}
	return service, slice
}

func newLargeNamespace(services int) *namespaceWatch {
	w := newNamespaceWatch()
	for n := range services {
		service, slice := numberedService(n)
		w.replace(nil, stripService(service))
		w.replace(nil, stripSlice(slice))
	}
	return w
}

// followNewPod makes the first read for a pod of the Service with the number 0, and ends the previous pod's follower.
func followNewPod(w *namespaceWatch) *podFollower {
	s := &Severer{cfg: Config{Logger: slog.New(slog.DiscardHandler), Followed: &followFixture{}}}
	pod := &corev1.Pod{UID: types.UID(fmt.Sprintf("%034d-0", 0))}
	w.keepOnly(nil)
	f := s.newFollower(FollowedPod{Pod: pod, Presence: &v1alpha1.Presence{}}, w)
	f.stop = func() {}
	w.subscribe(f, pod)
	f.readChanges(time.Now())
	return f
}

func TestANewPodCostsOnlyWhatItsOwnServicesCost(t *testing.T) {
	allocations := func(services int) float64 {
		w := newLargeNamespace(services)
		if peers := followNewPod(w).tracker.PeerAddresses(); len(peers) != 2 {
			t.Fatalf("the pod has the peers %v, want two", peers)
		}
		return testing.AllocsPerRun(20, func() { followNewPod(w) })
	}
	if alone, crowded := allocations(1), allocations(2000); crowded > 1.5*alone {
		t.Errorf("a new pod takes %v allocations among 2,000 Services, and %v with its own alone", crowded, alone)
	}
}

func TestAFollowerWakesOnlyForServicesThatHaveListedItsPod(t *testing.T) {
	w := newLargeNamespace(3)
	f := followNewPod(w)
	timing.TakeWake(f.wake)
	service, slice := numberedService(1)
	joined := slice.DeepCopy()
	joined.Endpoints[0].TargetRef.UID = f.Pod.UID
	relabelled := joined.DeepCopy()
	relabelled.Labels[discoveryv1.LabelServiceName] = "service-2"
	for _, step := range []struct {
		name          string
		before, after any
		want          string // each changed Service, with the numbers of its ports and slices
	}{
		{"another Service changes", service, service, ""},
		{"its slice changes", slice, slice, ""},
		{"the pod joins it", slice, joined, "service-1:1:1 "},
		{"the slice moves to another Service", joined, relabelled, "service-1:1:0 service-2:1:2 "},
		{"the watch has missed the slice's deletion", toolscache.DeletedFinalStateUnknown{Obj: relabelled}, nil, "service-2:1:1 "},
		{"a former Service is deleted", service, nil, "service-1:0:0 "},
	} {
		w.replace(step.before, step.after)
		got := ""
		for _, s := range w.takeChanges(f) {
			got += fmt.Sprintf("%s:%d:%d ", s.Name, len(s.Spec.Ports), len(s.Slices))
		}
		if isWoken := timing.TakeWake(f.wake); got != step.want || isWoken != (got != "") {
			t.Errorf("%s: the follower reads %q and is woken: %t, want %q", step.name, got, isWoken, step.want)
		}
	}
}

func TestTheCachesKeepOnlyWhatTheSevererReads(t *testing.T) {
	var want routes.Service
	service, slice := numberedService(0)
	service.Annotations = map[string]string{"haproxy.org/cookie-persistence": "route"}
	service.Spec.ClusterIP, service.Spec.SessionAffinity, service.Spec.PublishNotReadyAddresses = corev1.ClusterIPNone, corev1.ServiceAffinityClientIP, true
	service.Spec.ExternalTrafficPolicy, service.Spec.InternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal, new(corev1.ServiceInternalTrafficPolicyLocal)
	service.Spec.ClusterIPs, service.Spec.ExternalIPs = []string{"None"}, []string{"192.0.2.1"}
	service.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.2"}}
	slice.Endpoints[0].Hints = &discoveryv1.EndpointHints{ForZones: []discoveryv1.ForZone{{Name: "a"}}}
	want.Service, want.Slices = service.DeepCopy(), append(want.Slices, *slice.DeepCopy())

	service.Annotations["note"], service.Labels, service.ManagedFields = "text", map[string]string{"team": "a"}, []metav1.ManagedFieldsEntry{{}}
	service.Spec.Type, service.Status.Conditions = corev1.ServiceTypeLoadBalancer, []metav1.Condition{{}}
	slice.Labels["team"], slice.OwnerReferences, slice.Endpoints[0].TargetRef.Name = "a", []metav1.OwnerReference{{}}, "pod"
	if got := (routes.Service{Service: stripService(service), Slices: []discoveryv1.EndpointSlice{*stripSlice(slice)}}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v with %v, want %v with %v", got.Service, got.Slices, want.Service, want.Slices)
	}
}

func TestAnOrderListsServicesOnlyWithoutAWatch(t *testing.T) {
	w, pages := newLargeNamespace(3), 0
	onePerPage := func(_ context.Context, _ client.WithWatch, into client.ObjectList, opts ...client.ListOption) error {
		n := len(new(client.ListOptions).ApplyOptions(opts).Continue)
		service, _ := numberedService(n)
		into.(*corev1.ServiceList).Items, pages = []corev1.Service{*service}, pages+1
		into.SetContinue(strings.Repeat("x", (n+1)%3))
		return nil
	}
	k := &kubeCluster{api: &kube.API{Client: interceptor.NewClient(nil, interceptor.Funcs{List: onePerPage})}}
	expect := func(when string, wantPages int) {
		t.Helper()
		pages = 0
		got, err := k.findServices(t.Context(), &corev1.Pod{Labels: map[string]string{"app": "service-1"}})
		if err != nil || len(got) != 1 || got[0].Name != "service-1" || pages != wantPages {
			t.Errorf("%s: got %v and %v from %d pages, want service-1 from %d", when, got, err, pages, wantPages)
		}
	}
	expect("without a watch", 3)
	k.watches.Store("", w)
	expect("while the watch starts", 3)
	close(w.synced)
	expect("with the watch", 0)
}

func heapBytes() float64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}

// BenchmarkNewPod is the first read for a pod, in a namespace that the severer already watches. MiB is the heap for the
// namespace's objects and their index.
func BenchmarkNewPod(b *testing.B) {
	for _, services := range []int{50, 5000} {
		b.Run(fmt.Sprint(services), func(b *testing.B) {
			before := heapBytes()
			w := newLargeNamespace(services)
			size := heapBytes() - before
			for b.Loop() {
				followNewPod(w)
			}
			b.ReportMetric(size/(1<<20), "MiB")
		})
	}
}
