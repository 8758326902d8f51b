package replay

import (
	"maps"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
)

// objects are the Kubernetes objects of the recording. They have the changes that the controller makes in
// this run, and not those that the recorded controller made.
type objects struct {
	presences map[types.NamespacedName]*v1alpha1.Presence
	pods      map[string]*corev1.Pod // by "namespace/name"
	marks     map[types.UID]*mark    // by the UID of the pod
	writes    int
}

// mark is what controllers change in a pod.
type mark struct {
	accepting string // the label
	gate      corev1.ConditionStatus
	evicted   *metav1.Time
}

func newObjects() objects {
	return objects{presences: map[types.NamespacedName]*v1alpha1.Presence{}, pods: map[string]*corev1.Pod{}, marks: map[types.UID]*mark{}}
}

// recorded adapts a recorded object to this run.
func (o *objects) recorded(is core.Object) core.Object {
	switch {
	case is.Presence != nil && is.Deleted:
		delete(o.presences, cluster.KeyOf(is.Presence))
	case is.Presence != nil:
		key := cluster.KeyOf(is.Presence)
		if old := o.presences[key]; old != nil && old.UID == is.Presence.UID {
			is.Presence.Status, is.Presence.ResourceVersion = old.Status, old.ResourceVersion
		}
		o.presences[key] = is.Presence
	case is.Pod != nil && is.Deleted:
		delete(o.pods, is.Pod.Namespace+"/"+is.Pod.Name)
		delete(o.marks, is.Pod.UID)
	case is.Pod != nil:
		o.pods[is.Pod.Namespace+"/"+is.Pod.Name] = is.Pod
		m := o.marks[is.Pod.UID]
		if m == nil {
			m = &mark{accepting: is.Pod.Labels[v1alpha1.AcceptingLabel], gate: v1alpha1.GateOf(is.Pod)}
			o.marks[is.Pod.UID] = m
		}
		is.Pod = m.on(is.Pod)
	}
	return is
}

// on returns the pod with this mark instead of its own.
func (m *mark) on(pod *corev1.Pod) *corev1.Pod {
	if pod.Labels[v1alpha1.AcceptingLabel] == m.accepting && v1alpha1.GateOf(pod) == m.gate && m.evicted == nil {
		return pod
	}
	made := *pod
	if _, labelled := pod.Labels[v1alpha1.AcceptingLabel]; labelled {
		made.Labels = maps.Clone(pod.Labels)
		made.Labels[v1alpha1.AcceptingLabel] = m.accepting
	}
	if m.evicted != nil {
		made.DeletionTimestamp = m.evicted
	}
	if m.gate != "" && v1alpha1.GateOf(pod) != m.gate {
		made.Status.Conditions = slices.Clone(pod.Status.Conditions)
		for i := range made.Status.Conditions {
			switch c := &made.Status.Conditions[i]; c.Type {
			case v1alpha1.AcceptingGate, corev1.PodReady: // without the gate, the pod would be ready
				c.Status = m.gate
			}
		}
	}
	return &made
}

// do carries out an effect, and tells the core with take. It returns the new version of a Presence, and whether
// the object was changed.
func (o *objects) do(now time.Time, of effect.Effect, take func([]core.Input)) (version string, done bool) {
	var server string
	var set func(*mark)
	switch of := of.(type) {
	case effect.WritePresenceStatus:
		p := o.presences[of.Presence]
		if p == nil {
			return "", false
		}
		o.writes++
		made := *p
		made.Status, made.ResourceVersion = of.Status, "replay-"+strconv.Itoa(o.writes)
		o.presences[of.Presence] = &made
		take([]core.Input{core.Object{Presence: &made}})
		return made.ResourceVersion, true
	case effect.SetAcceptingLabel:
		server, set = of.Server, func(m *mark) { m.accepting = of.Value }
	case effect.SetReadinessGate:
		server, set = of.Server, func(m *mark) { m.gate = of.Status }
	case effect.EvictPod:
		server, set = of.Server, func(m *mark) { m.evicted = &metav1.Time{Time: now} }
	default:
		return "", true
	}
	pod := o.pods[server]
	if pod == nil {
		return "", false
	}
	m := o.marks[pod.UID]
	set(m)
	take([]core.Input{core.Object{Pod: m.on(pod)}})
	return "", true
}
