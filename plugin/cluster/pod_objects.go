package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// PodObjects are the Kubernetes objects that concern one pod.
type PodObjects struct {
	client.ObjectKey
	Pod       *corev1.Pod         // nil if the pod doesn't exist
	Presences []v1alpha1.Presence // the result of PodPresences for the namespace
	Failovers []v1alpha1.Failover // the pod's Failovers, the newest first
	// RemovedFromServices are the Services that Rollcall has taken the pod out of.
	RemovedFromServices []string
}

// ReadPodObjects reads the objects that concern a pod. A missing pod isn't an error.
func (c *Client) ReadPodObjects(ctx context.Context, key client.ObjectKey) (*PodObjects, error) {
	var presences v1alpha1.PresenceList
	if err := c.ListInNamespace(ctx, "Presences", key.Namespace, &presences); err != nil {
		return nil, err
	}
	s := &PodObjects{ObjectKey: key, Pod: &corev1.Pod{}, Presences: PodPresences(&presences)}
	if err := c.Get(ctx, key, s.Pod); apierrors.IsNotFound(err) {
		s.Pod = nil
	} else if err != nil {
		return nil, c.WrapAPIError("reading pod "+key.Name, err)
	}
	var failovers v1alpha1.FailoverList
	if err := c.ListInNamespace(ctx, "Failovers", key.Namespace, &failovers); err != nil {
		return nil, err
	}
	s.Failovers = slices.DeleteFunc(failovers.Items, func(fo v1alpha1.Failover) bool { return fo.Spec.Server != key.Name })
	slices.SortFunc(s.Failovers, func(a, b v1alpha1.Failover) int {
		return cmp.Or(b.CreationTimestamp.Compare(a.CreationTimestamp.Time), strings.Compare(a.Name, b.Name))
	})
	if s.Pod != nil && len(s.Failovers) > 0 { // only a Failover takes a pod out of service
		s.RemovedFromServices = c.servicesExcludingPod(ctx, s.Pod)
	}
	return s, nil
}

// servicesExcludingPod returns the Services that Rollcall has taken a pod out of, according to their
// EndpointSlices. It ignores a failure to list them, because the rest of the output is still useful.
func (c *Client) servicesExcludingPod(ctx context.Context, pod *corev1.Pod) (names []string) {
	var all discoveryv1.EndpointSliceList
	if c.List(ctx, &all, client.InNamespace(pod.Namespace)) != nil {
		return nil
	}
	for i := range all.Items {
		slice := &all.Items[i]
		if !slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool {
			return e.TargetRef != nil && e.TargetRef.UID == pod.UID && e.Conditions.Ready != nil && !*e.Conditions.Ready
		}) {
			continue
		}
		for key, pods := range slice.Annotations {
			if strings.HasPrefix(key, v1alpha1.OutOfServicePrefix) && slices.Contains(strings.Split(pods, ","), string(pod.UID)) {
				names = append(names, slice.Labels[discoveryv1.LabelServiceName])
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ListPodEvents returns the Events of Presences that are about a pod. It ignores a failure to list them, because
// the rest of the output is still useful.
func (c *Client) ListPodEvents(ctx context.Context, key client.ObjectKey) []corev1.Event {
	var all corev1.EventList
	if c.List(ctx, &all, client.InNamespace(key.Namespace), client.MatchingFields{"involvedObject.kind": "Presence"}) != nil {
		return nil
	}
	return slices.DeleteFunc(all.Items, func(e corev1.Event) bool {
		return e.Related == nil || e.Related.Kind != "Pod" || e.Related.Name != key.Name
	})
}

// UnknownPodError returns the error for a pod that doesn't exist, or that no Presence selects.
func (c *Client) UnknownPodError(ctx context.Context, s *PodObjects) error {
	if s.Pod != nil {
		return output.Failuref("no Presence in namespace %s selects pod %s, so Rollcall doesn't watch it. %s", s.Namespace, s.Name, c.suggestPods(ctx, s))
	}
	if err := c.CheckNamespace(ctx, s.Namespace); err != nil {
		return err
	}
	return NoSuchPodError{output.Failuref("there is no pod %s in namespace %s. %s", s.Name, s.Namespace, c.suggestPods(ctx, s))}
}

// NoSuchPodError means that a pod doesn't exist, and that Rollcall has no record of it.
type NoSuchPodError struct{ error }

func (e NoSuchPodError) Unwrap() error { return e.error }

// suggestPods returns a sentence that lists the pods in the namespace, for the error about an unknown
// pod.
func (c *Client) suggestPods(ctx context.Context, objects *PodObjects) string {
	var names []string
	for i := range objects.Presences {
		s, err := metav1.LabelSelectorAsSelector(&objects.Presences[i].Spec.Servers.Selector)
		if err != nil {
			continue
		}
		var pods corev1.PodList
		if c.List(ctx, &pods, client.InNamespace(objects.Namespace), client.MatchingLabelsSelector{Selector: s}) != nil {
			continue
		}
		for _, p := range pods.Items {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	switch {
	case len(names) == 0:
		return "No Presence selects a pod in this namespace. Choose the namespace with -n"
	case len(names) > 8:
		return fmt.Sprintf("The servers there are %s and %d more", strings.Join(names[:8], ", "), len(names)-8)
	default:
		return "The servers there are " + strings.Join(names, ", ")
	}
}

// ActiveDrainFailover returns the Failover that has drained a pod, if it still keeps the pod out of
// service. Otherwise it returns nil. The pod must exist.
func ActiveDrainFailover(s *PodObjects) *v1alpha1.Failover {
	pod, failovers := s.Pod, s.Failovers
	if pod.Labels[v1alpha1.AcceptingLabel] != "false" && v1alpha1.GateOf(pod) != corev1.ConditionFalse && len(s.RemovedFromServices) == 0 {
		return nil
	}
	for i := range failovers {
		fo := &failovers[i]
		if fo.Spec.Reason == v1alpha1.FailoverDrain && fo.Spec.Count == nil && !IsFailoverInProgress(fo) && FailoverState(fo) != v1alpha1.ReasonCancelled &&
			fo.CreationTimestamp.After(pod.CreationTimestamp.Time) {
			return fo
		}
	}
	return nil
}
