package cluster

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// InventoryBuilder keeps an Inventory up to date. It recomputes only the parts that changed objects affect, and
// shares all others with the previous Inventory. A new builder computes the same Inventory from the same
// objects.
type InventoryBuilder struct {
	objects      *ObjectCache
	installation v1alpha1.Installation
	admission    AdmissionFeatures
	index        *labelIndex

	last    *Inventory                           // nil before the first call of Inventory
	entries map[string]map[string]*presenceEntry // by namespace and name
	ordered []*presenceEntry                     // by precedence; nil if it must be sorted again
	// selectors has an index for some namespaces. Delete it when an entry of the namespace gets or loses its selector.
	selectors map[string]selectorIndex

	// The remaining fields say what has changed since last was built.
	changedNodes                    map[string]bool
	changedNamespaces               map[string]bool // those with a Presence that is outdated or removed
	removed                         []*presenceEntry
	ownPodsChanged, statusesChanged bool
}

// presenceEntry is what the builder knows about one generation of a Presence, of any installation.
type presenceEntry struct {
	presence *v1alpha1.Presence
	// selector is nil until the builder has looked for the pods. podNames are the pods that it matches, sorted.
	selector labels.Selector
	podNames []string

	isBeyondLimit bool
	// uncontested is what the Presence would select if no other Presence claimed any of its pods. isOutdated is
	// true if uncontested must be recomputed.
	uncontested PresenceSelection
	isOutdated  bool
	workloads   []Workload // those of uncontested
	// selection is the immutable result in the last inventory.
	selection *PresenceSelection
}

// NewInventoryBuilder returns a builder for an installation. From then on, only the builder may change the objects.
func NewInventoryBuilder(o *ObjectCache, installation v1alpha1.Installation, admission AdmissionFeatures) *InventoryBuilder {
	o.indexedPods() // building the index later would delay the first decision after a failure
	b := &InventoryBuilder{
		objects: o, installation: installation, admission: admission, index: newLabelIndex(o),
		entries: map[string]map[string]*presenceEntry{}, selectors: map[string]selectorIndex{}, changedNodes: map[string]bool{}, changedNamespaces: map[string]bool{},
	}
	for key := range o.presences {
		b.notePresence(key.Namespace, key.Name, true)
	}
	for name := range o.nodes {
		b.changedNodes[name] = true
	}
	return b
}

// Inventory returns the current inventory. It returns the same pointer as long as nothing changes.
func (b *InventoryBuilder) Inventory() *Inventory {
	membersChanged := b.last == nil || len(b.changedNodes)+len(b.changedNamespaces) > 0 || b.ownPodsChanged
	if !membersChanged && !b.statusesChanged {
		return b.last
	}
	inv := &Inventory{Nodes: map[string]Node{}, SelectedPods: map[string]bool{}, PresenceByPod: map[string]string{}, Workloads: map[types.UID]Workload{}}
	if b.last != nil {
		*inv = *b.last
	}
	if membersChanged {
		inv.original = inv
	}
	if b.ordered == nil {
		b.sortPresences()
	}
	if len(b.changedNodes) > 0 {
		b.updateNodes(inv)
	}
	if len(b.changedNodes) > 0 || b.ownPodsChanged {
		ownPods := b.objects.pods[b.installation.Namespace]
		inv.AgentProblemByNode, inv.CrowdedNode = agentProblems(inv.Nodes, b.installation.Namespace, ownPods), FindCrowdedNode(maps.Values(ownPods))
	}
	if len(b.changedNamespaces) > 0 {
		b.updateSelections(inv)
	}
	b.listPresences(inv)
	b.last, b.removed, b.ownPodsChanged, b.statusesChanged = inv, nil, false, false
	b.changedNodes, b.changedNamespaces = map[string]bool{}, map[string]bool{}
	return inv
}

// sortPresences orders the entries, and finds those beyond v1alpha1.MaxServerPresences.
func (b *InventoryBuilder) sortPresences() {
	for _, byName := range b.entries {
		b.ordered = slices.AppendSeq(b.ordered, maps.Values(byName))
	}
	slices.SortFunc(b.ordered, func(a, b *presenceEntry) int { return v1alpha1.ComparePrecedence(a.presence, b.presence) })
	var counted []*v1alpha1.Presence
	for _, e := range b.ordered {
		if e.presence.Spec.Servers != nil && b.installation.Owns(e.presence) {
			counted = append(counted, e.presence)
		}
	}
	beyond := PresencesBeyondLimit(counted, b.installation.Namespace)
	for _, e := range b.ordered {
		if e.isBeyondLimit != beyond[KeyOf(e.presence)] {
			e.isBeyondLimit, e.selector, e.podNames = !e.isBeyondLimit, nil, nil
			delete(b.selectors, e.presence.Namespace)
			b.markOutdated(e)
		}
	}
}

