// Package prestop decides which new pods get a preStop hook from Rollcall, and adds it. The hook keeps a deleted pod
// serving while its clients move.
//
// A pod gets the hook only if its owner has said nothing about how it ends, and only if Rollcall can leave the hook out
// after the cluster has refused a pod. Of all workloads, only a Deployment's ReplicaSets report such a refusal.
//
// The decision is made once, when the pod is created. The pod keeps its hook if the Service loses its label, or the
// workload is scaled down to one pod or switches to Recreate.
//
// The webhook and the status of a Presence use this package. It does no I/O.
package prestop

import (
	"cmp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/optout"
)

// The kinds of workloads that Rollcall reads.
const (
	Deployment  = "Deployment"
	StatefulSet = "StatefulSet"
)

// WorkloadRef names a workload in the namespace of a pod.
type WorkloadRef struct{ Kind, Name string }

// Pod has the properties of a pod that decide about the hook.
type Pod struct {
	// Workload is zero if the pod belongs to no Deployment or StatefulSet.
	Workload WorkloadRef
	OptsOut  bool
	// OwnEnding names what the pod's spec says about its end. It is empty if the spec says nothing.
	OwnEnding v1alpha1.PreStopEligibility
	// IsRefused is true if the cluster may not accept the hook in the pods of this ReplicaSet.
	IsRefused   bool
	HasClaim    bool
	HasHostPort bool
}

// PodOf reads a complete pod as it would be without Rollcall's hook.
func PodOf(p *corev1.Pod) Pod {
	isRefused := WasRefused(p)
	if isMarked(p) {
		p = p.DeepCopy()
		isRefused = !TakeBack(p) || isRefused
	}
	return Pod{
		Workload:  WorkloadRefOf(p),
		OptsOut:   optsOut(p),
		OwnEnding: ownEndingOf(&p.Spec),
		IsRefused: isRefused,
		HasClaim:  slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil }),
		HasHostPort: p.Spec.HostNetwork || slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool {
			return slices.ContainsFunc(c.Ports, func(port corev1.ContainerPort) bool { return port.HostPort != 0 })
		}),
	}
}

func optsOut(o metav1.Object) bool {
	choice := optout.Of(o)
	return choice.PreStopOff || choice.KeepsClients()
}

// ownEndingOf counts a grace period of 30 s as silence, because the API server fills that in before any admission.
func ownEndingOf(spec *corev1.PodSpec) v1alpha1.PreStopEligibility {
	all := slices.Concat(spec.Containers, spec.InitContainers)
	servesWithoutHook := func(c corev1.Container) bool { return len(c.Ports) > 0 && !hasHook(c) }
	switch grace := spec.TerminationGracePeriodSeconds; {
	case slices.ContainsFunc(spec.Containers, hasHook) && !slices.ContainsFunc(spec.Containers, servesWithoutHook):
		return v1alpha1.PreStopOwnHook
	case slices.ContainsFunc(all, hasHook), slices.ContainsFunc(all, isPlaceholder):
		return v1alpha1.PreStopPartialHook
	case slices.ContainsFunc(all, hasStopSignal):
		return v1alpha1.PreStopOwnStopSignal
	case grace != nil && *grace != defaultGraceSeconds, slices.ContainsFunc(all, hasProbeWithGrace):
		return v1alpha1.PreStopOwnGracePeriod
	}
	return ""
}

func hasHook(c corev1.Container) bool { return c.Lifecycle != nil && c.Lifecycle.PreStop != nil }

// isPlaceholder reports whether Istio has yet to merge the container with its template, which may have a hook.
func isPlaceholder(c corev1.Container) bool { return c.Image == "auto" }

func hasStopSignal(c corev1.Container) bool {
	return c.Lifecycle != nil && c.Lifecycle.StopSignal != nil
}

func hasProbeWithGrace(c corev1.Container) bool {
	return slices.ContainsFunc([]*corev1.Probe{c.LivenessProbe, c.StartupProbe}, func(p *corev1.Probe) bool {
		return p != nil && p.TerminationGracePeriodSeconds != nil
	})
}

