package cost

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/uuid"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// Each node has a followed pod in followedNamespace, and none in otherNamespace.
const ownNamespace, followedNamespace, otherNamespace = "rollcall-system", "shop", "other"

func must(b *testing.B, err error) {
	if b.Helper(); err != nil {
		b.Fatal(err)
	}
}

// objectMaker creates objects of typical sizes.
type objectMaker struct {
	b   *testing.B
	api client.Client
}

func metaOf(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: map[string]string{"app": name, "app.kubernetes.io/managed-by": "Helm"}}
}

// service creates a Service with ten pods, and returns its slice.
func (m objectMaker) service(namespace, name string, isHeadless bool) client.Object {
	service := &corev1.Service{ObjectMeta: metaOf(namespace, name), Spec: corev1.ServiceSpec{Selector: map[string]string{"app": name}, Ports: []corev1.ServicePort{{Name: "http", Port: 80}}}}
	slice := &discoveryv1.EndpointSlice{ObjectMeta: metaOf(namespace, name), AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Name: new("http"), Port: new(int32(80))}}}
	if isHeadless {
		service.Spec.ClusterIP, slice.Labels[corev1.IsHeadlessService] = corev1.ClusterIPNone, ""
	}
	must(m.b, m.api.Create(m.b.Context(), service))
	slice.Labels[discoveryv1.LabelServiceName] = name
	slice.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(service, corev1.SchemeGroupVersion.WithKind("Service"))}
	for i := range 10 {
		uid := uuid.NewUUID()
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{fmt.Sprint("10.200.100.", i+1)}, NodeName: new(nodeName(i)), Zone: new("us-east-1a"),
			Conditions: discoveryv1.EndpointConditions{Ready: new(true), Serving: new(true), Terminating: new(false)},
			TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: name + "-" + string(uid[:16]), UID: uid},
		})
	}
	must(m.b, m.api.Create(m.b.Context(), slice))
	return slice
}

// pod creates a running pod of about 5 kB.
func (m objectMaker) pod(namespace, name, node string, labels map[string]string) client.Object {
	container := corev1.Container{Name: "main", Image: "example.com/main:1.0.0"}
	for i := range 30 {
		container.Env = append(container.Env, corev1.EnvVar{Name: fmt.Sprint("SETTING_", i), Value: string(uuid.NewUUID())})
	}
	pod := &corev1.Pod{Namespace: namespace, Name: name, Labels: labels, Spec: corev1.PodSpec{NodeName: node, Containers: []corev1.Container{container}}}
	must(m.b, m.api.Create(m.b.Context(), pod))
	pod.Status.Phase, pod.Status.PodIP, pod.Status.PodIPs = corev1.PodRunning, "10.100.0.1", []corev1.PodIP{{IP: "10.100.0.1"}}
	must(m.b, m.api.Status().Update(m.b.Context(), pod))
	return pod
}

func (m objectMaker) agent(name string) client.Object {
	return m.pod(ownNamespace, name, "elsewhere", map[string]string{pods.NameLabel: pods.RollcallName, pods.ComponentLabel: "agent"})
}

func conditionsOf(kinds ...string) (all []metav1.Condition) {
	for _, kind := range kinds {
		all = append(all, metav1.Condition{
			Type: kind, Status: metav1.ConditionTrue, Reason: "AsExpected", LastTransitionTime: metav1.Now(), Message: "A message of the usual length explains this condition to its reader.",
		})
	}
	return all
}

func (m objectMaker) presence(namespace, name string) client.Object {
	p := &v1alpha1.Presence{ObjectMeta: metaOf(namespace, name), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}, Port: intstr.FromInt32(80),
		Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{Path: "/healthz"}}, FollowEndpoints: &v1alpha1.FollowEndpointsPolicy{},
	}}}
	must(m.b, m.api.Create(m.b.Context(), p))
	p.Status.Conditions = conditionsOf("Ready", "Healthy", "Frozen", "KernelAsked", "ClientsFollow")
	must(m.b, m.api.Status().Update(m.b.Context(), p))
	return p
}

// nodeFailover creates the Failover of a dead node, with the order to sweep 30 pods.
func (m objectMaker) nodeFailover() client.Object {
	fo := &v1alpha1.Failover{ObjectMeta: metaOf(ownNamespace, "dead"), Spec: v1alpha1.FailoverSpec{Presence: "nodes", Server: "dead", Scope: v1alpha1.ScopeNode, Reason: v1alpha1.FailoverDead}}
	must(m.b, m.api.Create(m.b.Context(), fo))
	order := &v1alpha1.SweepOrder{Round: 1, RenewedAt: metav1.NowMicro()}
	for i := range 30 {
		order.Addresses, order.Services = append(order.Addresses, fmt.Sprint("10.200.100.", i+1)), append(order.Services, fmt.Sprint("10.96.100.", i+1))
	}
	fo.Status.Conditions, fo.Status.Node = conditionsOf(v1alpha1.ConditionProcessing, "Diverted"), &v1alpha1.NodeFailoverStatus{Pods: 30, Sweep: order}
	must(m.b, m.api.Status().Update(m.b.Context(), fo))
	return fo
}

// podFailover creates the Failover of a pod. With a node, only the severers of that node's shard get it.
func (m objectMaker) podFailover(name, node string) client.Object {
	fo := &v1alpha1.Failover{ObjectMeta: metaOf(otherNamespace, name), Spec: v1alpha1.FailoverSpec{Presence: "cart", Server: name, Reason: v1alpha1.FailoverDead}}
	if node != "" {
		fo.Labels[pods.NodeShardLabel] = pods.NodeShardOf(node)
	}
	must(m.b, m.api.Create(m.b.Context(), fo))
	fo.Status.Conditions = conditionsOf(v1alpha1.ConditionProcessing, "Succeeded")
	must(m.b, m.api.Status().Update(m.b.Context(), fo))
	return fo
}

// change makes one write to an object.
func (m objectMaker) change(o client.Object) {
	switch o := o.(type) {
	case *discoveryv1.EndpointSlice:
		o.Endpoints[0].Conditions.Ready = new(!*o.Endpoints[0].Conditions.Ready)
		must(m.b, m.api.Update(m.b.Context(), o))
		return
	case *corev1.Pod:
		o.Status.Message = string(uuid.NewUUID())
	case *v1alpha1.Presence:
		o.Status.Counts.Alive++
	case *v1alpha1.Failover:
		o.Status.Moved++
	}
	must(m.b, m.api.Status().Update(m.b.Context(), o))
}
