package kube

import (
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// DefaultWindow is the default for a Presence's servers.overload.window. It applies to Presences that were
// created before this field existed.
const DefaultWindow = time.Second

// Older is a comparison function for sorting Presences. If several Presences select the same pod, the Presence that
// takes precedence sorts first.
func Older(a, b v1alpha1.Presence) int { return v1alpha1.ComparePrecedence(&a, &b) }

// HasServers reports whether a Presence selects pods for this installation.
func HasServers(p *v1alpha1.Presence, installation v1alpha1.Installation) bool {
	return p.Spec.Servers != nil && installation.Owns(p) && p.ServiceProblem() == ""
}

// ServerSelector returns the selector of a Presence's pods. It returns false if the Presence selects none for
// this installation, or if the selector is invalid, which the controller reports in the Presence's status.
func ServerSelector(p *v1alpha1.Presence, installation v1alpha1.Installation) (labels.Selector, bool) {
	if !HasServers(p, installation) {
		return nil, false
	}
	selector, err := metav1.LabelSelectorAsSelector(&p.Resolved().Spec.Servers.Selector)
	return selector, err == nil
}

// StripPresence is the cache transform for Presences. It keeps what agents and severers read. Each of them caches
// all Presences, and most changes of a status don't concern them.
func StripPresence(o any) (any, error) {
	p, ok := o.(*v1alpha1.Presence)
	if !ok {
		return o, nil
	}
	stripped := &v1alpha1.Presence{
		Namespace: p.Namespace, Name: p.Name, UID: p.UID, ResourceVersion: p.ResourceVersion, Generation: p.Generation,
		CreationTimestamp: p.CreationTimestamp, Labels: p.Labels}
	if p.Spec.Servers == nil {
		return stripped, nil
	}
	stripped.Spec.Servers = p.Spec.Servers
	stripped.Annotations, stripped.Status.FollowsEndpoints = pods.OnlyPauseOf(p.Annotations), p.Status.FollowsEndpoints
	stripped.Status.OtherPorts, stripped.Status.FromService = p.Status.OtherPorts, p.Status.FromService
	stripped.Status.RoomForUnready = p.Status.RoomForUnready
	stripped.Status.SessionAffinities, stripped.Status.RoutedServices = p.Status.SessionAffinities, p.Status.RoutedServices
	if c := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionHealthy); c != nil && c.Status == metav1.ConditionFalse {
		stripped.Status.Conditions = []metav1.Condition{{Type: c.Type, Status: c.Status, Reason: c.Reason, LastTransitionTime: c.LastTransitionTime}}
		stripped.Status.Counts.Members = p.Status.Counts.Members
	}
	for _, m := range p.Status.NotAlive {
		m.Message = ""
		stripped.Status.NotAlive = append(stripped.Status.NotAlive, m)
	}
	return stripped, nil
}
