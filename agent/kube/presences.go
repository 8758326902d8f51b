package kube

import (
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// DefaultWindow is the default for a Presence's servers.overload.window. It applies to Presences that were
// created before this field existed.
const DefaultWindow = time.Second

// Older compares Presences, for sorting first the one that wins if several select a pod.
func Older(a, b v1alpha1.Presence) int { return v1alpha1.ComparePrecedence(&a, &b) }
