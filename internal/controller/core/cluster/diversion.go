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

// Diversion says how Rollcall takes the servers of a Presence out of service, so that new
// clients reach other servers. It is empty for heartbeat servers. Services are names in the
// Presence's namespace.
type Diversion struct {
	Namespace string `snapshot:"Namespace"`
	// Mode is failover.divert of the Presence. If that isn't set, it is the mode that the
	// function divert chooses. Empty means Label.
	Mode v1alpha1.DivertMode `snapshot:"Mode"`
	// Gating tells that new pods of the Presence get the readiness gate from an admission
	// policy.
	Gating bool `snapshot:"Gating"`
	// Pods is the number of pods. Lacking are the names of those without AcceptingLabel or,
	// with the mode ReadinessGate, without AcceptingGate.
	Pods    int      `snapshot:"Pods"`
	Lacking []string `snapshot:"Lacking"`
	// Portless is the port name in servers.port if no pod has a port with this name.
	Portless string `snapshot:"Portless"`
	// Emptied are the Services that have no endpoints among the pods, only because they select
	// AcceptingLabel and the pods don't have it.
	Emptied []string `snapshot:"Emptied"`
	// Following are the Services that stop routing to a server that is out of service,
	// and Straying those that don't.
	Following []string `snapshot:"Following"`
	Straying  []string `snapshot:"Straying"`
	// Headless are headless Services that don't stop either. Their clients find the pods by
	// DNS, and reconnect to a failed pod as long as it exists. Rollcall still moves the
	// clients of other Services.
	Headless []string `snapshot:"Headless"`
	// Affine are the Services that send each client back to the same pod (sessionAffinity).
	Affine []string `snapshot:"Affine"`
	// NodeLocal are those of Straying that send clients only to pods on their own node. Ambient tells
	// that the pods are in Istio's ambient mode, and AWS that they are targets of its load balancers.
	// These three are only set with the mode EndpointSlice.
	NodeLocal []string `snapshot:"NodeLocal"`
	Ambient   bool     `snapshot:"Ambient"`
	AWS       bool     `snapshot:"AWS"`
	// Ready is only set with the modes EndpointSlice and ReadinessGate. For each Service, by name,
	// it contains the pods ("namespace/pod") that the Service routes to while they are ready.
	// Services for other ports are included, because they can lose their last endpoint, too.
	Ready map[string][]string `snapshot:"Ready"`
	// Forbidden tells that the installation can't use the mode: the controller isn't allowed to
	// write the status of pods, or there is no admission for EndpointSlices.
	Forbidden bool `snapshot:"Forbidden"`
	// AdmissionProblem says why the last tests of admission for EndpointSlices have failed. Rollcall
	// still tries to take pods out of service.
	AdmissionProblem string `snapshot:"AdmissionProblem"`
	// Held are the pods ("namespace/pod") whose label must not change, because the selector of
	// their workload requires it. Each has the name of its workload, such as "Deployment web".
	Held map[string]string `snapshot:"Held"`

	workloads map[types.UID]*workload `snapshot:"workloads"`
}

// workload is the owner of some of the pods. kind and name are those that users know, for
// example of the Deployment and not of its ReplicaSet.
type workload struct {
	kind string   `snapshot:"kind"`
	name string   `snapshot:"name"`
	pods []string `snapshot:"pods"`
}

// Holds tells whether clients can be moved, as far as this depends on the Services. From also
// checks the pod.
func (d Diversion) Holds() bool {
	return d.Mode != v1alpha1.DivertNone && !d.Forbidden && !d.Ambient && len(d.Following) > 0 && len(d.Straying) == 0
}

// From tells whether clients can be moved off a pod.
func (d Diversion) From(p Pod) bool {
	switch d.Mode {
	case v1alpha1.DivertEndpointSlice:
		return d.Holds()
	case v1alpha1.DivertReadinessGate:
		return d.Holds() && p.Gated
	}
	_, held := d.Held[p.Name]
	return d.Holds() && p.Labelled && !held
}

