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
)

// Diversion describes how Rollcall takes the servers of a Presence out of service, so that new clients reach
// other servers. It is empty for heartbeat servers. All lists of Services contain names in the Presence's
// namespace.
type Diversion struct {
	Namespace string `snapshot:"Namespace"`
	// DivertMode is failover.divert of the Presence. If that isn't set, chooseDiversion picks the mode. Empty means
	// Label.
	DivertMode v1alpha1.DivertMode `snapshot:"Mode"`
	// InjectsReadinessGate is true if new pods of the Presence get the readiness gate from an admission
	// policy.
	InjectsReadinessGate bool `snapshot:"Gating"`
	// PodCount is the number of pods. PodsMissingLabelOrGate are the names of those without AcceptingLabel or, with
	// the mode ReadinessGate, without AcceptingGate.
	PodCount               int      `snapshot:"Pods"`
	PodsMissingLabelOrGate []string `snapshot:"Lacking"`
	// UnknownPortName is the port name in servers.port if no pod has a port with this name.
	UnknownPortName string `snapshot:"Portless"`
	// ServicesWithoutEndpoints are the Services that have no endpoints among the pods, only because they select
	// AcceptingLabel and the pods don't have it.
	ServicesWithoutEndpoints []string `snapshot:"Emptied"`
	// DivertableServices stop routing to a server that is out of service. UndivertableServices keep routing
	// to it.
	DivertableServices   []string `snapshot:"Following"`
	UndivertableServices []string `snapshot:"Straying"`
	// HeadlessServices are headless Services that keep routing to a server that is out of service. Their
	// clients find the pods by DNS, and reconnect to a failed pod as long as it exists. Rollcall still moves
	// the clients of other Services.
	HeadlessServices []string `snapshot:"Headless"`
	// SessionAffinityServices send each client back to the same pod (sessionAffinity).
	SessionAffinityServices []string `snapshot:"Affine"`
	// NodeLocalServices are the UndivertableServices that send clients only to pods on their own node.
	// UsesIstioAmbient is true if the pods are in Istio's ambient mode, and UsesAWSLoadBalancer if they are
	// targets of an AWS load balancer. These three are only set with the mode EndpointSlice.
	NodeLocalServices   []string `snapshot:"NodeLocal"`
	UsesIstioAmbient    bool     `snapshot:"Ambient"`
	UsesAWSLoadBalancer bool     `snapshot:"AWS"`
	// PodsByService has the pods ("namespace/pod") that each Service routes to while they are ready. It is
	// only set with the modes EndpointSlice and ReadinessGate. Services for other ports are included, because
	// they can lose their last endpoint, too.
	PodsByService map[string][]string `snapshot:"Ready"`
	// ModeUnavailable is true if the installation can't use the mode: the controller isn't allowed to
	// write the status of pods, or there is no admission for EndpointSlices.
	ModeUnavailable bool `snapshot:"Forbidden"`
	// AdmissionProblem explains why the last tests of admission for EndpointSlices have failed. Rollcall
	// still tries to take pods out of service.
	AdmissionProblem string `snapshot:"AdmissionProblem"`
	// PodsWithPinnedLabel are the pods ("namespace/pod") whose label must not change, because the selector of
	// their workload requires it. The value is the name of the workload, such as "Deployment web".
	PodsWithPinnedLabel map[string]string `snapshot:"Held"`

	workloads map[types.UID]*workloadPods `snapshot:"workloads"`
}

// workloadPods is a workload and those of its pods that the Presence selects. kind and name are the ones that
// users know, for example of the Deployment and not of its ReplicaSet.
type workloadPods struct {
	kind string   `snapshot:"kind"`
	name string   `snapshot:"name"`
	pods []string `snapshot:"pods"`
}

// CanDivert reports whether clients can be moved, as far as this depends on the Services. CanDivertFrom also
// checks the pod.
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

// IsOutOfService reports whether a pod is out of service, so that no Service routes to it, or none will in
// a moment.
func (d Diversion) IsOutOfService(p Pod, endpoints *EndpointSlices) bool {
	switch d.DivertMode {
	case v1alpha1.DivertEndpointSlice:
		return d.CanDivertFrom(p) && !slices.ContainsFunc(d.DivertableServices, func(service string) bool { return endpoints.routesToPod(d.Namespace, service, p.UID) })
	case v1alpha1.DivertReadinessGate:
		return d.CanDivertFrom(p) && p.ReadinessGateStatus == corev1.ConditionFalse
	}
	return d.CanDivertFrom(p) && p.AcceptingLabelValue == "false"
}

// IsRoutable reports whether new clients reach a pod while it is in service. If no Service selects the label, the
// pod doesn't need it.
func (d Diversion) IsRoutable(p Pod) bool {
	return p.HasAcceptingLabel || len(d.DivertableServices) == 0 || !d.UsesAcceptingLabel()
}

// UsesAcceptingLabel reports whether the label AcceptingLabel takes pods out of service.
func (d Diversion) UsesAcceptingLabel() bool {
	return d.DivertMode == "" || d.DivertMode == v1alpha1.DivertLabel
}

