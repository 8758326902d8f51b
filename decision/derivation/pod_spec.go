package derivation

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/prestop"
)

// podSpec has what the Planner needs of a complete pod.
type podSpec struct {
	containers []container // those that keep running
	preStop    prestop.Pod
	createdAt  time.Time
}

type container struct {
	ports []corev1.ContainerPort
	probe *corev1.Probe // the readiness probe, or nil
	// isSidecar is true for the proxy of a mesh, and for init containers that keep running.
	isSidecar bool
	// onlyConnects is true if a mesh has rewritten the probe to an httpGet, which may only open a connection.
	onlyConnects bool
}

func specOf(pod *corev1.Pod) *podSpec {
	spec := &podSpec{preStop: prestop.PodOf(pod), createdAt: pod.CreationTimestamp.Time}
	for i, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		isInit := i >= len(pod.Spec.Containers)
		if isInit && (c.RestartPolicy == nil || *c.RestartPolicy != corev1.ContainerRestartPolicyAlways) {
			continue
		}
		spec.containers = append(spec.containers, container{
			ports: c.Ports, probe: c.ReadinessProbe, isSidecar: isInit || pods.IsMeshProxy(c), onlyConnects: onlyConnects(pod, c.ReadinessProbe),
		})
	}
	return spec
}

// onlyConnects reports whether an httpGet goes to the proxy of a mesh, and stands for a tcpSocket probe. The
// proxy then answers while the application hangs. It passes other probes on to the application.
func onlyConnects(pod *corev1.Pod, probe *corev1.Probe) bool {
	if probe == nil || probe.HTTPGet == nil {
		return false
	}
	path, isKuma := probe.HTTPGet.Path, pod.Annotations["kuma.io/sidecar-injected"] == "true"
	if !strings.HasPrefix(path, "/app-health/") {
		return isKuma && strings.HasPrefix(path, "/tcp/")
	}
	// Istio keeps the original probes in a variable of its proxy, by their new path.
	for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		for _, env := range c.Env {
			if env.Name == "ISTIO_KUBE_APP_PROBERS" {
				var originals map[string]corev1.ProbeHandler
				err := json.Unmarshal([]byte(env.Value), &originals)
				return err != nil || originals[path].TCPSocket != nil
			}
		}
	}
	return false
}

// portNumber returns the number of a port, or 0 if no container has a port with that name.
func (s *podSpec) portNumber(port intstr.IntOrString) int32 {
	for _, c := range s.containers {
		if number := c.portNumber(port); number != 0 {
			return number
		}
	}
	return 0
}

func (s *podSpec) hasPort(port intstr.IntOrString) bool { return s.portNumber(port) != 0 }

// probesPort reports whether a readiness probe goes to the port.
func (s *podSpec) probesPort(port intstr.IntOrString) bool {
	number := s.portNumber(port)
	return number != 0 && slices.ContainsFunc(s.containers, func(c container) bool { return c.probedPort() == number })
}

// applicationOf returns the container that serves a port, or nil if that isn't clear. Containers don't have to
// declare their ports.
func (s *podSpec) applicationOf(port int32) *container {
	for _, serves := range []func(container) bool{
		func(c container) bool {
			return slices.ContainsFunc(c.ports, func(p corev1.ContainerPort) bool { return p.ContainerPort == port && isTCP(p.Protocol) })
		},
		func(c container) bool { return c.probedPort() == port },
		func(c container) bool { return !c.isSidecar },
	} {
		if i := slices.IndexFunc(s.containers, serves); i >= 0 && !slices.ContainsFunc(s.containers[i+1:], serves) {
			return &s.containers[i]
		}
	}
	return nil
}

func (c container) portNumber(port intstr.IntOrString) int32 {
	if port.Type == intstr.Int {
		return port.IntVal
	}
	for _, p := range c.ports {
		if p.Name == port.StrVal {
			return p.ContainerPort
		}
	}
	return 0
}

// probedPort returns the port of the readiness probe, or 0. Like the kubelet, it looks for the name of a port
// only in the probe's own container.
func (c container) probedPort() int32 {
	switch p := c.probe; {
	case p == nil:
	case p.HTTPGet != nil:
		return c.portNumber(p.HTTPGet.Port)
	case p.TCPSocket != nil:
		return c.portNumber(p.TCPSocket.Port)
	case p.GRPC != nil:
		return p.GRPC.Port
	}
	return 0
}
