package nodes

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
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// failedNodeSurvey describes the pods of a failed node, and whether their Services can route the clients to
// other pods.
type failedNodeSurvey struct {
	failover.NodeStepInput
	node     string
	presence *v1alpha1.Presence
	// podsBySlice are the pods to take out of service in each EndpointSlice.
	podsBySlice map[*discoveryv1.EndpointSlice][]types.UID
	// heldPods stay in their Services for now: see holdForSessions. nextReleaseAt is when the first may leave, or zero.
	heldPods      map[types.UID]bool
	nextReleaseAt time.Time
	// hasWorkload is false if the node has only static pods and pods of DaemonSets, and none of them is an endpoint
	// of a Service. Such pods remain after a node was drained.
	hasWorkload bool
}

// podRouting describes whether the Services of a failed pod can route its clients to other pods.
type podRouting struct {
	// someServiceCanReroute is true if at least one of the pod's Services would send reconnecting clients to
	// other pods. someServiceCannotReroute is true if at least one wouldn't.
	someServiceCanReroute, someServiceCannotReroute bool
}

// surveyNode chooses the pods of a node whose clients should move, and examines their Services. If the node
// has no outage, the survey has no pods.
func (rec *OutageReconciler) surveyNode(in OutageInput, node string, services serviceIndex) failedNodeSurvey {
	r, all := in.Result, rec.podsByNode[node]
	survey := failedNodeSurvey{node: node, Now: r.Controller.Now, Outage: r.OutagesByNode[node], Brake: r.NodeFailoverBrake}
	if all == nil {
		return survey
	}
	survey.presence, survey.podsBySlice = all.presence, map[*discoveryv1.EndpointSlice][]types.UID{}
	survey.heldPods = map[types.UID]bool{}
	survey.IsObservedOnly = cluster.IsObservedOnly(all.presence)
	switch {
	case r.FailoverPause != nil:
		survey.CancelReason = "Rollcall is paused by " + r.FailoverPause.PausedBy + "."
	case hasPausedAnnotation(all.presence):
		survey.CancelReason = "The Presence is paused. To end this, run: kubectl presence resume " + all.presence.Name + " -n " + all.presence.Namespace
	case r.Inventory.Nodes[node].HasPausedAnnotation:
		survey.CancelReason = "The node is paused. To end this, run: kubectl annotate node " + node + " " + v1alpha1.PausedAnnotation + "-"
	}
	chosen, affected := map[types.UID]*failedPod{}, map[*countedService][]podEndpoint{}
	for uid, entry := range all.pods {
		survey.hasWorkload = survey.hasWorkload || !pods.SurvivesDrain(entry.pod) || len(services.of(in, entry.pod)) > 0
		switch failoverModeOf(in, entry, all.presence) {
		case v1alpha1.ModeAutomatic:
			chosen[uid] = entry
			survey.holdForSessions(in, entry, services.of(in, entry.pod))
			for _, e := range services.of(in, entry.pod) {
				affected[e.service] = append(affected[e.service], e)
			}
		case v1alpha1.ModeAdvise:
			survey.AdviseModePodCount++
		}
	}
	routed := map[types.UID]podRouting{}
	for _, ofService := range affected {
		survey.addService(ofService, chosen, routed)
	}
	for _, uid := range slices.Sorted(maps.Keys(chosen)) {
		entry, routing := chosen[uid], routed[uid]
		// Without a Service, the clients of a pod have nowhere else to go. A deleted pod has left its Services.
		if !entry.deleted && !entry.hasAutomaticFailover() && len(services.of(in, entry.pod)) == 0 {
			routing.someServiceCannotReroute = true
		}
		survey.addPod(in, entry, routing, all.reusedIPs)
	}
	slices.Sort(survey.ServicesUnableToReroute)
	slices.Sort(survey.ExemptClusterIPs)
	slices.Sort(survey.ReroutedClusterIPs)
	return survey
}

func hasPausedAnnotation(o metav1.Object) bool {
	_, paused := o.GetAnnotations()[v1alpha1.PausedAnnotation]
	return paused
}

// hasAutomaticFailover reports whether a Presence in Automatic mode selects the pod. Labels then don't matter here:
// those that apply to a Presence have already changed its mode.
func (p *failedPod) hasAutomaticFailover() bool {
	return p.presence != nil && p.presence.Spec.Servers.Failover.Mode == v1alpha1.ModeAutomatic
}