// updateNodes applies the changes of nodes to the inventory, and marks all Presences of nodes as outdated.
func (b *InventoryBuilder) updateNodes(inv *Inventory) {
	inv.Nodes = maps.Clone(inv.Nodes)
	inv.NodeGeneration++
	candidates := slices.DeleteFunc(slices.Clone(inv.ObserverCandidates), func(c verdict.ObserverCandidate) bool { return b.changedNodes[c.Name] })
	for name := range b.changedNodes {
		n := b.objects.nodes[name]
		if n == nil || !canRunAgent(n) {
			delete(inv.Nodes, name)
			continue
		}
		zone := n.Labels[corev1.LabelTopologyZone]
		inv.Nodes[name] = Node{name, zone, NodeMarkersOf(n), n.Labels, blockingTaints(n)}
		candidates = append(candidates, verdict.ObserverCandidate{Name: name, Zone: zone})
	}
	slices.SortFunc(candidates, func(a, b verdict.ObserverCandidate) int { return cmp.Compare(a.Name, b.Name) })
	inv.ObserverCandidates = candidates
	for _, e := range b.ordered {
		if e.presence.Spec.Nodes != nil {
			b.markOutdated(e)
		}
	}
}

// updateSelections recomputes the outdated entries. If any Presence in a changed namespace has a conflict, all
// Presences in the changed namespaces release their pods and claim them again, the oldest first. A change of one
// Presence can begin or end the conflict of another.
func (b *InventoryBuilder) updateSelections(inv *Inventory) {
	inv.SelectedPods, inv.PresenceByPod = maps.Clone(inv.SelectedPods), maps.Clone(inv.PresenceByPod)
	affected := slices.DeleteFunc(slices.Clone(b.ordered), func(e *presenceEntry) bool { return !b.changedNamespaces[e.presence.Namespace] })
	for _, e := range b.removed {
		inv.releasePods(e.selection)
	}
	var outdated []*presenceEntry
	for _, e := range affected {
		if e.isOutdated {
			inv.releasePods(e.selection)
			e.uncontested, e.isOutdated, e.selection = b.selectMembers(inv, e), false, nil
			e.workloads, outdated = e.uncontested.labelModeWorkloads(), append(outdated, e)
		}
	}
	b.index.forgetPods()
	b.claimPods(inv, outdated)
	if slices.ContainsFunc(affected, func(e *presenceEntry) bool { return e.selection.RejectReason == v1alpha1.ReasonConflict }) {
		for _, e := range affected {
			inv.releasePods(e.selection)
		}
		b.claimPods(inv, affected)
	}
	inv.Workloads = make(map[types.UID]Workload, len(inv.Workloads))
	for _, e := range b.ordered {
		if len(e.workloads) > 0 && e.selection.RejectReason == "" && b.installation.Owns(e.presence) {
			for _, w := range e.workloads {
				inv.Workloads[w.UID] = w
			}
		}
	}
}

// claimPods assigns the selected pods to each entry, in the given order. It rejects an entry if another Presence
// has already claimed one of its pods.
func (b *InventoryBuilder) claimPods(inv *Inventory, entries []*presenceEntry) {
	for _, e := range entries {
		s := e.uncontested
		if message := inv.conflictCause(s.Pods); message != "" {
			s = PresenceSelection{Presence: s.Presence, MemberKind: s.MemberKind, RejectReason: v1alpha1.ReasonConflict, RejectCause: message}
		}
		if e.selection == nil || e.selection.RejectCause != s.RejectCause {
			e.publish(s)
		}
		key, isOwned := s.Key().String(), b.installation.Owns(e.presence)
		for i := range s.Pods {
			inv.PresenceByPod[s.Pods[i].Name] = key
			if isOwned {
				inv.SelectedPods[s.Pods[i].Name] = true
			}
		}
	}
}

func (b *InventoryBuilder) selectMembers(inv *Inventory, e *presenceEntry) PresenceSelection {
	switch kind := MemberKindOf(e.presence); {
	case e.isBeyondLimit:
		return beyondLimit(e.presence)
	case kind == v1alpha1.SubjectNodes:
		return b.selectNodes(inv, e.presence)
	case kind == v1alpha1.SubjectServers:
		return b.selectPods(e)
	default:
		return PresenceSelection{Presence: e.presence, MemberKind: kind}
	}
}

// matchingPods iterates over the pods that the selector of an entry matches, by name.
func (b *InventoryBuilder) matchingPods(e *presenceEntry) iter.Seq[*corev1.Pod] {
	return func(yield func(*corev1.Pod) bool) {
		byName := b.objects.pods[e.presence.Namespace]
		for _, name := range e.podNames {
			if !yield(byName[name]) {
				return
			}
		}
	}
}

// listPresences sets inv.Presences, with the newest status of each Presence.
func (b *InventoryBuilder) listPresences(inv *Inventory) {
	inv.Presences, inv.NodePresences = make([]PresenceSelection, 0, len(b.ordered)), nil
	for _, e := range b.ordered {
		if e.selection.Presence != e.presence {
			e.publish(*e.selection)
		}
		if !b.installation.Owns(e.presence) {
			continue
		}
		inv.Presences = append(inv.Presences, *e.selection)
		if len(e.selection.Nodes) > 0 {
			inv.NodePresences = append(inv.NodePresences, e.selection)
		}
	}
}

// publish makes s the new version of the entry's selection.
func (e *presenceEntry) publish(s PresenceSelection) {
	s.Presence, s.original = e.presence, &s
	e.selection = &s
}

// releasePods undoes claimPods for one selection, so that another Presence can claim its pods. s can be nil.
func (inv *Inventory) releasePods(s *PresenceSelection) {
	for i := 0; s != nil && i < len(s.Pods); i++ {
		delete(inv.PresenceByPod, s.Pods[i].Name)
		delete(inv.SelectedPods, s.Pods[i].Name)
	}
}