// Past tells whether a pod is out of service, so that no Service routes to it, or none will in
// a moment.
func (d Diversion) Past(p Pod, endpoints *Endpoints) bool {
	switch d.Mode {
	case v1alpha1.DivertEndpointSlice:
		return d.From(p) && !slices.ContainsFunc(d.Following, func(service string) bool { return endpoints.routes(d.Namespace, service, p.UID) })
	case v1alpha1.DivertReadinessGate:
		return d.From(p) && p.Gate == corev1.ConditionFalse
	}
	return d.From(p) && p.Accepting == "false"
}

// To tells whether new clients reach a pod while it is in service. If no Service selects the label, the
// pod doesn't need it.
func (d Diversion) To(p Pod) bool {
	return p.Labelled || len(d.Following) == 0 || !d.ByLabel()
}

// ByLabel tells whether the label AcceptingLabel takes pods out of service.
func (d Diversion) ByLabel() bool { return d.Mode == "" || d.Mode == v1alpha1.DivertLabel }

// Hold fills Held. binds contains the workloads whose selector requires the label, by UID.
// Workloads whose selector isn't known yet aren't in it. Package serving waits for the
// selector before it changes a label.
func (d *Diversion) Hold(binds map[types.UID]bool) {
	d.Held = nil
	if !d.ByLabel() {
		return
	}
	for uid, w := range d.workloads {
		if !binds[uid] {
			continue
		}
		if d.Held == nil {
			d.Held = map[string]string{}
		}
		for _, pod := range w.pods {
			d.Held[pod] = w.kind + " " + w.name
		}
	}
}

// Admission says what the installation's admission policies or webhook do.
type Admission struct {
	// Slices tells that the annotation of an EndpointSlice takes endpoints out of service.
	Slices bool
	// Gates tells that new pods get the readiness gate if their Presence asks for it. Without Slices, they
	// also get it if failover.divert isn't set.
	Gates bool
}

// divert returns the Diversion of a Presence. If failover.divert isn't set, it chooses the mode. Services
// that select the label keep using it. So do pods with the readiness gate, while all of them have it.
func divert(s *v1alpha1.ServersSpec, a Admission, servers []*corev1.Pod, services []*corev1.Service) Diversion {
	mode := s.Failover.Divert
	with := func(m v1alpha1.DivertMode) Diversion {
		d := diversion(m, servers, services, s.Port)
		d.Gating = a.Gates && (mode != "" || !a.Slices)
		d.Forbidden = m == v1alpha1.DivertEndpointSlice && !a.Slices
		return d
	}
	d := with(cmp.Or(mode, v1alpha1.DivertLabel))
	if mode != "" || d.Holds() {
		return d
	}
	someGated := slices.ContainsFunc(servers, v1alpha1.Gated)
	allGated := someGated && !slices.ContainsFunc(servers, func(p *corev1.Pod) bool { return !v1alpha1.Gated(p) })
	switch {
	case a.Slices && !allGated:
		return with(v1alpha1.DivertEndpointSlice)
	case a.Gates || someGated:
		return with(v1alpha1.DivertReadinessGate)
	}
	return d
}

