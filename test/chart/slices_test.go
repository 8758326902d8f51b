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

// outOfService is the name of the policy, and of the webhook's configuration.
const outOfService = "rollcall-out-of-service." + namespace

var annotation = v1alpha1.OutOfServiceAnnotation(namespace)

// conditions are those of an endpoint, by the letter that stands for them in these tests.
var conditions = map[rune]discoveryv1.EndpointConditions{
	'R': {Ready: new(true), Serving: new(true), Terminating: new(false)},   // ready
	'N': {Ready: new(false), Serving: new(false), Terminating: new(false)}, // not ready
	'T': {Ready: new(false), Serving: new(true), Terminating: new(true)},   // terminating
	'X': {Ready: new(false), Serving: new(false), Terminating: new(true)},  // terminating and not serving
	'-': {},                                                                // unknown, which counts as ready
	't': {Ready: new(false), Terminating: new(true)},                       // terminating, and the rest unknown
}

// uids returns the annotation's value for the pods with these indexes.
func uids(indexes ...int) string {
	var all []string
	for _, i := range indexes {
		all = append(all, fmt.Sprintf("00000000-0000-4000-8000-%012d", i))
	}
	return strings.Join(all, ",")
}

// firstUIDs returns the annotation's value for the first n pods.
func firstUIDs(n int) string {
	indexes := make([]int, n)
	for i := range indexes {
		indexes[i] = i
	}
	return uids(indexes...)
}

// endpoints returns one endpoint for each letter.
func endpoints(letters string) []discoveryv1.Endpoint {
	var all []discoveryv1.Endpoint
	for i, letter := range letters {
		all = append(all, discoveryv1.Endpoint{
			Addresses: []string{fmt.Sprintf("10.1.%d.%d", i/250, 1+i%250)}, Conditions: conditions[letter], NodeName: new("node"),
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Name: fmt.Sprint("web-", i), UID: types.UID(uids(i))},
		})
	}
	return all
}

func letters(slice *discoveryv1.EndpointSlice) string {
	var all []rune
	for _, e := range slice.Endpoints {
		found := '?'
		for letter, c := range conditions {
			if c.String() == e.Conditions.String() {
				found = letter
			}
		}
		all = append(all, found)
	}
	return string(all)
}

// diverting is an installation's admission for EndpointSlices, in a real API server.
type diverting struct {
	*cluster
	objects rendering
	// kubernetes writes slices like Kubernetes' own controller, and controller has the account of Rollcall's.
	kubernetes, controller typeddiscoveryv1.EndpointSliceInterface
	// calls and down are for the webhook, and for its fallback.
	calls [2]atomic.Int32
	down  [2]atomic.Bool
}

// as returns a client with a ServiceAccount of the installation.
func as(t *testing.T, account string) kubernetes.Interface {
	t.Helper()
	config := rest.CopyConfig(controlplane.ForTest(t).AdminConfig())
	config.Impersonate = rest.ImpersonationConfig{UserName: "system:serviceaccount:" + namespace + ":" + account}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// install applies the objects with these names until the test ends.
func (c *cluster) install(t *testing.T, r rendering, names ...string) {
	t.Helper()
	c.namespace(t, namespace)
	for _, o := range r {
		if slices.Contains(names, o.GetName()) {
			if err := c.apply(t, o); err != nil {
				t.Fatalf("%s: %v", key(o), err)
			}
			t.Cleanup(func() { c.remove(t, o) })
		}
	}
}

// eachAdmission runs a test with the policy, and with the webhook.
func eachAdmission(t *testing.T, test func(*testing.T, *diverting)) {
	for _, admission := range []string{"Policy", "Webhook"} {
		t.Run(admission, func(t *testing.T) { test(t, newDiverting(t, admission)) })
	}
}

func newDiverting(t *testing.T, admission string) *diverting {
	t.Helper()
	d := &diverting{cluster: newCluster(t), objects: render(t, "--set", "endpointSlices.admission="+admission)}
	home := controlplane.ForTest(t).CreateNamespace(t, "slices")
	d.kubernetes, d.controller = d.core.DiscoveryV1().EndpointSlices(home), as(t, "rollcall-controller").DiscoveryV1().EndpointSlices(home)
	if admission == "Webhook" {
		d.serve(t, d.objects.find(t, "MutatingWebhookConfiguration", outOfService))
	}
	probe := d.create(t, endpoints("RR"))
	harness.Eventually(t, "the admission of the last test has ended", func() bool { return d.marks(t, probe) == "RR" })
	d.install(t, d.objects, "rollcall-installation", outOfService, "rollcall-diverter."+namespace)
	harness.Eventually(t, "the API server applies the admission", func() bool { return d.marks(t, probe) == "TR" })
	harness.Eventually(t, "the API server restricts the controller", func() bool {
		_, err := d.controller.Patch(t.Context(), probe.Name, types.MergePatchType, []byte(`{"metadata": {"labels": {"a": "b"}}}`), dryRun)
		return err != nil && strings.Contains(err.Error(), "may change only")
	})
	return d
}

var dryRun = metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}}

