package prestop

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const defaultGraceSeconds int64 = corev1.DefaultTerminationGracePeriodSeconds

// Apply gives an eligible pod the hook and as much more grace. In any other pod, it notes why that gets none.
//
// Each container sleeps, because a proxy without the hook would exit before its application. Native sidecars need no hook:
// the kubelet ends them after all other containers.
func Apply(p *corev1.Pod, e v1alpha1.PreStopEligibility, installation v1alpha1.Installation, delay time.Duration) {
	removeAnnotations(p) // the template may have copies
	metav1.SetMetaDataAnnotation(&p.ObjectMeta, MarkAnnotation, markOf(p, installation))
	if e != v1alpha1.PreStopEligible {
		p.Annotations[v1alpha1.PreStopSkippedAnnotation] = string(e)
		return
	}
	seconds := int64(delay / time.Second)
	p.Spec.TerminationGracePeriodSeconds = new(defaultGraceSeconds + seconds)
	var names []string
	for i := range p.Spec.Containers {
		c := &p.Spec.Containers[i]
		if c.Lifecycle == nil {
			c.Lifecycle = &corev1.Lifecycle{}
		}
		c.Lifecycle.PreStop = &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: seconds}}
		names = append(names, c.Name)
	}
	p.Annotations[v1alpha1.PreStopAddedAnnotation] = fmt.Sprintf("%ds: %s", seconds, strings.Join(names, ","))
}

// addedTo returns the length of Rollcall's hook, and the containers that got it.
func addedTo(p *corev1.Pod) (seconds int64, names []string) {
	length, list, _ := strings.Cut(p.Annotations[v1alpha1.PreStopAddedAnnotation], "s: ")
	seconds, err := strconv.ParseInt(length, 10, 64)
	if err != nil || !isMarked(p) {
		return 0, nil
	}
	return seconds, strings.Split(list, ",")
}

// HasAddedHook reports whether a container's hook is Rollcall's.
func HasAddedHook(p *corev1.Pod, container string) bool {
	_, names := addedTo(p)
	return slices.Contains(names, container)
}

// TakeBack undoes Apply, and keeps what other admission has changed since. It returns false if that admission has changed
// the grace period, or has removed a hook.
func TakeBack(p *corev1.Pod) (isIntact bool) {
	seconds, names := addedTo(p)
	if isMarked(p) {
		removeAnnotations(p)
	}
	if len(names) == 0 {
		return true
	}
	grace := p.Spec.TerminationGracePeriodSeconds
	isIntact = grace != nil && *grace == defaultGraceSeconds+seconds
	if isIntact {
		*grace = defaultGraceSeconds
	}
	// A mesh may have turned a container into a native sidecar.
	for _, containers := range [][]corev1.Container{p.Spec.Containers, p.Spec.InitContainers} {
		for i := range containers {
			if c := &containers[i]; slices.Contains(names, c.Name) {
				isIntact = removeSleep(c, seconds) && isIntact
			}
		}
	}
	return isIntact
}

// removeSleep keeps a handler of another kind that was merged into the hook. It returns false if the sleep is gone.
func removeSleep(c *corev1.Container, seconds int64) bool {
	if !hasHook(*c) || c.Lifecycle.PreStop.Sleep == nil || c.Lifecycle.PreStop.Sleep.Seconds != seconds {
		return false
	}
	c.Lifecycle.PreStop.Sleep = nil
	if *c.Lifecycle.PreStop == (corev1.LifecycleHandler{}) {
		c.Lifecycle.PreStop = nil
	}
	if *c.Lifecycle == (corev1.Lifecycle{}) {
		c.Lifecycle = nil
	}
	return true
}
