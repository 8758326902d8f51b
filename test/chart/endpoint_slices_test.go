package chart

import (
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	typeddiscoveryv1 "k8s.io/client-go/kubernetes/typed/discovery/v1"
	"k8s.io/client-go/rest"
	ctrllog "sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/webhook"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// sliceAdmissionName is the name of both the MutatingAdmissionPolicy and the MutatingWebhookConfiguration for
// EndpointSlices.
const sliceAdmissionName = "rollcall-out-of-service." + releaseNamespace

var outOfServiceAnnotation = v1alpha1.OutOfServiceAnnotation(releaseNamespace)

// conditionsByLetter maps the letters that these tests use for endpoints to the endpoints' conditions.
var conditionsByLetter = map[rune]discoveryv1.EndpointConditions{
	'R': {Ready: new(true), Serving: new(true), Terminating: new(false)},   // ready
	'N': {Ready: new(false), Serving: new(false), Terminating: new(false)}, // not ready
	'T': {Ready: new(false), Serving: new(true), Terminating: new(true)},   // terminating
	'X': {Ready: new(false), Serving: new(false), Terminating: new(true)},  // terminating and not serving
	'-': {},                                                                // unknown, which counts as ready
	't': {Ready: new(false), Terminating: new(true)},                       // terminating, and the rest unknown
}

// podUIDs returns the value of the out-of-service annotation for the pods with these indexes.
func podUIDs(indexes ...int) string {
	var all []string
	for _, i := range indexes {
		all = append(all, fmt.Sprintf("00000000-0000-4000-8000-%012d", i))
	}
	return strings.Join(all, ",")
}

// firstPodUIDs returns the value of the out-of-service annotation for the first n pods.
func firstPodUIDs(n int) string {
	indexes := make([]int, n)
	for i := range indexes {
		indexes[i] = i
	}
	return podUIDs(indexes...)
}

// endpointsFromLetters returns one endpoint for each letter, with the conditions from conditionsByLetter.
func endpointsFromLetters(letters string) []discoveryv1.Endpoint {
	var all []discoveryv1.Endpoint
	for i, letter := range letters {
		all = append(all, discoveryv1.Endpoint{
			Addresses: []string{fmt.Sprintf("10.1.%d.%d", i/250, 1+i%250)}, Conditions: conditionsByLetter[letter], NodeName: new("node"),
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Name: fmt.Sprint("web-", i), UID: types.UID(podUIDs(i))},
		})
	}
	return all
}

func conditionLetters(slice *discoveryv1.EndpointSlice) string {
	var all []rune
	for _, e := range slice.Endpoints {
		found := '?'
		for letter, c := range conditionsByLetter {
			if c.String() == e.Conditions.String() {
				found = letter
			}
		}
		all = append(all, found)
	}
	return string(all)
}

// sliceAdmissionFixture is an installation's admission for EndpointSlices, in a real API server.
type sliceAdmissionFixture struct {
	*testCluster
	objects renderedObjects
	// kubernetesSlices writes EndpointSlices as Kubernetes' own controller does. controllerSlices uses the
	// ServiceAccount of Rollcall's controller.
	kubernetesSlices, controllerSlices typeddiscoveryv1.EndpointSliceInterface
	// In webhookCalls and webhookDown, index 0 is the webhook and index 1 is its fallback.
	webhookCalls [2]atomic.Int32
	webhookDown  [2]atomic.Bool
}

