package adoption

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// DependsOnLabel reports whether a selector depends on the value of the accepting label. A workload with such
// a selector loses a pod when the label changes, and creates another one. When the label changes back, it
// deletes one.
func DependsOnLabel(s labels.Selector) bool {
	requirements, selectable := s.Requirements()
	if !selectable {
		return false
	}
	inService, outOfService := labels.Set{labelKey: labelTrue}, labels.Set{labelKey: labelFalse}
	for i := range requirements {
		if r := &requirements[i]; r.Key() == labelKey && r.Matches(inService) != r.Matches(outOfService) {
			return true
		}
	}
	return false
}

// excludesLabel reports whether a selector rejects all pods that have the accepting label, whatever its
// value.
func excludesLabel(s labels.Selector) bool {
	requirements, _ := s.Requirements()
	for i := range requirements {
		if r := &requirements[i]; r.Key() == labelKey && r.Matches(labels.Set{}) && !r.Matches(labels.Set{labelKey: labelTrue}) {
			return true
		}
	}
	return false
}

// WorkloadSelector is the selector of a workload in State.OtherWorkloads.
type WorkloadSelector struct {
	// Selector is nil if the workload has no selector.
	Selector labels.Selector
	// ReadError is the reason why the selector can't be read. It is empty on success.
	ReadError string
}

func parseSelector(s *metav1.LabelSelector) labels.Selector {
	if s == nil {
		return nil
	}
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return nil // can't happen: the API server rejects invalid selectors
	}
	return selector
}
