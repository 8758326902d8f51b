package webhook

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// podFixture is a labelled Service with a Deployment and its ReplicaSet, in a real API server.
type podFixture struct {
	api     kubernetes.Interface
	handler http.Handler
	pod     *corev1.Pod
	// read has all that the handler has read from the API server.
	read bytes.Buffer
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func newPodFixture(t *testing.T) *podFixture {
	cp, ctx := controlplane.ForTest(t), t.Context()
	ns, config := cp.CreateNamespace(t, "pods"), rest.CopyConfig(cp.AdminConfig())
	config.QPS = -1
	f := &podFixture{api: kubernetes.NewForConfigOrDie(config)}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	labels := map[string]string{"app": "web", appsv1.DefaultDeploymentUniqueLabelKey: "abc"}
	selector := &metav1.LabelSelector{MatchLabels: labels}
	template := corev1.PodTemplateSpec{Namespace: ns, Labels: labels, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Image: "app"}}}}
	must(f.api.CoreV1().Services(ns).Create(ctx, &corev1.Service{
		Name: "web", Labels: map[string]string{v1alpha1.ModeLabel: "Automatic"},
		Spec: corev1.ServiceSpec{Selector: labels, ClusterIP: corev1.ClusterIPNone},
	}, metav1.CreateOptions{}))
	must(f.api.AppsV1().Deployments(ns).Create(ctx, &appsv1.Deployment{
		Name: "web", Spec: appsv1.DeploymentSpec{Selector: selector, Template: template},
	}, metav1.CreateOptions{}))
	rs, err := f.api.AppsV1().ReplicaSets(ns).Create(ctx, &appsv1.ReplicaSet{
		Name: "web-abc", Spec: appsv1.ReplicaSetSpec{Selector: selector, Template: template},
	}, metav1.CreateOptions{})
	must(rs, err)
	f.pod = &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
	f.pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(rs, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return transportFunc(func(r *http.Request) (*http.Response, error) {
			response, err := next.RoundTrip(r)
			if err == nil {
				response.Body = struct {
					io.Reader
					io.Closer
				}{io.TeeReader(response.Body, &f.read), response.Body}
			}
			return response, err
		})
	})
	f.handler, err = PodHandler(config, v1alpha1.Installation{Namespace: "home"}, 5*time.Second)
	must(f.handler, err)
	harness.Eventually(t, "the pod gets the hook", func() bool { return strings.Contains(f.patch(t), "preStop") })
	return f
}

// patch returns what the handler changes in the new pod.
func (f *podFixture) patch(t *testing.T) string {
	t.Helper()
	review := admissionv1.AdmissionReview{Request: &admissionv1.AdmissionRequest{Operation: admissionv1.Create, Namespace: f.pod.Namespace}}
	review.Request.Object.Object = f.pod
	body, err := json.Marshal(review)
	if err != nil {
		t.Fatal(err)
	}
	request, answer := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/pods", bytes.NewReader(body)), httptest.NewRecorder()
	request.Header.Set("Content-Type", "application/json")
	f.handler.ServeHTTP(answer, request)
	if err := json.Unmarshal(answer.Body.Bytes(), &review); err != nil || !review.Response.Allowed || len(review.Response.Warnings) > 0 {
		t.Fatalf("%v: %s", err, answer.Body)
	}
	return string(review.Response.Patch)
}

func TestAnOptOutOnTheDeploymentLeavesItsPodsUntouched(t *testing.T) {
	f := newPodFixture(t)
	deployments := f.api.AppsV1().Deployments(f.pod.Namespace)
	for _, c := range []struct {
		labels, annotations map[string]string
		getsHook            bool
	}{
		{annotations: map[string]string{v1alpha1.PreStopAnnotation: "Off"}},
		{labels: map[string]string{v1alpha1.ModeLabel: "Off"}},
		{labels: map[string]string{v1alpha1.ModeLabel: "Automatic"}, getsHook: true},
	} {
		d, err := deployments.Get(t.Context(), "web", metav1.GetOptions{})
		if err == nil {
			d.Labels, d.Annotations = c.labels, c.annotations
			_, err = deployments.Update(t.Context(), d, metav1.UpdateOptions{})
		}
		if err != nil {
			t.Fatal(err)
		}
		if patch := f.patch(t); c.getsHook && !strings.Contains(patch, "preStop") || !c.getsHook && patch != "" {
			t.Errorf("%+v: got the patch %q", c, patch)
		}
	}
}

func TestANewPodReadsOnlyAFewOfItsSiblings(t *testing.T) {
	const siblings, few = 30, 10
	f := newPodFixture(t)
	pods := f.api.CoreV1().Pods(f.pod.Namespace)
	for i := range siblings {
		sibling := f.pod.DeepCopy()
		sibling.Name = fmt.Sprint("sibling-", i)
		if _, err := pods.Create(t.Context(), sibling, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	harness.Eventually(t, "the API server's cache has all pods", func() bool {
		all, err := pods.List(t.Context(), metav1.ListOptions{ResourceVersion: fromWatchCache})
		return err == nil && len(all.Items) == siblings
	})
	f.read.Reset()
	if patch := f.patch(t); !strings.Contains(patch, "preStop") {
		t.Errorf("got the patch %q, want the hook", patch)
	}
	if n := strings.Count(f.read.String(), "sibling-"); n == 0 || n > few {
		t.Errorf("the webhook has read %d pods, want 1 to %d", n, few)
	}
}
