package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// +kubebuilder:rbac:groups=rollcall.dev,resources=presences,verbs=get;list;watch
// +kubebuilder:rbac:groups="",resources=pods;nodes;services;namespaces,verbs=get;list;watch

// Inventory lists the nodes of the cluster, and the members that each Presence selects. It is immutable.
type Inventory struct {
	Nodes map[string]Node `snapshot:"Nodes"`
	// ObserverCandidates are the nodes that may observe servers and other nodes, sorted by name.
	ObserverCandidates []verdict.ObserverCandidate `snapshot:"Candidates"`
	// Presences are the Presences of this installation, the oldest first.
	Presences []PresenceSelection `snapshot:"Presences"`
	// SelectedPods are the pods that this installation's Presences select. PresenceByPod maps each selected
	// pod to its Presence, and also covers other Rollcall installations.
	SelectedPods  map[string]bool   `snapshot:"Selected"`
	PresenceByPod map[string]string `snapshot:"Taken"`
	// Workloads are the owners of the pods whose AcceptingLabel Rollcall may change, by UID.
	Workloads map[types.UID]Workload `snapshot:"Workloads"`
	// AgentProblemByNode explains why the agent of a node doesn't work, by node.
	AgentProblemByNode map[string]string `snapshot:"Ailing"`
}

// PresenceSelection is a Presence together with the pods or nodes that it selects.
type PresenceSelection struct {
	Presence   *v1alpha1.Presence `snapshot:"Presence"`
	MemberKind string             `snapshot:"Subject"` // the value of status.subject
	// RejectReason and RejectMessage are the reason and the message of Accepted=False. Both are empty if
	// Rollcall applies the Presence.
	RejectReason  string    `snapshot:"Refused"`
	RejectMessage string    `snapshot:"Why"`
	Pods          []Pod     `snapshot:"Pods"`  // for a Presence of servers, sorted by name
	Nodes         []string  `snapshot:"Nodes"` // for a Presence of nodes, sorted by name
	Diversion     Diversion `snapshot:"Diversion"`
}

// MemberKindOf returns the kind of members of a Presence (servers, nodes or clients), as status.subject names
// it.
func MemberKindOf(p *v1alpha1.Presence) string {
	switch {
	case p.Spec.Nodes != nil:
		return v1alpha1.SubjectNodes
	case p.Spec.Servers != nil:
		return v1alpha1.SubjectServers
	default:
		return v1alpha1.SubjectClients
	}
}

// BuildInventory computes the inventory of an installation from the cached objects.
func BuildInventory(o *ObjectCache, installation v1alpha1.Installation, admission AdmissionFeatures) *Inventory {
	r := &Inventory{Nodes: make(map[string]Node, len(o.nodes)), SelectedPods: map[string]bool{}, PresenceByPod: map[string]string{}, Workloads: map[types.UID]Workload{}}
	for _, n := range o.nodes {
		if !canRunAgent(n) {
			continue
		}
		zone := n.Labels[corev1.LabelTopologyZone]
		r.Nodes[n.Name] = Node{n.Name, zone, NodeMarkersOf(n), n.Labels, blockingTaints(n)}
		r.ObserverCandidates = append(r.ObserverCandidates, verdict.ObserverCandidate{Observer: verdict.Observer{Name: n.Name, Zone: zone}})
	}
	slices.SortFunc(r.ObserverCandidates, func(a, b verdict.ObserverCandidate) int { return cmp.Compare(a.Name, b.Name) })
	r.AgentProblemByNode = agentProblems(r.Nodes, installation.Namespace, o.pods[installation.Namespace])

	all := make([]*v1alpha1.Presence, 0, len(o.presences))
	for _, p := range o.presences {
		all = append(all, p)
	}
	slices.SortFunc(all, v1alpha1.ComparePrecedence)
	index, serverPresences := newLabelIndex(o), 0
	for _, p := range all {
		isOwned := installation.Owns(p)
		if isOwned && p.Spec.Servers != nil {
			if serverPresences++; serverPresences > v1alpha1.MaxServerPresences {
				r.Presences = append(r.Presences, beyondLimit(p))
				continue
			}
		}
		s := r.selectMembers(index, p, installation, admission)
		for _, pod := range s.Pods {
			r.PresenceByPod[pod.Name] = p.Namespace + "/" + p.Name
			if isOwned {
				r.SelectedPods[pod.Name] = true
			}
		}
		if isOwned {
			r.addLabelModeWorkloads(&s)
			r.Presences = append(r.Presences, s)
		}
	}
	return r
}

