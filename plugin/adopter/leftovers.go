package adopter

import (
	"context"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/adoption"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
)

const listPageSize = 500

// anyWorkload has the fields that all known kinds of workloads share.
type anyWorkload struct {
	Kind     string            `json:"kind"`
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     struct {
		Selector *metav1.LabelSelector  `json:"selector"`
		Template corev1.PodTemplateSpec `json:"template"`
	} `json:"spec"`
}

func addWorkload(f *adoption.LeftoverFinder, w *anyWorkload) {
	f.AddWorkload(strings.ToLower(w.Kind)+"/"+w.Metadata.Name, w.Spec.Selector, &w.Spec.Template)
}

// leftoverScan passes objects to the finder of their namespace. It does nothing after its first error.
type leftoverScan struct {
	client    *cluster.Client
	namespace string
	finders   map[string]*adoption.LeftoverFinder
	err       error
}

// FindLeftovers returns the traces of Rollcall in the users' objects, by namespace. An empty namespace means all.
func FindLeftovers(ctx context.Context, c *cluster.Client, namespace string) (map[string][]adoption.Leftover, error) {
	s := &leftoverScan{client: c, namespace: namespace, finders: map[string]*adoption.LeftoverFinder{}}
	scanKind(ctx, s, v1alpha1.GroupVersion.WithKind("Presence"), (*adoption.LeftoverFinder).AddPresence)
	scanKind(ctx, s, corev1.SchemeGroupVersion.WithKind("Service"), (*adoption.LeftoverFinder).AddService)
	for _, kind := range []string{"Deployment", "StatefulSet", "DaemonSet"} {
		scanKind(ctx, s, appsv1.SchemeGroupVersion.WithKind(kind), addWorkload)
	}
	scanKind(ctx, s, adoption.RolloutKind, addWorkload)
	scanKind(ctx, s, corev1.SchemeGroupVersion.WithKind("Pod"), (*adoption.LeftoverFinder).AddPod)
	found := map[string][]adoption.Leftover{}
	for name, f := range s.finders {
		if len(f.Found) > 0 {
			found[name] = f.Found
		}
	}
	return found, s.err
}

// scanKind calls add for each object of a kind, except for Rollcall's own. The cluster may lack the kind.
func scanKind[T any](ctx context.Context, s *leftoverScan, kind schema.GroupVersionKind, add func(*adoption.LeftoverFinder, *T)) {
	for next := ""; s.err == nil; {
		var page unstructured.UnstructuredList
		page.SetGroupVersionKind(kind.GroupVersion().WithKind(kind.Kind + "List"))
		err := s.client.List(ctx, &page, client.InNamespace(s.namespace), client.Limit(listPageSize), client.Continue(next))
		// Without Argo Rollouts, no role allows this kind. The pods of an unread Rollout stand in for it.
		if apierrors.IsNotFound(err) || apierrors.IsForbidden(err) && kind == adoption.RolloutKind {
			return
		}
		s.err = s.client.WrapAPIError("listing the "+kind.Kind+"s", err)
		for _, item := range page.Items {
			if item.GetLabels()["app.kubernetes.io/name"] == "rollcall" {
				continue
			}
			object, namespace := new(T), item.GetNamespace()
			if err := runtime.DefaultUnstructuredConverter.FromUnstructured(item.Object, object); err != nil {
				s.err = s.client.WrapAPIError("reading "+kind.Kind+" "+namespace+"/"+item.GetName(), err)
				return
			}
			if s.finders[namespace] == nil {
				s.finders[namespace] = &adoption.LeftoverFinder{}
			}
			add(s.finders[namespace], object)
		}
		next = page.GetContinue()
		if next == "" {
			return
		}
	}
}