// diversion returns the Diversion for one mode. Services that don't route to the port count
// only for Emptied and Ready.
func diversion(mode v1alpha1.DivertMode, servers []*corev1.Pod, services []*corev1.Service, port intstr.IntOrString) Diversion {
	d := Diversion{Mode: mode, Ready: map[string][]string{}, workloads: map[types.UID]*workload{}}
	following, straying, headless := map[string]bool{}, map[string]bool{}, map[string]bool{}
	routed, lacking := map[string]bool{}, map[string]bool{}
	ported := 0
	for _, pod := range servers {
		if pods.IsFinished(pod) || pod.DeletionTimestamp != nil {
			continue
		}
		d.Pods++
		d.Namespace = pod.Namespace
		if _, ok := pods.PortOf(pod, port); ok {
			ported++
		}
		if mode != v1alpha1.DivertNone && !d.carries(pod) {
			d.Lacking = append(d.Lacking, pod.Name)
		}
		d.employ(pod)
		for _, s := range services {
			if s.Spec.Selector[v1alpha1.AcceptingLabel] == "true" && matches(s.Spec.Selector, pod.Labels, true) {
				switch pod.Labels[v1alpha1.AcceptingLabel] {
				case "true":
					routed[s.Name] = true
				case "false": // out of service
				default:
					lacking[s.Name] = true
				}
			}
			if s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP && !slices.Contains(d.Affine, s.Name) &&
				matches(s.Spec.Selector, pod.Labels, true) && pods.ServiceRoutesTo(s, pod, port) {
				d.Affine = append(d.Affine, s.Name)
			}
			if mode == v1alpha1.DivertNone || !matches(s.Spec.Selector, pod.Labels, d.ByLabel()) {
				continue
			}
			follows := d.follows(s, pod)
			if follows && !d.ByLabel() {
				d.Ready[s.Name] = append(d.Ready[s.Name], pod.Namespace+"/"+pod.Name)
			}
			if !pods.ServiceRoutesTo(s, pod, port) {
				continue
			}
			d.noteProxies(s, pod)
			switch {
			case follows:
				following[s.Name] = true
			case s.Spec.ClusterIP != corev1.ClusterIPNone:
				straying[s.Name] = true
			case !pods.ServiceGivesDNSName(s, pod): // otherwise peers need its DNS names, also of a failed pod
				headless[s.Name] = true
			}
		}
	}
	if d.Pods > 0 && ported == 0 {
		d.Portless = port.String()
	}
	slices.Sort(d.Lacking)
	d.Following, d.Straying, d.Headless = slices.Sorted(maps.Keys(following)), slices.Sorted(maps.Keys(straying)), slices.Sorted(maps.Keys(headless))
	slices.Sort(d.Affine)
	slices.Sort(d.NodeLocal)
	maps.DeleteFunc(lacking, func(name string, _ bool) bool { return routed[name] })
	d.Emptied = slices.Sorted(maps.Keys(lacking))
	return d
}

// makers are the kinds that create ReplicaSets. For each kind, it has the label whose value is
// the end of the ReplicaSet's name. The pods have this label, too.
var makers = map[string]string{"Deployment": appsv1.DefaultDeploymentUniqueLabelKey, "Rollout": rolloutHash}

// rolloutHash is the label with which Argo Rollouts marks the revision of a pod.
const rolloutHash = "rollouts-pod-template-hash"

// employ notes the workload of a pod.
func (d *Diversion) employ(pod *corev1.Pod) {
	of := metav1.GetControllerOfNoCopy(pod)
	if of == nil {
		return
	}
	w := d.workloads[of.UID]
	if w == nil {
		w = &workload{kind: of.Kind, name: of.Name}
		for kind, label := range makers {
			hash := pod.Labels[label]
			if name, ok := strings.CutSuffix(of.Name, "-"+hash); ok && hash != "" && of.Kind == "ReplicaSet" {
				w.kind, w.name = kind, name
			}
		}
		d.workloads[of.UID] = w
	}
	w.pods = append(w.pods, pod.Namespace+"/"+pod.Name)
}

// carries tells whether a pod has what it needs to be taken out of service.
func (d Diversion) carries(pod *corev1.Pod) bool {
	switch d.Mode {
	case v1alpha1.DivertEndpointSlice:
		return true
	case v1alpha1.DivertReadinessGate:
		return v1alpha1.Gated(pod)
	}
	_, labelled := pod.Labels[v1alpha1.AcceptingLabel]
	return labelled
}

// follows tells whether a Service stops routing to a pod that is out of service. Rollcall leaves the
// EndpointSlices alone if peers find the pod by them. A node-local Service falls back to a terminating
// endpoint.
func (d Diversion) follows(s *corev1.Service, pod *corev1.Pod) bool {
	switch d.Mode {
	case v1alpha1.DivertEndpointSlice:
		return !s.Spec.PublishNotReadyAddresses && !pods.ServiceGivesDNSName(s, pod) && !isNodeLocal(s)
	case v1alpha1.DivertReadinessGate:
		return !s.Spec.PublishNotReadyAddresses
	}
	return s.Spec.Selector[v1alpha1.AcceptingLabel] != ""
}

// matches tells whether a selector matches the labels of a pod. If accepting is true, it takes
// the value of AcceptingLabel as "true". It allocates no memory, because there may be
// thousands of Services and pods.
func matches(selector, labels map[string]string, accepting bool) bool {
	for key, value := range selector {
		is, has := labels[key]
		if key == v1alpha1.AcceptingLabel && accepting {
			is, has = "true", true
		}
		if !has || is != value {
			return false
		}
	}
	return len(selector) > 0
}
