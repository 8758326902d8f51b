package cluster

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// selectorIndex finds the Presences of one namespace that may select a pod. It has each Presence under one label that
// its selector requires, or under the empty labelPair if there is none.
type selectorIndex map[labelPair][]*presenceEntry

// indexSelectors prefers the label with the fewest entries so far, because many selectors may share a label.
func indexSelectors(entries map[string]*presenceEntry) selectorIndex {
	idx := selectorIndex{}
	for _, e := range entries {
		if e.selector == nil {
			continue
		}
		var rarest labelPair
		requirements, _ := e.selector.Requirements()
		for _, r := range requirements {
			value, isExact := e.selector.RequiresExactMatch(r.Key())
			if label := (labelPair{r.Key(), value}); isExact && (rarest == labelPair{} || len(idx[label]) < len(idx[rarest])) {
				rarest = label
			}
		}
		idx[rarest] = append(idx[rarest], e)
	}
	return idx
}

// candidates returns the entries that may select any version of a pod, some of them twice. A version can be nil.
func (idx selectorIndex) candidates(versions ...*corev1.Pod) []*presenceEntry {
	all := slices.Clone(idx[labelPair{}])
	for _, pod := range versions {
		if pod == nil {
			continue
		}
		for key, value := range pod.Labels {
			all = append(all, idx[labelPair{key, value}]...)
		}
	}
	return all
}
