package outage

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// survey is the state of a failed node's pods and their Services.
type survey struct {
	failover.NodeFacts
	node     string
	presence *v1alpha1.Presence
	// endpoints are the pods to take out of service in each EndpointSlice.
	endpoints map[*discoveryv1.EndpointSlice][]types.UID
}

// routes says what the Services of one pod do with its clients.
type routes struct {
	// moved: a Service sends them to other pods. stuck: a Service can't.
	moved, stuck bool
}

// survey chooses the pods of a node, and looks at their Services. Without an outage, there are no pods.
func (k *Reconciler) survey(s State, node string) survey {
	r, all := s.Result, k.residents[node]
	found := survey{node: node, NodeFacts: failover.NodeFacts{Now: r.World.Now, Outage: r.Outages[node], Brake: r.OutageBrake}}
	if all == nil {
		return found
	}
	found.presence, found.endpoints = all.presence, map[*discoveryv1.EndpointSlice][]types.UID{}
	switch {
	case r.Pause != nil:
		found.Forbidden = "Rollcall is paused by " + r.Pause.PausedBy + "."
	case paused(all.presence):
		found.Forbidden = "The Presence is paused. To end this, run: kubectl presence resume " + all.presence.Name + " -n " + all.presence.Namespace
	case r.Inventory.Nodes[node].Paused:
		found.Forbidden = "The node is paused. To end this, run: kubectl annotate node " + node + " " + v1alpha1.PausedAnnotation + "-"
	}
	chosen, namespaces := map[types.UID]*resident{}, map[string]bool{}
	for uid, one := range all.pods {
		switch modeOf(s, one, all.presence) {
		case v1alpha1.ModeAutomatic:
			chosen[uid], namespaces[one.pod.Namespace] = one, true
			one.optedOut = one.optedOut && one.gone
		case v1alpha1.ModeAdvise:
			found.Advised++
		}
	}
	routed := map[types.UID]routes{}
	for namespace := range namespaces {
		for service := range s.Objects.Services(namespace) {
			found.addService(s, service, chosen, routed)
		}
	}
	for _, uid := range slices.Sorted(maps.Keys(chosen)) {
		found.addPod(s, chosen[uid], routed[uid], all.reused)
	}
	slices.Sort(found.Stuck)
	slices.Sort(found.Except)
	return found
}

func paused(o metav1.Object) bool {
	_, yes := o.GetAnnotations()[v1alpha1.PausedAnnotation]
	return yes
}

// watchedAutomatically tells whether a Presence in mode Automatic selects a pod. Labels can't opt such a pod out.
func (r *resident) watchedAutomatically() bool {
	return r.presence != nil && r.presence.Spec.Servers.Failover.Mode == v1alpha1.ModeAutomatic
}

// modeOf returns what to do for the clients of a pod. nodes is the Presence of its node.
func modeOf(s State, one *resident, nodes *v1alpha1.Presence) v1alpha1.FailoverMode {
	if p := one.presence; p != nil {
		if policy := p.Spec.Servers.Failover; paused(p) || policy.Mode == v1alpha1.ModeOff || policy.Divert == v1alpha1.DivertNone {
			return v1alpha1.ModeOff
		}
	}
	switch {
	case paused(one.pod):
		return v1alpha1.ModeOff
	case one.watchedAutomatically() && (!one.presence.Spec.Servers.Probe.Heartbeats() || s.Judge.HasSeverers(s.Result)):
		// Without severers, the Failover of a heartbeat server does all that can be done.
		return v1alpha1.ModeAutomatic
	case !s.DivertsInSlices || s.Objects.IsOptedOut(one.pod.Namespace):
		return v1alpha1.ModeOff
	}
	return nodes.Spec.Nodes.FailoverMode()
}

