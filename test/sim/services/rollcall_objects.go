package services

import (
	"fmt"
	"net/netip"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// The Service, a plain Presence and its EndpointSlice have the same name.
const appNamespace, appName = "shop", "web"

func nodeName(i int) string { return "node-" + strconv.Itoa(i) }

// podKey returns the name under which Rollcall knows a pod.
func podKey(p *pod) string { return appNamespace + "/" + p.name }

func podUID(p *pod) types.UID { return types.UID(p.name) }

func objectMeta(namespace, name string, labels map[string]string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(name), Labels: labels, Generation: 1, CreationTimestamp: metav1.NewTime(epoch)}
}

func nodeObject(i int) *corev1.Node {
	return &corev1.Node{ObjectMeta: objectMeta("", nodeName(i), nil), Status: corev1.NodeStatus{
		Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: addressOf(nodeNetwork, i).String()}},
		Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
	}}
}

func runningPod(meta metav1.ObjectMeta, node int, address string, isReady bool) *corev1.Pod {
	ready := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse}
	if isReady {
		ready.Status = corev1.ConditionTrue
	}
	return &corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{NodeName: nodeName(node)}, Status: corev1.PodStatus{
		Phase: corev1.PodRunning, PodIP: address, PodIPs: []corev1.PodIP{{IP: address}}, HostIP: addressOf(nodeNetwork, node).String(),
		Conditions: []corev1.PodCondition{ready},
	}}
}

func agentPodObject(node int) *corev1.Pod {
	labels := map[string]string{pods.NameLabel: pods.RollcallName, pods.ComponentLabel: pods.AgentComponent}
	return runningPod(objectMeta(home.Namespace, fmt.Sprint("agent-", node), labels), node, addressOf(agentNetwork, node).String(), true)
}

func podObject(p *pod) *corev1.Pod {
	revision := strconv.Itoa(p.revision)
	o := runningPod(objectMeta(appNamespace, p.name, map[string]string{"app": appName, "pod-template-hash": revision}), p.node, p.address.String(), p.isReady)
	o.CreationTimestamp = metav1.NewTime(epoch.Add(p.createdAt).Truncate(time.Second))
	o.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "web-" + revision, UID: types.UID("set-" + revision), Controller: new(true)}}
	o.Spec.Containers = []corev1.Container{{
		Name: "app", Ports: []corev1.ContainerPort{{ContainerPort: appPort}},
		ReadinessProbe: probeObject(p.sim.world.Readiness, "/"), LivenessProbe: probeObject(p.sim.world.Liveness, "/live"),
	}}
	status := corev1.ContainerStatus{
		Name: "app", ContainerID: fmt.Sprintf("containerd://%s-%d", p.name, p.restarts), RestartCount: int32(p.restarts),
		Ready: p.isReady, Started: new(p.isRunning),
	}
	if p.isRunning {
		status.State.Running = &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(epoch.Add(p.startedAt))}
	} else {
		status.State.Terminated = &corev1.ContainerStateTerminated{FinishedAt: metav1.NewTime(epoch.Add(p.exitedAt))}
	}
	o.Status.ContainerStatuses = []corev1.ContainerStatus{status}
	o.Status.Conditions[0].LastTransitionTime = metav1.NewTime(epoch.Add(p.readyChangedAt))
	return o
}

func probeObject(p Probe, path string) *corev1.Probe {
	if p.Period == 0 {
		return nil
	}
	o := &corev1.Probe{PeriodSeconds: int32(p.Period.Seconds()), TimeoutSeconds: int32(p.Timeout.Seconds()), FailureThreshold: int32(p.FailureThreshold)}
	if p.IsHTTP {
		o.HTTPGet = &corev1.HTTPGetAction{Path: path, Port: intstr.FromInt32(appPort)}
	} else {
		o.TCPSocket = &corev1.TCPSocketAction{Port: intstr.FromInt32(appPort)}
	}
	return o
}

var serviceAddress = netip.AddrPortFrom(netip.MustParseAddr("10.96.0.7"), appPort)

func serviceObject(w World) *corev1.Service {
	s := &corev1.Service{ObjectMeta: objectMeta(appNamespace, appName, nil), Spec: corev1.ServiceSpec{
		ClusterIP: serviceAddress.Addr().String(), Selector: map[string]string{"app": appName},
		Ports: []corev1.ServicePort{{Port: appPort, TargetPort: intstr.FromInt32(appPort), Protocol: corev1.ProtocolTCP}},
	}}
	if w.IsLabelled() {
		s.Labels = map[string]string{v1alpha1.ModeLabel: string(v1alpha1.ModeAutomatic)}
	}
	return s
}

func endpointSliceObject(members []*pod) *discoveryv1.EndpointSlice {
	labels := map[string]string{discoveryv1.LabelServiceName: appName, discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"}
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta: objectMeta(appNamespace, appName, labels), AddressType: discoveryv1.AddressTypeIPv4,
		Ports: []discoveryv1.EndpointPort{{Port: new(int32(appPort)), Protocol: new(corev1.ProtocolTCP)}},
	}
	for _, p := range members {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{p.address.String()}, NodeName: new(nodeName(p.node)),
			Conditions: discoveryv1.EndpointConditions{Ready: new(p.isReady), Serving: new(p.isReady), Terminating: new(false)},
			TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: appNamespace, Name: p.name, UID: podUID(p)},
		})
	}
	return slice
}
