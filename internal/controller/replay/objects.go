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

// kubeObjectModel simulates the Presences and pods in a replay. The objects come from the recording, but the
// changes of the replayed controller replace those of the recorded controller.
type kubeObjectModel struct {
	presences    map[types.NamespacedName]*v1alpha1.Presence
	pods         map[string]*corev1.Pod     // by "namespace/name"
	podOverrides map[types.UID]*podOverride // by the UID of the pod
	statusWrites int
}

// podOverride holds the values that the controller sets on a pod.
type podOverride struct {
	acceptingLabel string
	readinessGate  corev1.ConditionStatus
	evictedAt      *metav1.Time
}

func newKubeObjectModel() kubeObjectModel {
	return kubeObjectModel{presences: map[types.NamespacedName]*v1alpha1.Presence{}, pods: map[string]*corev1.Pod{}, podOverrides: map[types.UID]*podOverride{}}
}

// adaptRecordedUpdate rewrites a recorded Presence or pod so that it has the status, labels and conditions
// that the replayed controller has set.
func (o *kubeObjectModel) adaptRecordedUpdate(input core.ObjectUpdate) core.ObjectUpdate {
	switch {
	case input.Presence != nil && input.Deleted:
		delete(o.presences, cluster.KeyOf(input.Presence))
	case input.Presence != nil:
		key := cluster.KeyOf(input.Presence)
		if old := o.presences[key]; old != nil && old.UID == input.Presence.UID {
			input.Presence.Status, input.Presence.ResourceVersion = old.Status, old.ResourceVersion
		}
		o.presences[key] = input.Presence
	case input.Pod != nil && input.Deleted:
		delete(o.pods, input.Pod.Namespace+"/"+input.Pod.Name)
		delete(o.podOverrides, input.Pod.UID)
	case input.Pod != nil:
		o.pods[input.Pod.Namespace+"/"+input.Pod.Name] = input.Pod
		m := o.podOverrides[input.Pod.UID]
		if m == nil {
			m = &podOverride{acceptingLabel: input.Pod.Labels[v1alpha1.AcceptingLabel], readinessGate: v1alpha1.GateOf(input.Pod)}
			o.podOverrides[input.Pod.UID] = m
		}
		input.Pod = m.applyTo(input.Pod)
	}
	return input
}

// applyTo returns the pod with the overridden values.
func (m *podOverride) applyTo(pod *corev1.Pod) *corev1.Pod {
	if pod.Labels[v1alpha1.AcceptingLabel] == m.acceptingLabel && v1alpha1.GateOf(pod) == m.readinessGate && m.evictedAt == nil {
		return pod
	}
	updated := *pod
	if _, labelled := pod.Labels[v1alpha1.AcceptingLabel]; labelled {
		updated.Labels = maps.Clone(pod.Labels)
		updated.Labels[v1alpha1.AcceptingLabel] = m.acceptingLabel
	}
	if m.evictedAt != nil {
		updated.DeletionTimestamp = m.evictedAt
	}
	if m.readinessGate != "" && v1alpha1.GateOf(pod) != m.readinessGate {
		updated.Status.Conditions = slices.Clone(pod.Status.Conditions)
		for i := range updated.Status.Conditions {
			switch c := &updated.Status.Conditions[i]; c.Type {
			case v1alpha1.AcceptingGate, corev1.PodReady: // assume that the readiness gate alone decides whether the pod is Ready
				c.Status = m.readinessGate
			}
		}
	}
	return &updated
}

// applyEffect carries out an effect, and passes the changes to deliver. It returns the new version of a
// Presence, and whether the object was changed.
func (o *kubeObjectModel) applyEffect(now time.Time, eff effect.Effect, deliver func([]core.Input)) (version string, done bool) {
	var server string
	var set func(*podOverride)
	switch eff := eff.(type) {
	case effect.WritePresenceStatus:
		p := o.presences[eff.Presence]
		if p == nil {
			return "", false
		}
		o.statusWrites++
		updated := *p
		updated.Status, updated.ResourceVersion = eff.Status, "replay-"+strconv.Itoa(o.statusWrites)
		o.presences[eff.Presence] = &updated
		deliver([]core.Input{core.ObjectUpdate{Presence: &updated}})
		return updated.ResourceVersion, true
	case effect.SetAcceptingLabel:
		server, set = eff.Server, func(m *podOverride) { m.acceptingLabel = eff.Value }
	case effect.SetReadinessGate:
		server, set = eff.Server, func(m *podOverride) { m.readinessGate = eff.Status }
	case effect.EvictPod:
		server, set = eff.Server, func(m *podOverride) { m.evictedAt = &metav1.Time{Time: now} }
	default:
		return "", true
	}
	pod := o.pods[server]
	if pod == nil {
		return "", false
	}
	m := o.podOverrides[pod.UID]
	set(m)
	deliver([]core.Input{core.ObjectUpdate{Pod: m.applyTo(pod)}})
	return "", true
}
