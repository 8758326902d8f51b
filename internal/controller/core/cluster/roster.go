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

// Roster says which nodes there are, and what each Presence selects. It never changes.
type Roster struct {
	Nodes map[string]Node `snapshot:"Nodes"`
	// Candidates are the nodes that may observe servers and other nodes, by name.
	Candidates []verdict.ObserverCandidate `snapshot:"Candidates"`
	// Presences are the Presences of this installation, the oldest first.
	Presences []Selection `snapshot:"Presences"`
	// Selected are the pods that these Presences select. Taken are the pods that the Presences
	// of all installations select, each with its Presence.
	Selected map[string]bool   `snapshot:"Selected"`
	Taken    map[string]string `snapshot:"Taken"`
	// Workloads own the pods whose label AcceptingLabel Rollcall may change, by UID.
	Workloads map[types.UID]Workload `snapshot:"Workloads"`
	// Ailing says why the agent of a node doesn't work, by node.
	Ailing map[string]string `snapshot:"Ailing"`
}

// Selection is a Presence and its members.
type Selection struct {
	Presence *v1alpha1.Presence `snapshot:"Presence"`
	Subject  string             `snapshot:"Subject"` // as status.subject names it
	// Refused is the reason of Accepted=False, and Why its message. Both are empty if Rollcall
	// applies the Presence.
	Refused   string    `snapshot:"Refused"`
	Why       string    `snapshot:"Why"`
	Pods      []Pod     `snapshot:"Pods"`  // of servers, by name
	Nodes     []string  `snapshot:"Nodes"` // of nodes, by name
	Diversion Diversion `snapshot:"Diversion"`
}

// SubjectOf returns what a Presence is about, as status.subject names it.
func SubjectOf(p *v1alpha1.Presence) string {
	switch {
	case p.Spec.Nodes != nil:
		return v1alpha1.SubjectNodes
	case p.Spec.Servers != nil:
		return v1alpha1.SubjectServers
	default:
		return v1alpha1.SubjectClients
	}
}

// Read makes the roster of an installation.
func Read(o *Objects, ours v1alpha1.Installation, admission Admission) *Roster {
	r := &Roster{Nodes: make(map[string]Node, len(o.nodes)), Selected: map[string]bool{}, Taken: map[string]string{}, Workloads: map[types.UID]Workload{}}
	for _, n := range o.nodes {
		if !canRunAgent(n) {
			continue
		}
		zone := n.Labels[corev1.LabelTopologyZone]
		r.Nodes[n.Name] = Node{n.Name, zone, MarksOf(n), n.Labels, repels(n)}
		r.Candidates = append(r.Candidates, verdict.ObserverCandidate{Observer: verdict.Observer{Name: n.Name, Zone: zone}})
	}
	slices.SortFunc(r.Candidates, func(a, b verdict.ObserverCandidate) int { return cmp.Compare(a.Name, b.Name) })
	r.Ailing = agentless(r.Nodes, ours.Namespace, o.pods[ours.Namespace])

	all := make([]*v1alpha1.Presence, 0, len(o.presences))
	for _, p := range o.presences {
		all = append(all, p)
	}
	slices.SortFunc(all, older)
	dir := newDirectory(o)
	for _, p := range all {
		s := r.selected(dir, p, ours, admission)
		own := ours.Owns(p)
		for _, pod := range s.Pods {
			r.Taken[pod.Name] = p.Namespace + "/" + p.Name
			if own {
				r.Selected[pod.Name] = true
			}
		}
		if own {
			r.labelled(&s)
			r.Presences = append(r.Presences, s)
		}
	}
	return r
}

// older orders Presences by age. If two select the same servers, the older one gets them.
func older(a, b *v1alpha1.Presence) int {
	return cmp.Or(
		a.CreationTimestamp.Compare(b.CreationTimestamp.Time),
		strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}

// selected finds the members of a Presence. r.Taken already contains the pods of older
// Presences.
func (r *Roster) selected(dir *directory, p *v1alpha1.Presence, ours v1alpha1.Installation, admission Admission) Selection {
	s := Selection{Presence: p, Subject: SubjectOf(p)}
	switch s.Subject {
	case v1alpha1.SubjectNodes:
		if p.Namespace != ours.Namespace {
			s.Refused = v1alpha1.ReasonForeign
			s.Why = fmt.Sprintf("spec.nodes works only in Rollcall's own namespace. Create this Presence in namespace %s.", ours.Namespace)
			return s
		}
		selector := s.selector(&p.Spec.Nodes.Selector)
		for _, n := range r.Nodes {
			if selector.Matches(n.labels) {
				s.Nodes = append(s.Nodes, n.Name)
			}
		}
		slices.Sort(s.Nodes)
		s.Diversion.Forbidden = !admission.Slices
	case v1alpha1.SubjectServers:
		found := dir.pods(p.Namespace, s.selector(&p.Spec.Servers.Selector))
		slices.SortFunc(found, func(a, b *corev1.Pod) int { return strings.Compare(a.Name, b.Name) })
		found = slices.DeleteFunc(found, pods.IsFinished)
		for _, pod := range found {
			server := PodOf(pod)
			server.Address, _ = pods.AddressOf(pod, p.Spec.Servers.Port)
			s.Pods = append(s.Pods, server)
		}
		for _, pod := range s.Pods {
			if by := r.Taken[pod.Name]; by != "" {
				s.Refused, s.Pods = v1alpha1.ReasonConflict, nil
				s.Why = fmt.Sprintf("Presence %s is older and selects the same servers, for example %s. Change one of the selectors.", by, pod.Name)
				return s
			}
		}
		if ours.Owns(p) && !p.Spec.Servers.Probe.Heartbeats() {
			s.Diversion = divert(p.Spec.Servers, admission, found, dir.services(p.Namespace, found))
		}
	}
	return s
}

// selector parses a selector. An invalid one selects nothing, and the Presence is refused.
func (s *Selection) selector(by *metav1.LabelSelector) labels.Selector {
	selector, err := metav1.LabelSelectorAsSelector(by)
	if err != nil {
		s.Refused, s.Why = v1alpha1.ReasonInvalidSelector, err.Error()
		return labels.Nothing()
	}
	return selector
}

// SelectsNode tells whether Rollcall applies the Presence to a node.
func (s *Selection) SelectsNode(name string) bool {
	_, found := slices.BinarySearch(s.Nodes, name)
	return found && s.Refused == ""
}

// Key names the Presence.
func (s *Selection) Key() types.NamespacedName { return KeyOf(s.Presence) }
