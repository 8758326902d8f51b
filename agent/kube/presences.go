package kube

import (
	"cmp"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// DefaultWindow is the default of servers.overload.window, for Presences that were created
// before the API had this field.
const DefaultWindow = time.Second

// Older compares Presences by age, for sorting the oldest first. If several Presences select a pod, the
// oldest one wins, as in the controller.
func Older(a, b v1alpha1.Presence) int {
	return cmp.Or(
		a.CreationTimestamp.Compare(b.CreationTimestamp.Time),
		strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}
