package optout

import (
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Mistake is a label or an annotation that isn't written as documented.
type Mistake struct {
	// IsUnknownMode is true if the label rollcall.dev/mode is in its place, and only its value is unknown.
	IsUnknownMode bool
	// Message says how Rollcall reads it, and what to write instead.
	Message string
}

// Mistakes returns the mistakes of an object that Of reads, sorted by their messages.
func Mistakes(o metav1.Object) (all []Mistake) {
	for _, e := range entriesOf(o) {
		// Helm and Kustomize often copy the labels of a Service to its workload and pods.
		isCopy := e.place != onServiceOrNamespace && e.isLabel && e.key == v1alpha1.ModeLabel && e.mode() == v1alpha1.ModeAutomatic
		if !isCopy && (!e.isInPlace() || e.mode() == "") {
			all = append(all, Mistake{IsUnknownMode: e.isInPlace() && e.key == v1alpha1.ModeLabel, Message: e.explain()})
		}
	}
	slices.SortFunc(all, func(a, b Mistake) int { return strings.Compare(a.Message, b.Message) })
	return all
}

func (e entry) explain() string {
	kind := "annotation"
	if e.isLabel {
		kind = "label"
	}
	result, fix := "ignores it", "Use the label "+v1alpha1.ModeLabel+" on the Service or its namespace, with the value Automatic, Advise or Off."
	switch c := e.choice(); {
	case c.FailoverOff:
		result, fix = "moves no clients", "Remove it, or use the label "+v1alpha1.FailoverLabel+"=Off on the Service or its namespace."
	case c.PreStopOff:
		result, fix = "adds no preStop hook", "Remove it, or use the annotation "+v1alpha1.PreStopAnnotation+`: "Off" on the pod template.`
	case c.Mode != "":
		result = "takes it for the mode " + string(c.Mode)
	}
	return fmt.Sprintf("Rollcall doesn't know the %s %s=%.63q here, and %s. %s", kind, e.key, e.value, result, fix)
}
