// Package pods reads addresses, ports and containers from pod objects. It also defines the lists of pods that
// agents probe, and the shards of nodes. It doesn't call the Kubernetes API.
package pods

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// NamespacedName returns "namespace/name".
func NamespacedName(p *corev1.Pod) string { return p.Namespace + "/" + p.Name }

// IsFinished reports whether all containers have ended and won't be restarted.
func IsFinished(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}

// SurvivesDrain reports whether a drain leaves a pod on its node, as it does with static pods and those of
// DaemonSets.
func SurvivesDrain(p *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(p)
	return owner != nil && (owner.Kind == "DaemonSet" || owner.Kind == "Node")
}

// AddressOf returns the address for a port of a running pod, "ip:port". The port is a number or the
// name of a container port. AddressOf returns false if the pod can't be reached.
func AddressOf(p *corev1.Pod, port intstr.IntOrString) (string, bool) {
	number, ok := PortOf(p, port)
	ip, err := netip.ParseAddr(p.Status.PodIP)
	if !ok || p.Status.Phase != corev1.PodRunning || err != nil {
		return "", false
	}
	return netip.AddrPortFrom(ip, number).String(), true
}

// AddressesOf returns all IP addresses of a pod.
func AddressesOf(p *corev1.Pod) []netip.Addr {
	var all []netip.Addr
	for _, ip := range p.Status.PodIPs {
		if a, err := netip.ParseAddr(ip.IP); err == nil {
			all = append(all, a.Unmap())
		}
	}
	return all
}

// PortOf returns the number of a port. If the port is a name, PortOf looks for it in the
// containers.
func PortOf(p *corev1.Pod, port intstr.IntOrString) (uint16, bool) {
	if port.Type == intstr.Int {
		return uint16(port.IntVal), port.IntVal > 0 && port.IntVal <= 65535
	}
	// Sidecars are init containers that keep running.
	for _, containers := range [][]corev1.Container{p.Spec.Containers, p.Spec.InitContainers} {
		for _, c := range containers {
			for _, cp := range c.Ports {
				if cp.Name == port.StrVal {
					return uint16(cp.ContainerPort), true
				}
			}
		}
	}
	return 0, false
}

// ContainerIDsForPort returns the IDs of the running containers that declare a port. Containers don't have to
// declare ports. If none declares this one, ContainerIDsForPort returns all containers except init containers.
func ContainerIDsForPort(p *corev1.Pod, port uint16) []string {
	declaresPort := map[string]bool{}
	for _, containers := range [][]corev1.Container{p.Spec.Containers, p.Spec.InitContainers} {
		for _, c := range containers {
			for _, cp := range c.Ports {
				if cp.ContainerPort == int32(port) {
					declaresPort[c.Name] = true
				}
			}
		}
	}
	statuses := p.Status.ContainerStatuses
	if len(declaresPort) > 0 {
		statuses = slices.Concat(statuses, p.Status.InitContainerStatuses)
	}
	var ids []string
	for _, s := range statuses {
		if _, id, ok := strings.Cut(s.ContainerID, "://"); ok && id != "" && (len(declaresPort) == 0 || declaresPort[s.Name]) {
			ids = append(ids, id)
		}
	}
	return ids
}

// StripUnusedFields is a transform for informer caches. It keeps only the pod fields that this package reads,
// because agents on thousands of nodes may each cache all pods of a service. It doesn't change other kinds of
// objects.
func StripUnusedFields(o any) (any, error) {
	p, ok := o.(*corev1.Pod)
	if !ok {
		return o, nil
	}
	return &corev1.Pod{
		// Caches need the labels and the node name to match their selectors.
		Namespace: p.Namespace, Name: p.Name, UID: p.UID, ResourceVersion: p.ResourceVersion, Labels: p.Labels,
		Spec: corev1.PodSpec{
			NodeName: p.Spec.NodeName, HostNetwork: p.Spec.HostNetwork,
			Containers: stripContainers(p.Spec.Containers), InitContainers: stripContainers(p.Spec.InitContainers),
		},
		Status: corev1.PodStatus{
			Phase: p.Status.Phase, PodIP: p.Status.PodIP, PodIPs: p.Status.PodIPs, HostIP: p.Status.HostIP, HostIPs: p.Status.HostIPs,
			ContainerStatuses: stripContainerStatuses(p.Status.ContainerStatuses), InitContainerStatuses: stripContainerStatuses(p.Status.InitContainerStatuses),
		},
	}, nil
}

// OnlyPauseOf drops all annotations of an object except v1alpha1.PausedAnnotation.
func OnlyPauseOf(annotations map[string]string) map[string]string {
	if _, isPaused := annotations[v1alpha1.PausedAnnotation]; !isPaused {
		return nil
	}
	return map[string]string{v1alpha1.PausedAnnotation: ""}
}

// stripContainerStatuses keeps only the names and IDs of containers.
func stripContainerStatuses(statuses []corev1.ContainerStatus) []corev1.ContainerStatus {
	var stripped []corev1.ContainerStatus
	for _, s := range statuses {
		stripped = append(stripped, corev1.ContainerStatus{Name: s.Name, ContainerID: s.ContainerID})
	}
	return stripped
}

// stripContainers drops the containers that declare no ports, and keeps only the name and ports of the
// others.
func stripContainers(containers []corev1.Container) []corev1.Container {
	var stripped []corev1.Container
	for _, c := range containers {
		readiness, liveness := stripProbe(c.ReadinessProbe), stripProbe(c.LivenessProbe)
		if len(c.Ports) > 0 || readiness != nil || liveness != nil {
			stripped = append(stripped, corev1.Container{Name: c.Name, Ports: c.Ports, ReadinessProbe: readiness, LivenessProbe: liveness})
		}
	}
	return stripped
}

func stripProbe(p *corev1.Probe) *corev1.Probe {
	if p == nil {
		return nil
	}
	return &corev1.Probe{PeriodSeconds: p.PeriodSeconds}
}
