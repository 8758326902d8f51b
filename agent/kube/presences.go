package kube

import (
	"cmp"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// DefaultWindow is the default for a Presence's servers.overload.window. It applies to Presences that were
// created before this field existed.
const DefaultWindow = time.Second

// Older compares Presences by age, for sorting the oldest first. If several Presences select a pod, the
// oldest one wins, as in the controller.
func Older(a, b v1alpha1.Presence) int {
	return cmp.Or(
		a.CreationTimestamp.Compare(b.CreationTimestamp.Time),
		strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}
