package probelists

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// assignments holds what the list of each node should contain. It follows the judgements, and only works on
// the pods that have changed.
type assignments struct {
	namespace string // of the installation
	// findPod returns a pod from the controller's cache, or nil.
	findPod func(podName string) *corev1.Pod
	// onChange is called with the name of each list that changes. isUrgent is true if the list gains a pod or an
	// address, because a hang can go unnoticed until the agent knows of it.
	onChange func(list string, isUrgent bool)

	groups map[types.NamespacedName]*assignedGroup
	lists  map[string]map[*assignedPod]int // by the name of the list; the values are observer indexes
}

// assignedGroup holds the pods of one Presence.
type assignedGroup struct {
	judged *assess.MemberGroup     // what pods was computed from
	pods   map[string]*assignedPod // by pod
}

// assignedPod is a pod together with its observers. It is immutable.
type assignedPod struct {
	identity  podIdentity
	observers []verdict.Observer
	entry     pods.ProbeTarget
	lists     []string // the names of the lists that contain the pod
}

// podIdentity has the fields of a judged pod that change whenever its entry in a list does.
type podIdentity struct {
	uid                    types.UID
	node, ip, probeAddress string
	isRunning              bool
}

func identityOf(p *cluster.Pod) podIdentity {
	return podIdentity{p.UID, p.Node, p.IP, p.ProbeAddress, p.Running}
}

func newAssignments(namespace string, findPod func(string) *corev1.Pod, onChange func(string, bool)) *assignments {
	return &assignments{
		namespace: namespace, findPod: findPod, onChange: onChange,
		groups: map[types.NamespacedName]*assignedGroup{}, lists: map[string]map[*assignedPod]int{},
	}
}

// update applies a judgement.
func (a *assignments) update(r *assess.Result) {
	for key, g := range a.groups {
		if !a.needsLists(r.Groups[key]) {
			for _, pod := range g.pods {
				a.replaceInLists(pod, nil)
			}
			delete(a.groups, key)
		}
	}
	for key, judged := range r.Groups {
		if !a.needsLists(judged) {
			continue
		}
		g := a.groups[key]
		if g == nil {
			g = &assignedGroup{pods: map[string]*assignedPod{}}
			a.groups[key] = g
		}
		if g.judged != judged {
			a.updateGroup(g, judged)
		}
	}
}

// needsLists reports whether agents probe the pods of a group, and can't find them without a list.
func (a *assignments) needsLists(g *assess.MemberGroup) bool {
	if g == nil || g.MemberKind != v1alpha1.SubjectServers || g.RejectReason != "" || g.Presence.Namespace == a.namespace {
		return false
	}
	return g.Presence.Spec.Servers.Probe.Kernel == nil
}

func (a *assignments) updateGroup(g *assignedGroup, judged *assess.MemberGroup) {
	g.judged = judged
	for i := range judged.Pods {
		pod := &judged.Pods[i]
		old, observers := g.pods[pod.Name], judged.Evidence[pod.Name].AssignedObservers
		if old == nil || old.identity != identityOf(pod) || !slices.Equal(old.observers, observers) {
			g.pods[pod.Name] = a.assign(pod, judged.Presence.Name, observers)
			a.replaceInLists(old, g.pods[pod.Name])
		}
	}
	if len(g.pods) == len(judged.Pods) {
		return
	}
	for podName, pod := range g.pods {
		if _, exists := judged.Evidence[podName]; !exists {
			a.replaceInLists(pod, nil)
			delete(g.pods, podName)
		}
	}
}

// assign returns the assignment of a pod. A pod that can't be reached is in no list.
func (a *assignments) assign(pod *cluster.Pod, presence string, observers []verdict.Observer) *assignedPod {
	assigned := &assignedPod{identity: identityOf(pod), observers: observers}
	// Read the pod from the cache, because the judgement lacks the names of its ports. If the pod was deleted or
	// recreated in the meantime, skip it: a newer judgement is about to follow.
	cached := a.findPod(pod.Name)
	if cached == nil || cached.UID != pod.UID {
		return assigned
	}
	entry, isReachable := pods.ProbeTargetOf(cached, presence)
	if !isReachable {
		return assigned
	}
	for _, o := range observers {
		if o.IsAgent() {
			assigned.lists = append(assigned.lists, pods.ProbeListName(o.Name))
		}
	}
	entry.ObserverCount = len(assigned.lists)
	assigned.entry = entry
	return assigned
}

// replaceInLists removes a pod's old assignment from the agents' lists, and adds its next assignment. Either may be
// nil.
func (a *assignments) replaceInLists(old, next *assignedPod) {
	old, next = cmp.Or(old, &assignedPod{}), cmp.Or(next, &assignedPod{})
	for _, name := range old.lists {
		delete(a.lists[name], old)
		if len(a.lists[name]) == 0 {
			delete(a.lists, name)
		}
		a.onChange(name, false)
	}
	isSameTarget := old.entry.UID == next.entry.UID && old.entry.IP == next.entry.IP
	for i, name := range next.lists {
		if a.lists[name] == nil {
			a.lists[name] = map[*assignedPod]int{}
		}
		a.lists[name][next] = i
		a.onChange(name, !isSameTarget || !slices.Contains(old.lists, name))
	}
}

// names returns the names of all lists that have pods.
func (a *assignments) names() []string { return slices.Collect(maps.Keys(a.lists)) }

// list returns the pods of a list, sorted.
func (a *assignments) list(name string) []pods.ProbeTarget {
	all := make([]pods.ProbeTarget, 0, len(a.lists[name]))
	for pod, index := range a.lists[name] {
		entry := pod.entry
		entry.ObserverIndex = index
		all = append(all, entry)
	}
	slices.SortFunc(all, func(a, b pods.ProbeTarget) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return all
}
