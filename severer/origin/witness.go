package origin

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/severer/memo"
)

// Path is the route of Witness.Testify on the channel between severers.
const Path = "/origins"

const (
	// maxFlows limits one question to a Witness.
	maxFlows = 4096
	// watchLifetime is how long a Witness remembers whether a pod has a connection to the API server.
	watchLifetime, maxWatchers = 30 * time.Second, 256
)

// Testimony is what one node knows about a Flow. Origin.Caller is set only if the caller's address is on that node.
type Testimony = Origin

// nodeTables has the methods of Tables.
type nodeTables interface {
	Destinations(context.Context, []Flow) ([]netip.AddrPort, error)
	HasAddress(netip.Addr) bool
	IsConnectedTo(ctx context.Context, pod netip.Addr, apiServers []netip.AddrPort) (bool, error)
	Problem(ctx context.Context, apiServerClusterIP netip.Addr) error
}

// WitnessConfig configures a Witness.
type WitnessConfig struct {
	Tables nodeTables
	// PodAt returns the running pod of this node that has an address of its own, or nil.
	PodAt func(netip.Addr) *corev1.Pod
	// APIServerClusterIP may be zero. APIServers returns all addresses of the API server.
	APIServerClusterIP netip.Addr
	APIServers         func(context.Context) ([]netip.AddrPort, error)
}

// Witness answers the questions about the callers on its own node. It is safe for concurrent use.
type Witness struct {
	cfg        WitnessConfig
	watchesAPI *memo.Memo[netip.Addr, bool]
}

// NewWitness returns a Witness.
func NewWitness(cfg WitnessConfig) *Witness {
	return &Witness{cfg: cfg, watchesAPI: memo.New(maxWatchers, watchLifetime, func(ctx context.Context, pod netip.Addr) (bool, error) {
		apiServers, err := cfg.APIServers(ctx)
		if err != nil {
			return false, err
		}
		return cfg.Tables.IsConnectedTo(ctx, pod, apiServers)
	})}
}

// Problem returns why this node can't tell where its clients' connections to Services lead, or nil.
func (w *Witness) Problem(ctx context.Context) error {
	return w.cfg.Tables.Problem(ctx, w.cfg.APIServerClusterIP)
}

// Testify returns a Testimony for each Flow.
func (w *Witness) Testify(ctx context.Context, flows []Flow) ([]Testimony, error) {
	if len(flows) > maxFlows {
		return nil, fmt.Errorf("a question has %d connections, and the limit is %d", len(flows), maxFlows)
	}
	destinations, problem := w.cfg.Tables.Destinations(ctx, flows)
	if problem == nil {
		problem = w.Problem(ctx)
	}
	all, callers := make([]Testimony, len(flows)), map[netip.Addr]Testimony{}
	for i, f := range flows {
		if i < len(destinations) {
			all[i].Destination = destinations[i]
		}
		if all[i].IsTranslated(f) {
			continue
		}
		caller, isKnown := callers[f.Remote.Addr()]
		if !isKnown {
			caller = w.describeCaller(ctx, f.Remote.Addr())
			callers[f.Remote.Addr()] = caller
		}
		all[i].Caller, all[i].Owner = caller.Caller, caller.Owner
		if problem != nil { // a proxy that Rollcall can't read may have translated the connection
			all[i].Destination, all[i].Problem = netip.AddrPort{}, problem.Error()
		}
	}
	return all, nil
}

func (w *Witness) describeCaller(ctx context.Context, address netip.Addr) (t Testimony) {
	pod := w.cfg.PodAt(address)
	if pod == nil {
		if w.cfg.Tables.HasAddress(address) {
			t.Caller = Node
		}
		return t
	}
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		t.Owner = owner.UID
	}
	t.Caller = PossibleGateway
	if !hasGatewayLabel(pod.Labels) {
		if watchesAPI, _ := w.watchesAPI.Get(ctx, address); !watchesAPI { // after an error, the careful answer is Workload
			t.Caller = Workload
		}
	}
	return t
}

// hasGatewayLabel recognizes the proxies that get their routes from another pod, and so don't watch the API server.
func hasGatewayLabel(labels map[string]string) bool {
	for _, key := range []string{"gateway.networking.k8s.io/gateway-name", "gateway.envoyproxy.io/owning-gateway-name", "projectcontour.io/owning-gateway-name"} {
		if labels[key] != "" {
			return true
		}
	}
	return labels["istio"] == "ingressgateway" || labels["app.kubernetes.io/name"] == "contour" || labels["app.kubernetes.io/name"] == "kong"
}
