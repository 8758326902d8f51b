package cluster

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// Diversion describes how Rollcall takes the pods of a Presence out of service, so that new clients reach
// other pods. It is empty for Rollcall's own heartbeat servers. Its lists of Services contain names in the
// Presence's namespace.
type Diversion struct {
	Namespace string
	// DivertMode is the value of failover.divert in the Presence, or the mode that chooseOutOfServiceMethod has picked
	// if that field is unset. An empty value means the Label mode.
	DivertMode v1alpha1.DivertMode
	// InjectsReadinessGate is true if new pods of the Presence get the readiness gate from an admission
	// policy.
	InjectsReadinessGate bool
	// PodCount is the number of selected pods. PodsMissingLabelOrGate names the pods that lack AcceptingLabel
	// or, in ReadinessGate mode, lack the readiness gate.
	PodCount               int
	PodsMissingLabelOrGate []string
	// UnknownPortName is the port name in servers.port if no pod has a port with this name.
	UnknownPortName string
	// ServicesWithoutEndpoints are the Services that match none of the pods only because their selector
	// requires AcceptingLabel, which the pods lack.
	ServicesWithoutEndpoints []string
	// DivertableServices are the Services that stop routing to a pod when Rollcall takes it out of service.
	// UndivertableServices are the Services that keep routing to such a pod.
	DivertableServices   []string
	UndivertableServices []string
	// HeadlessServices are headless Services that keep routing to a pod that is out of service. Their
	// clients find the pods by DNS, and reconnect to a failed pod as long as it exists. Rollcall still moves
	// the clients of other Services.
	HeadlessServices []string
	// Affinities has the pods' Services that bind each client to one pod, sorted by name. It may lack some if
	// AreIngressesDenied is true.
	Affinities         []v1alpha1.SessionAffinity
	AreIngressesDenied bool
	// SessionAffinityServices are those of them that route to servers.port.
	SessionAffinityServices []string
	// AffinityService is the first Service with affinity that a failed pod would leave, or empty. Unlike
	// SessionAffinityServices, it may be a Service for another port than servers.port.
	AffinityService string
	// RoutedServices are the pods' Services that an Ingress or a route of the Gateway API leads to, sorted. Nothing shows
	// or may hide affinity for any Service of the pods, so a gateway sends each request to any pod.
	RoutedServices []string
	// HasHeadlessService is true if a gRPC client can resolve the pods' addresses, and balance its calls over them.
	HasHeadlessService bool
	// TopologyAwareService is the first Service that keeps clients in their zone, or empty. PrefersSameNode is
	// true if a Service keeps them on their node, too.
	TopologyAwareService string
	PrefersSameNode      bool
	// LocalPolicyService is the first Service whose internal or external traffic policy is Local, or empty.
	LocalPolicyService string
	// NodeLocalServices are the Services with internalTrafficPolicy Local, which Rollcall can't divert.
	// UsesIstioAmbient is true if the pods are in Istio's ambient mode. Both are only set in EndpointSlice mode.
	NodeLocalServices []string
	UsesIstioAmbient  bool
	// UsesAWSLoadBalancer and UsesGKELoadBalancer are true if such a load balancer routes straight to the pods.
	UsesAWSLoadBalancer bool
	UsesGKELoadBalancer bool
	// PodsByService has the pods ("namespace/pod") that each Service routes to while they are ready. It is
	// only set with the modes EndpointSlice and ReadinessGate. Services for other ports are included, because
	// they can lose their last endpoint, too.
	PodsByService map[string][]string
	// PodsByLabelService takes its place if the Services select AcceptingLabel.
	PodsByLabelService map[string][]string
	// ModeUnavailable is true if this installation can't use DivertMode, because the controller may not write
	// the status of pods, or because no admission policy or webhook handles EndpointSlices.
	ModeUnavailable bool
	// AdmissionProblem explains why the last tests of admission for EndpointSlices have failed. Rollcall
	// still tries to take pods out of service.
	AdmissionProblem problem.Problem
	// PodsWithPinnedLabel are the pods ("namespace/pod") whose label must not change, because the selector of
	// their workload requires it. The value is the name of the workload, such as "Deployment web".
	PodsWithPinnedLabel map[string]string
	// OtherPorts are the sorted TCP ports besides servers.port that Services route to.
	// UndivertableOtherServices are the Services that keep routing to these ports of a pod that is out of service.
	OtherPorts                []int32
	UndivertableOtherServices []string
	Traffic                   Traffic

	workloads map[types.UID]*workloadPods
}