// serviceAccountClient returns a client with a ServiceAccount of the installation.
func serviceAccountClient(t *testing.T, account string) kubernetes.Interface {
	t.Helper()
	config := rest.CopyConfig(controlplane.ForTest(t).AdminConfig())
	config.Impersonate = rest.ImpersonationConfig{UserName: "system:serviceaccount:" + releaseNamespace + ":" + account}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// applyNamedObjects applies the objects with these names until the test ends.
func (c *testCluster) applyNamedObjects(t *testing.T, r renderedObjects, names ...string) {
	t.Helper()
	c.createRestrictedNamespace(t, releaseNamespace)
	for _, o := range r {
		if slices.Contains(names, o.GetName()) {
			if err := c.apply(t, o); err != nil {
				t.Fatalf("%s: %v", objectKey(o), err)
			}
			t.Cleanup(func() { c.deleteObject(t, o) })
		}
	}
}

// forEachAdmission runs a test with the policy, and with the webhook.
func forEachAdmission(t *testing.T, test func(*testing.T, *sliceAdmissionFixture)) {
	for _, admission := range []string{"Policy", "Webhook"} {
		t.Run(admission, func(t *testing.T) { test(t, newSliceAdmissionFixture(t, admission)) })
	}
}

func newSliceAdmissionFixture(t *testing.T, admission string) *sliceAdmissionFixture {
	t.Helper()
	d := &sliceAdmissionFixture{testCluster: newTestCluster(t), objects: renderChart(t, "--set", "endpointSlices.admission="+admission)}
	ns := controlplane.ForTest(t).CreateNamespace(t, "slices")
	d.kubernetesSlices, d.controllerSlices = d.clientset.DiscoveryV1().EndpointSlices(ns), serviceAccountClient(t, "rollcall-controller").DiscoveryV1().EndpointSlices(ns)
	if admission == "Webhook" {
		d.serveWebhooks(t, d.objects.mustFind(t, "MutatingWebhookConfiguration", sliceAdmissionName))
	}
	probe := d.createSlice(t, endpointsFromLetters("RR"))
	harness.Eventually(t, "the admission of the last test has ended", func() bool { return d.dryRunAnnotate(t, probe) == "RR" })
	d.applyNamedObjects(t, d.objects, "rollcall-installation", sliceAdmissionName, "rollcall-diverter."+releaseNamespace)
	// The new RoleBinding revives the last test's policy, until the API server notices that it is deleted.
	harness.Eventually(t, "the API server applies the admission", func() bool {
		return d.dryRunAnnotate(t, probe) == "TR" && (admission != "Webhook" || d.webhookCalls[0].Load() > 0)
	})
	harness.Eventually(t, "the API server restricts the controller", func() bool {
		_, err := d.controllerSlices.Patch(t.Context(), probe.Name, types.MergePatchType, []byte(`{"metadata": {"labels": {"a": "b"}}}`), dryRunPatchOptions)
		return err != nil && strings.Contains(err.Error(), "may change only")
	})
	return d
}

var dryRunPatchOptions = metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}}

// serveWebhooks points the configuration to servers in this process, because Services don't work in the test
// cluster.
func (d *sliceAdmissionFixture) serveWebhooks(t *testing.T, configuration *unstructured.Unstructured) {
	handler := webhook.Handler(releaseNamespace)
	for i, w := range configuration.Object["webhooks"].([]any) {
		routeWebhookTo(t, w.(map[string]any), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if d.webhookCalls[i].Add(1); d.webhookDown[i].Load() {
				panic(http.ErrAbortHandler)
			}
			handler.ServeHTTP(w, r)
		}))
	}
}

// routeWebhookTo serves one webhook of a configuration from this process.
func routeWebhookTo(t *testing.T, w map[string]any, handler http.Handler) {
	ctrllog.SetLogger(logr.Discard()) // without a logger, controller-runtime prints a stack trace
	server := httptest.NewTLSServer(handler)
	t.Cleanup(server.Close)
	path, _, _ := unstructured.NestedString(w, "clientConfig", "service", "path")
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	w["clientConfig"] = map[string]any{"url": server.URL + path, "caBundle": base64.StdEncoding.EncodeToString(authority)}
	w["timeoutSeconds"] = int64(30) // tests run on busy machines
}

