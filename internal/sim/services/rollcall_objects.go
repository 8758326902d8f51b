package services

import (
	"encoding/json"
	"fmt"
	"strconv"
	"sync"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/config/crd"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// The Service, its Presence and its EndpointSlice have the same name.
const appNamespace, appName = "shop", "web"

func nodeName(i int) string { return "node-" + strconv.Itoa(i) }

// serverName returns the name under which Rollcall knows a pod.
func serverName(p *pod) string { return appNamespace + "/" + p.name }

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
	o.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "web-" + revision, UID: types.UID("set-" + revision), Controller: new(true)}}
	container := corev1.Container{Name: "app", Ports: []corev1.ContainerPort{{ContainerPort: serverPort}}}
	if r := p.sim.world.Readiness; r.Period > 0 {
		probe := &corev1.Probe{
			PeriodSeconds:    int32(r.Period.Seconds()),
			TimeoutSeconds:   int32(r.Timeout.Seconds()),
			FailureThreshold: int32(r.FailureThreshold),
		}
		container.ReadinessProbe = probe
		if r.IsHTTP {
			probe.HTTPGet = &corev1.HTTPGetAction{Path: "/", Port: intstr.FromInt32(serverPort)}
		} else {
			probe.TCPSocket = &corev1.TCPSocketAction{Port: intstr.FromInt32(serverPort)}
		}
	}
	o.Spec.Containers = []corev1.Container{container}
	o.Status.ContainerStatuses = []corev1.ContainerStatus{{
		Name: container.Name, Ready: p.isReady, Started: new(true), State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
	}}
	return o
}

func serviceObject() *corev1.Service {
	return &corev1.Service{ObjectMeta: objectMeta(appNamespace, appName, nil), Spec: corev1.ServiceSpec{
		ClusterIP: "10.96.0.7", Selector: map[string]string{"app": appName},
		Ports: []corev1.ServicePort{{Port: serverPort, TargetPort: intstr.FromInt32(serverPort), Protocol: corev1.ProtocolTCP}},
	}}
}

func endpointSliceObject(members []*pod) *discoveryv1.EndpointSlice {
	labels := map[string]string{discoveryv1.LabelServiceName: appName, discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"}
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta: objectMeta(appNamespace, appName, labels), AddressType: discoveryv1.AddressTypeIPv4,
		Ports: []discoveryv1.EndpointPort{{Port: new(int32(serverPort)), Protocol: new(corev1.ProtocolTCP)}},
	}
	for _, p := range members {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{p.address.String()}, NodeName: new(nodeName(p.node)),
			Conditions: discoveryv1.EndpointConditions{Ready: new(p.isReady), Serving: new(p.isReady), Terminating: new(false)},
			TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: appNamespace, Name: p.name, UID: types.UID(p.name)},
		})
	}
	return slice
}

// presenceObject returns the Presence of World.Presence, with the defaults that the API server adds.
func presenceObject(w World) (*v1alpha1.Presence, error) {
	schema, err := serversSchema()
	if err != nil {
		return nil, err
	}
	var fields map[string]any
	if err := yaml.Unmarshal([]byte(w.Presence), &fields); err != nil {
		return nil, fmt.Errorf("read the Presence: %w", err)
	}
	if err := addDefaults(fields, schema); err != nil {
		return nil, err
	}
	failover := fields["failover"].(map[string]any) // the CRD has a default
	if w.OnSlowAnswers {
		failover["onSlowAnswers"] = true
	}
	if w.HandsOver {
		failover["handover"] = "HTTP"
	}
	text, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	spec := &v1alpha1.ServersSpec{Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": appName}}, Port: intstr.FromInt32(serverPort)}
	if w.SeverAfter > 0 {
		spec.Failover.Sever.After = &metav1.Duration{Duration: w.SeverAfter}
	}
	return &v1alpha1.Presence{ObjectMeta: objectMeta(appNamespace, appName, nil), Spec: v1alpha1.PresenceSpec{Servers: spec}}, json.Unmarshal(text, spec)
}

var serversSchema = sync.OnceValues(func() (apiextensionsv1.JSONSchemaProps, error) {
	var definition apiextensionsv1.CustomResourceDefinition
	if err := yaml.Unmarshal(crd.Presences, &definition); err != nil {
		return apiextensionsv1.JSONSchemaProps{}, fmt.Errorf("read the CRD: %w", err)
	}
	return definition.Spec.Versions[0].Schema.OpenAPIV3Schema.Properties["spec"].Properties["servers"], nil
})

func addDefaults(fields map[string]any, schema apiextensionsv1.JSONSchemaProps) error {
	for name, property := range schema.Properties {
		value, isSet := fields[name]
		if !isSet && property.Default != nil {
			if err := json.Unmarshal(property.Default.Raw, &value); err != nil {
				return fmt.Errorf("the default of %s: %w", name, err)
			}
			fields[name] = value
		}
		if inner, isObject := value.(map[string]any); isObject {
			if err := addDefaults(inner, property); err != nil {
				return err
			}
		}
	}
	return nil
}
