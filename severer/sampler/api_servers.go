package sampler

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/rollcall-dev/rollcall/severer/memo"
)

// apiServersLifetime is how long the endpoints of the API server are remembered.
const apiServersLifetime = 10 * time.Minute

// APIServers returns an origin.WitnessConfig.APIServers. service is the address of the Service kubernetes. A pod's socket can
// also lead to one of its endpoints, for example if Cilium translates the address when the pod connects.
func APIServers(api kubernetes.Interface, service netip.AddrPort) func(context.Context) ([]netip.AddrPort, error) {
	servers := memo.New(1, apiServersLifetime, func(ctx context.Context, _ struct{}) ([]netip.AddrPort, error) {
		options := metav1.ListOptions{ResourceVersion: "0", LabelSelector: discoveryv1.LabelServiceName + "=kubernetes"}
		list, err := api.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault).List(ctx, options)
		if err != nil {
			return nil, fmt.Errorf("list the endpoints of the API server: %w", err)
		}
		all := []netip.AddrPort{service}
		for i := range list.Items {
			all = append(all, endpointsOf(&list.Items[i])...)
		}
		return all, nil
	})
	return func(ctx context.Context) ([]netip.AddrPort, error) { return servers.Get(ctx, struct{}{}) }
}

func endpointsOf(slice *discoveryv1.EndpointSlice) (all []netip.AddrPort) {
	if len(slice.Ports) == 0 || slice.Ports[0].Port == nil {
		return nil
	}
	for _, e := range slice.Endpoints {
		for _, text := range e.Addresses {
			if address, err := netip.ParseAddr(text); err == nil {
				all = append(all, netip.AddrPortFrom(address, uint16(*slice.Ports[0].Port)))
			}
		}
	}
	return all
}
