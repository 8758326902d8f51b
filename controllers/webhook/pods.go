package webhook

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/prestop"
)

const (
	// fromWatchCache lets the API server answer a list from its own cache. It then ignores the list's limit.
	fromWatchCache = "0"
	// oldestVersion does the same with NotOlderThan, and the limit holds.
	oldestVersion = "1"
	// maxSiblings is how many pods of a ReplicaSet the webhook reads for each new pod.
	maxSiblings = 10
)

// PodHandler returns the webhook that gives new pods of labelled Services a preStop hook of the given length. It allows
// every request. It reads from the API server, because a cache may lack a Service that was created with its pods, or the
// refusal of the last pod. Its answers show what it has read, so the caller must keep other pods away from it.
func PodHandler(config *rest.Config, installation v1alpha1.Installation, delay time.Duration) (_ http.Handler, err error) {
	config = rest.CopyConfig(config)
	config.QPS = -1 // new pods wait for these requests, and the API server has its own limit
	r := podReviewer{installation: installation, delay: delay}
	if r.api, err = kubernetes.NewForConfig(config); err != nil {
		return nil, err
	}
	if r.metadata, err = metadata.NewForConfig(config); err != nil {
		return nil, err
	}
	return allowing(r.review), nil
}

type podReviewer struct {
	api          kubernetes.Interface
	metadata     metadata.Interface
	installation v1alpha1.Installation
	delay        time.Duration
}

// review decides from scratch each time. The API server calls it again if other admission has changed the pod since.
func (r podReviewer) review(ctx context.Context, request admission.Request) admission.Response {
	warn := func(response admission.Response, cause error) admission.Response {
		return response.WithWarnings(fmt.Sprint("Rollcall can't add a preStop hook to this pod: ", cause))
	}
	unchanged := admission.Allowed("")
	var pod corev1.Pod
	if err := json.Unmarshal(request.Object.Raw, &pod); err != nil {
		return warn(unchanged, err)
	}
	if request.Operation != admissionv1.Create || prestop.IsForeign(&pod, r.installation) {
		return unchanged
	}
	changed := pod.DeepCopy()
	prestop.TakeBack(changed)
	eligibility, readErr := r.decide(ctx, request.Namespace, &pod)
	if eligibility != "" {
		prestop.Apply(changed, eligibility, r.installation, r.delay)
	}
	switch response, err := patchResponse(&pod, changed); {
	case err != nil:
		return warn(unchanged, err)
	case readErr != nil:
		return warn(response, readErr)
	default:
		return response
	}
}

// decide returns "" if no label asks for the hook, or if the pod or its workload opts out.
func (r podReviewer) decide(ctx context.Context, namespace string, pod *corev1.Pod) (v1alpha1.PreStopEligibility, error) {
	ns, err := r.api.CoreV1().Namespaces().Get(ctx, namespace, metav1.GetOptions{})
	if err != nil {
		return "", fmt.Errorf("reading its namespace: %w", err)
	}
	services, err := r.api.CoreV1().Services(namespace).List(ctx, metav1.ListOptions{ResourceVersion: fromWatchCache})
	if err != nil {
		return "", fmt.Errorf("listing its Services: %w", err)
	}
	if !prestop.IsWanted(pod, ns, services.Items, r.installation) {
		return "", nil
	}
	facts := prestop.PodOf(pod)
	workload, err := r.readWorkload(ctx, namespace, facts.Workload)
	if err != nil {
		return "", fmt.Errorf("reading its workload: %w", err)
	}
	if workload.OptsOut {
		return "", nil
	}
	if prestop.Eligibility(facts, workload) == v1alpha1.PreStopEligible {
		if facts.IsRefused, err = r.isRefused(ctx, namespace, metav1.GetControllerOfNoCopy(pod).Name); err != nil {
			return "", fmt.Errorf("reading its ReplicaSet: %w", err)
		}
	}
	return prestop.Eligibility(facts, workload), nil
}

// readWorkload returns the zero value if there is no such workload.
func (r podReviewer) readWorkload(ctx context.Context, namespace string, ref prestop.WorkloadRef) (_ prestop.Workload, err error) {
	var object metav1.Object
	switch ref.Kind {
	case prestop.Deployment:
		object, err = r.api.AppsV1().Deployments(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case prestop.StatefulSet:
		object, err = r.api.AppsV1().StatefulSets(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	}
	if err != nil {
		return prestop.Workload{}, client.IgnoreNotFound(err)
	}
	return prestop.WorkloadOf(object), nil
}

// isRefused reports whether the cluster has refused a pod of a ReplicaSet. The next revision tries the hook again, because
// the cause may have been another, such as a quota.
//
// A few pods are enough to tell, because a policy usually refuses a revision from its first pod on. If they miss a later
// refusal, the ReplicaSet fails once more, and its condition then shows that.
func (r podReviewer) isRefused(ctx context.Context, namespace, replicaSet string) (bool, error) {
	rs, err := r.api.AppsV1().ReplicaSets(namespace).Get(ctx, replicaSet, metav1.GetOptions{})
	if err != nil {
		return false, err
	}
	if prestop.FailsToCreatePods(rs) {
		return true, nil
	}
	selector, err := metav1.LabelSelectorAsSelector(rs.Spec.Selector)
	if err != nil {
		return false, err
	}
	pods, err := r.metadata.Resource(corev1.SchemeGroupVersion.WithResource("pods")).Namespace(namespace).List(ctx, metav1.ListOptions{
		LabelSelector: selector.String(), Limit: maxSiblings, ResourceVersion: oldestVersion, ResourceVersionMatch: metav1.ResourceVersionMatchNotOlderThan,
	})
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(pods.Items, func(p metav1.PartialObjectMetadata) bool {
		return metav1.IsControlledBy(&p, rs) && prestop.WasRefused(&p)
	}), nil
}
