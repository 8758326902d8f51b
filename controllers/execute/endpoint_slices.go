package execute

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

// +kubebuilder:rbac:groups=discovery.k8s.io,resources=endpointslices,verbs=get;list;watch;patch

// SliceWriter takes pods out of service in EndpointSlices. It changes only the slices' metadata. An admission
// policy or webhook then marks the endpoints as not ready, and Kubernetes' EndpointSlice controller later
// restores them. Both fields are required.
type SliceWriter struct {
	API client.Client
	// Installation is the namespace of this installation.
	Installation string
}

// SetOutOfService writes the given pods into the out-of-service annotation of an EndpointSlice. If pods is
// empty, it removes the annotation. Set resync when a pod returns to service, to make Kubernetes rewrite the
// slice's endpoints.
func (s SliceWriter) SetOutOfService(ctx context.Context, slice types.NamespacedName, pods []types.UID, resync bool) error {
	_, err := s.patchAnnotation(ctx, slice, pods, resync)
	return client.IgnoreNotFound(err)
}

// TestAdmission reports whether the out-of-service annotation would really take a pod out of service. It
// sends a dry run, and changes nothing.
func (s SliceWriter) TestAdmission(ctx context.Context, slice types.NamespacedName, pod types.UID) (works bool, err error) {
	admitted, err := s.patchAnnotation(ctx, slice, []types.UID{pod}, false, client.DryRunAll)
	return err == nil && !slices.Contains(cluster.ReadyPods(admitted), pod), err
}

func (s SliceWriter) patchAnnotation(ctx context.Context, key types.NamespacedName, pods []types.UID, resync bool, options ...client.PatchOption) (*discoveryv1.EndpointSlice, error) {
	var value *string // null removes the annotation
	if len(pods) > 0 {
		uids := make([]string, len(pods))
		for i, uid := range pods {
			uids[i] = string(uid)
		}
		value = new(strings.Join(uids, ","))
	}
	metadata := map[string]any{"annotations": map[string]*string{v1alpha1.OutOfServiceAnnotation(s.Installation): value}}
	if resync {
		metadata["labels"] = map[string]string{v1alpha1.ResyncLabel: strconv.FormatInt(time.Now().UnixMicro(), 10)}
	}
	patch, err := json.Marshal(map[string]any{"metadata": metadata})
	if err != nil {
		return nil, err
	}
	slice := &discoveryv1.EndpointSlice{Namespace: key.Namespace, Name: key.Name}
	return slice, s.API.Patch(ctx, slice, client.RawPatch(types.MergePatchType, patch), append(options, client.FieldOwner(effect.FieldManager))...)
}

// Annotated returns the EndpointSlices in all namespaces that have this installation's out-of-service
// annotation.
func (s SliceWriter) Annotated(ctx context.Context) (found []types.NamespacedName, err error) {
	all := &metav1.PartialObjectMetadataList{}
	all.SetGroupVersionKind(discoveryv1.SchemeGroupVersion.WithKind("EndpointSliceList"))
	if err := s.API.List(ctx, all); err != nil {
		return nil, fmt.Errorf("listing EndpointSlices: %w", err)
	}
	for i := range all.Items {
		if _, annotated := all.Items[i].Annotations[v1alpha1.OutOfServiceAnnotation(s.Installation)]; annotated {
			found = append(found, client.ObjectKeyFromObject(&all.Items[i]))
		}
	}
	return found, nil
}