func (d *sliceAdmissionFixture) createSlice(t *testing.T, endpoints []discoveryv1.Endpoint) *discoveryv1.EndpointSlice {
	t.Helper()
	slice, err := d.kubernetesSlices.Create(t.Context(), &discoveryv1.EndpointSlice{
		GenerateName: "web-", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}, Annotations: map[string]string{"team": "shop"},
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Service", Name: "web", UID: "web"}},
		AddressType:     discoveryv1.AddressTypeIPv4, Endpoints: endpoints, Ports: []discoveryv1.EndpointPort{{Port: new(int32(80))}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return slice
}

func annotationPatch(key, value string) []byte {
	return fmt.Appendf(nil, `{"metadata": {"annotations": {%q: %q}}}`, key, value)
}

// dryRunAnnotate returns the condition letters that a slice would have if its out-of-service annotation named
// the first pod.
func (d *sliceAdmissionFixture) dryRunAnnotate(t *testing.T, slice *discoveryv1.EndpointSlice) string {
	t.Helper()
	got, err := d.kubernetesSlices.Patch(t.Context(), slice.Name, types.MergePatchType, annotationPatch(outOfServiceAnnotation, podUIDs(0)), dryRunPatchOptions)
	if err != nil {
		t.Fatal(err)
	}
	return conditionLetters(got)
}

func TestAdmissionMarksNamedEndpoints(t *testing.T) {
	repeat := strings.Repeat
	forEachAdmission(t, func(t *testing.T, d *sliceAdmissionFixture) {
		for _, tt := range []struct {
			name, before, named, want string
			withoutPod                bool // the first endpoint has no targetRef
		}{
			{name: "a named pod looks like one in a rolling update", before: "RRR", named: podUIDs(1), want: "RTR"},
			{name: "several pods can be named", before: "RRR", named: podUIDs(2, 0), want: "TRT"},
			{name: "a pod can be named twice", before: "RR", named: podUIDs(0, 0), want: "TR"},
			{name: "a pod that doesn't serve stays so", before: "NR", named: podUIDs(0), want: "XR"},
			{name: "a terminating pod stays so", before: "TR", named: podUIDs(0), want: "TR"},
			{name: "an endpoint without conditions is marked", before: "-R", named: podUIDs(0), want: "tR"},
			{name: "an endpoint without conditions counts as ready", before: "R-", named: podUIDs(0), want: "T-"},
			{name: "the only endpoint stays", before: "R", named: podUIDs(0), want: "R"},
			{name: "the last ready endpoint stays", before: "RNTX", named: podUIDs(0), want: "RNTX"},
			{name: "all stay if all ready ones are named", before: "RRN", named: podUIDs(0, 1), want: "RRN"},
			{name: "a terminating pod stops serving if no pod is ready", before: "TNT", named: podUIDs(0), want: "XNT"},
			{name: "a pod that isn't terminating stays so if no pod is ready", before: "NT", named: podUIDs(0), want: "NT"},
			{name: "a terminating pod serves as long as a named pod is ready", before: "TR", named: podUIDs(0, 1), want: "TR"},
			{name: "a pod of another slice changes nothing", before: "RR", named: podUIDs(7), want: "RR"},
			{name: "the beginning of a UID names no pod", before: "RR", named: podUIDs(0)[:35], want: "RR"},
			{name: "an empty annotation names no pod", before: "RR", named: "", want: "RR", withoutPod: true},
			{name: "an empty item names no pod", before: "RRR", named: "," + podUIDs(1) + ",", want: "RTR", withoutPod: true},
			{name: "an endpoint without a pod counts as ready", before: "RR", named: podUIDs(1), want: "RT", withoutPod: true},
			{name: "a slice can be empty", before: "", named: podUIDs(0), want: ""},
			{name: "99 of 100 endpoints", before: repeat("R", 100), named: firstPodUIDs(99), want: repeat("T", 99) + "R"},
			{name: "the last of 1,000 endpoints", before: repeat("R", 1000), named: podUIDs(999), want: repeat("R", 999) + "T"},
			{name: "900 of 1,000 endpoints", before: repeat("R", 1000), named: firstPodUIDs(900), want: repeat("T", 900) + repeat("R", 100)},
		} {
			t.Run(tt.name, func(t *testing.T) {
				unmarked := endpointsFromLetters(tt.before)
				if tt.withoutPod {
					unmarked[0].TargetRef = nil
				}
				slice, err := d.controllerSlices.Patch(t.Context(), d.createSlice(t, unmarked).Name, types.MergePatchType, annotationPatch(outOfServiceAnnotation, tt.named), metav1.PatchOptions{})
				if err != nil {
					t.Fatal(err)
				}
				if got := conditionLetters(slice); got != tt.want {
					t.Errorf("after Rollcall's patch, the endpoints are %s, want %s", got, tt.want)
				}
				slice.Endpoints = unmarked
				if slice, err = d.kubernetesSlices.Update(t.Context(), slice, metav1.UpdateOptions{}); err != nil {
					t.Fatal(err)
				}
				if got := conditionLetters(slice); got != tt.want {
					t.Errorf("after an update by Kubernetes, the endpoints are %s, want %s", got, tt.want)
				}
				version := slice.ResourceVersion
				slice.Endpoints = unmarked
				if slice, err = d.kubernetesSlices.Update(t.Context(), slice, metav1.UpdateOptions{}); err != nil || slice.ResourceVersion != version {
					t.Errorf("the same update again changes the slice, which would cause a loop (%v)", err)
				}
			})
		}
	})
}

func TestEndpointsComeBack(t *testing.T) {
	forEachAdmission(t, func(t *testing.T, d *sliceAdmissionFixture) {
		// lettersAfterRewrite takes the first of two pods out of service, and calls change. Then it writes
		// the unmarked endpoints as Kubernetes does, and returns their condition letters.
		lettersAfterRewrite := func(change func(name string), unmarked string) string {
			t.Helper()
			slice, err := d.controllerSlices.Patch(t.Context(), d.createSlice(t, endpointsFromLetters("RR")).Name, types.MergePatchType, annotationPatch(outOfServiceAnnotation, podUIDs(0)), metav1.PatchOptions{})
			if err != nil || conditionLetters(slice) != "TR" {
				t.Fatalf("the endpoints are %s (%v)", conditionLetters(slice), err)
			}
			change(slice.Name)
			if slice, err = d.kubernetesSlices.Get(t.Context(), slice.Name, metav1.GetOptions{}); err != nil {
				t.Fatal(err)
			}
			slice.Endpoints = endpointsFromLetters(unmarked)
			if slice, err = d.kubernetesSlices.Update(t.Context(), slice, metav1.UpdateOptions{}); err != nil {
				t.Fatal(err)
			}
			return conditionLetters(slice)
		}
		if got := lettersAfterRewrite(func(string) {}, "RN"); got != "RN" {
			t.Errorf("after the other pod has failed, the endpoints are %s", got)
		}
		if got := lettersAfterRewrite(func(name string) {
			patch := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: null}, "labels": {%q: "1"}}}`, outOfServiceAnnotation, v1alpha1.ResyncLabel)
			if _, err := d.controllerSlices.Patch(t.Context(), name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
				t.Error(err)
			}
		}, "RR"); got != "RR" {
			t.Errorf("without the annotation, the endpoints are %s", got)
		}

		probe := d.createSlice(t, endpointsFromLetters("RR"))
		other, err := d.kubernetesSlices.Patch(t.Context(), probe.Name, types.MergePatchType, annotationPatch(v1alpha1.OutOfServiceAnnotation("elsewhere"), podUIDs(0)), dryRunPatchOptions)
		if err != nil || conditionLetters(other) != "RR" {
			t.Errorf("with the annotation of another installation, the endpoints are %s (%v)", conditionLetters(other), err)
		}
		binding := d.objects.mustFind(t, "RoleBinding", "rollcall-installation")
		if got := lettersAfterRewrite(func(string) {
			d.deleteObject(t, binding) // deleting the installation's namespace would delete the RoleBinding too
			harness.Eventually(t, "admission ends with the installation", func() bool { return d.dryRunAnnotate(t, probe) == "RR" })
		}, "RR"); got != "RR" {
			t.Errorf("without the installation, the endpoints are %s", got)
		}
		if err := d.apply(t, binding); err != nil { // the cleanup deletes the RoleBinding, so it must exist
			t.Fatal(err)
		}
	})
}

func TestWebhookHasAFallbackAndNeverBlocksUpdates(t *testing.T) {
	d := newSliceAdmissionFixture(t, "Webhook")
	slice := d.createSlice(t, endpointsFromLetters("RR"))
	for _, tt := range []struct {
		name  string
		patch []byte
		down  [2]bool
		calls [2]bool
		want  string
	}{
		{"a slice without the annotation isn't sent", annotationPatch("team", "mail"), [2]bool{}, [2]bool{}, "RR"},
		{"one call is enough", annotationPatch(outOfServiceAnnotation, podUIDs(0)), [2]bool{}, [2]bool{true, false}, "TR"},
		{"the fallback answers if no controller is ready", annotationPatch(outOfServiceAnnotation, podUIDs(0)), [2]bool{true, false}, [2]bool{true, true}, "TR"},
		{"the update passes if no controller runs", annotationPatch(outOfServiceAnnotation, podUIDs(0)), [2]bool{true, true}, [2]bool{true, true}, "RR"},
	} {
		for i := range d.webhookCalls {
			d.webhookCalls[i].Store(0)
			d.webhookDown[i].Store(tt.down[i])
		}
		got, err := d.kubernetesSlices.Patch(t.Context(), slice.Name, types.MergePatchType, tt.patch, dryRunPatchOptions)
		if calls := [2]bool{d.webhookCalls[0].Load() > 0, d.webhookCalls[1].Load() > 0}; err != nil || conditionLetters(got) != tt.want || calls != tt.calls {
			t.Errorf("%s: the endpoints are %s after the calls %v (%v), want %s after %v", tt.name, conditionLetters(got), calls, err, tt.want, tt.calls)
		}
	}
}

// With more permissions, the controller could redirect or stop the traffic of any Service.
func TestControllerCanChangeOnlyItsAnnotationAndLabelOfSlices(t *testing.T) {
	forEachAdmission(t, func(t *testing.T, d *sliceAdmissionFixture) {
		slice := d.createSlice(t, endpointsFromLetters("RRNT"))
		add := func(path, value string) string {
			return fmt.Sprintf(`{"op": "add", "path": %q, "value": %s}`, path, value)
		}
		remove := func(path string) string { return fmt.Sprintf(`{"op": "remove", "path": %q}`, path) }
		annotate := func(indexes ...int) string {
			return add("/metadata/annotations/"+strings.ReplaceAll(outOfServiceAnnotation, "/", "~1"), `"`+podUIDs(indexes...)+`"`)
		}
		const marked = `{"ready": false, "serving": true, "terminating": true}`
		patch := func(operations ...string) error {
			_, err := d.controllerSlices.Patch(t.Context(), slice.Name, types.JSONPatchType, []byte("["+strings.Join(operations, ",")+"]"), dryRunPatchOptions)
			return err
		}
		if err := patch(annotate(0), add("/metadata/labels/rollcall.dev~1resync", `"1"`)); err != nil {
			t.Errorf("its annotation and its label: %v", err)
		}
		for what, operation := range map[string]string{
			"adding an endpoint":                    add("/endpoints/-", `{"addresses": ["10.9.9.9"]}`),
			"adding an address":                     add("/endpoints/1/addresses/-", `"10.9.9.9"`),
			"changing an address":                   add("/endpoints/0/addresses", `["10.9.9.9"]`),
			"removing an endpoint":                  remove("/endpoints/2"),
			"removing all endpoints":                remove("/endpoints"),
			"making an endpoint ready":              add("/endpoints/2/conditions/ready", "true"),
			"making an endpoint ready by default":   remove("/endpoints/2/conditions/ready"),
			"making an endpoint serve":              add("/endpoints/2/conditions/serving", "true"),
			"stopping an endpoint from serving":     add("/endpoints/3/conditions/serving", "false"),
			"ending the termination of an endpoint": add("/endpoints/3/conditions/terminating", "false"),
			"marking an endpoint that isn't named":  add("/endpoints/1/conditions", marked),
			"changing the pod of an endpoint":       add("/endpoints/1/targetRef/name", `"other"`),
			"changing the node of an endpoint":      add("/endpoints/1/nodeName", `"other"`),
			"adding a zone":                         add("/endpoints/1/zone", `"a"`),
			"adding a host name":                    add("/endpoints/1/hostname", `"db"`),
			"adding hints":                          add("/endpoints/1/hints", `{"forZones": [{"name": "a"}]}`),
			"changing a port":                       add("/ports/0/port", "81"),
			"removing the ports":                    remove("/ports"),
			"changing the Service":                  add("/metadata/labels/kubernetes.io~1service-name", `"bank"`),
			"removing the Service":                  remove("/metadata/labels"),
			"adding another label":                  add("/metadata/labels/tier", `"gold"`),
			"changing another annotation":           add("/metadata/annotations/team", `"mail"`),
			"removing another annotation":           remove("/metadata/annotations/team"),
			"the annotation of another namespace":   add("/metadata/annotations/out-of-service.rollcall.dev~1elsewhere", `"a"`),
			"removing the owner":                    remove("/metadata/ownerReferences"),
			"adding a finalizer":                    add("/metadata/finalizers", `["example.com/never"]`),
		} {
			for _, operations := range [][]string{{operation}, {annotate(0), operation}} {
				if err := patch(operations...); err == nil || !strings.Contains(err.Error(), "may change only") {
					t.Errorf("%s, in %d operations: got %v, want a refusal", what, len(operations), err)
				}
			}
		}
		if err := patch(annotate(0, 1), add("/endpoints/0/conditions", marked), add("/endpoints/1/conditions", marked)); err == nil {
			t.Error("the controller can mark the last ready endpoints itself")
		}
		if err := patch(annotate(0, 1, 2), add("/endpoints/2/conditions/ready", "true")); err == nil {
			t.Error("the controller can make a named endpoint ready")
		}
		if err := patch(annotate(2), add("/endpoints/2/conditions/serving", "true")); err == nil {
			t.Error("the controller can make a named endpoint serve")
		}
	})
}
