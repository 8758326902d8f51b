package nodes

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// countEvery is how often pods are counted while some of a tainted node don't run elsewhere.
	// countSeldom is how often after that.
	countEvery  = 200 * time.Millisecond
	countSeldom = 10 * time.Second
	// maxEvidence is how much of a verdict's message a status or an Event quotes, in bytes.
	maxEvidence = 800
)

// State is what a decision depends on.
type State struct {
	Result *judge.Result
	Term   int64
	Pods   iter.Seq[*corev1.Pod]
	// MayTaint and MayMark tell whether the controller may change nodes and their status. Refused
	// tells that it certainly may not taint.
	MayTaint, MayMark, Refused bool
}

// Keeper remembers the pods of tainted nodes.
type Keeper struct {
	// Installation is the namespace of this installation.
	Installation string `snapshot:"Installation"`

	term        int64                         `snapshot:"term"`
	evacuations map[string]*evacuation        `snapshot:"evacuations"` // by node
	counted     time.Time                     `snapshot:"counted"`
	held        []string                      `snapshot:"held"`
	refused     bool                          `snapshot:"refused"`
	wants       map[types.NamespacedName]bool `snapshot:"wants"` // the Presences that want dead nodes tainted
}

// evacuation of one node, for a Presence.
type evacuation struct {
	*Evacuation `snapshot:"Evacuation"`
	presence    effect.ObjectRef `snapshot:"presence"`
	counted     bool             `snapshot:"counted"` // pods were counted at least once
	told        bool             `snapshot:"told"`    // an Event has said how long it took
}

// WantsTaints tells whether a Presence wants dead nodes tainted.
func WantsTaints(r *judge.Result) bool { return len(presences(r, isTaint)) > 0 }

func isTaint(m v1alpha1.OnDeadMode) bool { return m == v1alpha1.OnDeadTaint }
func isOn(m v1alpha1.OnDeadMode) bool    { return m != v1alpha1.OnDeadOff }

// presences returns the Presence that selects each node. It ignores Presences whose onDead.mode
// the function mode rejects. If several are left, it returns the first by name.
func presences(r *judge.Result, mode func(v1alpha1.OnDeadMode) bool) map[string]*v1alpha1.Presence {
	all := map[string]*v1alpha1.Presence{}
	for _, pop := range r.Groups {
		if pop.Subject != v1alpha1.SubjectNodes || pop.RejectReason != "" || !mode(pop.Presence.Spec.Nodes.OnDead.Mode) {
			continue
		}
		for _, n := range pop.Members {
			if was := all[n]; was == nil || pop.Presence.Name < was.Name {
				all[n] = pop.Presence
			}
		}
	}
	return all
}

// Decide returns what to change, and when to count pods again.
func (k *Keeper) Decide(s State) (effects []effect.Effect, next time.Time) {
	r := s.Result
	wanted := presences(r, isTaint)
	k.wants = map[types.NamespacedName]bool{}
	for key, pop := range r.Groups {
		k.wants[key] = pop.Subject == v1alpha1.SubjectNodes && pop.RejectReason == "" && isTaint(pop.Presence.Spec.Nodes.OnDead.Mode)
	}
	nodes := make([]Node, 0, len(r.Inventory.Nodes))
	for name, n := range r.Inventory.Nodes {
		one := Node{
			Name: name, Verdict: r.Nodes.Verdicts[name], Silent: r.NodeDeadFor(name), Exempt: n.Paused,
			Tainted: n.HasTaint, Ours: n.IsTaintedBy(k.Installation), Claimed: n.TaintedBy == k.Installation,
		}
		if p := wanted[name]; p != nil {
			one.Wanted, one.After, one.Exempt = true, p.Spec.Nodes.OnDead.TaintAfter(), n.Paused || paused(p)
		}
		nodes = append(nodes, one)
	}
	d := Decide(r.World.Now, nodes, r.Nodes.Brake)
	if len(wanted) > 0 && !s.MayTaint {
		d = Decision{}
	}
	k.held, k.refused = d.Held, s.Refused
	for _, what := range []struct {
		deed  effect.TaintOp
		nodes []string
	}{{effect.TaintAdd, d.Put}, {effect.TaintRemove, d.Take}, {effect.TaintRemoveAnnotation, d.Disown}} {
		for _, n := range what.nodes {
			e := effect.UpdateTaint{Node: n, Op: what.deed, Verdict: r.Nodes.Verdicts[n]}
			if p := wanted[n]; p != nil {
				e.Presence = effect.RefOf("Presence", p)
			}
			effects = append(effects, e)
		}
	}
	if s.MayMark {
		effects = append(effects, k.marks(r)...)
	}
	events, next := k.count(s, wanted)
	if doubt := r.Nodes.Brake.HoldUntil; r.World.Now.Before(doubt) {
		next = timing.Earliest(next, doubt)
	}
	return append(effects, events...), next
}

func paused(p *v1alpha1.Presence) bool {
	_, yes := p.Annotations[v1alpha1.PausedAnnotation]
	return yes
}

// NeedsMarks tells whether the condition v1alpha1.NodeDead of any node has to change.
func (k *Keeper) NeedsMarks(r *judge.Result) bool { return len(k.marks(r)) > 0 }

