package cluster

import (
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// +kubebuilder:rbac:groups=rollcall.dev,resources=presences,verbs=get;list;watch
// +kubebuilder:rbac:groups="",resources=pods;nodes;services;namespaces,verbs=get;list;watch

// Inventory lists the nodes of the cluster, and the members that each Presence selects. It is immutable.
type Inventory struct {
	Nodes map[string]Node
	// ObserverCandidates are the nodes that may observe pods and other nodes, sorted by name.
	ObserverCandidates []verdict.ObserverCandidate
	// Presences are the Presences of this installation, the oldest first.
	Presences []PresenceSelection
	// NodePresences are those of Presences that select nodes, in the same order.
	NodePresences []*PresenceSelection
	// SelectedPods are the pods that this installation's Presences select. PresenceByPod maps each selected
	// pod to its Presence, and also covers other Rollcall installations.
	SelectedPods  map[string]bool
	PresenceByPod map[string]string
	// Workloads are the owners of the pods whose AcceptingLabel Rollcall may change, by UID.
	Workloads map[types.UID]Workload
	// AgentProblemByNode explains why the agent of a node doesn't work, by node.
	AgentProblemByNode map[string]string
	// CrowdedNode is the node whose failure would stop Rollcall.
	CrowdedNode CrowdedNode
	// NodeGeneration differs from that of the previous inventory if a node has changed.
	NodeGeneration int

	// original is the last inventory in which more than the statuses of Presences had changed. Inventories with the
	// same original differ only in these statuses.
	original *Inventory
}

// DiffersOnlyInStatuses reports whether two inventories are the same but for the statuses of Presences. other
// can be nil.
func (inv *Inventory) DiffersOnlyInStatuses(other *Inventory) bool {
	return inv == other || other != nil && inv.original != nil && inv.original == other.original
}

// PresenceSelection is a Presence together with the pods or nodes that it selects.
type PresenceSelection struct {
	Presence   *v1alpha1.Presence
	MemberKind string // the value of status.subject
	// RejectReason and RejectCause are the reason and the cause of Accepted=False. Both are empty if
	// Rollcall applies the Presence.
	RejectReason string
	RejectCause  string
	Pods         []Pod    // for a Presence of servers, sorted by name
	Nodes        []string // for a Presence of nodes, sorted by name
	Diversion    Diversion

	// original points to the selection that the builder has published. All copies of that selection have the same
	// pointer, so it identifies one version.
	original *PresenceSelection
}

// IsSameVersion reports whether two selections are copies of the same published selection. If so, the Presence and
// its members are the same in both.
func (s *PresenceSelection) IsSameVersion(other *PresenceSelection) bool {
	return s.original != nil && s.original == other.original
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

// beyondLimit returns the selection of a Presence that is rejected because the installation has more than
// v1alpha1.MaxServerPresences.
func beyondLimit(p *v1alpha1.Presence) PresenceSelection {
	return PresenceSelection{
		Presence: p, MemberKind: v1alpha1.SubjectServers, RejectReason: v1alpha1.ReasonTooManyPresences,
		RejectCause: fmt.Sprintf("An installation watches at most %d Presences of servers. Those in mode Automatic come first, and the namespace with the most loses places.", v1alpha1.MaxServerPresences),
	}
}

// selectNodes finds the nodes that a Presence of nodes selects.
func (b *InventoryBuilder) selectNodes(inv *Inventory, p *v1alpha1.Presence) PresenceSelection {
	s := PresenceSelection{Presence: p, MemberKind: v1alpha1.SubjectNodes}
	if p.Namespace != b.installation.Namespace {
		s.RejectReason = v1alpha1.ReasonForeign
		s.RejectCause = fmt.Sprintf("spec.nodes works only in Rollcall's own namespace, %s.", b.installation.Namespace)
		return s
	}
	selector := s.parseSelector(&p.Spec.Nodes.Selector)
	for _, c := range inv.ObserverCandidates {
		if selector.Empty() || selector.Matches(inv.Nodes[c.Name].labels) {
			s.Nodes = append(s.Nodes, c.Name)
		}
	}
	s.Diversion.ModeUnavailable = !b.admission.HasEndpointSliceAdmission
	return s
}

// selectPods finds the pods that a Presence of servers selects, whether or not another Presence selects
// them too.
func (b *InventoryBuilder) selectPods(e *presenceEntry) PresenceSelection {
	p := e.presence
	s := PresenceSelection{Presence: p, MemberKind: v1alpha1.SubjectServers}
	if cause := p.ServiceProblem(); cause != "" {
		s.RejectReason, s.RejectCause = v1alpha1.ReasonServiceUnusable, cause
		return s
	}
	if selector := s.parseSelector(&p.Spec.Servers.Selector); e.selector == nil {
		e.selector = selector
		delete(b.selectors, p.Namespace)
		for _, pod := range b.index.matchingPods(p.Namespace, selector) {
			e.podNames = append(e.podNames, pod.Name)
		}
		slices.Sort(e.podNames)
	}
	found := slices.DeleteFunc(slices.Collect(b.matchingPods(e)), pods.IsFinished)
	s.Pods = slices.Grow(s.Pods, len(found))
	for _, pod := range found {
		member := PodOf(pod)
		member.ProbeAddress, _ = pods.AddressOf(pod, p.Spec.Servers.ProbePort())
		s.Pods = append(s.Pods, member)
	}
	if b.installation.Owns(p) && !p.Spec.Servers.Probe.Heartbeats() {
		admission := b.admission
		admission.InjectsReadinessGate = admission.InjectsReadinessGate && !p.IsDerived() // the policy ignores derived Presences
		services := b.index.candidateServices(p.Namespace, found)
		s.Diversion = chooseOutOfServiceMethod(p.Spec.Servers, admission, found, services)
		s.Diversion.detectAffinities(found, services, p.Spec.Servers.Port, b.index.findAffinity)
		s.Diversion.Traffic = trafficOf(p.Spec.Servers, found, services)
		s.Diversion.AreIngressesDenied = b.objects.areIngressesDenied
	}
	return s
}

// conflictCause returns the message for a Presence that selects a pod that an older Presence has already claimed.
// It returns "" if none of the selected pods is claimed.
func (inv *Inventory) conflictCause(selected []Pod) string {
	for i := range selected {
		if owner := inv.PresenceByPod[selected[i].Name]; owner != "" {
			return fmt.Sprintf("Presence %s is older and selects the same servers, for example %s.", owner, selected[i].Name)
		}
	}
	return ""
}

// parseSelector parses a label selector. An invalid selector selects nothing, and rejects the Presence.
func (s *PresenceSelection) parseSelector(spec *metav1.LabelSelector) labels.Selector {
	selector, err := metav1.LabelSelectorAsSelector(spec)
	if err != nil {
		s.RejectReason, s.RejectCause = v1alpha1.ReasonInvalidSelector, err.Error()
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
