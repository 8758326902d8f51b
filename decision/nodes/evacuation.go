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
	// evictionWindowAfterTaint is how long after a node was tainted more of its pods may still be evicted.
	evictionWindowAfterTaint = 2 * time.Second
	// maxListedPods is how many pods a message names.
	maxListedPods = 3
)

// ManagedPod is a pod whose controller recreates it on another node after an eviction. DaemonSet pods and
// pods without a controller are not ManagedPods.
type ManagedPod struct {
	UID  string
	Name string // "namespace/name"
	// OwnerUID and OwnerKind identify the pod's workload.
	OwnerUID    string
	OwnerKind   string
	Node        string
	Ready       bool
	Terminating bool
	// CreatedAt is in whole seconds, by the API server's clock.
	CreatedAt time.Time
}

// Evacuation tracks how many of the pods evicted from one tainted node have been replaced on other nodes.
type Evacuation struct {
	Node      string
	TaintedAt time.Time

	// evictedPods are the pods that were deleted because of the taint.
	evictedPods    map[string]ManagedPod
	replacedCount  int
	unreplacedPods []string
	// lastReplacedAt is when replacedCount last changed.
	lastReplacedAt time.Time
}

// NewEvacuation returns an Evacuation for a node that was tainted at the given time.
func NewEvacuation(node string, taintedAt time.Time) *Evacuation {
	return &Evacuation{Node: node, TaintedAt: taintedAt, evictedPods: map[string]ManagedPod{}}
}

// UpdateEvacuations counts the replaced pods of all tainted nodes. An evicted pod counts as replaced if its
// workload has since created a pod that is ready on another node. Each new pod replaces one evicted pod,
// starting with the node that was tainted first. If a replacement is evicted too, the original pod still
// counts as replaced, and the replacement needs a replacement of its own.
func UpdateEvacuations(now time.Time, all []*Evacuation, pods []ManagedPod) {
	replacements := map[string][]ManagedPod{} // by owner
	for _, p := range pods {
		if p.Ready && !p.Terminating {
			replacements[p.OwnerUID] = append(replacements[p.OwnerUID], p)
		}
	}
	for _, e := range all {
		for _, p := range pods {
			if p.Node == e.Node && p.Terminating {
				e.evictedPods[p.UID] = p
			}
		}
		for _, p := range e.evictedPods {
			replacements[p.OwnerUID] = append(replacements[p.OwnerUID], p)
		}
	}
	for _, candidates := range replacements {
		slices.SortFunc(candidates, func(a, b ManagedPod) int {
			return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), strings.Compare(a.UID, b.UID))
		})
	}
	oldest := func(a, b *Evacuation) int {
		return cmp.Or(a.TaintedAt.Compare(b.TaintedAt), strings.Compare(a.Node, b.Node))
	}
	for _, e := range slices.SortedFunc(slices.Values(all), oldest) {
		e.matchReplacements(now, replacements)
	}
}

// matchReplacements pairs each pod evicted from the tainted node with a replacement pod of the same workload.
// It removes the pods that it uses from replacements.
func (e *Evacuation) matchReplacements(now time.Time, replacements map[string][]ManagedPod) {
	evicted := slices.SortedFunc(maps.Values(e.evictedPods), func(a, b ManagedPod) int { return strings.Compare(a.Name, b.Name) })
	replaced := 0
	e.unreplacedPods = e.unreplacedPods[:0]
	for _, p := range evicted {
		i := slices.IndexFunc(replacements[p.OwnerUID], func(other ManagedPod) bool {
			return other.Node != e.Node && !other.CreatedAt.Before(e.TaintedAt.Truncate(time.Second))
		})
		if i >= 0 {
			replacements[p.OwnerUID] = slices.Delete(replacements[p.OwnerUID], i, i+1)
			replaced++
			continue
		}
		e.unreplacedPods = append(e.unreplacedPods, fmt.Sprintf("%s (%s)", p.Name, p.OwnerKind))
	}
	if replaced != e.replacedCount {
		e.replacedCount, e.lastReplacedAt = replaced, now
	}
}

// EvictedCount returns how many pods were deleted because of the taint.
func (e *Evacuation) EvictedCount() int { return len(e.evictedPods) }

// ReplacedCount returns how many evicted pods have been replaced.
func (e *Evacuation) ReplacedCount() int { return e.replacedCount }

// Duration returns the time from tainting the node until all evicted pods were replaced on other nodes. The
// second result is false while some pods aren't replaced yet, or while more may be evicted.
func (e *Evacuation) Duration(now time.Time) (time.Duration, bool) {
	if len(e.evictedPods) == 0 || e.replacedCount < len(e.evictedPods) || now.Sub(e.TaintedAt) < evictionWindowAfterTaint {
		return 0, false
	}
	return e.lastReplacedAt.Sub(e.TaintedAt), true
}

// UnreplacedPodsMessage returns a status message that names the evicted pods that have no replacement yet. It
// is empty if all are replaced.
func (e *Evacuation) UnreplacedPodsMessage() string {
	if len(e.unreplacedPods) == 0 {
		return ""
	}
	first := e.unreplacedPods[:min(len(e.unreplacedPods), maxListedPods)]
	more := ""
	if n := len(e.unreplacedPods) - len(first); n > 0 {
		more = fmt.Sprintf(" and %d more", n)
	}
	text := "Not running elsewhere yet: " + strings.Join(first, ", ") + more + "."
	if slices.ContainsFunc(e.unreplacedPods, func(s string) bool { return strings.HasSuffix(s, "(StatefulSet)") }) {
		text += " A StatefulSet recreates a pod only when the old one is gone. Turn the node off, then taint it node.kubernetes.io/out-of-service."
	}
	return text
}