// workloadPods is a workload and those of its pods that the Presence selects. kind and name are the ones that
// users know, for example of the Deployment and not of its ReplicaSet.
type workloadPods struct {
	kind string
	name string
	pods []string
}

// CanDivert reports whether the Services allow Rollcall to route clients away from a failed pod.
// CanDivertFrom additionally checks a specific pod.
func (d Diversion) CanDivert() bool {
	return d.DivertMode != v1alpha1.DivertNone && !d.ModeUnavailable && !d.UsesIstioAmbient && len(d.DivertableServices) > 0 && len(d.UndivertableServices) == 0
}

// CanDivertFrom reports whether clients can be moved off a pod.
func (d Diversion) CanDivertFrom(p Pod) bool {
	switch d.DivertMode {
	case v1alpha1.DivertEndpointSlice:
		return d.CanDivert()
	case v1alpha1.DivertReadinessGate:
		return d.CanDivert() && p.HasReadinessGate
	}
	_, pinned := d.PodsWithPinnedLabel[p.Name]
	return d.CanDivert() && p.HasAcceptingLabel && !pinned
}

// IsOutOfService reports whether the Services have stopped routing new clients to a pod, or are about to
// stop.
func (d Diversion) IsOutOfService(p Pod, endpoints *EndpointSlices) bool {
	switch d.DivertMode {
	case v1alpha1.DivertEndpointSlice:
		return d.CanDivertFrom(p) && !d.RoutesTo(p, endpoints)
	case v1alpha1.DivertReadinessGate:
		return d.CanDivertFrom(p) && p.ReadinessGateStatus == corev1.ConditionFalse
	}
	return d.CanDivertFrom(p) && p.AcceptingLabelValue == "false"
}

// RoutesTo reports whether one of the DivertableServices has a ready endpoint for a pod.
func (d Diversion) RoutesTo(p Pod, endpoints *EndpointSlices) bool {
	return slices.ContainsFunc(d.DivertableServices, func(service string) bool { return endpoints.routesToPod(d.Namespace, service, p.UID) })
}

// OutOfServiceFunc returns IsOutOfService for use on many pods. It reads the EndpointSlices at most once.
func (d Diversion) OutOfServiceFunc(endpoints *EndpointSlices) func(Pod) bool {
	var routed map[types.UID]bool
	return func(p Pod) bool {
		if d.DivertMode != v1alpha1.DivertEndpointSlice {
			return d.IsOutOfService(p, endpoints)
		}
		if routed == nil {
			routed = map[types.UID]bool{}
			for _, service := range d.DivertableServices {
				for _, slice := range endpoints.ForService(d.Namespace, service) {
					for _, uid := range ReadyPods(slice) {
						routed[uid] = true
					}
				}
			}
		}
		return d.CanDivertFrom(p) && !routed[p.UID]
	}
}

// IsRoutable reports whether the Services can route new clients to a pod. It is false only if the Services
// select AcceptingLabel and the pod lacks that label.
func (d Diversion) IsRoutable(p Pod) bool {
	return p.HasAcceptingLabel || len(d.DivertableServices) == 0 || !d.UsesAcceptingLabel()
}

// MembersByService returns the pods of each Service that a Failover takes them out of.
func (d *Diversion) MembersByService() map[string][]string {
	if d.UsesAcceptingLabel() {
		return d.PodsByLabelService
	}
	return d.PodsByService
}

// UsesAcceptingLabel reports whether Rollcall takes pods out of service by changing their AcceptingLabel.
func (d Diversion) UsesAcceptingLabel() bool {
	return d.DivertMode == "" || d.DivertMode == v1alpha1.DivertLabel
}

// SetPodsWithPinnedLabel computes PodsWithPinnedLabel. requiresLabel contains the UIDs of the workloads whose
// selector requires AcceptingLabel. Workloads whose selector hasn't been read yet can be left out, because
// package serving doesn't change a label before it knows the selector.
func (d *Diversion) SetPodsWithPinnedLabel(requiresLabel map[types.UID]bool) {
	d.PodsWithPinnedLabel = nil
	if !d.UsesAcceptingLabel() {
		return
	}
	for uid, w := range d.workloads {
		if !requiresLabel[uid] {
			continue
		}
		if d.PodsWithPinnedLabel == nil {
			d.PodsWithPinnedLabel = map[string]string{}
		}
		for _, pod := range w.pods {
			d.PodsWithPinnedLabel[pod] = w.kind + " " + w.name
		}
	}
}

