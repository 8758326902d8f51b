package sampler

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/handover"
)

// maxProbeArrivalDelay is how much later than scheduled an observer's probe request may reach the pod.
const maxProbeArrivalDelay = 200 * time.Millisecond

// Target is a watched pod on this node.
type Target struct {
	PodKey    string // "namespace/pod"
	Presence  types.NamespacedName
	UID       types.UID
	Addresses []netip.Addr
	Port      uint16
	// OtherPorts are the other ports that Services route to. ProbePort is the port of the health check, or 0 if
	// that is Port.
	OtherPorts []uint16
	ProbePort  uint16
	// Containers are the IDs of the running containers that serve Port.
	Containers []string
	// Window is the Presence's servers.overload.window: the period over which overload is measured.
	Window time.Duration
	// Silence is how long an observer's probe request must stay unanswered before the sampler reports it.
	Silence time.Duration
	// Stall is set if the pod gets few probes or none, so that the sampler must notice a hang first.
	Stall StallConfig
	// Refused explains why the sampler can't read this pod's sockets, and how to fix that. It is empty if
	// the sampler can read them.
	Refused string
	// formerPorts is set by the Sampler, and not by its Cluster: see followedPorts.
	formerPorts []uint16

	nodeAddress             netip.Addr
	handsOver, actsOnErrors bool
	rebalances              bool
	// owner is the pod's controller. The other fields are as in routes.Callers.
	owner                                            types.UID
	isInterchangeable, hasRoutedService, hasIdentity bool
}

// StallConfig is the zero value if the agents probe a pod often enough to notice a hang themselves.
type StallConfig struct {
	// Timeout is how long requests may stay unread, while the pod does nothing, before the sampler reports that the
	// pod doesn't read.
	Timeout time.Duration
	// IsOnlyEvidence is true if the pod gets no probes at all.
	IsOnlyEvidence bool
}

func stallConfigFor(spec *v1alpha1.ServersSpec, window time.Duration) StallConfig {
	switch timeout := window + readGracePeriod; {
	case spec.Probe.Kernel != nil:
		return StallConfig{Timeout: max(timeout, spec.Overload.AnswerTime.Duration), IsOnlyEvidence: true}
	case spec.Probe.Interval != nil:
		return StallConfig{Timeout: timeout}
	}
	return StallConfig{}
}

func (t Target) equal(o Target) bool {
	return t.PodKey == o.PodKey && t.Presence == o.Presence && t.UID == o.UID && t.Port == o.Port && t.Window == o.Window && t.Silence == o.Silence && t.Refused == o.Refused &&
		t.Stall == o.Stall && t.handsOver == o.handsOver && t.actsOnErrors == o.actsOnErrors && t.rebalances == o.rebalances && t.ProbePort == o.ProbePort &&
		t.isInterchangeable == o.isInterchangeable && t.hasRoutedService == o.hasRoutedService && t.hasIdentity == o.hasIdentity &&
		slices.Equal(t.OtherPorts, o.OtherPorts) && slices.Equal(t.Addresses, o.Addresses) && slices.Equal(t.Containers, o.Containers)
}

func (t Target) ports() []uint16 { return append([]uint16{t.Port}, t.OtherPorts...) }

// findTargets finds the watched pods of a node. If several Presences select a pod, the oldest wins.
// Heartbeat servers are left out, because they report their connections and their load themselves.
func findTargets(presences []v1alpha1.Presence, localPods []corev1.Pod, installation v1alpha1.Installation, node string) []Target {
	presences = slices.Clone(presences)
	slices.SortFunc(presences, kube.Older)
	var all []Target
	claimedPods := map[types.UID]bool{}
	for i := range presences {
		p := presences[i].Resolved()
		selector, ok := kube.ServerSelector(p, installation)
		if !ok {
			continue
		}
		for j := range localPods {
			pod := &localPods[j]
			if pod.Namespace != p.Namespace || pod.Spec.NodeName != node || claimedPods[pod.UID] || !selector.Matches(labels.Set(pod.Labels)) {
				continue
			}
			claimedPods[pod.UID] = true
			if t, ok := targetForPod(p, pod); ok && !p.Spec.Servers.Probe.Heartbeats() {
				all = append(all, t)
			}
		}
	}
	slices.SortFunc(all, func(a, b Target) int { return strings.Compare(a.PodKey, b.PodKey) })
	return all
}

