package execute

import (
	"context"
	"errors"
	"strings"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/decision/effect"
)

// evictPod evicts a pod. A refusal is a result and not an error, so that the status shows it at once.
func (x *Executor) evictPod(ctx context.Context, e effect.EvictPod) (r effect.Result, err error) {
	r.Confirmed, err = x.podReadiness.Evict(ctx, e.Pod, e.UID)
	if r.Confirmed {
		x.cfg.Logger.Warn("Server evicted, because it hangs", "server", e.Pod)
	}
	r.Refusal = evictionRefusal(err)
	if r.Refusal == "" {
		return r, err
	}
	x.cfg.Retrier.Count(retryMetricLabel(e))
	if x.markWarningIfNew("evict " + string(e.UID)) {
		x.cfg.Logger.Warn("The API server refuses to evict a server that hangs. The controller keeps trying", "server", e.Pod, "error", err)
	}
	return r, nil
}

// testEviction asks with a dry run whether the API server would evict a pod.
func (x *Executor) testEviction(ctx context.Context, e effect.TestEviction) (r effect.Result, err error) {
	key := parseObjectKey(e.Pod)
	pod := metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name}
	// Set DryRun both in the DeleteOptions and on the request. The API server accepts either, but admission webhooks
	// see only the option of the request.
	options := &metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}, Preconditions: metav1.NewUIDPreconditions(string(e.UID))}
	err = x.cfg.Client.SubResource("eviction").Create(ctx, &corev1.Pod{ObjectMeta: pod}, &policyv1.Eviction{ObjectMeta: pod, DeleteOptions: options}, client.DryRunAll)
	r.Refusal = evictionRefusal(err)
	if r.Refusal != "" {
		return r, nil
	}
	return r, err
}

// evictionRefusal returns the API server's explanation if a disruption budget, an admission webhook or an
// admission policy has refused an eviction. For other errors it returns "".
func evictionRefusal(err error) string {
	if cause, ok := apierrors.StatusCause(err, policyv1.DisruptionBudgetCause); ok {
		return strings.TrimSuffix(cause.Message, ".")
	}
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		return ""
	}
	// These refusals have no status code or cause of their own.
	message := status.Status().Message
	for _, words := range []string{"more than one PodDisruptionBudget", "denied the request", "denied request"} {
		if strings.Contains(message, words) {
			return strings.TrimSuffix(message, ".")
		}
	}
	return ""
}
