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

// serverKubeObjects are the Kubernetes objects that concern one server.
type serverKubeObjects struct {
	client.ObjectKey
	pod       *corev1.Pod         // nil if the pod doesn't exist
	presences []v1alpha1.Presence // the result of serverPresences for the namespace
	failovers []v1alpha1.Failover // the server's Failovers, the newest first
	// removedFromServices are the Services that Rollcall has taken the pod out of.
	removedFromServices []string
}

func (c *clusterClient) readServerObjects(ctx context.Context, key client.ObjectKey) (*serverKubeObjects, error) {
	var presences v1alpha1.PresenceList
	if err := c.listInNamespace(ctx, "Presences", key.Namespace, &presences); err != nil {
		return nil, err
	}
	s := &serverKubeObjects{ObjectKey: key, pod: &corev1.Pod{}, presences: serverPresences(&presences)}
	if err := c.Get(ctx, key, s.pod); apierrors.IsNotFound(err) {
		s.pod = nil
	} else if err != nil {
		return nil, c.wrapAPIError("reading pod "+key.Name, err)
	}
	var failovers v1alpha1.FailoverList
	if err := c.listInNamespace(ctx, "Failovers", key.Namespace, &failovers); err != nil {
		return nil, err
	}
	s.failovers = slices.DeleteFunc(failovers.Items, func(fo v1alpha1.Failover) bool { return fo.Spec.Server != key.Name })
	slices.SortFunc(s.failovers, func(a, b v1alpha1.Failover) int {
		return cmp.Or(b.CreationTimestamp.Compare(a.CreationTimestamp.Time), strings.Compare(a.Name, b.Name))
	})
	if s.pod != nil && len(s.failovers) > 0 { // only a Failover takes a pod out of service
		s.removedFromServices = c.servicesExcludingPod(ctx, s.pod)
	}
	return s, nil
}

// servicesExcludingPod returns the Services that Rollcall has taken a pod out of, according to their
// EndpointSlices. It ignores a failure to list them, because the rest of the output is still useful.
func (c *clusterClient) servicesExcludingPod(ctx context.Context, pod *corev1.Pod) (names []string) {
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

// unknownServerError returns the error for a server that doesn't exist, or that no Presence selects.
func (c *clusterClient) unknownServerError(ctx context.Context, s *serverKubeObjects) error {
	if s.pod != nil {
		return commandErrorf("no Presence in namespace %s selects pod %s, so Rollcall doesn't watch it. %s", s.Namespace, s.Name, c.suggestServers(ctx, s))
	}
	return commandErrorf("there is no pod %s in namespace %s. %s", s.Name, s.Namespace, c.suggestServers(ctx, s))
}

// suggestServers returns a sentence that lists the servers in the namespace, for the error about an unknown
// server.
func (c *clusterClient) suggestServers(ctx context.Context, server *serverKubeObjects) string {
	var names []string
	for i := range server.presences {
		s, err := metav1.LabelSelectorAsSelector(&server.presences[i].Spec.Servers.Selector)
		if err != nil {
			continue
		}
		var pods corev1.PodList
		if c.List(ctx, &pods, client.InNamespace(server.Namespace), client.MatchingLabelsSelector{Selector: s}) != nil {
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
