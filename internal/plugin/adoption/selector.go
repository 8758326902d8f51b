package adoption

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// Binds reports whether a selector depends on the value of the label. A workload with such a
// selector loses a pod when the label changes, and creates another one. When the label changes
// back, it deletes one.
func Binds(s labels.Selector) bool {
	requirements, selectable := s.Requirements()
	if !selectable {
		return false
	}
	in, out := labels.Set{key: on}, labels.Set{key: off}
	for i := range requirements {
		if r := &requirements[i]; r.Key() == key && r.Matches(in) != r.Matches(out) {
			return true
		}
	}
	return false
}

// forbids reports whether a selector doesn't match pods that have the label, whatever its value.
func forbids(s labels.Selector) bool {
	requirements, _ := s.Requirements()
	for i := range requirements {
		if r := &requirements[i]; r.Key() == key && r.Matches(labels.Set{}) && !r.Matches(labels.Set{key: on}) {
			return true
		}
	}
	return false
}

// Binding describes a workload of a kind that a State has no list for.
type Binding struct {
	// Selector is the selector of the workload. Nil: it has none.
	Selector labels.Selector
	// Unread says why the selector can't be read. Empty: it was read.
	Unread string
}

func selectorOf(s *metav1.LabelSelector) labels.Selector {
	if s == nil {
		return nil
	}
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return nil // the API server doesn't accept invalid selectors
	}
	return selector
}