// isRoutedByPodReadiness reports whether Istio's ambient mode still routes to the pod. That mode follows the pod's
// readiness and ignores EndpointSlices. It routes to the pod until Kubernetes notices the failure of the node and
// marks the pod as not ready.
func (p *failedPod) isRoutedByPodReadiness() bool {
	return cluster.UsesIstioAmbient(p.pod) && !p.deleted && cluster.PodOf(p.pod).Ready
}

// failoverModeOf returns the failover mode for the clients of a pod. presence is the Presence of the pod's
// node.
func failoverModeOf(in OutageInput, entry *failedPod, presence *v1alpha1.Presence) v1alpha1.FailoverMode {
	if p := entry.presence; p != nil {
		if spec := p.Spec.Servers.Failover; hasPausedAnnotation(p) || spec.Mode == v1alpha1.ModeOff || spec.Divert == v1alpha1.DivertNone {
			return v1alpha1.ModeOff
		}
	}
	mode, choice := presence.Spec.Nodes.FailoverMode(), entry.choice().Within(in.Objects.NamespaceChoice(entry.pod.Namespace))
	switch {
	case hasPausedAnnotation(entry.pod):
		return v1alpha1.ModeOff
	case entry.hasAutomaticFailover() && (!entry.presence.Spec.Servers.Probe.Heartbeats() || in.Judge.HasSeverers(in.Result)):
		// Include a heartbeat server only if severers run in the cluster. Without severers, the node's
		// Failover could add nothing to the pod's own Failover.
		return v1alpha1.ModeAutomatic
	case !in.HasEndpointSliceAdmission || choice.FailoverOff || choice.Mode == v1alpha1.ModeOff:
		return v1alpha1.ModeOff
	case mode == v1alpha1.ModeAutomatic && choice.KeepsClients():
		return v1alpha1.ModeAdvise
	}
	return mode
}

// addService records which of the chosen pods are endpoints of a Service, and whether the Service can route their
// clients elsewhere. It can't if it still routes to one of the chosen pods, or has no other pod. Connections
// through such a Service stay open, because reconnecting wouldn't help, and they work again if the node returns.
//
// Rollcall's admission policy or webhook never removes the last ready endpoints of an EndpointSlice. So a chosen pod
// stays ready if its slice has no other ready pod. That alone doesn't keep the Service from routing clients elsewhere,
// because most clients that reconnect reach the pods of other slices.
//
// endpoints are those of the chosen pods in the Service.
func (n *failedNodeSurvey) addService(endpoints []podEndpoint, chosen map[types.UID]*failedPod, routed map[types.UID]podRouting) {
	service, readyCount, readyBySlice := endpoints[0].service, 0, map[*countedSlice]int{}
	for _, e := range endpoints {
		if e.isReady {
			readyCount++
			readyBySlice[e.slice]++
		}
	}
	var members []types.UID
	stillRoutes, hasOthers, headless := false, service.readyEndpoints > readyCount, service.Spec.ClusterIP == corev1.ClusterIPNone
	for _, e := range endpoints {
		switch entry := chosen[e.pod]; {
		case service.Spec.PublishNotReadyAddresses && headless:
			// Skip the Service, because peers use it to find each other by DNS.
		case service.Spec.PublishNotReadyAddresses:
			// Leave the endpoint in service, because Kubernetes doesn't remove unready endpoints of this
			// Service either.
			members = append(members, e.pod)
		case pods.ServiceGivesDNSName(service.Service, entry.pod):
			// Leave the endpoint in service, because the pod would otherwise lose its DNS name.
			members = append(members, e.pod)
		default:
			sliceHasOthers := e.slice.readyEndpoints > readyBySlice[e.slice]
			members, stillRoutes = append(members, e.pod), stillRoutes || e.isReady && sliceHasOthers || entry.isRoutedByPodReadiness()
			if !n.heldPods[e.pod] {
				n.addEndpoint(e)
			}
		}
	}
	cannotReroute := stillRoutes || len(members) > 0 && !hasOthers
	for _, uid := range members {
		routed[uid] = podRouting{someServiceCanReroute: routed[uid].someServiceCanReroute || !cannotReroute, someServiceCannotReroute: routed[uid].someServiceCannotReroute || cannotReroute}
	}
	switch {
	case headless:
	case cannotReroute:
		n.ExemptClusterIPs = append(n.ExemptClusterIPs, service.Spec.ClusterIPs...)
	case len(members) > 0:
		n.ReroutedClusterIPs = append(n.ReroutedClusterIPs, service.Spec.ClusterIPs...)
	}
	if cannotReroute {
		n.ServicesUnableToReroute = append(n.ServicesUnableToReroute, "Service "+service.Namespace+"/"+service.Name)
	}
}