// SetPodsWithPinnedLabel fills PodsWithPinnedLabel. requiresLabel contains the workloads whose selector requires the
// label, by UID. It lacks workloads whose selector isn't known yet. Package serving waits for the selector
// before it changes a label.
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
	// HasEndpointSliceAdmission is true if the annotation of an EndpointSlice takes endpoints out of service.
	HasEndpointSliceAdmission bool
	// InjectsReadinessGate is true if new pods get the readiness gate when their Presence asks for it. Without
	// HasEndpointSliceAdmission, they also get it if failover.divert isn't set.
	InjectsReadinessGate bool
}

// chooseDiversion returns the Diversion of a Presence. If failover.divert isn't set, it chooses the mode. It
// keeps the mode Label if Services select the label, and the mode ReadinessGate while all pods have the gate.
func chooseDiversion(s *v1alpha1.ServersSpec, a AdmissionFeatures, servers []*corev1.Pod, services []*corev1.Service) Diversion {
	mode := s.Failover.Divert
	forMode := func(m v1alpha1.DivertMode) Diversion {
		d := diversionForMode(m, servers, services, s.Port)
		d.InjectsReadinessGate = a.InjectsReadinessGate && (mode != "" || !a.HasEndpointSliceAdmission)
		d.ModeUnavailable = m == v1alpha1.DivertEndpointSlice && !a.HasEndpointSliceAdmission
		return d
	}
	d := forMode(cmp.Or(mode, v1alpha1.DivertLabel))
	if mode != "" || d.CanDivert() {
		return d
	}
	someGated := slices.ContainsFunc(servers, v1alpha1.Gated)
	allGated := someGated && !slices.ContainsFunc(servers, func(p *corev1.Pod) bool { return !v1alpha1.Gated(p) })
	switch {
	case a.HasEndpointSliceAdmission && !allGated:
		return forMode(v1alpha1.DivertEndpointSlice)
	case a.InjectsReadinessGate || someGated:
		return forMode(v1alpha1.DivertReadinessGate)
	}
	return d
}

// diversionForMode returns the Diversion for one mode. Services that don't route to the servers' port appear
// only in ServicesWithoutEndpoints and PodsByService.
func diversionForMode(mode v1alpha1.DivertMode, servers []*corev1.Pod, services []*corev1.Service, port intstr.IntOrString) Diversion {
	d := Diversion{DivertMode: mode, PodsByService: map[string][]string{}, workloads: map[types.UID]*workloadPods{}}
	divertable, undivertable, headless := map[string]bool{}, map[string]bool{}, map[string]bool{}
	routed, lacking := map[string]bool{}, map[string]bool{}
	podsWithPort := 0
	for _, pod := range servers {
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
			if s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP && !slices.Contains(d.SessionAffinityServices, s.Name) &&
				selectorMatches(s.Spec.Selector, pod.Labels, true) && pods.ServiceRoutesTo(s, pod, port) {
				d.SessionAffinityServices = append(d.SessionAffinityServices, s.Name)
			}
			if mode == v1alpha1.DivertNone || !selectorMatches(s.Spec.Selector, pod.Labels, d.UsesAcceptingLabel()) {
				continue
			}
			canDivert := d.canDivertService(s, pod)
			if canDivert && !d.UsesAcceptingLabel() {
				d.PodsByService[s.Name] = append(d.PodsByService[s.Name], pod.Namespace+"/"+pod.Name)
			}
			if !pods.ServiceRoutesTo(s, pod, port) {
				continue
			}
			d.detectBypassingProxies(s, pod)
			switch {
			case canDivert:
				divertable[s.Name] = true
			case s.Spec.ClusterIP != corev1.ClusterIPNone:
				undivertable[s.Name] = true
			case !pods.ServiceGivesDNSName(s, pod): // peers need the DNS names that a Service gives to pods, even to a failed pod
				headless[s.Name] = true
			}
		}
	}
	if d.PodCount > 0 && podsWithPort == 0 {
		d.UnknownPortName = port.String()
	}
	slices.Sort(d.PodsMissingLabelOrGate)
	d.DivertableServices, d.UndivertableServices, d.HeadlessServices = slices.Sorted(maps.Keys(divertable)), slices.Sorted(maps.Keys(undivertable)), slices.Sorted(maps.Keys(headless))
	slices.Sort(d.SessionAffinityServices)
	slices.Sort(d.NodeLocalServices)
	maps.DeleteFunc(lacking, func(name string, _ bool) bool { return routed[name] })
	d.ServicesWithoutEndpoints = slices.Sorted(maps.Keys(lacking))
	return d
}

// revisionLabelByKind has the workload kinds that create ReplicaSets, each with the pod label whose value is
// the suffix of the ReplicaSet's name.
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

// canDivertService reports whether a Service stops routing to a pod that is out of service. Rollcall doesn't
// change EndpointSlices through which peers find the pod by DNS. A node-local Service falls back to a
// terminating endpoint.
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
