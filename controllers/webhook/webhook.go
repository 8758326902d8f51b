// Package webhook serves Rollcall's admission webhooks. One gives new pods a preStop hook. The other keeps pods out of
// service in their EndpointSlices, on clusters without MutatingAdmissionPolicies. That one must behave like the chart's
// policy: test/chart runs the same table against both.
//
// An answer depends only on the request and the Kubernetes API. So the handlers need no etcd, no cache and no
// leadership.
package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	admissionv1 "k8s.io/api/admission/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Path is the HTTP path to which the API server sends admission requests for EndpointSlices.
const Path = "/endpointslices"

// Handler returns the webhook of the installation in a namespace. It allows every request, because a
// denial would stop Kubernetes from updating a Service's endpoints.
func Handler(installation string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST "+Path, allowing(func(_ context.Context, request admission.Request) admission.Response {
		return reviewEndpointSlice(request, installation)
	}))
	return mux
}

// allowing doesn't recover from panics, because recovery would deny the request. A panic breaks the connection instead,
// and the API server ignores a failed call of this webhook.
func allowing(review admission.HandlerFunc) http.Handler {
	return &admission.Webhook{Handler: review, RecoverPanic: new(false)}
}

func reviewEndpointSlice(request admission.Request, installation string) admission.Response {
	if request.Operation != admissionv1.Update {
		return admission.Allowed("")
	}
	var slice discoveryv1.EndpointSlice
	if err := json.Unmarshal(request.Object.Raw, &slice); err != nil {
		return allowWithWarning(err)
	}
	response, err := patchResponse(&slice, MarkOutOfService(&slice, installation))
	if err != nil {
		return allowWithWarning(err)
	}
	return response
}

// patchResponse computes the patch from this program's own encodings of an object before and after the change. A patch
// against the request's JSON would also remove the fields that a newer Kubernetes has added.
func patchResponse(original, changed any) (admission.Response, error) {
	before, err := json.Marshal(original)
	if err != nil {
		return admission.Response{}, err
	}
	after, err := json.Marshal(changed)
	if err != nil {
		return admission.Response{}, err
	}
	response := admission.PatchResponseFromRaw(before, after)
	if !response.Allowed {
		return admission.Response{}, errors.New(response.Result.Message)
	}
	return response, nil
}

func allowWithWarning(cause any) admission.Response {
	return admission.Allowed("").WithWarnings(fmt.Sprint("Rollcall can't keep pods out of service in this EndpointSlice: ", cause))
}

// MarkOutOfService returns a copy of the slice in which the pods listed in the installation's annotation are
// terminating and not ready, like pods in a rolling update.
//
// It marks no pod unless another endpoint of the slice is ready. So a Service keeps its last endpoint, even
// if no controller removes the annotation.
//
// If no endpoint is ready, kube-proxy falls back to terminating endpoints that serve. A listed pod that is
// already terminating then stops serving, so that kube-proxy refuses new connections and clients try again.
func MarkOutOfService(slice *discoveryv1.EndpointSlice, installation string) *discoveryv1.EndpointSlice {
	uids := map[types.UID]bool{}
	for uid := range strings.SplitSeq(slice.Annotations[v1alpha1.OutOfServiceAnnotation(installation)], ",") {
		uids[types.UID(uid)] = uid != ""
	}
	isListed := func(e discoveryv1.Endpoint) bool { return e.TargetRef != nil && uids[e.TargetRef.UID] }
	isReady := func(e discoveryv1.Endpoint) bool { return e.Conditions.Ready == nil || *e.Conditions.Ready }
	anyIsReady := slices.ContainsFunc(slice.Endpoints, isReady)
	anotherIsReady := slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool { return isReady(e) && !isListed(e) })

	marked := slice.DeepCopy()
	for i, e := range slice.Endpoints {
		switch conditions := &marked.Endpoints[i].Conditions; {
		case !isListed(e):
		case anotherIsReady:
			conditions.Ready, conditions.Terminating = new(false), new(true)
		case !anyIsReady && conditions.Terminating != nil && *conditions.Terminating:
			conditions.Serving = new(false)
		}
	}
	return marked
}
