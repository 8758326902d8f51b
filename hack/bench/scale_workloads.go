//go:build linux

package main

import (
	"fmt"
	"maps"
	"net/netip"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	// endpointsPerSlice is the most that Kubernetes puts into an EndpointSlice.
	endpointsPerSlice = 100
	templateHash      = "6d4cf56db6"
)

// workload is a group of pods with the same labels.
type workload struct {
	namespace, name  string
	labels, selector map[string]string
	port             corev1.ContainerPort
	isWatched        bool
	// number counts the workloads of the cluster, and nodes its nodes.
	number, nodes int
	// firstPod is the number of its first pod among all pods of the cluster. It decides on nodes and addresses.
	firstPod int
	podUIDs  []types.UID
}

func newObjectMeta(namespace, name string, labels map[string]string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: labels, UID: uuid.NewUUID(), CreationTimestamp: metav1.Now()}
}

func rollcallLabels(component string) map[string]string {
	return map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": component, v1alpha1.AcceptingLabel: "true"}
}

func appSelector(name string) map[string]string {
	return map[string]string{"app.kubernetes.io/name": name}
}

func appLabels(name string) map[string]string {
	labels := map[string]string{
		"app.kubernetes.io/instance": name + "-production", "app.kubernetes.io/version": "1.24.3", "app.kubernetes.io/managed-by": "Helm",
		"helm.sh/chart": name + "-4.2.0", "pod-template-hash": templateHash,
	}
	maps.Copy(labels, appSelector(name))
	return labels
}

func (w *workload) podName(i int) string { return fmt.Sprintf("%s-%s-%d", w.name, templateHash, i) }

func (w *workload) nodeOf(i int) int { return (w.firstPod + i) % w.nodes }

func (w *workload) podIP(i int) string {
	n := w.firstPod + i
	return fmt.Sprintf("10.%d.%d.%d", 1+n>>16, n>>8&255, n&255)
}

// podNumberOf returns the number of the pod with an address, among all pods of the cluster.
func podNumberOf(address string) int {
	ip := netip.MustParseAddr(address).As4()
	return int(ip[1]-1)<<16 | int(ip[2])<<8 | int(ip[3])
}

// managedFields is as long as what the kubelet or a workload's controller leaves in a pod.
var managedFields = `{"f:metadata":{"f:annotations":{"f:` + strings.Repeat("x", 1200) + `":{}}}}`

// runningPod returns pod i, with the usual fields of a Deployment's pod. It takes about 5 kB in etcd.
func (w *workload) runningPod(i int) *corev1.Pod {
	now, ip, image := metav1.Now(), w.podIP(i), "registry.example.com/"+w.namespace+"/"+w.name+":1.24.3"
	probe := &corev1.Probe{HTTPGet: &corev1.HTTPGetAction{Path: "/healthz", Port: intstr.FromString(w.port.Name)}}
	size := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m"), corev1.ResourceMemory: resource.MustParse("256Mi")}
	container := corev1.Container{
		Name: w.name, Image: image, Ports: []corev1.ContainerPort{w.port}, ReadinessProbe: probe, LivenessProbe: probe,
		Resources:    corev1.ResourceRequirements{Requests: size, Limits: size},
		VolumeMounts: []corev1.VolumeMount{{Name: "config", MountPath: "/etc/config"}},
	}
	for n := range 15 {
		container.Env = append(container.Env, corev1.EnvVar{Name: fmt.Sprint("APPLICATION_SETTING_", n), Value: "https://backend.example.com/api/v2"})
	}
	pod := &corev1.Pod{
		ObjectMeta: newObjectMeta(w.namespace, w.podName(i), w.labels),
		Spec: corev1.PodSpec{
			NodeName: nodeName(w.nodeOf(i)), Containers: []corev1.Container{container}, ServiceAccountName: w.name,
			Volumes:     []corev1.Volume{{Name: "config", Secret: &corev1.SecretVolumeSource{SecretName: w.name}}},
			Tolerations: []corev1.Toleration{{Key: corev1.TaintNodeNotReady, Operator: corev1.TolerationOpExists}, {Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists}},
		},
		Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}}, StartTime: &now, ContainerStatuses: []corev1.ContainerStatus{{
			Name: w.name, Image: image, ImageID: image + "@sha256:" + strings.Repeat("a", 64), ContainerID: "containerd://" + strings.Repeat("b", 64), Ready: true,
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: now}},
		}}},
	}
	pod.UID, pod.GenerateName = w.podUIDs[i], w.name+"-"+templateHash+"-"
	pod.Annotations = map[string]string{"checksum/config": strings.Repeat("c", 64), "prometheus.io/scrape": "true"}
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: w.name + "-" + templateHash, UID: w.uid(), Controller: new(true)}}
	for _, manager := range []string{"kube-controller-manager", "kubelet"} {
		pod.ManagedFields = append(pod.ManagedFields, metav1.ManagedFieldsEntry{
			Manager: manager, Operation: metav1.ManagedFieldsOperationUpdate, APIVersion: "v1", Time: &now, FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(managedFields),
		})
	}
	for _, kind := range []corev1.PodConditionType{corev1.PodReadyToStartContainers, corev1.PodInitialized, corev1.PodReady, corev1.ContainersReady, corev1.PodScheduled} {
		pod.Status.Conditions = append(pod.Status.Conditions, corev1.PodCondition{Type: kind, Status: corev1.ConditionTrue, LastTransitionTime: now})
	}
	return pod
}

