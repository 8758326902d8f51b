//go:build linux

package main

import (
	"fmt"
	"maps"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	// podsPerWorkload is the size of all workloads but the large one. workloadsPerNamespace of them share a
	// namespace.
	podsPerWorkload, workloadsPerNamespace = 10, 50
	// endpointsPerSlice is the most that Kubernetes puts into an EndpointSlice.
	endpointsPerSlice = 100
	templateHash      = "6d4cf56db6"
)

// workload is a group of pods with the same labels.
type workload struct {
	namespace, name string
	labels          map[string]string
	port            corev1.ContainerPort
	isWatched       bool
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
		"helm.sh/chart": name + "-4.2.0", "pod-template-hash": templateHash, v1alpha1.AcceptingLabel: "true",
	}
	maps.Copy(labels, appSelector(name))
	return labels
}

func (w *workload) podName(i int) string { return fmt.Sprintf("%s-%s-%d", w.name, templateHash, i) }

func (w *workload) podIP(i int) string {
	n := w.firstPod + i
	return fmt.Sprintf("10.%d.%d.%d", 1+n>>16, n>>8&255, n&255)
}

// managedFields is as long as what the kubelet or a workload's controller leaves in a pod.
var managedFields = `{"f:metadata":{"f:annotations":{"f:` + strings.Repeat("x", 1200) + `":{}}}}`

// runningPod returns pod i, with the usual fields of a Deployment's pod. It takes about 5 kB in etcd.
func (w *workload) runningPod(i int, node string) *corev1.Pod {
	now, ip, image := metav1.Now(), w.podIP(i), "registry.example.com/"+w.namespace+"/"+w.name+":1.24.3"
	probe := &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Path: "/healthz", Port: intstr.FromString(w.port.Name)}}}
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
			NodeName: node, Containers: []corev1.Container{container}, ServiceAccountName: w.name,
			Volumes:     []corev1.Volume{{Name: "config", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: w.name}}}},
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
		Spec:       appsv1.ReplicaSetSpec{Selector: &metav1.LabelSelector{MatchLabels: appSelector(w.name)}},
	}
	set.UID = w.uid()
	return set
}

// service returns the Service of the workload. It is headless, because otherwise the API server would have to
// allocate its address. It selects the label with which Rollcall diverts, because the benchmark has no admission
// policy.
func (w *workload) service() *corev1.Service {
	s := &corev1.Service{ObjectMeta: newObjectMeta(w.namespace, w.name, w.labels), Spec: corev1.ServiceSpec{
		Selector: appSelector(w.name), ClusterIP: corev1.ClusterIPNone, ClusterIPs: []string{corev1.ClusterIPNone},
		Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromString(w.port.Name)}},
	}}
	s.Spec.Selector[v1alpha1.AcceptingLabel] = "true"
	return s
}

// slice returns the EndpointSlice with pod i. isReady is that pod's condition.
func (w *workload) slice(i int, isReady bool) *discoveryv1.EndpointSlice {
	number := i / endpointsPerSlice
	s := &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4, ObjectMeta: newObjectMeta(w.namespace, fmt.Sprint(w.name, "-", number),
		map[string]string{discoveryv1.LabelServiceName: w.name, discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"})}
	s.UID = types.UID(fmt.Sprint(w.uid(), number))
	for n := number * endpointsPerSlice; n < min(len(w.podUIDs), (number+1)*endpointsPerSlice); n++ {
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{w.podIP(n)}, Conditions: discoveryv1.EndpointConditions{Ready: new(isReady || n != i)},
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: w.namespace, Name: w.podName(n), UID: w.podUIDs[n]},
		})
	}
	return s
}

func (w *workload) presence() *v1alpha1.Presence {
	return &v1alpha1.Presence{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: w.name},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: appSelector(w.name)}, Port: intstr.FromString(w.port.Name),
			Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic},
		}},
	}
}
