package cluster

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// few is how many searches in a namespace may look at all of its pods. For more searches, an
// index by label is faster.
const few = 8

// directory finds pods and Services by their labels. Each call of Read uses a new one.
type directory struct {
	objects    *Objects
	namespaces map[string]*index
}

// index contains the pods and the Services of one namespace, by label.
type index struct {
	asked int // how often pods were looked for
	// pods contains each pod under each of its labels. It is nil until asked is more than few.
	pods map[pair][]*corev1.Pod
	// services contains each Service under one label of its selector. Services that select only
	// AcceptingLabel are under the zero pair, because that label doesn't tell pods apart.
	services map[pair][]*corev1.Service
}

// pair is a label with its value.
type pair struct{ key, value string }

func newDirectory(objects *Objects) *directory {
	return &directory{objects: objects, namespaces: map[string]*index{}}
}

func (d *directory) of(namespace string) *index {
	n := d.namespaces[namespace]
	if n == nil {
		n = &index{}
		d.namespaces[namespace] = n
	}
	return n
}

// pods returns the pods of a namespace that a selector matches, in no order.
func (d *directory) pods(namespace string, selector labels.Selector) []*corev1.Pod {
	n := d.of(namespace)
	var selected []*corev1.Pod
	if n.asked++; n.asked > few {
		if n.pods == nil {
			n.pods = indexPods(d.objects.pods[namespace])
		}
		if candidates, found := n.candidates(selector); found {
			for _, p := range candidates {
				if selector.Matches(labels.Set(p.Labels)) {
					selected = append(selected, p)
				}
			}
			return selected
		}
	}
	for _, p := range d.objects.pods[namespace] {
		if selector.Matches(labels.Set(p.Labels)) {
			selected = append(selected, p)
		}
	}
	return selected
}

func indexPods(pods map[string]*corev1.Pod) map[pair][]*corev1.Pod {
	labelled := map[pair][]*corev1.Pod{}
	for _, p := range pods {
		for key, value := range p.Labels {
			labelled[pair{key, value}] = append(labelled[pair{key, value}], p)
		}
	}
	return labelled
}

// candidates returns the pods that have the rarest of the labels that a selector requires.
// found is false if the selector requires no label with one exact value.
func (n *index) candidates(selector labels.Selector) (pods []*corev1.Pod, found bool) {
	requirements, _ := selector.Requirements()
	for _, r := range requirements {
		value, exact := selector.RequiresExactMatch(r.Key())
		if !exact {
			continue
		}
		if these := n.pods[pair{r.Key(), value}]; !found || len(these) < len(pods) {
			pods, found = these, true
		}
	}
	return pods, found
}

// services returns the Services of a namespace that may select any of the given pods, in no
// order.
func (d *directory) services(namespace string, pods []*corev1.Pod) []*corev1.Service {
	n := d.of(namespace)
	if n.services == nil {
		n.services = indexServices(d.objects.services[namespace])
	}
	some := append([]*corev1.Service(nil), n.services[pair{}]...)
	seen := map[pair]bool{}
	for _, p := range pods {
		for key, value := range p.Labels {
			if by := (pair{key, value}); !seen[by] {
				seen[by] = true
				some = append(some, n.services[by]...)
			}
		}
	}
	return some
}

// indexServices puts each Service under that label of its selector which the fewest Services
// select.
func indexServices(services map[string]*corev1.Service) map[pair][]*corev1.Service {
	common := map[pair]int{}
	for _, s := range services {
		for key, value := range s.Spec.Selector {
			common[pair{key, value}]++
		}
	}
	indexed := map[pair][]*corev1.Service{}
	for _, s := range services {
		var rarest pair
		for key, value := range s.Spec.Selector {
			p := pair{key, value}
			if key != v1alpha1.AcceptingLabel && (rarest == pair{} || cmp.Or(cmp.Compare(common[p], common[rarest]), cmp.Compare(p.key, rarest.key)) < 0) {
				rarest = p
			}
		}
		if len(s.Spec.Selector) > 0 {
			indexed[rarest] = append(indexed[rarest], s)
		}
	}
	return indexed
}