// addService notes the endpoints that a Service has among the chosen pods. If the Service still routes to one of
// them, or has no other pod, its clients would gain nothing from a new connection. They keep their old one, which
// works again if the node returns.
func (f *survey) addService(s State, service *corev1.Service, chosen map[types.UID]*resident, routed map[types.UID]routes) {
	var members []types.UID
	stillRoutes, hasOthers, headless := false, false, service.Spec.ClusterIP == corev1.ClusterIPNone
	for _, slice := range s.Endpoints.ForService(service.Namespace, service.Name) {
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			if e.TargetRef == nil {
				continue
			}
			uid, ready := e.TargetRef.UID, cluster.IsReady(e)
			switch one := chosen[uid]; {
			case one == nil:
				hasOthers = hasOthers || ready
			case v1alpha1.OptsOut(service.Labels) && !one.watchedAutomatically():
				one.optedOut = true
			case service.Spec.PublishNotReadyAddresses && headless: // peers find each other by it
			case service.Spec.PublishNotReadyAddresses: // Kubernetes never removes these endpoints either
				members = append(members, uid)
			default:
				members, stillRoutes = append(members, uid), stillRoutes || ready
				f.addEndpoint(s, slice, uid, ready)
			}
		}
	}
	stuck := stillRoutes || len(members) > 0 && !hasOthers
	for _, uid := range members {
		routed[uid] = routes{moved: routed[uid].moved || !stuck, stuck: routed[uid].stuck || stuck}
	}
	if stuck && !headless {
		f.Except = append(f.Except, service.Spec.ClusterIPs...)
	}
	if stuck {
		f.Stuck = append(f.Stuck, "Service "+service.Namespace+"/"+service.Name)
	}
}

// addEndpoint takes an endpoint out of service, unless it isn't ready for another reason.
func (f *survey) addEndpoint(s State, slice *discoveryv1.EndpointSlice, pod types.UID, ready bool) {
	named := slices.Contains(cluster.OutOfServicePods(slice, s.Installation), pod)
	if ready || named {
		f.endpoints[slice] = append(f.endpoints[slice], pod)
	}
	if named && !ready {
		f.EndpointsRemoved++
	}
}

func (f *survey) addPod(s State, one *resident, routed routes, reused map[string]bool) {
	p := failover.NodePod{UID: one.pod.UID, After: f.severAfter(one), Stuck: routed.stuck && !routed.moved, PartlyStuck: routed.stuck}
	if pod := cluster.PodOf(one.pod); !s.DivertsInSlices && !one.gone && pod.Ready && pod.AcceptingValue != "false" {
		p.Stuck = true // only the pod tells whether Services route to it
		f.Stuck = append(f.Stuck, "pod "+pod.Name)
	}
	if !one.optedOut && (one.presence == nil || one.presence.Spec.Servers.Failover.Sever.Severs()) {
		p.Addresses = addressesOf(one.pod, reused)
	}
	f.Pods = append(f.Pods, p)
}

// severAfter returns how long the node must be silent before the connections of a pod are closed.
func (f *survey) severAfter(one *resident) time.Duration {
	after := verdict.ExpectedPause{}.StallTimeout(verdict.Verdict{StalledWithNode: f.Outage.Cause == verdict.OutageFrozen})
	if set := f.presence.Spec.Nodes.Failover.SeverAfter; set != nil {
		after = set.Duration
	}
	if one.presence != nil {
		after = max(after, cmp.Or(one.presence.Spec.Servers.Failover.Sever.After, &metav1.Duration{}).Duration)
	}
	return after
}

// addressesOf returns the addresses of a pod for an order. A pod with hostNetwork shares its address with the node
// and other pods, so only the ports count that it declares.
func addressesOf(pod *corev1.Pod, reused map[string]bool) (all []string) {
	for _, ip := range pods.AddressesOf(pod) {
		switch {
		case reused[ip.String()]:
		case !pod.Spec.HostNetwork:
			all = append(all, ip.String())
		default:
			for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
				for _, port := range c.Ports {
					all = append(all, netip.AddrPortFrom(ip, uint16(port.ContainerPort)).String())
				}
			}
		}
	}
	return all
}
