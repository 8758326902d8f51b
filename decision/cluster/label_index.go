package cluster

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/affinity"
)

// maxUnindexedLookups is the number of selector lookups in a namespace that scan all of its pods. After that
// many lookups, an index by label is built, because it is faster.
const maxUnindexedLookups = 8

// labelIndex finds pods and Services by their labels. Its owner must call forgetPods after pods have
// changed, and forgetServices after Services have.
type labelIndex struct {
	objects    *ObjectCache
	namespaces map[string]*namespaceIndex
}

// namespaceIndex contains the pods and the Services of one namespace, by label.
type namespaceIndex struct {
	podLookupCount int
	// podsByLabel contains each pod under each of its labels. It is nil until podLookupCount exceeds
	// maxUnindexedLookups.
	podsByLabel map[labelPair][]*corev1.Pod
	// servicesByLabel indexes each Service by one label of its selector. A Service that selects only
	// AcceptingLabel is stored under the empty labelPair, because AcceptingLabel doesn't narrow down the
	// pods.
	servicesByLabel map[labelPair][]*corev1.Service
	// ingressFindings is nil until it is needed, and after an Ingress has changed. Its keys are the names of Services.
	ingressFindings map[string]affinity.Finding
}

type labelPair struct{ key, value string }

func newLabelIndex(objects *ObjectCache) *labelIndex {
	return &labelIndex{objects: objects, namespaces: map[string]*namespaceIndex{}}
}

func (idx *labelIndex) forNamespace(namespace string) *namespaceIndex {
	n := idx.namespaces[namespace]
	if n == nil {
		n = &namespaceIndex{}
		idx.namespaces[namespace] = n
	}
	return n
}

func (idx *labelIndex) forgetPods() {
	for _, n := range idx.namespaces {
		n.podLookupCount, n.podsByLabel = 0, nil
	}
}

func (idx *labelIndex) forgetServices(namespace string) { delete(idx.namespaces, namespace) }

// matchingPods returns the pods of a namespace that a selector matches, in no order.
func (idx *labelIndex) matchingPods(namespace string, selector labels.Selector) []*corev1.Pod {
	n := idx.forNamespace(namespace)
	var selected []*corev1.Pod
	n.podLookupCount++
	if n.podLookupCount > maxUnindexedLookups {
		if n.podsByLabel == nil {
			n.podsByLabel = indexPods(idx.objects.pods[namespace])
		}
		if candidates, found := n.candidatePods(selector); found {
			for _, p := range candidates {
				if selector.Matches(labels.Set(p.Labels)) {
					selected = append(selected, p)
				}
			}
			return selected
		}
	}
	for _, p := range idx.objects.pods[namespace] {
		if selector.Matches(labels.Set(p.Labels)) {
			selected = append(selected, p)
		}
	}
	return selected
}

func indexPods(pods map[string]*corev1.Pod) map[labelPair][]*corev1.Pod {
	labelled := map[labelPair][]*corev1.Pod{}
	for _, p := range pods {
		for key, value := range p.Labels {
			labelled[labelPair{key, value}] = append(labelled[labelPair{key, value}], p)
		}
	}
	return labelled
}

// candidatePods narrows down the pods that can match a selector. Of the labels that the selector requires, it
// picks the label with the fewest pods, and returns those pods. found is false if the selector requires no
// label with one exact value.
func (n *namespaceIndex) candidatePods(selector labels.Selector) (pods []*corev1.Pod, found bool) {
	requirements, _ := selector.Requirements()
	for _, r := range requirements {
		value, exact := selector.RequiresExactMatch(r.Key())
		if !exact {
			continue
		}
		if labelled := n.podsByLabel[labelPair{r.Key(), value}]; !found || len(labelled) < len(pods) {
			pods, found = labelled, true
		}
	}
	return pods, found
}

// candidateServices returns the Services of a namespace that may select any of the given pods, in no
// order.
func (idx *labelIndex) candidateServices(namespace string, pods []*corev1.Pod) []*corev1.Service {
	n := idx.forNamespace(namespace)
	if n.servicesByLabel == nil {
		n.servicesByLabel = indexServices(idx.objects.services[namespace])
	}
	candidates := append([]*corev1.Service(nil), n.servicesByLabel[labelPair{}]...)
	seen := map[labelPair]bool{}
	for _, p := range pods {
		for key, value := range p.Labels {
			if label := (labelPair{key, value}); !seen[label] {
				seen[label] = true
				candidates = append(candidates, n.servicesByLabel[label]...)
			}
		}
	}
	return candidates
}

// indexServices indexes each Service by one label of its selector: the label that the fewest Services select.
func indexServices(services map[string]*corev1.Service) map[labelPair][]*corev1.Service {
	usage := map[labelPair]int{}
	for _, s := range services {
		for key, value := range s.Spec.Selector {
			usage[labelPair{key, value}]++
		}
	}
	indexed := map[labelPair][]*corev1.Service{}
	for _, s := range services {
		var rarest labelPair
		for key, value := range s.Spec.Selector {
			p := labelPair{key, value}
			if key != v1alpha1.AcceptingLabel && (rarest == labelPair{} || cmp.Or(cmp.Compare(usage[p], usage[rarest]), cmp.Compare(p.key, rarest.key)) < 0) {
				rarest = p
			}
		}
		if len(s.Spec.Selector) > 0 {
			indexed[rarest] = append(indexed[rarest], s)
		}
	}
	return indexed
}
