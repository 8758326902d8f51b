package main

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
)

// subject is a server, as the Kubernetes API knows it.
type subject struct {
	client.ObjectKey
	pod       *corev1.Pod         // nil: it doesn't exist
	presences []v1alpha1.Presence // all Presences of servers in the namespace, the oldest first
	failovers []v1alpha1.Failover // those of the server, the newest first
	// outOf are the Services that Rollcall has taken the pod out of.
	outOf []string
}

// subject reads a server.
func (c *cluster) subject(ctx context.Context, key client.ObjectKey) (*subject, error) {
	var presences v1alpha1.PresenceList
	if err := c.list(ctx, "Presences", key.Namespace, &presences); err != nil {
		return nil, err
	}
	s := &subject{ObjectKey: key, pod: &corev1.Pod{}, presences: ofServers(&presences)}
	if err := c.Get(ctx, key, s.pod); apierrors.IsNotFound(err) {
		s.pod = nil
	} else if err != nil {
		return nil, c.problem("reading pod "+key.Name, err)
	}
	var failovers v1alpha1.FailoverList
	if err := c.list(ctx, "Failovers", key.Namespace, &failovers); err != nil {
		return nil, err
	}
	s.failovers = slices.DeleteFunc(failovers.Items, func(fo v1alpha1.Failover) bool { return fo.Spec.Server != key.Name })
	slices.SortFunc(s.failovers, func(a, b v1alpha1.Failover) int {
		return cmp.Or(b.CreationTimestamp.Compare(a.CreationTimestamp.Time), strings.Compare(a.Name, b.Name))
	})
	if s.pod != nil && len(s.failovers) > 0 { // only a Failover takes a pod out of service
		s.outOf = c.servicesWithout(ctx, s.pod)
	}
	return s, nil
}

// servicesWithout returns the Services that Rollcall has taken a pod out of. It reads their EndpointSlices, and
// returns none if the user may not list them: the rest of an answer is still useful.
func (c *cluster) servicesWithout(ctx context.Context, pod *corev1.Pod) (names []string) {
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

// unknown returns the error for a server that doesn't exist, or that no Presence selects.
func (c *cluster) unknown(ctx context.Context, s *subject) error {
	if s.pod != nil {
		return fail("no Presence in namespace %s selects pod %s, so Rollcall doesn't watch it. %s", s.Namespace, s.Name, c.candidates(ctx, s))
	}
	return fail("there is no pod %s in namespace %s. %s", s.Name, s.Namespace, c.candidates(ctx, s))
}

// candidates names the servers in a namespace, for a message about a server that doesn't exist.
func (c *cluster) candidates(ctx context.Context, of *subject) string {
	var names []string
	for i := range of.presences {
		s, err := metav1.LabelSelectorAsSelector(&of.presences[i].Spec.Servers.Selector)
		if err != nil {
			continue
		}
		var pods corev1.PodList
		if c.List(ctx, &pods, client.InNamespace(of.Namespace), client.MatchingLabelsSelector{Selector: s}) != nil {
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
