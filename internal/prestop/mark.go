package prestop

import (
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// MarkAnnotation says which installation has written the annotations about the hook, and for which pods. People copy
// templates from pods, so those annotations alone prove nothing. The value is the installation's namespace, followed by
// the pod's origin.
const MarkAnnotation = "rollcall.dev/prestop-mark"

// originOf changes with the template: a Deployment gets a new ReplicaSet, and a StatefulSet a new revision.
func originOf(p metav1.Object) string {
	origin := "/"
	if owner := metav1.GetControllerOfNoCopy(p); owner != nil {
		origin += string(owner.UID)
	}
	if revision, ok := p.GetLabels()[appsv1.ControllerRevisionHashLabelKey]; ok {
		origin += "/" + revision
	}
	return origin
}

// isMarked reports whether any installation has written the annotations for this pod.
func isMarked(p metav1.Object) bool {
	return strings.HasSuffix(p.GetAnnotations()[MarkAnnotation], originOf(p))
}

func markOf(p metav1.Object, installation v1alpha1.Installation) string {
	return installation.Namespace + originOf(p)
}

// IsForeign reports whether another installation has already decided about the pod.
func IsForeign(p metav1.Object, installation v1alpha1.Installation) bool {
	return isMarked(p) && p.GetAnnotations()[MarkAnnotation] != markOf(p, installation)
}

func removeAnnotations(p metav1.Object) {
	for _, key := range []string{v1alpha1.PreStopAddedAnnotation, v1alpha1.PreStopSkippedAnnotation, MarkAnnotation} {
		delete(p.GetAnnotations(), key)
	}
}
