package derivation

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/rollcall-dev/rollcall/internal/optout"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// podIndex sorts the pods of a namespace into cohorts, so that a plan doesn't have to look at each pod.
type podIndex struct {
	all       map[string]*corev1.Pod // by name, without finished pods
	selectors map[string]metav1.LabelSelector
	// Each selector is filed under one label that it requires, or in unfiled. A pod is compared only with
	// those that are filed under its own labels.
	filed   map[label][]namedSelector
	unfiled []namedSelector
	cohorts map[cohortKey]*cohort
}

type label struct{ key, value string }

type namedSelector struct {
	labels.Selector
	name string
}

// cohort is a set of pods that have the same revision and opt-outs, and that the same selectors match. It is never
// empty, and has at least one selector.
type cohort struct {
	selectors []string // sorted
	pods      map[string]*corev1.Pod
	// spec has the ports and probes of the pods. It is nil until the caller has read one of them.
	spec *podSpec
}

type cohortKey struct{ revision, selectors, optOuts string }

// revisionLabels hold a hash of the pod's template. The last one is that of Argo Rollouts.
var revisionLabels = []string{appsv1.DefaultDeploymentUniqueLabelKey, appsv1.ControllerRevisionHashLabelKey, "rollouts-pod-template-hash"}

// revisionOf returns a key that pods share only if they have the same ports and probes.
func revisionOf(pod *corev1.Pod) string {
	owner, hash := metav1.GetControllerOfNoCopy(pod), ""
	for _, key := range revisionLabels {
		hash = cmp.Or(hash, pod.Labels[key])
	}
	if owner == nil || hash == "" && owner.Kind != "Job" { // the template of a Job can't change
		return string(pod.UID)
	}
	// A mesh changes the probes of new pods without changing the hash, but it also adds labels.
	return string(owner.UID) + " " + hash + " " + strings.Join(slices.Sorted(maps.Keys(pod.Labels)), " ")
}

// put adds or replaces a pod. It reports whether a cohort has begun or ended.
func (x *podIndex) put(pod *corev1.Pod) bool {
	if pods.IsFinished(pod) {
		return x.delete(pod.Name)
	}
	if x.all == nil {
		x.all = map[string]*corev1.Pod{}
	}
	old := x.all[pod.Name]
	x.all[pod.Name] = pod
	key, selectors := x.cohortOf(pod)
	changed := x.join(key, selectors, pod)
	if old != nil {
		if oldKey, _ := x.cohortOf(old); oldKey != key {
			changed = x.leave(oldKey, pod.Name) || changed
		}
	}
	return changed
}

// delete removes a pod. It reports whether a cohort has ended.
func (x *podIndex) delete(name string) bool {
	pod := x.all[name]
	if pod == nil {
		return false
	}
	delete(x.all, name)
	key, _ := x.cohortOf(pod)
	return x.leave(key, name)
}

// cohortOf returns the zero key and no selectors for a pod that nothing selects.
func (x *podIndex) cohortOf(pod *corev1.Pod) (key cohortKey, selectors []string) {
	if len(x.selectors) == 0 {
		return key, nil
	}
	try := func(candidates []namedSelector) {
		for _, s := range candidates {
			if s.Matches(labels.Set(pod.Labels)) {
				selectors = append(selectors, s.name)
			}
		}
	}
	try(x.unfiled)
	for k, v := range pod.Labels {
		try(x.filed[label{k, v}])
	}
	if len(selectors) == 0 {
		return key, nil
	}
	slices.Sort(selectors)
	return cohortKey{revisionOf(pod), strings.Join(selectors, " "), optOutsOf(pod)}, selectors
}

// optOutsOf returns a key that pods share only if they have the same misplaced or mistyped opt-outs. The one correct
// opt-out on a pod, PreStopAnnotation, is left out, because it changes no mode and raises no Event.
func optOutsOf(pod *corev1.Pod) string {
	var text strings.Builder
	for _, m := range optout.Mistakes(pod) {
		text.WriteString(m.Message)
	}
	return text.String()
}

