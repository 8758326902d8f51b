// Package optout reads what the owner of a namespace, a Service, a workload or a pod allows Rollcall to do. No other
// package reads the keys rollcall.dev/mode, rollcall.dev/failover and rollcall.dev/prestop.
//
// An opt-out that Rollcall doesn't understand counts as one, and is reported as a Mistake. It may have an unknown value,
// or a key in another case. It may be an annotation in place of a label or the reverse, or be on another kind of object.
// Only the label rollcall.dev/mode=Automatic on a Service or a namespace opts in.
package optout

import (
	"cmp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Choice is what the labels and annotations of one or more objects say. The zero value says nothing.
type Choice struct {
	// Mode is Automatic, Advise or Off. It is empty if no key sets it.
	Mode        v1alpha1.FailoverMode
	FailoverOff bool
	PreStopOff  bool
}

// Of reads a namespace, a Service, a Deployment, a StatefulSet or a pod.
func Of(o metav1.Object) Choice {
	var c Choice
	for _, e := range entriesOf(o) {
		c = c.And(e.choice())
	}
	return c
}

// And combines two choices of equal rank, such as those of a pod and its Services. The more careful one wins.
func (c Choice) And(other Choice) Choice {
	byCare := []v1alpha1.FailoverMode{"", v1alpha1.ModeAutomatic, v1alpha1.ModeAdvise, v1alpha1.ModeOff}
	return Choice{
		Mode:        byCare[max(0, slices.Index(byCare, c.Mode), slices.Index(byCare, other.Mode))],
		FailoverOff: c.FailoverOff || other.FailoverOff,
		PreStopOff:  c.PreStopOff || other.PreStopOff,
	}
}

// Within adds the choice of the namespace. Its mode applies only if c has none, and its other opt-outs always do.
//
// The choice for a pod is Of(pod).And(Of(service))... for each of its Services, and then Within(Of(namespace)).
func (c Choice) Within(namespace Choice) Choice {
	if c.Mode != "" {
		namespace.Mode = ""
	}
	return c.And(namespace)
}

// KeepsClients reports whether the choice forbids Rollcall to move clients.
func (c Choice) KeepsClients() bool {
	return c.FailoverOff || c.Mode == v1alpha1.ModeAdvise || c.Mode == v1alpha1.ModeOff
}

// IsAutomatic reports whether the choice asks Rollcall to move clients.
func (c Choice) IsAutomatic() bool { return c.Mode == v1alpha1.ModeAutomatic && !c.FailoverOff }

// WantsPreStop reports whether the choice asks for the preStop hook.
func (c Choice) WantsPreStop() bool { return c.IsAutomatic() && !c.PreStopOff }

// Keys returns the keys among labels or annotations that this package reads. A cache must keep them.
func Keys(all map[string]string) (keys []string) {
	for key := range all {
		if documentedKey(key) != "" {
			keys = append(keys, key)
		}
	}
	return keys
}

const prefix = "rollcall.dev/"

// documentedKey returns the key that a key stands for, or "". It ignores case, and separators as in pre-stop.
func documentedKey(key string) string {
	if len(key) < len(prefix) || !strings.EqualFold(key[:len(prefix)], prefix) {
		return ""
	}
	name := strings.Map(func(r rune) rune {
		if strings.ContainsRune("-_.", r) {
			return -1
		}
		return r
	}, key[len(prefix):])
	for _, documented := range []string{v1alpha1.ModeLabel, v1alpha1.FailoverLabel, v1alpha1.PreStopAnnotation} {
		if strings.EqualFold(name, documented[len(prefix):]) {
			return documented
		}
	}
	return ""
}

// entry is one label or annotation that stands for a documented key.
type entry struct {
	key, value, documentedKey string
	isLabel                   bool
	place                     place
}

// place is the kind of object that has an entry.
type place uint8

const (
	onServiceOrNamespace place = iota
	onPod
	onWorkload // no key belongs there
)

func placeOf(o metav1.Object) place {
	switch o.(type) {
	case *corev1.Pod:
		return onPod
	case *appsv1.Deployment, *appsv1.StatefulSet:
		return onWorkload
	}
	return onServiceOrNamespace
}

func entriesOf(o metav1.Object) (all []entry) {
	add := func(from map[string]string, isLabel bool) {
		for _, key := range Keys(from) {
			all = append(all, entry{key, from[key], documentedKey(key), isLabel, placeOf(o)})
		}
	}
	add(o.GetLabels(), true)
	add(o.GetAnnotations(), false)
	return all
}

// isInPlace reports whether the key is spelled and placed as documented.
func (e entry) isInPlace() bool {
	if e.key == v1alpha1.PreStopAnnotation {
		return e.place == onPod && !e.isLabel
	}
	return e.key == e.documentedKey && e.place == onServiceOrNamespace && e.isLabel
}

// mode returns "" for a value that the key doesn't have. YAML reads Off as false, so false means Off too.
func (e entry) mode() v1alpha1.FailoverMode {
	switch value := strings.ToLower(e.value); {
	case value == "off" || value == "false":
		return v1alpha1.ModeOff
	case e.documentedKey != v1alpha1.ModeLabel:
	case value == "advise":
		return v1alpha1.ModeAdvise
	case value == "automatic":
		return v1alpha1.ModeAutomatic
	}
	return ""
}

func (e entry) choice() Choice {
	switch {
	case e.documentedKey == v1alpha1.FailoverLabel:
		return Choice{FailoverOff: true}
	case e.documentedKey == v1alpha1.PreStopAnnotation:
		return Choice{PreStopOff: true}
	case e.mode() == v1alpha1.ModeAutomatic && !e.isInPlace():
		return Choice{}
	}
	return Choice{Mode: cmp.Or(e.mode(), v1alpha1.ModeAdvise)}
}
