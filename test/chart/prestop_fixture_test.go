package chart

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/webhook"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

const (
	restricted = "securityContext: {runAsNonRoot: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}"

	podWebhookName       = "zzzz-rollcall-prestop." + releaseNamespace
	podWebhookPermission = "rollcall-namespace-selector." + releaseNamespace
	// preStopValues are all that the hook needs.
	preStopValues = "controller.watchServices=true,controller.preStopSeconds=5"

	// These are the names of two other webhooks. Each merges the pod's annotation of its name into the pod's spec, field by
	// field, as Istio does. The first has a usual name, and the second runs even after Rollcall's.
	usualWebhook, lastWebhook = "sidecar-injector", "zzzzz-injector"
)

// preStopFixture is a real API server with other webhooks for pods.
type preStopFixture struct {
	*testCluster
	objects renderedObjects
	// probe gets the hook.
	probe         *corev1.Pod
	isWebhookDown atomic.Bool
	// refusesCaller makes the webhook answer as if it took the API server for a pod.
	refusesCaller atomic.Bool
	webhookCalls  atomic.Int64
}

func newPreStopFixture(t *testing.T) *preStopFixture {
	f := &preStopFixture{testCluster: newTestCluster(t), objects: renderChart(t, "--set", preStopValues)}
	for _, name := range []string{usualWebhook, lastWebhook} {
		other := parseManifests(t, `{apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: `+name+`}, webhooks: [{
  name: other.example.com, admissionReviewVersions: [v1], sideEffects: None, rules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}],
  matchConditions: [{name: asked, expression: "object.metadata.?annotations[?'`+name+`'].hasValue()"}]}]}`)
		routeWebhookTo(t, webhooksOf(other[0])[0].(map[string]any), mergingAnnotation(name))
		f.applyNamedObjects(t, other, name)
	}
	f.probe = f.prepare(t, preStopCase{services: labelled, annotations: merged(usualWebhook, meshProxy) + ", " + merged(lastWebhook, "hostname: last")})
	harness.Eventually(t, "only the other webhooks change pods", func() bool {
		spec := f.admit(t, f.probe).Spec
		return len(spec.Containers) == 2 && spec.Hostname == "last" && !f.getsHook(t, f.probe)
	})
	return f
}

func webhooksOf(configuration *unstructured.Unstructured) []any {
	return configuration.Object["webhooks"].([]any)
}

// merged returns the annotation that makes another webhook merge these fields into the pod's spec.
func merged(webhookName, spec string) string { return fmt.Sprintf("%s: %q", webhookName, spec) }

func mergingAnnotation(name string) http.Handler {
	return &admission.Webhook{Handler: admission.HandlerFunc(func(_ context.Context, request admission.Request) admission.Response {
		var pod corev1.Pod
		var patch, result []byte
		err := yaml.Unmarshal(request.Object.Raw, &pod)
		if err == nil {
			patch, err = yaml.YAMLToJSON([]byte("spec: {" + pod.Annotations[name] + "}"))
		}
		if err == nil {
			result, err = strategicpatch.StrategicMergePatch(request.Object.Raw, patch, pod)
		}
		if err != nil {
			return admission.Errored(http.StatusBadRequest, err)
		}
		return admission.PatchResponseFromRaw(request.Object.Raw, result)
	})}
}

// install applies what the hook needs, and runs the controller's parts with its permissions. After the test, it deletes
// the objects as Helm does.
func (f *preStopFixture) install(t *testing.T) {
	t.Helper()
	config := rest.CopyConfig(controlplane.ForTest(t).AdminConfig())
	config.Impersonate.UserName = "system:serviceaccount:" + releaseNamespace + ":rollcall-controller"
	installation := v1alpha1.Installation{Namespace: releaseNamespace}
	handler, err := webhook.PodHandler(config, installation, 5*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	chartsWebhook := webhooksOf(f.objects.mustFind(t, "MutatingWebhookConfiguration", podWebhookName))[0]
	routeWebhookTo(t, chartsWebhook.(map[string]any), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f.webhookCalls.Add(1); f.isWebhookDown.Load() {
			panic(http.ErrAbortHandler)
		}
		if f.refusesCaller.Load() {
			http.Error(w, "the webhook answers no pods", http.StatusForbidden)
			return
		}
		handler.ServeHTTP(w, r)
	}))
	// The permission goes last. Otherwise it would hide that the API server hasn't unloaded the admission yet.
	f.applyNamedObjects(t, f.objects, "rollcall-installation")
	t.Cleanup(func() {
		harness.Eventually(t, "pods get no hook", func() bool { return !f.getsHook(t, f.probe) })
	})
	f.applyNamedObjects(t, f.objects, "rollcall-controller."+releaseNamespace, "rollcall-workload-reader."+releaseNamespace, podWebhookPermission, podWebhookName)

	objects, err := cache.New(config, cache.Options{})
	if err != nil {
		t.Fatal(err)
	}
	leader := webhook.NamespaceReconciler{
		Installation: installation, Cache: objects, API: serviceAccountClient(t, "rollcall-controller").AdmissionregistrationV1(), Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, run := range []func(context.Context) error{objects.Start, leader.Run} {
		running.Go(func() {
			if err := run(t.Context()); err != nil && t.Context().Err() == nil {
				t.Error(err)
			}
		})
		objects.WaitForCacheSync(t.Context())
	}
	harness.Eventually(t, "the API server calls the webhook", func() bool { return f.getsHook(t, f.probe) })
}

