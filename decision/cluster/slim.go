package cluster

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/affinity"
	"github.com/rollcall-dev/rollcall/internal/optout"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// StripUnusedFields is a transform for caches. It keeps only the fields that this package and the controllers
// read. This saves memory, because a cluster may have many thousands of objects. It also keeps
// other programs' data out of recordings.
func StripUnusedFields(o any) (any, error) {
	switch o := o.(type) {
	case *corev1.Pod:
		return slimPod(o), nil
	case *corev1.Node:
		return slimNode(o), nil
	case *corev1.Service:
		return slimService(o), nil
	case *corev1.Namespace:
		meta := metav1.ObjectMeta{Name: o.Name, ResourceVersion: o.ResourceVersion, UID: o.UID}
		meta.Labels, meta.Annotations = pickWithOptOuts(o.Labels, v1alpha1.InstallationLabel), pickWithOptOuts(o.Annotations)
		return &corev1.Namespace{TypeMeta: o.TypeMeta, ObjectMeta: meta}, nil
	case *appsv1.Deployment:
		return &appsv1.Deployment{TypeMeta: o.TypeMeta, ObjectMeta: slimWorkloadMeta(o), Spec: appsv1.DeploymentSpec{Replicas: o.Spec.Replicas, Strategy: o.Spec.Strategy}}, nil
	case *appsv1.StatefulSet:
		return &appsv1.StatefulSet{TypeMeta: o.TypeMeta, ObjectMeta: slimWorkloadMeta(o), Spec: appsv1.StatefulSetSpec{Replicas: o.Spec.Replicas}}, nil
	case *discoveryv1.EndpointSlice:
		return slimEndpointSlice(o), nil
	case *v1alpha1.Presence:
		return slimPresence(o), nil
	case *v1alpha1.Failover:
		slim := *o
		slim.Annotations, slim.ManagedFields = nil, nil
		return &slim, nil
	}
	return o, nil
}

func slimWorkloadMeta(o metav1.Object) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Namespace: o.GetNamespace(), Name: o.GetName(), ResourceVersion: o.GetResourceVersion(), UID: o.GetUID(),
		Labels: pickWithOptOuts(o.GetLabels()), Annotations: pickWithOptOuts(o.GetAnnotations()),
	}
}

func slimPresence(p *v1alpha1.Presence) *v1alpha1.Presence {
	slim := *p
	slim.Annotations, slim.ManagedFields = pickKeys(p.Annotations, v1alpha1.PausedAnnotation, v1alpha1.DerivedSettingsAnnotation), slimManagedFields(p.ManagedFields)
	if p.Spec.Servers != nil {
		servers := *p.Spec.Servers
		servers.Probe = WithoutPasswords(servers.Probe)
		slim.Spec.Servers = &servers
	}
	if p.Status.FromService != nil {
		settings := *p.Status.FromService
		settings.Probe = WithoutPasswords(settings.Probe)
		slim.Status.FromService = &settings
	}
	return &slim
}

// redactedValue is the placeholder for probe fields that may contain a password.
const redactedValue = "(hidden)"

// WithoutPasswords redacts all text that a probe sends or expects, because any of it may be a credential. The
// controller doesn't need it, and users share recordings.
func WithoutPasswords(original v1alpha1.ProbeSpec) v1alpha1.ProbeSpec {
	probe := original.DeepCopy()
	if http := probe.HTTP; http != nil {
		redact(&http.Path, &http.Host)
		for i := range http.Headers {
			http.Headers[i].Value = redactedValue
		}
	}
	if probe.GRPC != nil {
		redact(&probe.GRPC.Service)
	}
	if probe.TCP != nil {
		redact(&probe.TCP.Send, &probe.TCP.Expect)
	}
	if probe.Progress != nil {
		redact(&probe.Progress.Path)
	}
	return *probe
}

// redact replaces each field that holds more than a default.
func redact(fields ...*string) {
	for _, field := range fields {
		if *field != "" && *field != "/" {
			*field = redactedValue
		}
	}
}