// uid returns the UID of the workload's ReplicaSet.
func (w *workload) uid() types.UID {
	return types.UID(fmt.Sprintf("00000000-0000-4000-8000-%012d", w.firstPod))
}

// replicaSet returns the owner of the pods. The controller reads the selectors of those that it watches.
func (w *workload) replicaSet() *appsv1.ReplicaSet {
	set := &appsv1.ReplicaSet{
		ObjectMeta: newObjectMeta(w.namespace, w.name+"-"+templateHash, nil),
		Spec:       appsv1.ReplicaSetSpec{Selector: &metav1.LabelSelector{MatchLabels: w.selector}},
	}
	set.UID = w.uid()
	return set
}

// deployment returns the owner of the ReplicaSet. The controller reads it to see if the pods can get a preStop hook.
func (w *workload) deployment() *appsv1.Deployment {
	pod := w.runningPod(0)
	return &appsv1.Deployment{ObjectMeta: newObjectMeta(w.namespace, w.name, w.labels), Spec: appsv1.DeploymentSpec{
		Replicas: new(int32(len(w.podUIDs))), Selector: &metav1.LabelSelector{MatchLabels: w.selector},
		Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: w.labels}, Spec: pod.Spec},
	}}
}

// hasService is false for agents and severers.
func (w *workload) hasService() bool { return w.namespace != rollcallNamespace || w.isWatched }

// clusterIP is None for unwatched Services, because thousands of addresses would keep the API server busy.
func (w *workload) clusterIP() string {
	if !w.isWatched {
		return corev1.ClusterIPNone
	}
	return fmt.Sprintf("10.96.%d.%d", 1+w.number>>8, w.number&255)
}

func (w *workload) service() *corev1.Service {
	ip := w.clusterIP()
	return &corev1.Service{ObjectMeta: newObjectMeta(w.namespace, w.name, w.labels), Spec: corev1.ServiceSpec{
		Selector: w.selector, ClusterIP: ip, ClusterIPs: []string{ip}, IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol},
		Ports: []corev1.ServicePort{{Name: w.port.Name, Port: 80, TargetPort: intstr.FromString(w.port.Name)}},
	}}
}

// ipAddress returns the object with which the API server would allocate the address of the Service.
func (w *workload) ipAddress() *networkingv1.IPAddress {
	return &networkingv1.IPAddress{
		ObjectMeta: newObjectMeta("", w.clusterIP(), map[string]string{networkingv1.LabelManagedBy: "ipallocator.k8s.io", networkingv1.LabelIPAddressFamily: "IPv4"}),
		Spec:       networkingv1.IPAddressSpec{ParentRef: &networkingv1.ParentReference{Resource: "services", Namespace: w.namespace, Name: w.name}},
	}
}

// slice returns the EndpointSlice with pod i. isReady is that pod's condition.
func (w *workload) slice(i int, isReady bool) *discoveryv1.EndpointSlice {
	number := i / endpointsPerSlice
	s := &discoveryv1.EndpointSlice{
		ObjectMeta: newObjectMeta(w.namespace, fmt.Sprint(w.name, "-", number),
			map[string]string{discoveryv1.LabelServiceName: w.name, discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"}),
		AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Name: &w.port.Name, Port: &w.port.ContainerPort}},
	}
	s.UID = types.UID(fmt.Sprint(w.uid(), number))
	for n := number * endpointsPerSlice; n < min(len(w.podUIDs), (number+1)*endpointsPerSlice); n++ {
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{w.podIP(n)}, Conditions: endpointConditions(isReady || n != i),
			NodeName: new(nodeName(w.nodeOf(n))), Zone: new(zoneName(w.nodeOf(n))),
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: w.namespace, Name: w.podName(n), UID: w.podUIDs[n]},
		})
	}
	return s
}

// endpointConditions returns the conditions of a pod that is ready, or else terminating.
func endpointConditions(isReady bool) discoveryv1.EndpointConditions {
	return discoveryv1.EndpointConditions{Ready: &isReady, Serving: new(true), Terminating: new(!isReady)}
}

func (w *workload) probeTarget(i int) probeTarget {
	t := probeTarget{
		name: w.namespace + "/" + w.podName(i), address: fmt.Sprintf("%s:%d", w.podIP(i), w.port.ContainerPort), incarnation: string(w.podUIDs[i]),
		nodeIndex: w.nodeOf(i), isServicePod: w.namespace != rollcallNamespace,
	}
	if !t.isServicePod {
		t.incarnation += ".1" // the suffix identifies the first server process that runs in the pod
	}
	return t
}