// targetForPod returns the Target for a pod, or false if the pod can't be reached now.
func targetForPod(p *v1alpha1.Presence, pod *corev1.Pod) (Target, bool) {
	t := Target{
		PodKey: pods.NamespacedName(pod), Presence: client.ObjectKeyFromObject(p), UID: pod.UID, Addresses: pods.AddressesOf(pod),
		Window: cmp.Or(p.Spec.Servers.Overload.Window.Duration, kube.DefaultWindow),
		// Wait at least as long as an observer waits for a response, and longer than the time between two
		// probe requests on a persistent connection.
		Silence: max(wire.HangTimeout(p.Spec.Servers.Overload.AnswerTime.Duration), wire.ServiceProbeInterval(int(p.Spec.Servers.Overload.Observers))+maxProbeArrivalDelay),
	}
	t.Stall = stallConfigFor(p.Spec.Servers, t.Window)
	t.handsOver, t.actsOnErrors = p.Spec.Servers.Failover.HandsOver(), p.Spec.Servers.Failover.OnErrors
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		t.owner = owner.UID
	}
	t.isInterchangeable, t.hasRoutedService, t.hasIdentity = p.Spec.Servers.Interchangeable, len(p.Status.RoutedServices) > 0, pods.HasIdentity(pod)
	t.rebalances = p.Spec.Servers.Rebalance != nil
	t.nodeAddress, _ = netip.ParseAddr(pod.Status.HostIP) // a pod without it has no probes yet
	if pod.Status.Phase != corev1.PodRunning || len(t.Addresses) == 0 {
		return t, false
	}
	port, known := pods.PortOf(pod, p.Spec.Servers.Port)
	t.Port, t.OtherPorts, t.Containers = port, pods.PortsExcept(p.Status.OtherPorts, port), pods.ContainerIDsForPort(pod, port)
	if probePort, _ := pods.PortOf(pod, p.Spec.Servers.ProbePort()); probePort != port {
		t.ProbePort = probePort
	}
	switch {
	case pod.Spec.HostNetwork:
		t.Refused = "the pod uses its node's network, so its connections can't be told from others: remove hostNetwork from the pod"
	case !known:
		t.Refused = fmt.Sprintf("no container of the pod has a port called %q: set spec.servers.port of Presence %s to one that it has, or to its number",
			p.Spec.Servers.Port.String(), p.Name)
	}
	return t, true
}

// handoverTargets returns the pods with failover.handover.
func handoverTargets(all []Target) map[types.UID]handover.Target {
	targets := map[types.UID]handover.Target{}
	for _, t := range all {
		if ports := t.followedPorts(); t.handsOver && len(ports) > 0 {
			targets[t.UID] = handover.Target{Addresses: t.Addresses, Ports: ports}
		}
	}
	return targets
}

// suspectPods returns the pods with the status Suspect or worse. A Presence's status may not list all such
// pods. For an unlisted pod, the sampler only starts its frequent counts of connections a little later.
func suspectPods(presences []v1alpha1.Presence) map[string]bool {
	all := map[string]bool{}
	for i := range presences {
		p := presences[i].Resolved()
		if p.Spec.Servers == nil || p.Spec.Servers.Probe.Heartbeats() {
			continue
		}
		for _, m := range p.Status.NotAlive {
			if m.State != stateUnknown {
				all[p.Namespace+"/"+m.Name] = true
			}
		}
	}
	return all
}

// presencesMovingClients returns the Presences whose clients are currently being moved. The sampler counts their
// connections more often.
func presencesMovingClients(failovers []v1alpha1.Failover) map[types.NamespacedName]bool {
	all := map[types.NamespacedName]bool{}
	for i := range failovers {
		if isMovingClients(&failovers[i]) {
			all[types.NamespacedName{Namespace: failovers[i].Namespace, Name: failovers[i].Spec.Presence}] = true
		}
	}
	return all
}

func isMovingClients(fo *v1alpha1.Failover) bool {
	c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing)
	return c != nil && c.Status == metav1.ConditionTrue && c.Reason == v1alpha1.ReasonMoving
}