// slimManagedFields returns a copy of managedFields with only the manager, the subresource and the time of
// each entry.
func slimManagedFields(all []metav1.ManagedFieldsEntry) []metav1.ManagedFieldsEntry {
	slim := make([]metav1.ManagedFieldsEntry, 0, len(all))
	for _, f := range all {
		slim = append(slim, metav1.ManagedFieldsEntry{Manager: f.Manager, Subresource: f.Subresource, Time: f.Time})
	}
	return slim
}

func slimService(s *corev1.Service) *corev1.Service {
	slim := &corev1.Service{TypeMeta: s.TypeMeta, ObjectMeta: s.ObjectMeta}
	slim.ManagedFields, slim.Annotations = nil, pickWithOptOuts(s.Annotations, affinity.FindAnnotation(s.Annotations),
		nlbTargetTypeAnnotation, albTargetTypeAnnotation, negStatusAnnotation, corev1.AnnotationTopologyMode, corev1.DeprecatedAnnotationTopologyAwareHints)
	if key := affinity.FindHint(s.Annotations); key != "" && slim.Annotations[key] == "" {
		slim.Annotations = setEntry(slim.Annotations, key, affinity.HintValue)
	}
	slim.Spec.Selector, slim.Spec.Ports, slim.Spec.ClusterIP = s.Spec.Selector, s.Spec.Ports, s.Spec.ClusterIP
	slim.Spec.PublishNotReadyAddresses, slim.Spec.SessionAffinity = s.Spec.PublishNotReadyAddresses, s.Spec.SessionAffinity
	slim.Spec.InternalTrafficPolicy, slim.Spec.ClusterIPs = s.Spec.InternalTrafficPolicy, s.Spec.ClusterIPs
	slim.Spec.Type, slim.Spec.TrafficDistribution = s.Spec.Type, s.Spec.TrafficDistribution
	slim.Spec.ExternalTrafficPolicy = s.Spec.ExternalTrafficPolicy
	return slim
}

func slimEndpointSlice(s *discoveryv1.EndpointSlice) *discoveryv1.EndpointSlice {
	slim := &discoveryv1.EndpointSlice{TypeMeta: s.TypeMeta,
		Namespace: s.Namespace, Name: s.Name, ResourceVersion: s.ResourceVersion,
		Labels: pickKeys(s.Labels, discoveryv1.LabelServiceName, discoveryv1.LabelManagedBy)}
	for key, value := range s.Annotations {
		if strings.HasPrefix(key, v1alpha1.OutOfServicePrefix) {
			metav1.SetMetaDataAnnotation(&slim.ObjectMeta, key, value)
		}
	}
	slim.Endpoints = make([]discoveryv1.Endpoint, 0, len(s.Endpoints))
	for i := range s.Endpoints {
		if e := &s.Endpoints[i]; e.TargetRef != nil {
			slim.Endpoints = append(slim.Endpoints, discoveryv1.Endpoint{
				Conditions: discoveryv1.EndpointConditions{Ready: e.Conditions.Ready}, TargetRef: &corev1.ObjectReference{UID: e.TargetRef.UID},
			})
		}
	}
	return slim
}

func slimNode(n *corev1.Node) *corev1.Node {
	slim := &corev1.Node{TypeMeta: n.TypeMeta, ObjectMeta: n.ObjectMeta}
	slim.ManagedFields, slim.Annotations = nil, pickKeys(n.Annotations, v1alpha1.PausedAnnotation, v1alpha1.TaintedByAnnotation)
	slim.Spec.Taints = n.Spec.Taints
	for _, c := range n.Status.Conditions {
		if c.Type == v1alpha1.NodeDead {
			slim.Status.Conditions = append(slim.Status.Conditions, c)
		}
	}
	return slim
}

