package webhook

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admission/v1"
)

// test/chart checks which endpoints are marked, with a real API server. These are the requests that
// today's API server doesn't send.
func TestWebhookAllowsEverythingAndPatchesOnlyConditions(t *testing.T) {
	const slice = `{"metadata": {"annotations": {"out-of-service.rollcall.dev/home": "a"}}, "future": 1, "endpoints": [
		{"targetRef": {"uid": "a"}, "future": 1, "conditions": {"ready": true, "future": true}}, {"conditions": {}}]}`
	for _, tt := range []struct {
		name, operation, object string
		paths                   []string
		warnings                int
	}{
		{"fields of a newer Kubernetes stay", "UPDATE", slice, []string{"/endpoints/0/conditions/ready", "/endpoints/0/conditions/terminating"}, 0},
		{"a new slice passes unchanged", "CREATE", slice, nil, 0},
		{"an object that can't be read passes with a warning", "UPDATE", `{"endpoints": 1}`, nil, 1},
		{"a request without an object passes with a warning", "UPDATE", `null`, nil, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			body := fmt.Sprintf(`{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": {"uid": "1", "operation": %q, "object": %s}}`, tt.operation, tt.object)
			request, recorder := httptest.NewRequest(http.MethodPost, Path, strings.NewReader(body)), httptest.NewRecorder()
			request.Header.Set("Content-Type", "application/json")
			Handler("home").ServeHTTP(recorder, request)

			var answer admissionv1.AdmissionReview
			if err := json.Unmarshal(recorder.Body.Bytes(), &answer); err != nil {
				t.Fatal(err)
			}
			var operations []struct{ Path string }
			if patch := answer.Response.Patch; patch != nil {
				if err := json.Unmarshal(patch, &operations); err != nil {
					t.Fatal(err)
				}
			}
			var paths []string
			for _, o := range operations {
				paths = append(paths, o.Path)
			}
			slices.Sort(paths)
			if r := answer.Response; !r.Allowed || !slices.Equal(paths, tt.paths) || len(r.Warnings) != tt.warnings {
				t.Errorf("allowed is %v, with the patch %s and the warnings %q", r.Allowed, r.Patch, r.Warnings)
			}
		})
	}
}