// beyondLimit rejects a Presence because the installation has too many.
func beyondLimit(p *v1alpha1.Presence) PresenceSelection {
	return PresenceSelection{
		Presence: p, MemberKind: v1alpha1.SubjectServers, RejectReason: v1alpha1.ReasonTooManyPresences,
		RejectMessage: fmt.Sprintf("An installation watches at most %d Presences of servers. Delete others, or give this one to a second installation.", v1alpha1.MaxServerPresences),
	}
}

// selectMembers finds the pods or nodes that a Presence selects. It rejects the Presence if inv.PresenceByPod
// shows that an older Presence selects one of the same pods.
func (inv *Inventory) selectMembers(index *labelIndex, p *v1alpha1.Presence, installation v1alpha1.Installation, admission AdmissionFeatures) PresenceSelection {
	s := PresenceSelection{Presence: p, MemberKind: MemberKindOf(p)}
	switch s.MemberKind {
	case v1alpha1.SubjectNodes:
		if p.Namespace != installation.Namespace {
			s.RejectReason = v1alpha1.ReasonForeign
			s.RejectMessage = fmt.Sprintf("spec.nodes works only in Rollcall's own namespace. Create this Presence in namespace %s.", installation.Namespace)
			return s
		}
		selector := s.parseSelector(&p.Spec.Nodes.Selector)
		for _, n := range inv.Nodes {
			if selector.Matches(n.labels) {
				s.Nodes = append(s.Nodes, n.Name)
			}
		}
		slices.Sort(s.Nodes)
		s.Diversion.ModeUnavailable = !admission.HasEndpointSliceAdmission
	case v1alpha1.SubjectServers:
		if problem := p.ServiceProblem(); problem != "" {
			s.RejectReason, s.RejectMessage = v1alpha1.ReasonServiceUnusable, problem
			return s
		}
		found := index.matchingPods(p.Namespace, s.parseSelector(&p.Spec.Servers.Selector))
		slices.SortFunc(found, func(a, b *corev1.Pod) int { return strings.Compare(a.Name, b.Name) })
		found = slices.DeleteFunc(found, pods.IsFinished)
		for _, pod := range found {
			server := PodOf(pod)
			server.ProbeAddress, _ = pods.AddressOf(pod, p.Spec.Servers.ProbePort())
			s.Pods = append(s.Pods, server)
		}
		for _, pod := range s.Pods {
			if owner := inv.PresenceByPod[pod.Name]; owner != "" {
				s.RejectReason, s.Pods = v1alpha1.ReasonConflict, nil
				s.RejectMessage = fmt.Sprintf("Presence %s is older and selects the same servers, for example %s. Change one of the selectors.", owner, pod.Name)
				return s
			}
		}
		if installation.Owns(p) && !p.Spec.Servers.Probe.Heartbeats() {
			admission.InjectsReadinessGate = admission.InjectsReadinessGate && !p.IsDerived() // the policy ignores derived Presences
			s.Diversion = chooseOutOfServiceMethod(p.Spec.Servers, admission, found, index.candidateServices(p.Namespace, found))
		}
	}
	return s
}

// parseSelector parses a label selector. An invalid selector selects nothing, and rejects the Presence.
func (s *PresenceSelection) parseSelector(spec *metav1.LabelSelector) labels.Selector {
	selector, err := metav1.LabelSelectorAsSelector(spec)
	if err != nil {
		s.RejectReason, s.RejectMessage = v1alpha1.ReasonInvalidSelector, err.Error()
		return labels.Nothing()
	}
	return selector
}

// SelectsNode reports whether the Presence is accepted and selects the given node.
func (s *PresenceSelection) SelectsNode(name string) bool {
	_, found := slices.BinarySearch(s.Nodes, name)
	return found && s.RejectReason == ""
}

// Key returns the namespace and the name of the Presence.
func (s *PresenceSelection) Key() types.NamespacedName { return KeyOf(s.Presence) }
