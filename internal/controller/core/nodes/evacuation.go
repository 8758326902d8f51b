package nodes

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	// settle is how long after the taint more pods may still be evicted.
	settle = 2 * time.Second
	// named is how many pods a message names.
	named = 3
)

// Pod is a pod that its workload recreates elsewhere. Pods of a DaemonSet and pods without a
// workload aren't recreated elsewhere.
type Pod struct {
	UID  string `snapshot:"UID"`
	Name string `snapshot:"Name"` // "namespace/name"
	// Owner is the UID of its workload, and OwnerKind the kind.
	Owner     string `snapshot:"Owner"`
	OwnerKind string `snapshot:"OwnerKind"`
	Node      string `snapshot:"Node"`
	Ready     bool   `snapshot:"Ready"`
	// Terminating tells that the pod is being deleted.
	Terminating bool `snapshot:"Terminating"`
	// Created is in whole seconds, by the API server's clock.
	Created time.Time `snapshot:"Created"`
}

// Evacuation counts the pods of one tainted node that run elsewhere by now.
type Evacuation struct {
	Node string `snapshot:"Node"`
	// Since is when the node was tainted.
	Since time.Time `snapshot:"Since"`

	// evicted are the pods that were deleted because of the taint.
	evicted   map[string]Pod `snapshot:"evicted"`
	elsewhere int            `snapshot:"elsewhere"`
	waiting   []string       `snapshot:"waiting"`
	// reached is when elsewhere last changed.
	reached time.Time `snapshot:"reached"`
}

// NewEvacuation begins to count the pods of a node that was tainted at a time.
func NewEvacuation(node string, since time.Time) *Evacuation {
	return &Evacuation{Node: node, Since: since, evicted: map[string]Pod{}}
}

// Observe updates all evacuations. A deleted pod runs elsewhere if its workload has created
// another pod since, which is ready on another node. Each new pod replaces one deleted pod.
// Pods of the node that was tainted first are replaced first. If a new pod is deleted later,
// the old pod still counts as replaced, and the new one needs a replacement itself.
func Observe(now time.Time, all []*Evacuation, pods []Pod) {
	instead := map[string][]Pod{} // by owner
	for _, p := range pods {
		if p.Ready && !p.Terminating {
			instead[p.Owner] = append(instead[p.Owner], p)
		}
	}
	for _, e := range all {
		for _, p := range pods {
			if p.Node == e.Node && p.Terminating {
				e.evicted[p.UID] = p
			}
		}
		for _, p := range e.evicted {
			instead[p.Owner] = append(instead[p.Owner], p)
		}
	}
	for _, made := range instead {
		slices.SortFunc(made, func(a, b Pod) int { return cmp.Or(a.Created.Compare(b.Created), strings.Compare(a.UID, b.UID)) })
	}
	oldest := func(a, b *Evacuation) int { return cmp.Or(a.Since.Compare(b.Since), strings.Compare(a.Node, b.Node)) }
	for _, e := range slices.SortedFunc(slices.Values(all), oldest) {
		e.tally(now, instead)
	}
}

// tally finds the pods that replace those of this node.
func (e *Evacuation) tally(now time.Time, instead map[string][]Pod) {
	left := slices.SortedFunc(maps.Values(e.evicted), func(a, b Pod) int { return strings.Compare(a.Name, b.Name) })
	elsewhere := 0
	e.waiting = e.waiting[:0]
	for _, p := range left {
		i := slices.IndexFunc(instead[p.Owner], func(other Pod) bool {
			return other.Node != e.Node && !other.Created.Before(e.Since.Truncate(time.Second))
		})
		if i >= 0 {
			instead[p.Owner] = slices.Delete(instead[p.Owner], i, i+1)
			elsewhere++
			continue
		}
		e.waiting = append(e.waiting, fmt.Sprintf("%s (%s)", p.Name, p.OwnerKind))
	}
	if elsewhere != e.elsewhere {
		e.elsewhere, e.reached = elsewhere, now
	}
}

// Pods is how many pods were deleted.
func (e *Evacuation) Pods() int { return len(e.evicted) }

// Elsewhere is how many of them have been replaced.
func (e *Evacuation) Elsewhere() int { return e.elsewhere }

// Took is how long it took until all pods ran elsewhere. It is false while some don't, or while
// more may be deleted.
func (e *Evacuation) Took(now time.Time) (time.Duration, bool) {
	if len(e.evicted) == 0 || e.elsewhere < len(e.evicted) || now.Sub(e.Since) < settle {
		return 0, false
	}
	return e.reached.Sub(e.Since), true
}

// Message names the pods that don't run elsewhere yet. It is empty if all do.
func (e *Evacuation) Message() string {
	if len(e.waiting) == 0 {
		return ""
	}
	first := e.waiting[:min(len(e.waiting), named)]
	more := ""
	if n := len(e.waiting) - len(first); n > 0 {
		more = fmt.Sprintf(" and %d more", n)
	}
	text := "Not running elsewhere yet: " + strings.Join(first, ", ") + more + "."
	if slices.ContainsFunc(e.waiting, func(s string) bool { return strings.HasSuffix(s, "(StatefulSet)") }) {
		text += " A StatefulSet recreates a pod only when the old one is gone. Turn the node off, then taint it node.kubernetes.io/out-of-service."
	}
	return text
}