// prepare creates the objects of a case in a new namespace, which has the Pod Security level restricted. It returns the pod.
func (f *preStopFixture) prepare(t *testing.T, c preStopCase) *corev1.Pod {
	t.Helper()
	ns := controlplane.ForTest(t).CreateNamespace(t, "prestop")
	for _, labels := range []string{"pod-security.kubernetes.io/enforce: restricted", c.namespace} {
		patch, _ := yaml.YAMLToJSON([]byte("metadata: {labels: {" + labels + "}}")) // the API server refuses an empty patch
		if _, err := f.clientset.CoreV1().Namespaces().Patch(t.Context(), ns, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	var manifests []string
	for app, services := range map[string][]string{"web": c.services, "other": c.others} {
		for i, labels := range services {
			manifests = append(manifests, fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %[1]s%[2]d, labels: {%[3]s}}, "+
				"spec: {clusterIP: None, selector: {app: %[1]s}, ports: [{port: 8080}]}}", app, i, labels))
		}
	}
	owner := "apiVersion: apps/v1, kind: ReplicaSet, name: web-abc"
	kind := cmp.Or(c.kind, "Deployment")
	switch kind {
	case "StatefulSet", "DaemonSet":
		owner = "apiVersion: apps/v1, name: web, kind: " + kind
	case "Job":
		owner = "apiVersion: batch/v1, name: web, kind: Job"
	}
	addWorkload := func(kind, name, fields string) {
		manifests = append(manifests, fmt.Sprintf("{apiVersion: apps/v1, kind: %s, metadata: {name: %s}, spec: {selector: {matchLabels: {app: web}}, %s, "+
			"template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: app, %s}]}}}}", kind, name, fields, restricted))
	}
	if kind == "Deployment" || kind == "StatefulSet" {
		addWorkload(kind, "web", cmp.Or(c.workload, "replicas: 2"))
	}
	if kind == "Deployment" || kind == "ReplicaSet" {
		addWorkload("ReplicaSet", "web-abc", "replicas: 2")
	}
	for _, o := range parseManifests(t, strings.Join(manifests, "\n---\n")) {
		o.SetNamespace(ns)
		if err := f.apply(t, o); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
	}
	containers := slices.Clone(c.containers)
	if len(containers) == 0 {
		containers = []string{""}
	}
	for i, fields := range containers {
		containers[i] = fmt.Sprintf("{name: c%d, image: %s, %s, %s}", i, cmp.Or(c.image, "app"), restricted, fields)
	}
	var pod corev1.Pod
	if err := yaml.UnmarshalStrict(fmt.Appendf(nil, "{metadata: {namespace: %s, name: web, labels: {app: web, pod-template-hash: abc}, annotations: {%s}, "+
		"ownerReferences: [{%s, uid: a, controller: true}]}, spec: {automountServiceAccountToken: false, containers: [%s], %s}}",
		ns, c.annotations, owner, strings.Join(containers, ", "), c.spec), &pod); err != nil {
		t.Fatalf("%s: %v", c.name, err)
	}
	if kind == "StatefulSet" {
		pod.Labels["controller-revision-hash"] = "web-2"
	}
	return &pod
}

// admit returns the pod as the API server would store it, without the fields that differ each time.
func (f *preStopFixture) admit(t *testing.T, pod *corev1.Pod) *corev1.Pod {
	t.Helper()
	got, err := f.clientset.CoreV1().Pods(pod.Namespace).Create(context.WithoutCancel(t.Context()), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err != nil {
		t.Fatal(err)
	}
	got.UID, got.CreationTimestamp, got.ManagedFields = "", metav1.Time{}, nil
	return got
}

func (f *preStopFixture) getsHook(t *testing.T, pod *corev1.Pod) bool {
	t.Helper()
	return slices.ContainsFunc(f.admit(t, pod).Spec.Containers, func(c corev1.Container) bool { return c.Lifecycle != nil })
}
