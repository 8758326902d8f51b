package gateways

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// discoverKinds watches the kinds that the cluster has, and ends the watches of the others.
func (w *Watcher) discoverKinds(ctx context.Context) error {
	served, failed, err := w.servedVersions(ctx)
	for _, kind := range w.kinds {
		version := served[schema.GroupResource{Group: kind.Group, Resource: kind.Resource}]
		if guess, hasFailed := failed[kind.Group]; hasFailed || served == nil {
			version = cmp.Or(kind.version, version, guess)
		}
		if version != kind.version {
			kind.stop()
			kind.version = version
			if version != "" {
				kind.stop = w.start(ctx, kind)
			}
		}
		switch {
		case version != "":
		case served == nil: // the cluster may have the kind
			kind.objects.denyUnlessKnown(err)
		default:
			kind.objects.clear()
		}
	}
	return err
}

func (w *Watcher) start(ctx context.Context, kind *optionalKind) (stop func()) {
	source := sourceOf(w.dynamic.Resource(schema.GroupVersionResource{Group: kind.Group, Version: kind.version, Resource: kind.Resource}))
	ctx, cancel := context.WithCancel(ctx)
	kind.objects.expectList()
	timeout := time.AfterFunc(firstListTimeout, func() {
		kind.objects.denyUnlessKnown(fmt.Errorf("the API server hasn't listed the objects within %v", firstListTimeout))
	})
	done := make(chan struct{})
	go func() {
		defer close(done)
		kind.objects.run(ctx, source)
	}()
	return func() {
		timeout.Stop()
		cancel()
		<-done
	}
}

// servedVersions returns the best version of each resource in the groups of the kinds. served is nil if the list of
// groups is unknown. failed has a version of each group whose resources are unknown.
func (w *Watcher) servedVersions(ctx context.Context) (served map[schema.GroupResource]string, failed map[string]string, err error) {
	ctx, cancel := context.WithTimeout(ctx, firstListTimeout)
	defer cancel()
	var groups metav1.APIGroupList
	if err := w.discovery.Get().AbsPath("/apis").Do(ctx).Into(&groups); err != nil {
		return nil, nil, fmt.Errorf("listing the API groups: %w", err)
	}
	served, failed = map[schema.GroupResource]string{}, map[string]string{}
	for _, group := range groups.Groups {
		if !slices.ContainsFunc(w.kinds, func(k *optionalKind) bool { return k.Group == group.Name }) {
			continue
		}
		for _, version := range group.Versions { // the best comes first
			var list metav1.APIResourceList
			if listErr := w.discovery.Get().AbsPath("/apis", version.GroupVersion).Do(ctx).Into(&list); listErr != nil && !apierrors.IsNotFound(listErr) {
				failed[group.Name] = cmp.Or(failed[group.Name], version.Version)
				err = errors.Join(err, fmt.Errorf("listing the resources of %s: %w", version.GroupVersion, listErr))
			}
			for _, resource := range list.APIResources {
				key := schema.GroupResource{Group: group.Name, Resource: resource.Name}
				served[key] = cmp.Or(served[key], version.Version)
			}
		}
	}
	return served, failed, err
}