// serve points the configuration to servers in this process, because no Service works here.
func (d *diverting) serve(t *testing.T, configuration *unstructured.Unstructured) {
	ctrllog.SetLogger(logr.Discard()) // without a logger, it prints a stack
	handler := webhook.Handler(namespace)
	for i, w := range configuration.Object["webhooks"].([]any) {
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if d.calls[i].Add(1); d.down[i].Load() {
				panic(http.ErrAbortHandler)
			}
			handler.ServeHTTP(w, r)
		}))
		t.Cleanup(server.Close)
		w := w.(map[string]any)
		path, _, _ := unstructured.NestedString(w, "clientConfig", "service", "path")
		authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
		w["clientConfig"] = map[string]any{"url": server.URL + path, "caBundle": base64.StdEncoding.EncodeToString(authority)}
		w["timeoutSeconds"] = int64(30) // tests run on busy machines
	}
}

func (d *diverting) create(t *testing.T, endpoints []discoveryv1.Endpoint) *discoveryv1.EndpointSlice {
	t.Helper()
	slice, err := d.kubernetes.Create(t.Context(), &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{
			GenerateName: "web-", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}, Annotations: map[string]string{"team": "shop"},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Service", Name: "web", UID: "web"}},
		},
		AddressType: discoveryv1.AddressTypeIPv4, Endpoints: endpoints, Ports: []discoveryv1.EndpointPort{{Port: new(int32(80))}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return slice
}

func naming(key, value string) []byte {
	return fmt.Appendf(nil, `{"metadata": {"annotations": {%q: %q}}}`, key, value)
}

// marks returns the conditions that a slice would have if its annotation named the first pod.
func (d *diverting) marks(t *testing.T, slice *discoveryv1.EndpointSlice) string {
	t.Helper()
	got, err := d.kubernetes.Patch(t.Context(), slice.Name, types.MergePatchType, naming(annotation, uids(0)), dryRun)
	if err != nil {
		t.Fatal(err)
	}
	return letters(got)
}

func TestAdmissionMarksNamedEndpoints(t *testing.T) {
	repeat := strings.Repeat
	eachAdmission(t, func(t *testing.T, d *diverting) {
		for _, tt := range []struct {
			name, before, named, want string
			withoutPod                bool // the first endpoint has no targetRef
		}{
			{name: "a named pod looks like one in a rolling update", before: "RRR", named: uids(1), want: "RTR"},
			{name: "several pods can be named", before: "RRR", named: uids(2, 0), want: "TRT"},
			{name: "a pod can be named twice", before: "RR", named: uids(0, 0), want: "TR"},
			{name: "a pod that doesn't serve stays so", before: "NR", named: uids(0), want: "XR"},
			{name: "a terminating pod stays so", before: "TR", named: uids(0), want: "TR"},
			{name: "an endpoint without conditions is marked", before: "-R", named: uids(0), want: "tR"},
			{name: "an endpoint without conditions counts as ready", before: "R-", named: uids(0), want: "T-"},
			{name: "the only endpoint stays", before: "R", named: uids(0), want: "R"},
			{name: "the last ready endpoint stays", before: "RNTX", named: uids(0), want: "RNTX"},
			{name: "all stay if all ready ones are named", before: "RRN", named: uids(0, 1), want: "RRN"},
			{name: "a pod of another slice changes nothing", before: "RR", named: uids(7), want: "RR"},
			{name: "the beginning of a UID names no pod", before: "RR", named: uids(0)[:35], want: "RR"},
			{name: "an empty annotation names no pod", before: "RR", named: "", want: "RR", withoutPod: true},
			{name: "an empty item names no pod", before: "RRR", named: "," + uids(1) + ",", want: "RTR", withoutPod: true},
			{name: "an endpoint without a pod counts as ready", before: "RR", named: uids(1), want: "RT", withoutPod: true},
			{name: "a slice can be empty", before: "", named: uids(0), want: ""},
			{name: "99 of 100 endpoints", before: repeat("R", 100), named: firstUIDs(99), want: repeat("T", 99) + "R"},
			{name: "the last of 1,000 endpoints", before: repeat("R", 1000), named: uids(999), want: repeat("R", 999) + "T"},
			{name: "900 of 1,000 endpoints", before: repeat("R", 1000), named: firstUIDs(900), want: repeat("T", 900) + repeat("R", 100)},
		} {
			t.Run(tt.name, func(t *testing.T) {
				truth := endpoints(tt.before)
				if tt.withoutPod {
					truth[0].TargetRef = nil
				}
				slice, err := d.controller.Patch(t.Context(), d.create(t, truth).Name, types.MergePatchType, naming(annotation, tt.named), metav1.PatchOptions{})
				if err != nil {
					t.Fatal(err)
				}
				if got := letters(slice); got != tt.want {
					t.Errorf("after Rollcall's patch, the endpoints are %s, want %s", got, tt.want)
				}
				slice.Endpoints = truth
				if slice, err = d.kubernetes.Update(t.Context(), slice, metav1.UpdateOptions{}); err != nil {
					t.Fatal(err)
				}
				if got := letters(slice); got != tt.want {
					t.Errorf("after an update by Kubernetes, the endpoints are %s, want %s", got, tt.want)
				}
				version := slice.ResourceVersion
				slice.Endpoints = truth
				if slice, err = d.kubernetes.Update(t.Context(), slice, metav1.UpdateOptions{}); err != nil || slice.ResourceVersion != version {
					t.Errorf("the same update again changes the slice, which would cause a loop (%v)", err)
				}
			})
		}
	})
}

func TestEndpointsComeBack(t *testing.T) {
	eachAdmission(t, func(t *testing.T, d *diverting) {
		// rewritten takes the first of two pods out of service, and lets Kubernetes write the slice after a change.
		rewritten := func(change func(name string), truth string) string {
			t.Helper()
			slice, err := d.controller.Patch(t.Context(), d.create(t, endpoints("RR")).Name, types.MergePatchType, naming(annotation, uids(0)), metav1.PatchOptions{})
			if err != nil || letters(slice) != "TR" {
				t.Fatalf("the endpoints are %s (%v)", letters(slice), err)
			}
			change(slice.Name)
			if slice, err = d.kubernetes.Get(t.Context(), slice.Name, metav1.GetOptions{}); err != nil {
				t.Fatal(err)
			}
			slice.Endpoints = endpoints(truth)
			if slice, err = d.kubernetes.Update(t.Context(), slice, metav1.UpdateOptions{}); err != nil {
				t.Fatal(err)
			}
			return letters(slice)
		}
		if got := rewritten(func(string) {}, "RN"); got != "RN" {
			t.Errorf("after the other pod has failed, the endpoints are %s", got)
		}
		if got := rewritten(func(name string) {
			patch := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: null}, "labels": {%q: "1"}}}`, annotation, v1alpha1.ResyncLabel)
			if _, err := d.controller.Patch(t.Context(), name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
				t.Error(err)
			}
		}, "RR"); got != "RR" {
			t.Errorf("without the annotation, the endpoints are %s", got)
		}

		probe := d.create(t, endpoints("RR"))
		other, err := d.kubernetes.Patch(t.Context(), probe.Name, types.MergePatchType, naming(v1alpha1.OutOfServiceAnnotation("elsewhere"), uids(0)), dryRun)
		if err != nil || letters(other) != "RR" {
			t.Errorf("with the annotation of another installation, the endpoints are %s (%v)", letters(other), err)
		}
		binding := d.objects.find(t, "RoleBinding", "rollcall-installation")
		if got := rewritten(func(string) {
			d.remove(t, binding) // as the deletion of the installation's namespace does
			harness.Eventually(t, "admission ends with the installation", func() bool { return d.marks(t, probe) == "RR" })
		}, "RR"); got != "RR" {
			t.Errorf("without the installation, the endpoints are %s", got)
		}
		if err := d.apply(t, binding); err != nil { // the cleanup expects it
			t.Fatal(err)
		}
	})
}

func TestWebhookHasAFallbackAndNeverBlocksUpdates(t *testing.T) {
	d := newDiverting(t, "Webhook")
	slice := d.create(t, endpoints("RR"))
	for _, tt := range []struct {
		name  string
		patch []byte
		down  [2]bool
		calls [2]bool
		want  string
	}{
		{"a slice without the annotation isn't sent", naming("team", "mail"), [2]bool{}, [2]bool{}, "RR"},
		{"one call is enough", naming(annotation, uids(0)), [2]bool{}, [2]bool{true, false}, "TR"},
		{"the fallback answers if no controller is ready", naming(annotation, uids(0)), [2]bool{true, false}, [2]bool{true, true}, "TR"},
		{"the update passes if no controller runs", naming(annotation, uids(0)), [2]bool{true, true}, [2]bool{true, true}, "RR"},
	} {
		for i := range d.calls {
			d.calls[i].Store(0)
			d.down[i].Store(tt.down[i])
		}
		got, err := d.kubernetes.Patch(t.Context(), slice.Name, types.MergePatchType, tt.patch, dryRun)
		if calls := [2]bool{d.calls[0].Load() > 0, d.calls[1].Load() > 0}; err != nil || letters(got) != tt.want || calls != tt.calls {
			t.Errorf("%s: the endpoints are %s after the calls %v (%v), want %s after %v", tt.name, letters(got), calls, err, tt.want, tt.calls)
		}
	}
}

// With more than that, the controller could receive the traffic of any Service, or stop it.
func TestControllerCanChangeOnlyItsAnnotationAndLabelOfSlices(t *testing.T) {
	eachAdmission(t, func(t *testing.T, d *diverting) {
		slice := d.create(t, endpoints("RRNT"))
		add := func(path, value string) string {
			return fmt.Sprintf(`{"op": "add", "path": %q, "value": %s}`, path, value)
		}
		remove := func(path string) string { return fmt.Sprintf(`{"op": "remove", "path": %q}`, path) }
		name := func(indexes ...int) string {
			return add("/metadata/annotations/"+strings.ReplaceAll(annotation, "/", "~1"), `"`+uids(indexes...)+`"`)
		}
		const marked = `{"ready": false, "serving": true, "terminating": true}`
		patch := func(operations ...string) error {
			_, err := d.controller.Patch(t.Context(), slice.Name, types.JSONPatchType, []byte("["+strings.Join(operations, ",")+"]"), dryRun)
			return err
		}
		if err := patch(name(0), add("/metadata/labels/rollcall.dev~1resync", `"1"`)); err != nil {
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
			for _, operations := range [][]string{{operation}, {name(0), operation}} {
				if err := patch(operations...); err == nil || !strings.Contains(err.Error(), "may change only") {
					t.Errorf("%s, in %d operations: got %v, want a refusal", what, len(operations), err)
				}
			}
		}
		if err := patch(name(0, 1), add("/endpoints/0/conditions", marked), add("/endpoints/1/conditions", marked)); err == nil {
			t.Error("the controller can mark the last ready endpoints itself")
		}
		if err := patch(name(0, 1, 2), add("/endpoints/2/conditions/ready", "true")); err == nil {
			t.Error("the controller can make a named endpoint ready")
		}
	})
}
