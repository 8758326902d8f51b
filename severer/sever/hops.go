package sever

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/severer/channel"
	"github.com/rollcall-dev/rollcall/severer/memo"
)

// hopPath is the route of hopKeeper.open on the channel between severers.
const hopPath = "/hops"

const (
	// maxClockSkew is by how much the clocks of the controller and of this node may differ.
	maxClockSkew = 30 * time.Second
	// maxConnectTime limits the wait for room in the receiver's accept queue.
	maxConnectTime = 5 * time.Second
	// maxGrants is for how many Failovers a hopKeeper remembers its check.
	maxGrants = 256
)

// hopRequest asks the severer on the receiver's node for the last hop of a handover.
type hopRequest struct {
	Failover types.NamespacedName `json:"failover"`
	Receiver types.UID            `json:"receiver"`
	// Client is the address that the receiver sees.
	Client netip.Addr `json:"client"`
	Port   uint16     `json:"port"`
}

// hopClaim is what a severer says about a Failover: that it runs on the hung pod's node, and who the receiver is.
type hopClaim struct {
	failover types.NamespacedName
	from     string
	receiver types.UID
}

// hopKeeper makes the last hops into the pods of its node. A hop bypasses the receiver's NetworkPolicies. So the keeper
// believes nothing that the other severer says, and reads the Failover itself.
type hopKeeper struct {
	node, installation string
	api                client.Reader
	policies           *policyComparer
	receive            func(ctx context.Context, pod types.UID, client netip.Addr, port uint16) (channel.Tunnel, error)
	log                *slog.Logger
	warnings           rate.Sometimes
	// portsByClaim has the ports of the claims that were right. A check counts for as long as an order does.
	portsByClaim *memo.Memo[hopClaim, []uint16]
}

func newHopKeeper(cfg Config, api client.Reader, listResources resourceLister) *hopKeeper {
	k := &hopKeeper{node: cfg.Node, installation: cfg.Namespace, api: api, log: cfg.Logger, warnings: rate.Sometimes{Interval: time.Minute}}
	k.policies = newPolicyComparer(api, listResources)
	k.receive = func(ctx context.Context, pod types.UID, client netip.Addr, port uint16) (channel.Tunnel, error) {
		return cfg.Handover.Receive(ctx, pod, client, port)
	}
	k.portsByClaim = memo.New(maxGrants, v1alpha1.SeverOrderGood, k.check)
	return k
}

// open makes a last hop for the severer of the node from, if a current Failover orders that.
func (k *hopKeeper) open(ctx context.Context, from string, r hopRequest) (channel.Tunnel, error) {
	ports, err := k.portsByClaim.Get(ctx, hopClaim{r.Failover, from, r.Receiver})
	switch {
	case err != nil:
	case !slices.Contains(ports, r.Port):
		err = fmt.Errorf("no Service of the hung pod has port %d", r.Port)
	default:
		ctx, cancel := context.WithTimeout(ctx, maxConnectTime)
		defer cancel()
		return k.receive(ctx, r.Receiver, r.Client, r.Port)
	}
	k.warnings.Do(func() { k.log.Warn("Refused a handover", "node", from, "failover", r.Failover.String(), "error", err) })
	return nil, err
}

// check returns the ports on which the receiver may get requests.
func (k *hopKeeper) check(ctx context.Context, c hopClaim) ([]uint16, error) {
	var fo v1alpha1.Failover
	if err := k.api.Get(ctx, c.failover, &fo); err != nil {
		return nil, fmt.Errorf("read the Failover: %w", err)
	}
	order := fo.Status.Sever
	switch {
	case order == nil || order.Installation != k.installation || order.Handover.RequestsPerSecond == 0,
		!meta.IsStatusConditionTrue(fo.Status.Conditions, v1alpha1.ConditionProcessing),
		time.Since(order.RenewedAt.Time) > v1alpha1.SeverOrderGood+maxClockSkew:
		return nil, errors.New("the Failover has no current order for handovers")
	case order.Node != c.from:
		return nil, fmt.Errorf("the hung pod isn't on node %s", c.from)
	case order.Handover.ReceiverUID != c.receiver:
		return nil, errors.New("the Failover names another receiver")
	}
	var hung, receiver corev1.Pod
	err := errors.Join(
		k.api.Get(ctx, client.ObjectKey{Namespace: fo.Namespace, Name: fo.Spec.Server}, &hung),
		k.api.Get(ctx, client.ObjectKey{Namespace: fo.Namespace, Name: fo.Status.Handover.Receiver}, &receiver))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the pods: %w", err)
	case hung.UID != order.PodUID || receiver.UID != c.receiver || receiver.Spec.NodeName != k.node:
		return nil, errors.New("the hung pod or the receiver is no longer where the Failover says")
	}
	port, _ := pods.PortOf(&hung, order.Port) // no request has port 0
	return append(pods.PortsExcept(order.OtherPorts, port), port), k.policies.check(ctx, &hung, &receiver)
}
