package cluster

import (
	"context"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// Target is a group of pods that a user names, as in web, svc/web or deploy/web.
type Target struct {
	// Kind is empty for a plain name, which can be that of a Presence or of a Service.
	Kind, Name string
}

// kindsByPrefix has the spellings that kubectl accepts.
var kindsByPrefix = map[string]string{
	"presence": "Presence", "presences": "Presence", "presence.rollcall.dev": "Presence",
	"svc": "Service", "service": "Service", "services": "Service",
	"deploy": "Deployment", "deployment": "Deployment", "deployments": "Deployment", "deployment.apps": "Deployment",
	"sts": "StatefulSet", "statefulset": "StatefulSet", "statefulsets": "StatefulSet", "statefulset.apps": "StatefulSet",
}

// ParseTarget reads an argument. With an unknown prefix, all of it is the name.
func ParseTarget(arg string) Target {
	prefix, name, hasPrefix := strings.Cut(arg, "/")
	if kind := kindsByPrefix[strings.ToLower(prefix)]; hasPrefix && kind != "" {
		return Target{kind, name}
	}
	return Target{Name: arg}
}

// PresencesOf returns those Presences of the client's namespace that watch the pods of a target.
func (c *Client) PresencesOf(ctx context.Context, t Target, all []v1alpha1.Presence) ([]v1alpha1.Presence, error) {
	where := func(matches func(*v1alpha1.Presence) bool) []v1alpha1.Presence {
		return slices.DeleteFunc(slices.Clone(all), func(p v1alpha1.Presence) bool {
			return p.Namespace != c.Namespace || p.Spec.Servers == nil || !matches(&p)
		})
	}
	named := where(func(p *v1alpha1.Presence) bool {
		return (t.Kind == "" || t.Kind == "Presence") && p.Name == t.Name || (t.Kind == "" || t.Kind == "Service") && p.Spec.Servers.Service == t.Name
	})
	if len(named) > 0 || t.Kind == "" || t.Kind == "Presence" {
		return named, nil
	}
	labels, err := c.podLabelsOf(ctx, t)
	if err != nil {
		return nil, err
	}
	return where(func(p *v1alpha1.Presence) bool {
		return p.ServiceProblem() == "" && SelectsPod(p.Resolved(), &corev1.Pod{Labels: labels})
	}), nil
}

// podLabelsOf returns labels that all pods of a Service or a workload have.
func (c *Client) podLabelsOf(ctx context.Context, t Target) (labels map[string]string, err error) {
	key := client.ObjectKey{Namespace: c.Namespace, Name: t.Name}
	switch t.Kind {
	case "Service":
		var s corev1.Service
		err = c.Get(ctx, key, &s)
		labels = s.Spec.Selector
	case "Deployment":
		var d appsv1.Deployment
		err = c.Get(ctx, key, &d)
		labels = d.Spec.Template.Labels
	default:
		var s appsv1.StatefulSet
		err = c.Get(ctx, key, &s)
		labels = s.Spec.Template.Labels
	}
	if IsObjectNotFound(err) {
		return nil, output.Failuref("there is no %s %.63q in namespace %s. Choose the namespace with -n", t.Kind, t.Name, c.Namespace)
	}
	return labels, c.WrapAPIError("reading "+t.Kind+" "+t.Name, err)
}

// CheckNamespace returns an error if a namespace surely doesn't exist. Call it after an empty list, because the API
// server also lists such a namespace. "" stands for all namespaces.
func (c *Client) CheckNamespace(ctx context.Context, namespace string) error {
	if namespace != "" && IsObjectNotFound(c.Get(ctx, client.ObjectKey{Name: namespace}, &corev1.Namespace{})) {
		return output.Failuref("there is no namespace %.63q. To list all: kubectl get namespaces", namespace)
	}
	return nil
}