// AdmissionFeatures describes what the installation's admission policies or webhook do.
type AdmissionFeatures struct {
	// HasEndpointSliceAdmission is true if admission marks endpoints as not ready when Rollcall lists their
	// pods in an annotation of the EndpointSlice.
	HasEndpointSliceAdmission bool
	// InjectsReadinessGate is true if admission adds the readiness gate to new pods whose Presence uses
	// ReadinessGate mode. Without HasEndpointSliceAdmission, it also adds the gate if failover.divert is
	// unset.
	InjectsReadinessGate bool
}

// chooseOutOfServiceMethod returns the Diversion of a Presence. If failover.divert is unset, it prefers the mode that
// is already in use: Label if the Services select AcceptingLabel, or ReadinessGate if all pods have the gate.
func chooseOutOfServiceMethod(s *v1alpha1.ServersSpec, a AdmissionFeatures, members []*corev1.Pod, services []*corev1.Service) Diversion {
	mode := s.Failover.Divert
	forMode := func(m v1alpha1.DivertMode) Diversion {
		d := diversionForMode(m, members, services, s.Port)
		d.InjectsReadinessGate = a.InjectsReadinessGate && (mode != "" || !a.HasEndpointSliceAdmission)
		d.ModeUnavailable = m == v1alpha1.DivertEndpointSlice && !a.HasEndpointSliceAdmission
		return d
	}
	d := forMode(cmp.Or(mode, v1alpha1.DivertLabel))
	if mode != "" || d.CanDivert() {
		return d
	}
	someGated := slices.ContainsFunc(members, v1alpha1.Gated)
	allGated := someGated && !slices.ContainsFunc(members, func(p *corev1.Pod) bool { return !v1alpha1.Gated(p) })
	switch {
	case a.HasEndpointSliceAdmission && !allGated:
		return forMode(v1alpha1.DivertEndpointSlice)
	case a.InjectsReadinessGate || someGated:
		return forMode(v1alpha1.DivertReadinessGate)
	}
	return d
}

// diversionForMode examines the pods and their Services, and returns the Diversion for the given mode.
// Services that don't route to the pods' port appear only in ServicesWithoutEndpoints, PodsByService and
// UndivertableOtherServices.
func diversionForMode(mode v1alpha1.DivertMode, members []*corev1.Pod, services []*corev1.Service, port intstr.IntOrString) Diversion {
	d := Diversion{DivertMode: mode, PodsByService: map[string][]string{}, PodsByLabelService: map[string][]string{}, workloads: map[types.UID]*workloadPods{}}
	divertable, undivertable, headless := map[string]bool{}, map[string]bool{}, map[string]bool{}
	routed, lacking := map[string]bool{}, map[string]bool{}
	podsWithPort := 0
	for _, pod := range members {
		if pods.IsFinished(pod) || pod.DeletionTimestamp != nil {
			continue
		}
		d.PodCount++
		d.Namespace = pod.Namespace
		if _, ok := pods.PortOf(pod, port); ok {
			podsWithPort++
		}
		if mode != v1alpha1.DivertNone && !d.hasRequiredLabelOrGate(pod) {
			d.PodsMissingLabelOrGate = append(d.PodsMissingLabelOrGate, pod.Name)
		}
		d.recordWorkload(pod)
		for _, s := range services {
			if s.Spec.Selector[v1alpha1.AcceptingLabel] == "true" && selectorMatches(s.Spec.Selector, pod.Labels, true) {
				switch pod.Labels[v1alpha1.AcceptingLabel] {
				case "true":
					routed[s.Name] = true
				case "false": // the pod is out of service on purpose
				default:
					lacking[s.Name] = true
				}
			}
			if mode == v1alpha1.DivertNone || !selectorMatches(s.Spec.Selector, pod.Labels, d.UsesAcceptingLabel()) {
				continue
			}
			canDivert := d.canDivertService(s, pod)
			if canDivert {
				members := d.MembersByService()
				members[s.Name] = append(members[s.Name], pod.Namespace+"/"+pod.Name)
			}
			d.addOtherPorts(s, pod, port, canDivert)
			if !pods.ServiceRoutesTo(s, pod, port) {
				continue
			}
			d.detectBypassingProxies(s, pod)
			d.detectTopologyAwareRouting(s)
			switch {
			case canDivert:
				divertable[s.Name] = true
			case s.Spec.ClusterIP != corev1.ClusterIPNone:
				undivertable[s.Name] = true
			case !pods.ServiceGivesDNSName(s, pod): // skip Services that give pods their DNS names, because peers must resolve even a failed pod
				headless[s.Name] = true
			}
		}
	}
	if d.PodCount > 0 && podsWithPort == 0 {
		d.UnknownPortName = port.String()
	}
	slices.Sort(d.PodsMissingLabelOrGate)
	d.DivertableServices, d.UndivertableServices, d.HeadlessServices = slices.Sorted(maps.Keys(divertable)), slices.Sorted(maps.Keys(undivertable)), slices.Sorted(maps.Keys(headless))
	slices.Sort(d.NodeLocalServices)
	maps.DeleteFunc(lacking, func(name string, _ bool) bool { return routed[name] })
	d.ServicesWithoutEndpoints = slices.Sorted(maps.Keys(lacking))
	return d
}