func (x *podIndex) join(key cohortKey, selectors []string, pod *corev1.Pod) (began bool) {
	if len(selectors) == 0 {
		return false
	}
	began = x.cohorts[key] == nil
	if began {
		x.cohorts[key] = &cohort{selectors: selectors, pods: map[string]*corev1.Pod{}}
	}
	x.cohorts[key].pods[pod.Name] = pod
	return began
}

func (x *podIndex) leave(key cohortKey, name string) (ended bool) {
	c := x.cohorts[key]
	if c == nil {
		return false
	}
	delete(c.pods, name)
	if len(c.pods) == 0 {
		delete(x.cohorts, key)
	}
	return len(c.pods) == 0
}

func (x *podIndex) putSpec(pod *corev1.Pod) {
	if cached := x.all[pod.Name]; cached != nil && cached.UID == pod.UID {
		if key, _ := x.cohortOf(cached); x.cohorts[key] != nil {
			x.cohorts[key].spec = specOf(pod)
		}
	}
}

// selectCohorts returns the cohorts that each selector matches, by the selector's name. It looks at the pods
// only if the selectors differ from those of the last call.
func (x *podIndex) selectCohorts(selectors map[string]metav1.LabelSelector) map[string][]*cohort {
	if !maps.EqualFunc(x.selectors, selectors, func(a, b metav1.LabelSelector) bool {
		return maps.Equal(a.MatchLabels, b.MatchLabels) && equality.Semantic.DeepEqual(a.MatchExpressions, b.MatchExpressions)
	}) {
		x.fileSelectors(selectors)
		x.rebuildCohorts()
	}
	selected := map[string][]*cohort{}
	for _, key := range slices.SortedFunc(maps.Keys(x.cohorts), func(a, b cohortKey) int {
		return cmp.Or(strings.Compare(a.revision, b.revision), strings.Compare(a.selectors, b.selectors), strings.Compare(a.optOuts, b.optOuts))
	}) {
		for _, name := range x.cohorts[key].selectors {
			selected[name] = append(selected[name], x.cohorts[key])
		}
	}
	return selected
}

// fileSelectors files each selector under the label that it shares with the fewest others.
func (x *podIndex) fileSelectors(selectors map[string]metav1.LabelSelector) {
	x.selectors, x.filed, x.unfiled = selectors, map[label][]namedSelector{}, nil
	uses := map[label]int{}
	for _, s := range selectors {
		for k, v := range s.MatchLabels {
			uses[label{k, v}]++
		}
	}
	for name, s := range selectors {
		parsed, err := metav1.LabelSelectorAsSelector(&s)
		if err != nil {
			continue // an invalid selector selects nothing, and the core reports it
		}
		var rarest label
		for k, v := range s.MatchLabels {
			if l := (label{k, v}); rarest.key == "" || uses[l] < uses[rarest] {
				rarest = l
			}
		}
		if rarest.key == "" {
			x.unfiled = append(x.unfiled, namedSelector{parsed, name})
		} else {
			x.filed[rarest] = append(x.filed[rarest], namedSelector{parsed, name})
		}
	}
}

func (x *podIndex) rebuildCohorts() {
	specs := map[string]*podSpec{}
	for key, c := range x.cohorts {
		specs[key.revision] = cmp.Or(specs[key.revision], c.spec)
	}
	x.cohorts = map[cohortKey]*cohort{}
	for _, pod := range x.all {
		if key, selectors := x.cohortOf(pod); x.join(key, selectors, pod) {
			x.cohorts[key].spec = specs[key.revision]
		}
	}
}

// anyPod returns one pod of the cohort.
func (c *cohort) anyPod() *corev1.Pod {
	for _, pod := range c.pods {
		return pod
	}
	return nil
}