// addEndpoint adds a pod to the pods to take out of service in an EndpointSlice. It skips an endpoint that is
// already not ready, unless Rollcall's own annotation is the cause.
func (n *failedNodeSurvey) addEndpoint(e podEndpoint) {
	annotated := slices.Contains(e.slice.outOfService, e.pod)
	if e.isReady || annotated {
		n.podsBySlice[e.slice.EndpointSlice] = append(n.podsBySlice[e.slice.EndpointSlice], e.pod)
	}
	if annotated && !e.isReady {
		n.EndpointsRemoved++
	}
}

func (n *failedNodeSurvey) addPod(in OutageInput, entry *failedPod, routed podRouting, reused map[string]bool) {
	p := failover.NodePod{UID: entry.pod.UID, SeverAfter: n.severAfter(entry), NoClientCanMove: routed.someServiceCannotReroute && !routed.someServiceCanReroute, SomeClientsCannotMove: routed.someServiceCannotReroute}
	p.RequestDeadlines, p.DirectDeadline, p.KeepsSessions = n.requestDeadlines(entry), n.directDeadline(entry), n.heldPods[p.UID]
	if pod := cluster.PodOf(entry.pod); !in.HasEndpointSliceAdmission && !entry.deleted && pod.Ready && pod.AcceptingLabelValue != "false" {
		// The controller doesn't watch EndpointSlices, so assume that Services still route to a ready pod.
		p.NoClientCanMove = true
		n.ServicesUnableToReroute = append(n.ServicesUnableToReroute, "pod "+pod.Name)
	}
	if entry.presence == nil || entry.presence.Spec.Servers.Failover.Sever.Severs() {
		p.Addresses = sweepAddresses(entry.pod, reused)
	}
	n.Pods = append(n.Pods, p)
}

// severAfter returns how long the node must be silent before the idle connections of a pod are closed.
func (n *failedNodeSurvey) severAfter(entry *failedPod) time.Duration {
	after := policy.NodeDeadline(entry.hasAutomaticFailover(), n.Outage.Cause == verdict.OutageFrozen)
	if set := n.presence.Spec.Nodes.Failover.SeverAfter; set != nil {
		after = set.Duration
	}
	if entry.presence != nil {
		after = max(after, cmp.Or(entry.presence.Spec.Servers.Failover.Sever.After, &metav1.Duration{}).Duration)
	}
	return after
}

// requestDeadlines returns the same for the connections on which a client waits. If the user has set
// nodes.failover.severAfter, they get no more time than the idle ones.
func (n *failedNodeSurvey) requestDeadlines(entry *failedPod) policy.RequestDeadlines {
	if n.presence.Spec.Nodes.Failover.SeverAfter != nil {
		return policy.RequestDeadlines{}
	}
	var sever v1alpha1.SeverPolicy
	if entry.presence != nil {
		if entry.presence.Spec.Servers.Probe.Heartbeats() { // a heartbeat is no request
			return policy.RequestDeadlines{}
		}
		sever = entry.presence.Spec.Servers.Failover.Sever
	}
	deadline := cmp.Or(sever.After, &metav1.Duration{Duration: policy.DefaultDeadline}).Duration
	return failover.LimitsOf(deadline, sever).OnFailedNode(n.Outage.Cause != verdict.OutageDead)
}

// directDeadline returns the same for the callers that have picked the pod by its address. After a reset, such a caller
// may turn to a pod that lacks its data. So a pod with an identity keeps them for as long as its node may run.
func (n *failedNodeSurvey) directDeadline(entry *failedPod) time.Duration {
	switch p := entry.presence; {
	case !pods.HasIdentity(entry.pod), p != nil && (p.Spec.Servers.Interchangeable || p.Spec.Servers.Probe.Heartbeats()):
		return 0
	case n.Outage.Cause != verdict.OutageDead:
		return policy.Never
	case n.presence.Spec.Nodes.Failover.SeverAfter != nil:
		return 0
	}
	return policy.KubeletSilence
}

// sweepAddresses returns the addresses of a pod to which connections should be closed. A pod with hostNetwork
// shares its IP with the node and other pods, so for such a pod it returns only IP:port pairs of the declared
// ports.
func sweepAddresses(pod *corev1.Pod, reused map[string]bool) (all []string) {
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
