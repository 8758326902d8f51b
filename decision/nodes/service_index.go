package nodes

import (
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/cluster"
)

// serviceIndex has the endpoints of each pod in its Services, by namespace. The surveys of one decision share it, so that
// many failed nodes don't read the same EndpointSlices again and again.
type serviceIndex map[string]map[types.UID][]podEndpoint

// podEndpoint is the endpoint of a pod in one EndpointSlice.
type podEndpoint struct {
	pod     types.UID
	isReady bool
	service *countedService
	slice   *countedSlice
}

type countedService struct {
	*corev1.Service
	readyEndpoints int
	hasAffinity    bool
}

type countedSlice struct {
	*discoveryv1.EndpointSlice
	readyEndpoints int
	outOfService   []types.UID // the pods in this installation's annotation
}

func (idx serviceIndex) of(in OutageInput, pod *corev1.Pod) []podEndpoint {
	if idx[pod.Namespace] == nil {
		idx[pod.Namespace] = indexEndpoints(in, pod.Namespace)
	}
	return idx[pod.Namespace][pod.UID]
}

func indexEndpoints(in OutageInput, namespace string) map[types.UID][]podEndpoint {
	byPod, withAffinity := map[types.UID][]podEndpoint{}, in.Objects.ServicesWithAffinity(namespace)
	for s := range in.Objects.Services(namespace) {
		service := &countedService{Service: s, hasAffinity: withAffinity[s.Name]}
		for _, s := range in.Endpoints.ForService(namespace, service.Name) {
			slice := &countedSlice{EndpointSlice: s, outOfService: cluster.OutOfServicePods(s, in.InstallationNamespace)}
			for i := range slice.Endpoints {
				e := &slice.Endpoints[i]
				if e.TargetRef == nil {
					continue
				}
				uid, isReady := e.TargetRef.UID, cluster.IsEndpointReady(e)
				byPod[uid] = append(byPod[uid], podEndpoint{uid, isReady, service, slice})
				if isReady {
					slice.readyEndpoints++
					service.readyEndpoints++
				}
			}
		}
	}
	return byPod
}