// marks sets the condition v1alpha1.NodeDead, which other tools read to turn a node off. The rules
// are those of the taint, but without a wait: such tools have their own. A node has the condition
// from its first death on. It is False once the node is back.
func (k *Keeper) marks(r *judge.Result) (effects []effect.Effect) {
	watched := presences(r, isOn)
	nodes := make([]Node, 0, len(r.Inventory.Nodes))
	for name, n := range r.Inventory.Nodes {
		p := watched[name]
		nodes = append(nodes, Node{
			Name: name, Verdict: r.Nodes.Verdicts[name], Wanted: p != nil,
			Exempt:  n.Paused || p != nil && paused(p),
			Tainted: n.MarkedDeadBy != "", Ours: n.MarkedDeadBy == k.Installation,
		})
	}
	d := Decide(r.World.Now, nodes, r.Nodes.Brake)
	for _, n := range d.Put {
		v := r.Nodes.Verdicts[n]
		effects = append(effects, effect.SetNodeCondition{Node: n, Dead: true, Reason: v.Reason, Message: cluster.ConditionMessagePrefix(k.Installation) + v.Message})
	}
	for _, n := range d.Take {
		v, message := r.Nodes.Verdicts[n], "The node answers again."
		if v.State == verdict.Dead {
			message = "No Presence selects the node any more."
		}
		effects = append(effects, effect.SetNodeCondition{Node: n, Reason: v.Reason, Message: cluster.ConditionMessagePrefix(k.Installation) + message})
	}
	return effects
}

// count counts the pods of tainted nodes that run elsewhere.
func (k *Keeper) count(s State, wanted map[string]*v1alpha1.Presence) (events []effect.Effect, next time.Time) {
	if k.term != s.Term || k.evacuations == nil {
		k.term, k.evacuations = s.Term, map[string]*evacuation{}
	}
	for name, n := range s.Result.Inventory.Nodes {
		e, p := k.evacuations[name], wanted[name]
		switch {
		case !n.IsTaintedBy(k.Installation):
			delete(k.evacuations, name)
			continue
		case e == nil && p == nil:
			continue
		case e == nil:
			e = &evacuation{Evacuation: NewEvacuation(name, n.TaintedAt)}
			k.evacuations[name] = e
		}
		if p != nil {
			e.presence = effect.RefOf("Presence", p)
		}
	}
	for name := range k.evacuations {
		if _, exists := s.Result.Inventory.Nodes[name]; !exists {
			delete(k.evacuations, name)
		}
	}
	if len(k.evacuations) == 0 {
		return nil, time.Time{}
	}
	now, every := s.Result.World.Now, countSeldom
	all := make([]*Evacuation, 0, len(k.evacuations))
	for _, e := range k.evacuations {
		all = append(all, e.Evacuation)
		if !e.told {
			every = countEvery
		}
	}
	if now.Sub(k.counted) < every {
		return nil, k.counted.Add(every)
	}
	k.counted = now
	Observe(now, all, recreated(s.Pods))
	for _, e := range k.evacuations {
		first := !e.counted
		e.counted = true
		took, over := e.Took(now)
		if !over || e.told {
			continue
		}
		e.told = true
		if !first { // otherwise an earlier leader has sent the Event
			events = append(events, podsElsewhere(e.presence, e.Node, e.Pods(), took))
		}
	}
	return events, now.Add(every)
}

// recreated are the pods that their workload recreates elsewhere.
func recreated(pods iter.Seq[*corev1.Pod]) []Pod {
	var all []Pod
	for p := range pods {
		owner := metav1.GetControllerOfNoCopy(p)
		if owner == nil || owner.Kind == "DaemonSet" || owner.Kind == "Node" || p.Spec.NodeName == "" {
			continue
		}
		s := cluster.PodOf(p)
		all = append(all, Pod{
			UID: string(p.UID), Name: s.Name, Owner: string(owner.UID), OwnerKind: owner.Kind,
			Node: s.Node, Ready: s.Ready, Terminating: s.Terminating, Created: p.CreationTimestamp.Time,
		})
	}
	return all
}

// Report is what the status of a Presence says about its tainted nodes. reason and blocked say why
// dead nodes aren't tainted. They are empty if nothing prevents it.
func (k *Keeper) Report(now time.Time, presence types.NamespacedName) (all []v1alpha1.Evacuation, reason, blocked string) {
	for _, e := range k.evacuations {
		if e.presence.Namespace != presence.Namespace || e.presence.Name != presence.Name {
			continue
		}
		said := v1alpha1.Evacuation{
			Node: e.Node, TaintedAt: cluster.APIMicroTime(e.Since), Pods: int32(e.Pods()), Elsewhere: int32(e.Elsewhere()), Message: quote(e.Message()),
		}
		if took, over := e.Took(now); over {
			said.Took = &metav1.Duration{Duration: took.Round(time.Millisecond)}
		}
		all = append(all, said)
	}
	slices.SortFunc(all, func(a, b v1alpha1.Evacuation) int { return strings.Compare(a.Node, b.Node) })
	switch {
	case !k.wants[presence]:
		return all, "", ""
	case k.refused:
		return all, v1alpha1.ReasonMayNotTaint, "Dead nodes aren't tainted, because the controller isn't allowed to patch nodes. Set the Helm value controller.taintNodes=true."
	case len(k.held) > 0:
		return all, verdict.BrakeTooManyLost, fmt.Sprintf("%s isn't tainted, because too many nodes are tainted already.", strings.Join(k.held[:min(len(k.held), 5)], ", "))
	}
	return all, "", ""
}

// quote cuts a text so that it fits into a status or an Event.
func quote(s string) string {
	if len(s) > maxEvidence {
		return strings.ToValidUTF8(s[:maxEvidence], "")
	}
	return s
}