// revisionLabelByKind maps each kind of workload that creates ReplicaSets to its pod template hash label. The
// hash is also the suffix of the ReplicaSet's name.
var revisionLabelByKind = map[string]string{"Deployment": appsv1.DefaultDeploymentUniqueLabelKey, "Rollout": rolloutHashLabel}

// rolloutHashLabel is the label with which Argo Rollouts marks the revision of a pod.
const rolloutHashLabel = "rollouts-pod-template-hash"

// recordWorkload adds a pod to its workload in d.workloads.
func (d *Diversion) recordWorkload(pod *corev1.Pod) {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return
	}
	w := d.workloads[owner.UID]
	if w == nil {
		w = &workloadPods{kind: owner.Kind, name: owner.Name}
		for kind, label := range revisionLabelByKind {
			hash := pod.Labels[label]
			if name, ok := strings.CutSuffix(owner.Name, "-"+hash); ok && hash != "" && owner.Kind == "ReplicaSet" {
				w.kind, w.name = kind, name
			}
		}
		d.workloads[owner.UID] = w
	}
	w.pods = append(w.pods, pod.Namespace+"/"+pod.Name)
}

// hasRequiredLabelOrGate reports whether a pod has the label or the readiness gate that the mode needs to take it out
// of service.
func (d Diversion) hasRequiredLabelOrGate(pod *corev1.Pod) bool {
	switch d.DivertMode {
	case v1alpha1.DivertEndpointSlice:
		return true
	case v1alpha1.DivertReadinessGate:
		return v1alpha1.Gated(pod)
	}
	_, labelled := pod.Labels[v1alpha1.AcceptingLabel]
	return labelled
}

// canDivertService reports whether a Service stops routing to a pod that Rollcall takes out of service. In
// EndpointSlice mode, that excludes Services that give pods their DNS names, which Rollcall never changes,
// and node-local Services, which fall back to terminating endpoints.
func (d Diversion) canDivertService(s *corev1.Service, pod *corev1.Pod) bool {
	switch d.DivertMode {
	case v1alpha1.DivertEndpointSlice:
		return !s.Spec.PublishNotReadyAddresses && !pods.ServiceGivesDNSName(s, pod) && !isNodeLocal(s)
	case v1alpha1.DivertReadinessGate:
		return !s.Spec.PublishNotReadyAddresses
	}
	return s.Spec.Selector[v1alpha1.AcceptingLabel] != ""
}

// selectorMatches reports whether a selector matches the labels of a pod. With assumeAccepting, it treats
// AcceptingLabel as "true". It allocates no memory, because there may be thousands of Services and pods.
func selectorMatches(selector, labels map[string]string, assumeAccepting bool) bool {
	for key, value := range selector {
		actual, has := labels[key]
		if key == v1alpha1.AcceptingLabel && assumeAccepting {
			actual, has = "true", true
		}
		if !has || actual != value {
			return false
		}
	}
	return len(selector) > 0
}
