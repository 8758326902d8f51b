package adoption

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// DependsOnAcceptingLabel reports whether a selector depends on the value of the label
// rollcall.dev/accepting. A workload with such a selector creates a replacement pod when the label changes,
// and deletes a pod when the label changes back.
func DependsOnAcceptingLabel(s labels.Selector) bool {
	requirements, selectable := s.Requirements()
	if !selectable {
		return false
	}
	inService, outOfService := labels.Set{acceptingLabelKey: labelValueTrue}, labels.Set{acceptingLabelKey: labelValueFalse}
	for i := range requirements {
		if r := &requirements[i]; r.Key() == acceptingLabelKey && r.Matches(inService) != r.Matches(outOfService) {
			return true
		}
	}
	return false
}

// excludesAcceptingLabel reports whether a selector rejects all pods that have the accepting label, whatever its
// value.
func excludesAcceptingLabel(s labels.Selector) bool {
	requirements, _ := s.Requirements()
	for i := range requirements {
		if r := &requirements[i]; r.Key() == acceptingLabelKey && r.Matches(labels.Set{}) && !r.Matches(labels.Set{acceptingLabelKey: labelValueTrue}) {
			return true
		}
	}
	return false
}

// WorkloadSelector is the selector of a workload in State.OtherWorkloadSelectors.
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
