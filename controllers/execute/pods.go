package execute

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clientretry "k8s.io/client-go/util/retry"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

// The controller takes pods out of service and puts them back in three ways: by an annotation on their
// EndpointSlices, by the label AcceptingLabel, which Services select, and by the readiness gate
// AcceptingGate. A pod with this gate isn't ready until the gate's condition is True.

// +kubebuilder:rbac:groups="",resources=pods,verbs=get;list;watch;patch

// Reasons of the condition AcceptingGate.
const (
	reasonAccepting         = "Accepting"
	reasonTakenOutOfService = "TakenOut"
)

// PodWriter takes pods out of service, puts them back, and evicts them. Both fields are required.
type PodWriter struct {
	API client.Client
	// Live is an uncached client: it reads directly from the API server.
	Live client.Reader
}

func parsePodKey(podName string) types.NamespacedName {
	namespace, name, _ := strings.Cut(podName, "/")
	return types.NamespacedName{Namespace: namespace, Name: name}
}

// SetLabel sets the label AcceptingLabel of a pod. The UID ensures that a newer pod with the same name isn't
// changed.
func (p PodWriter) SetLabel(ctx context.Context, podName string, uid types.UID, value string) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"uid": uid, "labels": map[string]string{v1alpha1.AcceptingLabel: value},
	}})
	if err != nil {
		return err
	}
	key := parsePodKey(podName)
	pod := &corev1.Pod{Namespace: key.Namespace, Name: key.Name}
	return client.IgnoreNotFound(p.API.Patch(ctx, pod, client.RawPatch(types.MergePatchType, patch), client.FieldOwner(effect.FieldManager)))
}

// SetGate sets the condition AcceptingGate of a pod.
func (p PodWriter) SetGate(ctx context.Context, podName string, uid types.UID, status corev1.ConditionStatus) error {
	_, err := p.setGateConditionIf(ctx, parsePodKey(podName), uid, status, func(corev1.ConditionStatus) bool { return true })
	return client.IgnoreNotFound(err)
}

// setGateConditionIf sets the condition AcceptingGate if shouldSet returns true for its current status. The resource
// version guards against concurrent changes of the pod.
func (p PodWriter) setGateConditionIf(ctx context.Context, key types.NamespacedName, uid types.UID, status corev1.ConditionStatus, shouldSet func(current corev1.ConditionStatus) bool) (changed bool, err error) {
	err = clientretry.RetryOnConflict(clientretry.DefaultBackoff, func() error {
		var pod corev1.Pod
		if err := p.Live.Get(ctx, key, &pod); err != nil {
			return err
		}
		if current := v1alpha1.GateOf(&pod); pod.UID != uid || current == status || !shouldSet(current) {
			return nil
		}
		before := pod.DeepCopy()
		setGateCondition(&pod, status, metav1.NewTime(time.Now()))
		err := p.API.Status().Patch(ctx, &pod, client.StrategicMergeFrom(before, client.MergeFromWithOptimisticLock{}), client.FieldOwner(effect.FieldManager))
		changed = err == nil
		return err
	})
	return changed, err
}

func setGateCondition(pod *corev1.Pod, status corev1.ConditionStatus, now metav1.Time) {
	c := corev1.PodCondition{Type: v1alpha1.AcceptingGate, Status: status, LastTransitionTime: now, Reason: reasonAccepting}
	if status != corev1.ConditionTrue {
		c.Reason, c.Message = reasonTakenOutOfService, "Rollcall has taken this pod out of service. Run: kubectl get failovers -n "+pod.Namespace
	}
	for i := range pod.Status.Conditions {
		if pod.Status.Conditions[i].Type == v1alpha1.AcceptingGate {
			pod.Status.Conditions[i] = c
			return
		}
	}
	pod.Status.Conditions = append(pod.Status.Conditions, c)
}

// Restore puts a pod back in service when Rollcall stops managing it.
func (p PodWriter) Restore(ctx context.Context, podName string) error {
	var pod corev1.Pod
	if err := p.Live.Get(ctx, parsePodKey(podName), &pod); err != nil {
		return client.IgnoreNotFound(err)
	}
	if v1alpha1.Gated(&pod) && v1alpha1.GateOf(&pod) == corev1.ConditionFalse {
		if err := p.SetGate(ctx, podName, pod.UID, corev1.ConditionTrue); err != nil {
			return err
		}
	}
	if pod.Labels[v1alpha1.AcceptingLabel] == "false" {
		return p.SetLabel(ctx, podName, pod.UID, "true")
	}
	return nil
}

// maxEvictionGraceSeconds limits the grace period of an evicted pod to the default of Kubernetes. Some pods
// have a grace period of hours, so that their clients can leave. A hung process doesn't use this time.
const maxEvictionGraceSeconds = 30

// Evict evicts a pod that hangs. A PodDisruptionBudget may refuse that.
func (p PodWriter) Evict(ctx context.Context, podName string, uid types.UID) (evicted bool, err error) {
	key := parsePodKey(podName)
	pod := &corev1.Pod{}
	if err := p.Live.Get(ctx, key, pod); err != nil || pod.UID != uid {
		return false, client.IgnoreNotFound(err)
	}
	options := &metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(uid))}
	if grace := pod.Spec.TerminationGracePeriodSeconds; grace != nil && *grace > maxEvictionGraceSeconds {
		options.GracePeriodSeconds = new(int64(maxEvictionGraceSeconds))
	}
	err = p.API.SubResource("eviction").Create(ctx, pod, &policyv1.Eviction{
		Namespace: key.Namespace, Name: key.Name, DeleteOptions: options,
	})
	if apierrors.IsConflict(err) || apierrors.IsNotFound(err) { // the pod was replaced or deleted
		return false, nil
	}
	return err == nil, err
}