// WorkloadRefOf returns the workload of a pod, or the zero value. It finds a Deployment by the name of its ReplicaSet,
// which ends with the hash of the template.
func WorkloadRefOf(p *corev1.Pod) WorkloadRef {
	owner, hash := metav1.GetControllerOfNoCopy(p), p.Labels[appsv1.DefaultDeploymentUniqueLabelKey]
	switch {
	case owner == nil || owner.APIVersion != appsv1.SchemeGroupVersion.String():
	case owner.Kind == StatefulSet:
		return WorkloadRef{StatefulSet, owner.Name}
	case owner.Kind == "ReplicaSet" && hash != "" && strings.HasSuffix(owner.Name, "-"+hash):
		return WorkloadRef{Deployment, strings.TrimSuffix(owner.Name, "-"+hash)}
	}
	return WorkloadRef{}
}

// Workload has the properties of a Deployment or a StatefulSet that decide about the hook. The zero value stands for
// one that wasn't found.
type Workload struct {
	WorkloadRef
	OptsOut   bool
	HasOnePod bool
	// EndsAllAtOnce is true if a rollout may delete the last old pod before a new one is ready.
	EndsAllAtOnce bool
}

// WorkloadOf reads a Deployment or a StatefulSet that has the API server's defaults. For other objects, it returns the
// zero value.
func WorkloadOf(o metav1.Object) Workload {
	switch o := o.(type) {
	case *appsv1.StatefulSet:
		return Workload{WorkloadRef: WorkloadRef{StatefulSet, o.Name}, OptsOut: optsOut(o), HasOnePod: countOf(o.Spec.Replicas) == 1}
	case *appsv1.Deployment:
		replicas := countOf(o.Spec.Replicas)
		return Workload{WorkloadRef{Deployment, o.Name}, optsOut(o), replicas == 1, maxUnavailable(o.Spec.Strategy, replicas) >= replicas}
	}
	return Workload{}
}

// countOf is at least 1, because the question is about a pod that exists.
func countOf(replicas *int32) int {
	if replicas == nil {
		return 1
	}
	return max(int(*replicas), 1)
}

// maxUnavailable returns how many pods a rollout may lack. Like Kubernetes, it rounds down, but allows one if the
// rollout can't add a pod.
func maxUnavailable(s appsv1.DeploymentStrategy, replicas int) int {
	if s.Type == appsv1.RecreateDeploymentStrategyType || s.RollingUpdate == nil {
		return replicas
	}
	// The API server has validated both values.
	surge, _ := intstr.GetScaledValueFromIntOrPercent(s.RollingUpdate.MaxSurge, replicas, true)
	unavailable, _ := intstr.GetScaledValueFromIntOrPercent(s.RollingUpdate.MaxUnavailable, replicas, false)
	if surge == 0 {
		return max(unavailable, 1)
	}
	return unavailable
}

// Eligibility says whether a pod gets the hook if its Service is labelled. The status derives its advice from the result.
// So the reasons against any hook come before those against only Rollcall's.
func Eligibility(p Pod, w Workload) v1alpha1.PreStopEligibility {
	switch {
	case p.OptsOut, w.OptsOut:
		return v1alpha1.PreStopOptedOut
	case p.OwnEnding == v1alpha1.PreStopOwnHook:
		return v1alpha1.PreStopOwnHook
	case w.Kind == "":
		return v1alpha1.PreStopUnknownWorkload
	case w.EndsAllAtOnce:
		return v1alpha1.PreStopAllAtOnce
	case w.HasOnePod && (w.Kind == StatefulSet || p.HasClaim || p.HasHostPort):
		return v1alpha1.PreStopOnlyPod
	case w.Kind == StatefulSet && p.HasClaim:
		return v1alpha1.PreStopOwnVolume
	case w.Kind == StatefulSet:
		return v1alpha1.PreStopStatefulSet
	case p.IsRefused:
		return cmp.Or(p.OwnEnding, v1alpha1.PreStopRefused)
	}
	return cmp.Or(p.OwnEnding, v1alpha1.PreStopEligible)
}