func slimPod(p *corev1.Pod) *corev1.Pod {
	slim := &corev1.Pod{TypeMeta: p.TypeMeta, ObjectMeta: p.ObjectMeta}
	slim.ManagedFields, slim.Annotations = nil, pickWithOptOuts(p.Annotations, v1alpha1.PausedAnnotation, istioAmbientAnnotation)
	slim.Spec.NodeName, slim.Spec.Hostname, slim.Spec.Subdomain = p.Spec.NodeName, p.Spec.Hostname, p.Spec.Subdomain
	slim.Spec.ServiceAccountName = p.Spec.ServiceAccountName
	slim.Spec.Containers, slim.Spec.InitContainers = slimContainers(p.Spec.Containers), slimContainers(p.Spec.InitContainers)
	if slices.ContainsFunc(p.Spec.Containers, hasPreStop) {
		if len(slim.Spec.Containers) == 0 {
			slim.Spec.Containers = make([]corev1.Container, 1)
		}
		// Keep only that a hook exists, because its command may contain a password.
		slim.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{}}
	}
	for _, g := range p.Spec.ReadinessGates {
		if g.ConditionType == v1alpha1.AcceptingGate || isAWSReadinessGate(g) {
			slim.Spec.ReadinessGates = append(slim.Spec.ReadinessGates, g)
		}
	}
	agent := pods.IsAgent(p)
	if agent || pods.IsSeverer(p) {
		slim.Spec.Affinity = p.Spec.Affinity // a DaemonSet pod that isn't scheduled yet names its node here
	}
	slim.Spec.HostNetwork, slim.Spec.RuntimeClassName = p.Spec.HostNetwork, p.Spec.RuntimeClassName
	slim.Status.Phase, slim.Status.PodIP, slim.Status.PodIPs = p.Status.Phase, p.Status.PodIP, p.Status.PodIPs
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodReady || c.Type == v1alpha1.AcceptingGate || agent && c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			slim.Status.Conditions = append(slim.Status.Conditions, c)
		}
	}
	for _, c := range p.Status.ContainerStatuses {
		s := slimContainerStatus(&c)
		if agent {
			s.State.Waiting = c.State.Waiting
		}
		slim.Status.ContainerStatuses = append(slim.Status.ContainerStatuses, s)
	}
	for _, c := range p.Status.InitContainerStatuses {
		if c.State.Running != nil {
			slim.Status.InitContainerStatuses = append(slim.Status.InitContainerStatuses, slimContainerStatus(&c))
		}
	}
	return slim
}

func slimContainerStatus(c *corev1.ContainerStatus) corev1.ContainerStatus {
	return corev1.ContainerStatus{RestartCount: c.RestartCount, Started: c.Started, Ready: c.Ready, State: corev1.ContainerState{Running: c.State.Running}}
}

// pickWithOptOuts is pickKeys, and also keeps each key that opts in or out, in any spelling.
func pickWithOptOuts(all map[string]string, keys ...string) map[string]string {
	return pickKeys(all, append(optout.Keys(all), keys...)...)
}

// pickKeys returns the entries with the given keys, or nil if there are none.
func pickKeys(all map[string]string, keys ...string) map[string]string {
	var picked map[string]string
	for _, key := range keys {
		if v, ok := all[key]; ok {
			if picked == nil {
				picked = map[string]string{}
			}
			picked[key] = v
		}
	}
	return picked
}

// slimContainers keeps the ports of containers, the name of a mesh's proxy, and that a readiness probe exists.
func slimContainers(containers []corev1.Container) []corev1.Container {
	var all []corev1.Container
	for _, c := range containers {
		slim := corev1.Container{Ports: c.Ports}
		if pods.IsMeshProxy(c) {
			slim.Name = c.Name
		}
		if delaysReadiness(c) {
			slim.ReadinessProbe = someProbe
		}
		if len(slim.Ports) > 0 || slim.Name != "" || slim.ReadinessProbe != nil {
			all = append(all, slim)
		}
	}
	return all
}

// someProbe stands for any probe, because a probe may contain a password. Cached pods share it, and are never changed.
var someProbe = &corev1.Probe{}
